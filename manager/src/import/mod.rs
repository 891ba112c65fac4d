//! Reviews a `swarm join --import` request before anything is written to the log (ADR 46). Pure.
//!
//! Anyone with a join token can send a request. An unapproved request is only stored in [`PendingImports`], in the
//! leader's memory. `apply` checks the approval again, so enforcement does not depend on this module.

mod describe;
mod limits;
mod pending;
mod prune;
#[cfg(test)]
mod tests;

use model::{LocalState, NodeId, Timestamp};

use crate::state::{ApplyError, Command, Entry, ImportApproval, State, codec, next_state};
pub use limits::{LimitError, check_encoded};
pub use pending::{PendingImport, PendingImports};

/// The outcome of reviewing an import request.
#[derive(Debug, Clone)]
pub enum Review {
    /// A manager has approved this content: propose the command.
    Approved {
        id: String,
        /// The command that imports the projects.
        command: Box<Command>,
    },
    /// The request must be stored until a manager approves it.
    Pending(PendingImport),
}

/// Decides whether the import of `projects` by `node` can proceed or must wait for approval.
///
/// # Errors
/// Fails if the import is too large or inherently invalid. A conflict with the cluster's objects is not an error. It is
/// recorded in the pending request instead, so that a join token cannot be used to probe for names, ports and subnets.
pub fn review(state: &State, node: NodeId, mut projects: LocalState, now: Timestamp) -> Result<Review, ApplyError> {
    let refuse = |error: LimitError| ApplyError::Invalid {
        kind: "import of node",
        name: node.to_string(),
        reason: error.to_string(),
    };
    limits::check_counts(&projects).map_err(refuse)?;
    prune::prune(&mut projects);
    let address = state.nodes.get(&node).map(|node| node.address.clone()).unwrap_or_default();
    let id = codec::import_id(&address, &projects);
    let import = |projects| Command::ImportProjects { node, projects: Box::new(projects) };
    if state.import_approvals.get(&id).is_some_and(|approval| approval.is_usable(now) || approval.was_used_by(node)) {
        return Ok(Review::Approved { id, command: Box::new(import(projects)) });
    }
    let description = describe::describe(&projects);
    limits::check_description(&description).map_err(refuse)?;
    let dry_run =
        Entry::new(now, vec![Command::SetImportApproval { id: id.clone(), approved: true }, import(projects)]);
    next_state(&without_objects(state, node), &dry_run)?;
    let conflict = next_state(state, &dry_run).err().map(|refusal| refusal.to_string().escape_debug().to_string());
    let (address, expires_at) = (address.escape_debug().to_string(), now.plus(ImportApproval::LIFETIME));
    Ok(Review::Pending(PendingImport { id, node, address, description, conflict, expires_at }))
}

/// Returns a state with only the cluster's settings and `node`, so that validation errors reveal nothing about other
/// objects.
fn without_objects(state: &State, node: NodeId) -> State {
    let mut empty = State::default();
    let without_rules = |cluster: &model::Cluster| model::Cluster { firewall: Default::default(), ..cluster.clone() };
    empty.cluster = state.cluster.as_deref().map(without_rules).map(Into::into);
    if let Some(known) = state.nodes.get(&node) {
        empty.nodes.insert(node, known.clone());
    }
    empty
}
