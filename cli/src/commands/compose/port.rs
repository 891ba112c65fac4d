//! `orca compose port`.

use clap::Args;

use super::project::ProjectArgs;
use super::select::{self, ContainerSelector};
use crate::client::{Client, DaemonTarget};
use crate::commands::container::port;
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca compose port`.
#[derive(Debug, Args)]
pub struct PortArgs {
    #[command(flatten)]
    one: ContainerSelector,
    /// Protocol of the port: tcp or udp
    #[arg(long, default_value = "tcp", value_parser = ["tcp", "udp", "sctp"], ignore_case = true)]
    protocol: String,
    /// Service name
    service: String,
    /// Port inside the container
    #[arg(value_name = "PRIVATE_PORT")]
    private_port: u16,
}

/// Prints the host address on which a service's port is published.
pub async fn port(host: &DaemonTarget, project: &ProjectArgs, args: PortArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let container = select::container_of_service(&mut client, project, &args.service, args.one.index, false).await?;
    let all = port::format_ports(&container, Some(&format!("{}/{}", args.private_port, args.protocol.to_lowercase())))?;
    // As in Compose, print only the first binding.
    format::write(all.split_inclusive('\n').next().unwrap_or_default())
}
