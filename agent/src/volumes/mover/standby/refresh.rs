//! Refreshes, reports and deletes the standby copies on this node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use model::{
    LeaderClock, StandbyAssignment, StandbyId, StandbyMode, StandbyReport, TaskNeeds, Timestamp, VolumeClaims,
};
use tokio::task::JoinSet;
use tokio::time::timeout;
use volume::StandbyState;

use super::transfer::{Cache, Pull, Pulled};
use super::{Duty, continues, is_disk_full};
use crate::offload::blocking;
use crate::volumes::mover::stream::{BlockingStream, STANDBY_STEP, request};
use crate::volumes::mover::target::{obstacle, requester};
use crate::volumes::mover::{Assigned, ERROR_MAX, VolumeMover};
use crate::{Error, Result, clock};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The most time between two checks of the tasks' needs while a failover may be waiting for them.
const URGENT_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The least time between two requests, whatever the source replies.
const MIN_WAIT: Duration = Duration::from_millis(100);
/// How long a transfer that did not fit is not repeated, unless space is freed.
const FULL_DISK_WAIT: Duration = Duration::from_secs(900);
const DISK_FULL: &str = "the standby node's disk has no space to spare for the standby copy, which takes up to twice the \
                         size of its volumes";

/// Returns the time between two checks of the tasks' needs.
pub(super) fn check_interval(standby: &StandbyAssignment) -> Duration {
    let interval = standby.interval.max(RETRY_INTERVAL);
    if standby.mode == StandbyMode::Keep { interval.min(URGENT_CHECK_INTERVAL) } else { interval }
}

fn shorten(text: &str) -> String {
    text.chars().take(ERROR_MAX).collect()
}

impl VolumeMover {
    /// Works on the standby copies that are assigned to this node or are on its disk, until the agent shuts down.
    pub(crate) async fn hold_standbys(self: Arc<Self>) {
        let volumes = self.node.volumes.clone();
        let mut ids = blocking("listing standby copies", move || Ok(volumes.standby_ids())).await.unwrap_or_default();

        let mut changes = self.assigned.subscribe();
        let mut workers = JoinSet::new();
        let mut active = BTreeSet::new();
        loop {
            let assigned = changes.borrow_and_update().clone();
            ids.extend(assigned.standbys.keys().copied().filter(|id| assigned.held(*id).is_some()));
            for id in std::mem::take(&mut ids) {
                if active.insert(id) {
                    workers.spawn(self.clone().hold(id));
                }
            }

            tokio::select! {
                _ = changes.changed() => {}
                Some(Ok(ended)) = workers.join_next() => active.retain(|id| *id != ended),
            }
        }
    }

    /// Works on one copy. Returns `id` when it is neither assigned nor on disk.
    async fn hold(self: Arc<Self>, id: StandbyId) -> StandbyId {
        // The cache lasts for as long as there is a reference to its lock.
        let _cache = self.standbys.held.get(id);
        let refresher = Refresher {
            mover: self.clone(),
            id,
            requested_at: None,
            next: None,
            full_disk: None,
            error: String::new(),
        };
        tokio::select! {
            () = refresher.run() => {}
            () = self.meet_needs(id) => {}
        }

        self.node.description.send_modify(|description| description.standby_reports.retain(|report| report.id != id));
        id
    }

    /// Changes the report about a copy in the node's description.
    fn report_standby(&self, id: StandbyId, change: impl FnOnce(&mut StandbyReport)) {
        self.node.description.send_if_modified(|description| {
            let reports = &mut description.standby_reports;
            let before = reports.iter().find(|report| report.id == id).cloned();
            let mut report = before.clone().unwrap_or_else(|| StandbyReport::new(id));
            change(&mut report);
            let has_changed = before.as_ref() != Some(&report);

            reports.retain(|report| report.id != id);
            reports.push(report);
            reports.sort_by_key(|report| report.id);
            has_changed
        });
    }

    /// Fetches the tasks' images, and reports what would keep them from starting here. Runs until it is cancelled.
    async fn meet_needs(&self, id: StandbyId) {
        // The first report must come from the disk.
        let mut descriptions = self.node.description.subscribe();
        drop(descriptions.wait_for(|now| now.standby_reports.iter().any(|report| report.id == id)).await);

        loop {
            self.until(move |now| now.kept_ready(id).is_some()).await;
            let Some(standby) = self.assigned.borrow().kept_ready(id).cloned() else { continue };
            let check = async {
                // While the copy is refreshed, each transfer repairs it.
                let damage =
                    if standby.mode == StandbyMode::Keep { self.damage(id).await.unwrap_or_default() } else { None };
                let unmet = self.unmet_need(&standby.needs).await;
                let found = damage.or(unmet).unwrap_or_default();
                self.report_standby(id, |report| report.obstacle = shorten(&found));

                let mode = standby.mode;
                let has_new_mode = self.until(move |now| now.held(id).is_none_or(|it| it.mode != mode));
                let _ = timeout(check_interval(&standby), has_new_mode).await;
            };

            // A pull continues when the source is lost, because the image is then about to be needed.
            let needs = standby.needs.clone();
            let changed = self.until(move |now| now.held(id).is_none_or(|it| it.needs != needs));
            tokio::select! {
                () = check => {}
                () = changed => {}
            }
        }
    }

