//! `orca user update`.

use api::control::UpdateUserRequest;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca user update`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub struct UpdateArgs {
    /// Name of the user
    name: String,
    /// New role of the user; an admin loses its stacks
    #[arg(long, group = "change", value_parser = ["viewer", "deployer", "admin"])]
    role: Option<String>,
    /// Add a stack that the user reads, and that a deployer may change (repeatable)
    #[arg(long, group = "change", value_name = "NAME")]
    stack_add: Vec<String>,
    /// Remove one of the user's stacks (repeatable)
    #[arg(long, group = "change", value_name = "NAME")]
    stack_rm: Vec<String>,
    /// Let a deployer also read the objects outside its stacks
    #[arg(long, group = "change", num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    read_all: Option<bool>,
}

/// Changes a user, and prints its name.
pub async fn update(host: &DaemonTarget, args: UpdateArgs) -> Result<()> {
    let UpdateArgs { name, role, stack_add, stack_rm, read_all } = args;
    let request =
        UpdateUserRequest { name: name.clone(), role, add_stacks: stack_add, remove_stacks: stack_rm, read_all };
    client::users::update(&mut *Client::connect(host).await?, request).await?;
    format::write(&format!("{name}\n"))
}
