//! `orca user create`.

use api::control::CreateUserRequest;

use super::bundle::{Bundle, BundleArgs, parse_name};
use crate::client::{Client, DaemonTarget};
use crate::context::store::Store;
use crate::error::Result;

/// Arguments of `orca user create`.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// Name of the user, as shown in the audit log
    #[arg(value_parser = parse_name)]
    name: String,
    /// Role of the user
    #[arg(long, value_parser = ["viewer", "deployer", "admin"])]
    role: String,
    /// Stack that the user reads, and that a deployer may change (repeatable)
    #[arg(long = "stack", value_name = "NAME")]
    stacks: Vec<String>,
    /// Let a deployer also read the objects outside its stacks
    #[arg(long)]
    read_all: bool,
    #[command(flatten)]
    bundle: BundleArgs,
}

/// Creates a user, writes its bundle and prints the bundle's path.
pub async fn create(host: &DaemonTarget, store: &Store, args: CreateArgs) -> Result<()> {
    let CreateArgs { name, role, stacks, read_all, bundle } = args;
    let mut client = Client::connect(host).await?;
    let (mut bundle, certificate) = Bundle::prepare(&mut client, store, &name, bundle).await?;

    let request = CreateUserRequest { name: name.clone(), role, stacks, read_all, certificate: Some(certificate) };
    let reply = client::users::create(&mut client, request).await.inspect_err(|_| bundle.discard())?;
    if let Err(error) = bundle.write(&mut client, reply).await {
        // Report the original error even if the cleanup fails.
        let _ = client::users::revoke(&mut client, name, false).await;
        return Err(error);
    }
    bundle.print("Created", "")
}
