//! Crash-consistent copies of several volumes at one moment, for backups, standbys and previews.
//!
//! The copies on disk are [`volume::shadow_copies`].
//!
//! - `passes`: copies while the containers run, and then while they are paused
//! - `together`: copies that are from the same moment as those on other nodes
//! - `originals`: the volumes that a backup reads without a copy
//! - `hooks`, `shell`: the commands before and after the pause
//! - `dump`: the commands that write and load a dump, which needs no copy

mod dump;
mod hooks;
mod originals;
mod passes;
mod shell;
mod together;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::future::ready;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::dockerignore::IgnoreRules;
use model::{BackupHeadroom, BackupPolicy, Timestamp};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use volume::Volumes;
use volume::exact::{FileVersion, Omissions};
use volume::shadow_copies::{Claim, MeasureSpace, Purpose, ShadowCopies};

use crate::containers::{ContainerManager, ExclusiveVolume};
use crate::offload::{blocking, on_dedicated_thread};
use crate::{Error, Result};
use hooks::Pending;
pub use hooks::VolumeHooks;
use originals::Original;
pub(crate) use passes::stage;
use passes::{Moment, Passes, SHORT_PASS};

/// The time between two checks for shadow copies that have to go.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// How long a capture waits for the starts, health probes and other operations on a volume.
const LOCK_TIMEOUT: Duration = Duration::from_secs(300);

/// What to capture.
#[derive(Debug, Clone)]
pub struct Request {
    pub volumes: Vec<String>,
    pub purpose: Purpose,
    pub max_pause: Duration,
    /// Only for [`Purpose::Backup`].
    pub hooks: Vec<VolumeHooks>,
    /// The volumes that are read while their writers run. Only for [`Purpose::Backup`].
    pub live: BTreeSet<String>,
    /// The paths that each volume's shadow copy omits.
    pub exclusions: BTreeMap<String, IgnoreRules>,
    /// The files that each volume's shadow copy omits if they are unchanged. See [`Capture::skipped`].
    pub unneeded: BTreeMap<String, HashSet<FileVersion>>,
    /// How long the shadow copies stay after the capture is dropped. With zero, they stay only if an earlier request
    /// wants them.
    pub keep_for: Duration,
}

/// Receives the result of the `after` hooks.
type Closed = oneshot::Sender<Result<()>>;

/// Copies that stay unchanged until this is dropped. Another capture of one of the volumes for the same purpose waits
/// until then.
pub struct Capture {
    /// The copy of each volume, by name. It is a directory named `_data`, at the same path each time. For a backup,
    /// it may be the volume itself, so use [`Self::read`].
    pub directories: BTreeMap<String, PathBuf>,
    /// Every write that was acknowledged before this time on the node's clock is in the copies.
    pub moment: Timestamp,
    /// The same moment, for computing an age.
    pub instant: Instant,
    pub pause: Duration,
    /// Whether no container that can write to the volumes was running.
    pub had_no_writer: bool,
    /// What the copies lack. The caller must report it.
    pub omissions: Omissions,
    /// Only for [`Purpose::Backup`].
    pub headroom: BackupHeadroom,
    claims: Arc<[Claim]>,
    originals: BTreeMap<String, Original>,
    interrupted: Arc<Mutex<BTreeSet<String>>>,
    /// Signals the end of the reading, also by being dropped.
    close: oneshot::Sender<Closed>,
}

impl Capture {
    /// Checks that the copies still exist. Call it after reading them, and before committing what was read.
    ///
    /// # Errors
    /// Fails if the node has deleted a copy, because its volume is gone or the disk is nearly full.
    pub fn check(&self) -> Result<()> {
        Ok(self.claims.iter().try_for_each(Claim::check)?)
    }

    /// Returns the [unneeded](Request::unneeded) files that `volume` had at the moment, and that its copy lacks.
    pub async fn skipped(&self, volume: &str) -> Result<Vec<FileVersion>> {
        let claims = self.claims.clone();
        let volume = volume.to_owned();
        blocking("reading volumes", move || {
            let claim = claims.iter().find(|claim| claim.volume() == volume && claim.has_shadow_copy());
            Ok(claim.map(Claim::skipped).unwrap_or_default())
        })
        .await
    }

