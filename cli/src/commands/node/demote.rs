//! `orca node demote`.

use model::NodeRole;

use super::combine_errors;
use super::role::{RoleArgs, set_role, wait_for_demotion};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Demotes managers to workers, and waits for each to leave the Raft group.
pub async fn demote(host: &DaemonTarget, args: RoleArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let role = NodeRole::Worker;
    let mut failed = Vec::new();
    for name in &args.nodes {
        let changed = set_role(&mut client, name, role).await;
        if changed.is_ok() {
            wait_for_demotion(&mut client, name).await;
        }
        match changed {
            Ok(true) => format::write(&format!("Manager {name} demoted in the swarm.\n"))?,
            Ok(false) => format::write(&format!("Node {name} is already a {role}.\n"))?,
            Err(error) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}
