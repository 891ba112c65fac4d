//! `orca node promote`.

use model::NodeRole;

use super::combine_errors;
use super::role::{RoleArgs, set_role};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Promotes workers to managers.
pub async fn promote(host: &DaemonTarget, args: RoleArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let role = NodeRole::Manager;
    let mut failed = Vec::new();
    for name in &args.nodes {
        match set_role(&mut client, name, role).await {
            Ok(true) => format::write(&format!("Node {name} promoted to a manager in the swarm.\n"))?,
            Ok(false) => format::write(&format!("Node {name} is already a {role}.\n"))?,
            Err(error) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}
