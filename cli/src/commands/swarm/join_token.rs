//! `orca swarm join-token`.

use api::swarm::GetSwarmRequest;
use model::NodeRole;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca swarm join-token`.
#[derive(Debug, clap::Args)]
pub struct TokenArgs {
    /// Print only the token
    #[arg(short, long)]
    quiet: bool,
    /// Rotate join token and invalidate the previous one
    #[arg(long)]
    rotate: bool,
    /// Role that the token grants: worker or manager
    role: NodeRole,
}

/// Prints the join token for a role, after rotating it if requested.
pub async fn token(host: &DaemonTarget, args: TokenArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let role = args.role;
    let token = client::swarm::join_token(&mut client, role.into(), args.rotate).await?;
    if args.quiet {
        return format::write(&format!("{token}\n"));
    }

    let swarm = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner();
    let address = swarm.managers.iter().find(|manager| manager.starts_with(&swarm.address)).or(swarm.managers.first());
    let rotated = if args.rotate { format!("Successfully rotated {role} join token.\n\n") } else { String::new() };
    format::write(&format!(
        "{rotated}To add a {role} to this swarm, run the following command:\n\n    orca swarm join --token {token} {}\n\n",
        address.map_or("", String::as_str)
    ))
}
