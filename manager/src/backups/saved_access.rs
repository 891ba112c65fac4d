//! Withdraws the access that a backup grants, because it may have been revoked since. Pure.

use std::sync::Arc;

use model::{ApiUser, Node, SecretData, Timestamp};

use crate::nodes::commands::membership;
use crate::state::{ApplyError, Draft, State};
use crate::volumes::commands::moves;

impl State {
    /// Lists the users that can connect at `now`, as `NAME (ROLE)`.
    pub fn current_users(&self, now: Timestamp) -> Vec<String> {
        let users = self.users.by_name.values().filter(|user| !user.is_expired(now));
        users.map(|user| format!("{} ({})", user.name, user.role)).collect()
    }

    /// Makes the certificates of all users invalid. The users keep their roles, so a renewal lets one in again.
    pub fn lock_out_users(&mut self, now: Timestamp) {
        for (name, user) in self.users.by_name.clone() {
            let expired = ApiUser {
                certificate: String::new(),
                expires_at: user.expires_at.min(now),
                previous: Vec::new(),
                ..ApiUser::clone(&user)
            };
            self.users.by_name.insert(name, Arc::new(expired));
        }
    }

    /// Replaces the secrets of both join tokens.
    pub fn replace_join_secrets(&mut self, worker: SecretData, manager: SecretData) {
        let Some(identity) = self.cluster.as_mut().and_then(|it| Arc::make_mut(it).identity.as_mut()) else { return };
        identity.worker_secret = worker;
        identity.manager_secret = manager;
    }

    /// Returns the workers that may connect with their certificates.
    pub fn current_workers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| self.is_worker(node.id) && !self.has_left(node))
    }

    /// Removes the workers with the hostnames or IDs in `names`, and keeps the records of their volumes. A restore
    /// removes the managers anyway.
    ///
    /// # Errors
    /// Fails if a name matches no node.
    pub fn remove_saved_workers(&mut self, names: &[String], now: Timestamp) -> Result<(), ApplyError> {
        let is_named = |node: &Node, name: &String| node.id.to_string() == *name || node.name() == *name;
        if let Some(unknown) = names.iter().find(|name| !self.nodes.values().any(|node| is_named(node, name))) {
            return Err(ApplyError::NotFound { kind: "node", name: unknown.clone() });
        }

        let mut draft = Draft { version: self.version, ..Draft::new(self, now, "") };
        for worker in self.current_workers().filter(|node| names.iter().any(|name| is_named(node, name))) {
            // The worker may have been in the middle of a demotion.
            draft.state.nodes.modify(worker.id, |it| it.manager = None);
            membership::remove_node(&mut draft, worker.id, true)?;
            moves::fail_moves_to(&mut draft, worker.id)?;
        }

        *self = draft.state;
        Ok(())
    }
}
