//! Spaces out the captures of volumes that do not fit in their pause, because each attempt freezes the service.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{StandbyAssignment, VolumeClaims};

use crate::{Error, Result};

/// The longest wait, unless the interval is longer.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// The last capture of a group of volumes, which has exceeded its pause.
struct Overrun {
    max_pause: Duration,
    interval: Duration,
    /// The monotonic time of the failure.
    at: Duration,
    wait: Duration,
}

impl Overrun {
    fn error(&self, volumes: &VolumeClaims) -> Error {
        let wait = model::duration::format(i64::try_from(self.wait.as_nanos()).unwrap_or(i64::MAX));
        let advice = format!(
            "the standby backs off, and waits {wait} between attempts; raise max_pause in x-orca-standby, keep Orca's \
             data directory and the volume on one XFS or Btrfs file system, or use the database's own replication"
        );

        let name = Vec::from_iter(volumes.keys().cloned()).join(", ");
        Error::PauseExceeded { name, limit: self.max_pause, advice }
    }
}

/// The overruns by group of volumes. They outlast a copy, because the managers replace a failing standby node.
#[derive(Default)]
pub(super) struct Backoff(BTreeMap<VolumeClaims, Overrun>);

impl Backoff {
    /// Returns the overrun of a group, unless its settings have changed since.
    fn current(&self, standby: &StandbyAssignment) -> Option<&Overrun> {
        let overrun = self.0.get(&standby.volumes)?;
        (overrun.max_pause == standby.max_pause && overrun.interval == standby.interval).then_some(overrun)
    }

    /// Checks that a capture may start at the monotonic time `now`.
    ///
    /// # Errors
    /// Returns [`Error::PauseExceeded`] during the wait, so that every standby node reports the reason.
    pub(super) fn check(&self, standby: &StandbyAssignment, now: Duration) -> Result<()> {
        let waiting = self.current(standby).filter(|it| now < it.at.saturating_add(it.wait));
        waiting.map_or(Ok(()), |overrun| Err(overrun.error(&standby.volumes)))
    }

    /// Returns how long the group waits if its next capture exceeds the pause.
    pub(super) fn next_wait(&self, standby: &StandbyAssignment) -> Duration {
        let last = self.current(standby).map_or(standby.interval, |overrun| overrun.wait);
        last.saturating_mul(2).min(WAIT_MAX).max(standby.interval)
    }

    /// Records the result of a capture, and returns it with the advice for a standby.
    pub(super) fn record<T>(&mut self, standby: &StandbyAssignment, result: Result<T>, now: Duration) -> Result<T> {
        match result {
            Ok(capture) => {
                self.0.remove(&standby.volumes);
                Ok(capture)
            }
            Err(Error::PauseExceeded { .. }) => {
                let wait = self.next_wait(standby);
                let overrun = Overrun { max_pause: standby.max_pause, interval: standby.interval, at: now, wait };
                let error = overrun.error(&standby.volumes);
                self.0.insert(standby.volumes.clone(), overrun);
                Err(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Forgets the groups for which `is_assigned` is false.
    pub(super) fn retain(&mut self, is_assigned: impl Fn(&VolumeClaims) -> bool) {
        self.0.retain(|volumes, _| is_assigned(volumes));
    }
}