    /// Ends the reading, and waits for the `after` hooks of a request with live volumes.
    ///
    /// # Errors
    /// Fails if such a hook fails.
    pub async fn close(self) -> Result<()> {
        let (closed, result) = oneshot::channel();
        drop(self.close.send(closed));
        result.await.map_err(|_| Error::Thread("copying volumes"))?
    }
}

/// Captures the volumes of this node.
pub struct Captures {
    containers: ContainerManager,
    volumes: Arc<Volumes>,
    shadow_copies: Arc<ShadowCopies>,
    measure: MeasureSpace,
    /// Signals that an `after` hook could not run yet.
    hook_postponed: Notify,
    /// The volumes whose last backup read them directly, and was interrupted.
    interrupted: Arc<Mutex<BTreeSet<String>>>,
}

impl Captures {
    pub(crate) fn new(containers: ContainerManager, volumes: Arc<Volumes>, measure: MeasureSpace) -> Self {
        let shadow_copies = Arc::new(ShadowCopies::new(volumes.clone(), measure));
        Self { containers, volumes, shadow_copies, measure, hook_postponed: Notify::new(), interrupted: Arc::default() }
    }

    /// Copies volumes at one moment. The caller must not have locked them.
    ///
    /// Dropping the future cancels the capture. The containers are then unpaused, and the `after` hook still runs.
    ///
    /// # Errors
    /// Fails if a volume is missing or unreadable, the disk lacks space, a hook fails, or the pause would be too long.
    pub async fn capture(self: &Arc<Self>, mut request: Request) -> Result<Capture> {
        // Volumes are always locked in the order of their names.
        request.volumes.sort();
        request.volumes.dedup();

        let mut claims = Vec::new();
        for name in &request.volumes {
            let mut claim = self.shadow_copies.claim(name, request.purpose, request.keep_for).await?;
            claim.exclusions = request.exclusions.remove(name).unwrap_or_default();
            claim.unneeded = Arc::new(request.unneeded.remove(name).unwrap_or_default());
            claims.push(claim);
        }

        let captures = self.clone();
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move { captures.serve(&request, claims.into(), sender).await });
        receiver.await.map_err(|_| Error::Thread("copying volumes"))?
    }

    /// Sends the capture, and cleans up after it, even if the receiver is gone.
    async fn serve(&self, request: &Request, claims: Arc<[Claim]>, mut sender: oneshot::Sender<Result<Capture>>) {
        let (close, closing) = oneshot::channel();
        let mut after = Vec::new();
        let mut captured = tokio::select! {
            captured = self.take(request, &claims, &mut after, close) => captured,
            () = sender.closed() => Err(failure(&request.volumes, "the copy was cancelled")),
        };

        // A hook may delete what `before` has written to a live volume.
        if captured.is_err() || request.live.is_empty() {
            let ended = self.run_all_after(&mut after).await;
            captured = captured.and_then(|capture| ended.and(capture.check()).map(|()| capture));
        }
        drop(sender.send(captured));

        let closed = closing.await;
        let ended = self.run_all_after(&mut after).await;
        let release = move || {
            claims.iter().filter(|claim| !claim.has_shadow_copy()).for_each(Claim::release);
            Ok(())
        };
        let released = on_dedicated_thread("releasing volumes", release).await;
        if let Ok(closed) = closed {
            drop(closed.send(ended.and(released)));
        }
    }

    /// Runs the `before` hooks, and updates the shadow copies that are needed.
    async fn take(
        &self,
        request: &Request,
        claims: &Arc<[Claim]>,
        after: &mut Vec<Pending>,
        close: oneshot::Sender<Closed>,
    ) -> Result<Capture> {
        let originals = self.open_originals(request, claims).await?;
        let with_copies = Vec::from_iter(request.volumes.iter().filter(|name| !originals.contains_key(*name)).cloned());

        let copied = claims.clone();
        let passes = Passes::new(move |writers, stop| {
            let mut omissions = Omissions::default();
            for claim in copied.iter().filter(|claim| claim.has_shadow_copy()) {
                omissions.merge(&claim.update(writers, stop)?);
            }
            Ok(omissions)
        });

        passes.catch_up().await?;
        self.run_before(&request.hooks, after).await?;
        if request.hooks.iter().any(|hooks| !hooks.commands.before.is_empty()) {
            passes.catch_up().await?;
        }
        let Moment { wall, instant, pause, omissions } = self.finish(request, &with_copies, &passes).await?;

        let headroom = headroom(request, claims.clone(), pause.unwrap_or_default()).await?;
        let directory = |claim: &Claim| originals.get(claim.volume()).map_or(claim.data(), |it| it.directory.clone());
        Ok(Capture {
            directories: claims.iter().map(|claim| (claim.volume().to_owned(), directory(claim))).collect(),
            moment: wall,
            instant,
            pause: pause.unwrap_or_default(),
            had_no_writer: pause.is_none(),
            omissions,
            headroom,
            claims: claims.clone(),
            originals,
            interrupted: self.interrupted.clone(),
            close,
        })
    }

    /// Locks `volumes` for the last pass, and returns the locks and the containers to pause.
    async fn lock_all(
        &self,
        volumes: &[String],
        passes: &Passes,
    ) -> Result<(Vec<ExclusiveVolume>, BTreeSet<model::ContainerId>)> {
        let started = Instant::now();
        let mut locks = Vec::new();
        let mut writers = BTreeSet::new();
        for name in volumes {
            locks.push(self.lock(name).await?);
            writers.extend(self.containers.writers_of_volume(name));
        }

        // What was written during the wait for a lock would otherwise be flushed and copied in the pause.
        if started.elapsed() > SHORT_PASS && !writers.is_empty() {
            passes.catch_up().await?;
        }

        Ok((locks, writers))
    }

    /// Locks `volumes` and runs the last pass.
    async fn finish(&self, request: &Request, volumes: &[String], passes: &Passes) -> Result<Moment> {
        let (_locks, writers) = self.lock_all(volumes, passes).await?;
        let advice = match request.purpose {
            Purpose::Backup => format!("raise max_pause; or {}", BackupPolicy::REMEDIES),
            Purpose::Standby => {
                "raise max_pause, or keep Orca's data directory and the volume on one XFS or Btrfs file system".into()
            }
        };
        passes.finish(&self.containers, volumes, writers, request.max_pause, &advice, ready(Ok(()))).await
    }

    async fn lock(&self, name: &str) -> Result<ExclusiveVolume> {
        tokio::time::timeout(LOCK_TIMEOUT, self.containers.lock_volume(name)).await.map_err(|_| {
            let reason = format!("a snapshot, container start or health check has kept it busy for {LOCK_TIMEOUT:?}");
            Error::Volume { name: name.into(), reason }
        })
    }

    /// Gives up a shadow copy before its `keep_for` has passed. Waits until no capture holds it.
    pub async fn discard(&self, volume: &str, purpose: Purpose) {
        if let Ok(claim) = self.shadow_copies.claim(volume, purpose, Duration::ZERO).await {
            claim.expire();
        }
    }

    /// Deletes shadow copies that have to go, and runs postponed `after` hooks. Runs until the agent shuts down.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.sweep_shadow_copies(), self.run_postponed_hooks());
    }

    async fn sweep_shadow_copies(&self) {
        let run = |work: fn(&ShadowCopies)| {
            let shadow_copies = self.shadow_copies.clone();
            blocking("deleting copies of volumes", move || {
                work(&shadow_copies);
                Ok(())
            })
        };

        // These fail only while the daemon shuts down.
        let _ = run(ShadowCopies::load).await;
        loop {
            if !self.shadow_copies.is_empty() {
                let _ = run(ShadowCopies::sweep).await;
            }
            tokio::time::sleep(SWEEP_INTERVAL).await;
        }
    }
}

/// Measures how close the shadow copies of a backup are to their limits.
async fn headroom(request: &Request, claims: Arc<[Claim]>, pause: Duration) -> Result<BackupHeadroom> {
    if request.purpose != Purpose::Backup {
        return Ok(BackupHeadroom::default());
    }

    let max_pause = request.max_pause;
    on_dedicated_thread("measuring volumes", move || {
        let with_copies = || claims.iter().filter(|claim| claim.has_shadow_copy());
        let copy_bytes = with_copies().map(Claim::size).fold(0, u64::saturating_add);
        let spare_bytes = with_copies().next().map_or(0, Claim::spare_bytes);
        Ok(BackupHeadroom { pause, max_pause, copy_bytes, spare_bytes })
    })
    .await
}

fn failure(volumes: &[String], reason: impl Into<String>) -> Error {
    Error::Volume { name: volumes.join(", "), reason: reason.into() }
}
