//! Freezes the container while a client copies its files.
//!
//! Unlike a pause, a hold ends with its connection or at its deadline, so no failure of the daemon leaves the container
//! frozen. The container still counts as running, and execs wait.

use std::time::{Duration, Instant};

use model::shim::ExecRequest;

use super::{Phase, Supervisor};
use crate::error::{Result, ShimError};

/// The holds on a container, and the execs that wait for their end. Both are listed with the IDs of their clients.
#[derive(Default)]
pub struct Holds {
    active: Vec<(u64, Option<Instant>)>,
    execs: Vec<(u64, ExecRequest)>,
}

impl Holds {
    pub fn is_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Returns when the next hold expires.
    pub fn deadline(&self) -> Option<Instant> {
        self.active.iter().filter_map(|(_, deadline)| *deadline).min()
    }

    /// Queues an exec until the last hold has ended.
    pub fn delay(&mut self, client: u64, exec: ExecRequest) {
        self.execs.push((client, exec));
    }

    /// Returns whether an exec of `client` is queued.
    pub fn delays(&self, client: u64) -> bool {
        self.execs.iter().any(|(id, _)| *id == client)
    }
}

impl Supervisor {
    pub(super) fn hold(&mut self, client: u64, limit: Option<Duration>) -> Result<()> {
        if !matches!(self.phase, Phase::Running) {
            return Err(self.wrong_state("pause"));
        }

        let deadline = limit.and_then(|limit| Instant::now().checked_add(limit));
        self.cgroup.set_frozen(true)?;
        self.holds.active.push((client, deadline));
        Ok(())
    }

    pub(super) fn release(&mut self, client: u64) -> Result<()> {
        if !self.holds.active.iter().any(|(id, _)| *id == client) {
            return Err(ShimError::NotAllowed { what: "release", why: "the hold has already ended" });
        }

        self.end_holds(|id, _| id == client);
        Ok(())
    }

    /// Ends the holds that `has_ended` selects by client and deadline. After the last one, the container runs again
    /// unless a user has paused it.
    pub(super) fn end_holds(&mut self, has_ended: impl Fn(u64, Option<Instant>) -> bool) {
        if !self.holds.is_active() {
            return;
        }

        self.holds.active.retain(|(id, deadline)| !has_ended(*id, *deadline));
        if !self.holds.is_active()
            && !self.paused
            && let Err(error) = self.cgroup.set_frozen(false)
        {
            self.log_warning(&error.to_string());
        }
    }

    /// Ends the hold of a client that has disconnected, and drops its queued exec.
    pub(super) fn forget_holder(&mut self, client: u64) {
        self.holds.execs.retain(|(id, _)| *id != client);
        self.end_holds(|id, _| id == client);
    }

    /// Ends the holds that have expired, and starts the queued execs if none is left.
    pub(super) fn advance_holds(&mut self) {
        self.end_holds(|_, deadline| deadline.is_some_and(|at| at <= Instant::now()));

        while !self.holds.is_active() && !self.holds.execs.is_empty() {
            let (client, request) = self.holds.execs.remove(0);
            if let Err(error) = self.exec(client, &request) {
                self.reply_error(client, &error);
            }
            self.handle_frames(client);
        }
    }
}
