//! `orca commit`: creates an image from a container.

use api::files::CommitRequest;
use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca commit`.
#[derive(Debug, Args)]
pub struct CommitArgs {
    #[command(flatten)]
    pub options: CommitOptions,
    /// Container name or ID
    container: String,
    /// Name of the new image
    reference: Option<String>,
}

/// Options shared by `orca commit` and `orca compose commit`.
#[derive(Debug, Clone, Args)]
pub struct CommitOptions {
    /// Author, such as "Ann Other <ann@example.org>"
    #[arg(short, long)]
    author: Option<String>,
    /// Change the image's configuration with a Dockerfile instruction
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Commit message
    #[arg(short, long)]
    message: Option<String>,
    /// Pause the container while its files are read
    #[arg(short, long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pause: bool,
}

/// Runs `orca commit`.
pub async fn commit(host: &DaemonTarget, args: CommitArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    commit_container(&mut client, args.container, args.reference, args.options).await
}

/// Creates an image from a container and prints the image ID.
pub async fn commit_container(
    client: &mut Client,
    container: String,
    reference: Option<String>,
    options: CommitOptions,
) -> Result<()> {
    let CommitOptions { author, change, message, pause } = options;
    let request = CommitRequest { container, reference, author, message, changes: change, pause, config_json: None };
    format::write(&format!("{}\n", client::images::commit(client, request).await?))
}