    /// Preserves the volumes of the copy `id` that are not in `assigned`, because it may have their newest data.
    pub(super) async fn preserve_except(&self, id: StandbyId, assigned: &VolumeClaims) -> Result<()> {
        let mut names = self.with_copy(id, move |volumes, _| Ok(volumes.standby(id)?.names())).await?;
        names.retain(|name| !assigned.contains_key(name));

        for name in names {
            let renamed = name.clone();
            let preserved = self.with_copy(id, move |volumes, _| Ok(volumes.standby(id)?.preserve(&renamed)?)).await?;
            self.node.containers.save_preserved_volume(&name, &preserved).await?;
        }
        Ok(())
    }

    async fn unmet_need(&self, needs: &TaskNeeds) -> Option<String> {
        let mut missing = None;
        for image in &needs.images {
            if let Err(error) = self.node.containers.prefetch_image(image, requester(&needs.confined_stacks)).await {
                missing =
                    Some(format!("the standby node cannot fetch the image {image}: {error}; pull or load it there"));
            }
        }

        let paths = self.node.containers.paths().clone();
        let needs = needs.clone();
        let check = move || Ok(obstacle(&paths, &needs.bind_sources, &needs.host_ports));
        blocking("checking a standby", check).await.unwrap_or_default().or(missing)
    }
}

/// The work on one copy. All times are monotonic.
struct Refresher {
    mover: Arc<VolumeMover>,
    id: StandbyId,
    /// When the complete copy was requested, if this daemon did that.
    requested_at: Option<Duration>,
    /// When the next transfer is due, unless the assignment changes.
    next: Option<(Duration, StandbyAssignment)>,
    /// The time and the number of free bytes from which a transfer that did not fit is repeated.
    full_disk: Option<(Duration, u64)>,
    error: String,
}

impl Refresher {
    async fn run(mut self) {
        let mut changes = self.mover.assigned.subscribe();
        loop {
            let assigned = changes.borrow_and_update().clone();
            let wait = match self.step(&assigned).await {
                Ok(_) if assigned.duty(self.id) == Duty::Preserve => return,
                Ok(wait) => wait,
                Err(error) => {
                    self.set_error(&error.to_string());
                    self.mover.report_standby(self.id, |report| report.error.clone_from(&self.error));
                    RETRY_INTERVAL
                }
            };
            let _ = timeout(wait, changes.changed()).await;
        }
    }

    /// Does what is due, and returns the time until something else is.
    async fn step(&mut self, assigned: &Assigned) -> Result<Duration> {
        let id = self.id;
        match assigned.duty(id) {
            Duty::Wait => {}
            Duty::Refresh | Duty::Keep => self.report(assigned.clock(id)).await?,
            Duty::Discard => {
                self.preserve_if_last().await?;
                self.discard().await?;
                let discarded = StandbyReport { is_discarded: true, ..StandbyReport::new(id) };
                self.mover.report_standby(id, |report| *report = discarded);
            }
            Duty::Preserve => {
                self.mover.preserve_except(self.id, &VolumeClaims::new()).await?;
                self.discard().await?;
            }
        }

        let Some((standby, leader)) = assigned.refreshed(id).zip(assigned.clock(id)) else {
            self.next = None;
            return Ok(Duration::MAX);
        };
        let wait = self.time_until_due(standby).await?;
        if wait.is_zero() {
            self.refresh(standby, leader).await?;
        }
        Ok(wait)
    }

    fn set_error(&mut self, error: &str) {
        let error = shorten(error);
        if !error.is_empty() && error != self.error {
            tracing::warn!(standby = %self.id, ?error, "a standby copy has a problem");
        }
        self.error = error;
    }

