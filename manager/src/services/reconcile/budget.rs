//! The availability budget, which the updates, drains and volume moves of a service share.

use model::{Service, SlotKey, Task, Timestamp};

use super::slots::Slot;
use super::task::{is_complete, progressed_at};

/// The number of available replicas that may still be stopped.
pub struct Budget<'a> {
    service: &'a Service,
    limit: usize,
    /// The slots without an available task.
    down: Vec<SlotKey>,
    /// When each of them last got closer to serving. Restarts and retries do not count, so that waiting always ends.
    progress: Vec<Timestamp>,
}

impl<'a> Budget<'a> {
    /// Counts the unavailable replicas. `slots` must include all of them, and all slots if there is a `min_available`.
    pub fn new(service: &'a Service, slots: &[Slot<'_>]) -> Self {
        let is_done = |slot: &Slot<'_>| slot.live().any(|task| is_complete(service, task));
        let down = || slots.iter().filter(|slot| !slot.is_available && !is_done(slot));
        let is_first_start =
            |task: &&Task| task.node.is_some() && task.failed_attempts == 0 && task.status.restart_count() == 0;
        let starting = down().flat_map(Slot::live).filter(is_first_start);

        Self {
            service,
            limit: service.max_unavailable(slots.len()),
            down: down().map(|slot| slot.key).collect(),
            progress: starting.map(progressed_at).collect(),
        }
    }

    /// Also counts `slots`, whose tasks serve at this moment, but keep crashing or have yet to prove their revision.
    pub fn with_unstable(mut self, slots: impl Iterator<Item = SlotKey>) -> Self {
        self.down.extend(slots);
        self
    }

    /// Returns whether another replica may stop.
    pub fn has_room(&self) -> bool {
        self.down.len() < self.limit
    }

    /// Records that the available task of `slot` is being stopped.
    pub fn spend(&mut self, slot: SlotKey, now: Timestamp) {
        self.down.push(slot);
        self.progress.push(now);
    }

    /// Returns when an unavailable replica last got closer to serving, or `None` if none is starting.
    pub fn last_progress(&self, now: Timestamp) -> Option<Timestamp> {
        (!self.progress.is_empty()).then(|| super::latest(self.progress.iter().copied(), now))
    }

    /// Explains why no other replica may stop and how to override that, or returns `None` if one may.
    pub fn refusal(&self) -> Option<String> {
        if self.has_room() {
            return None;
        }

        let name = &self.service.spec.name;
        let blocker = match self.down.first() {
            Some(SlotKey::Slot(slot)) => format!("{name}.{slot} is unavailable, and "),
            Some(SlotKey::Node(node)) => format!("{name}.{node} is unavailable, and "),
            None => String::new(),
        };
        Some(format!(
            "{blocker}at most {} of the replicas may be unavailable (to stop more, run `orca service update \
             --min-available 0 {name}`)",
            self.limit
        ))
    }
}
