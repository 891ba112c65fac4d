//! `orca compose attach`.

use api::node::AttachStart;
use clap::Args;

use super::project::ProjectArgs;
use super::select::{self, ContainerSelector};
use crate::client::{Client, DaemonTarget};
use crate::commands::container::attach::{self, DetachKeysArgs, SigProxyArgs};
use crate::error::Result;

/// Arguments of `orca compose attach`.
#[derive(Debug, Args)]
pub struct AttachArgs {
    #[command(flatten)]
    keys: DetachKeysArgs,
    #[command(flatten)]
    one: ContainerSelector,
    /// Do not attach standard input
    #[arg(long)]
    no_stdin: bool,
    #[command(flatten)]
    proxy: SigProxyArgs,
    /// Service name
    service: String,
}

/// Attaches the terminal to a service's container.
pub async fn attach(host: &DaemonTarget, project: &ProjectArgs, args: AttachArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let container = select::container_of_service(&mut client, project, &args.service, args.one.index, false).await?;
    let start = AttachStart { container: container.id.clone(), stdin: !args.no_stdin, ..AttachStart::default() };
    attach::attach_to(&mut client, &container, start, &args.keys, args.proxy.sig_proxy).await
}