    /// Reports the copy as it is on disk, after dating it by the current leader's clock.
    async fn report(&self, leader: Option<LeaderClock>) -> Result<()> {
        let id = self.id;
        let dating = leader.zip(self.requested_at);
        let read = self.mover.with_copy(id, move |volumes, _| {
            let mut files = volumes.standby(id)?;
            let mut state = files.state().clone();
            let names = files.names();
            if names.is_empty() {
                state.as_of = Timestamp::NEVER;
            } else if let Some((leader, at)) = dating {
                state.as_of = leader.redate(at, state.as_of);
                if state.as_of != files.state().as_of {
                    // The report is right even on a full disk, and the next one tries again.
                    let _ = files.commit(state.clone());
                }
            }
            Ok((state, names))
        });

        let (StandbyState { as_of, bytes, pause, .. }, volumes) = read.await?;
        self.mover.report_standby(id, |report| {
            let obstacle = std::mem::take(&mut report.obstacle);
            let error = self.error.clone();
            *report = StandbyReport { as_of, volumes, bytes, pause, error, obstacle, ..StandbyReport::new(id) };
        });
        Ok(())
    }

    async fn discard(&self) -> Result<()> {
        let id = self.id;
        let discard = self.mover.with_copy(id, move |volumes, cache| {
            *cache = Cache::default();
            Ok(volumes.discard_standby(id)?)
        });
        discard.await
    }

    /// Preserves the copy if its source was emptied. The managers only see that another, empty copy works.
    async fn preserve_if_last(&self) -> Result<()> {
        let id = self.id;
        match self.mover.with_copy(id, move |volumes, _| Ok(volumes.standby(id)?.state().is_source_emptied)).await {
            Ok(true) => self.mover.preserve_except(self.id, &VolumeClaims::new()).await,
            Ok(false) | Err(Error::Damaged { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn free_bytes(&self) -> Result<u64> {
        let path = self.mover.node.containers.paths().volumes();
        let measure = self.mover.node.free_bytes;
        blocking("measuring the disk", move || Ok(measure(&path))).await
    }

    async fn time_until_due(&self, standby: &StandbyAssignment) -> Result<Duration> {
        let Some((due, before)) = &self.next else { return Ok(Duration::ZERO) };
        if !continues(before, Some(standby)) || before.interval != standby.interval {
            return Ok(Duration::ZERO);
        }

        let now = clock::now().monotonic;
        if let Some((until, enough)) = self.full_disk
            && now < until
            && self.free_bytes().await? < enough
        {
            return Ok(RETRY_INTERVAL);
        }
        Ok(due.saturating_sub(now))
    }

    /// Runs one transfer, and schedules the next.
    async fn refresh(&mut self, standby: &StandbyAssignment, leader: LeaderClock) -> Result<()> {
        self.mover.preserve_except(self.id, &standby.volumes).await?;
        self.full_disk = None;

        let start = clock::now().monotonic;
        let pulled = self.pull(standby, leader.date(start)).await;
        let is_cancelled = !continues(standby, self.mover.assigned.borrow().refreshed(self.id));
        let end = clock::now().monotonic;

        let wait = match pulled {
            Ok(Pulled::NotDue(wait)) => wait,
            Ok(Pulled::Committed(omissions)) => {
                self.requested_at = Some(start);
                self.set_error(&omissions.unwrap_or_default());
                standby.interval.saturating_sub(end.saturating_sub(start))
            }
            Err(_) if is_cancelled => Duration::ZERO,
            Err(error) if is_disk_full(&error) => {
                let free = self.free_bytes().await?;
                self.full_disk = Some((end + FULL_DISK_WAIT, free.saturating_add(free / 10 + 1)));
                let error = self.mover.explain_space(DISK_FULL.into()).await;
                self.set_error(&error);
                RETRY_INTERVAL
            }
            Err(error) => {
                self.set_error(&error.to_string());
                RETRY_INTERVAL
            }
        };

        let wait = wait.min(standby.interval);
        self.next = Some((end.saturating_add(wait.max(MIN_WAIT)), standby.clone()));
        Ok(())
    }

    async fn pull(&self, standby: &StandbyAssignment, as_of: Timestamp) -> Result<Pulled> {
        let id = self.id;
        let names = Vec::from_iter(standby.volumes.keys().cloned());
        let connected = self.mover.connect(standby.source).await;
        let stream = connected.map_err(|reason| Error::Volume { name: names.join(", "), reason })?;

        let before = standby.clone();
        let stream = BlockingStream::new(stream, self.mover.until(move |now| !continues(&before, now.refreshed(id))));
        let received = stream.received.clone();
        let has_room = self.mover.node.has_room;
        let transfer = self.mover.with_copy(id, move |volumes, cache| {
            let connection = request(stream, id.bits(), STANDBY_STEP)?;
            let pull = Pull { files: volumes.standby(id)?, cache, names, has_room };
            pull.run(connection, |state| {
                state.as_of = as_of;
                state.bytes = received.load(Ordering::Relaxed);
            })
        });
        transfer.await
    }
}
