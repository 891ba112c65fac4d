//! `orca node promote` and `orca node demote`.

use model::NodeRole;

use super::combine_errors;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;
use crate::output::reporter::Lines;

/// Arguments of `orca node promote` and `orca node demote`.
#[derive(Debug, clap::Args)]
pub struct RoleArgs {
    /// Node IDs, hostnames, or self
    #[arg(required = true)]
    pub nodes: Vec<String>,
}

/// Gives `role` to each node in turn, and waits until it takes effect.
pub async fn set_roles(host: &DaemonTarget, args: RoleArgs, role: NodeRole) -> Result<()> {
    let mut client = Client::connect(host).await?;

    let mut failed = Vec::new();
    for name in &args.nodes {
        match (set_role(&mut client, name, role).await, role) {
            (Ok(true), NodeRole::Manager) => {
                format::write(&format!("Node {name} promoted to a manager in the swarm.\n"))?
            }
            (Ok(true), NodeRole::Worker) => format::write(&format!("Manager {name} demoted in the swarm.\n"))?,
            (Ok(false), _) => format::write(&format!("Node {name} is already a {role}.\n"))?,
            (Err(error), _) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}

async fn set_role(client: &mut Client, name: &str, role: NodeRole) -> Result<bool> {
    let node = super::fetch_one(client, name).await?;
    Ok(client::nodes::set_role(client, &node, role, &Lines).await?)
}
