//! Crash-consistent copies of several volumes at one moment, for backups and standbys (ADR 117).
//!
//! - `passes`: copies while the containers run, and then while they are paused
//! - `shadows`: the copies on disk, their lifetime and their disk space
//! - `hooks`: the commands before and after the pause

mod hooks;
mod passes;
mod shadows;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use image::fs_archive::exact::Omissions;
use model::Timestamp;
use tokio::sync::{Notify, oneshot};

use crate::containers::ContainerManager;
use crate::mounts::Volumes;
use crate::offload::blocking;
use crate::{Error, Result};
pub use hooks::VolumeHooks;
pub(crate) use passes::stage;
use passes::{Moment, Passes, SHORT_PASS};
use shadows::{Claim, Shadows};
pub(crate) use shadows::{MeasureSpace, Space};

/// The time between two checks for shadows that have to go.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// How long a capture waits for the starts, health probes and other operations on a volume.
const LOCK_TIMEOUT: Duration = Duration::from_secs(300);

/// What a capture is for. Each purpose has separate shadows, so that a long upload does not hold up a standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Purpose {
    Backup,
    Standby,
}

/// What to capture.
#[derive(Debug, Clone)]
pub struct Request {
    pub volumes: Vec<String>,
    pub purpose: Purpose,
    pub max_pause: Duration,
    /// Only for [`Purpose::Backup`].
    pub hooks: Vec<VolumeHooks>,
    /// How long the shadows stay after the capture is dropped. With zero, they stay only if an earlier request wants
    /// them.
    pub keep_for: Duration,
}

/// Copies that stay unchanged until this is dropped. Another capture of one of the volumes for the same purpose waits
/// until then.
pub struct Capture {
    /// The copy of each volume, by name. It is a directory named `_data`, at the same path each time.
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
    claims: Arc<[Claim]>,
}

impl Capture {
    /// Checks that the copies still exist. Call it after reading them, and before committing what was read.
    ///
    /// # Errors
    /// Fails if the node has deleted a copy, because its volume is gone or the disk is nearly full.
    pub fn check(&self) -> Result<()> {
        self.claims.iter().try_for_each(Claim::check)
    }
}

/// Captures the volumes of this node.
pub struct Captures {
    containers: ContainerManager,
    volumes: Arc<Volumes>,
    shadows: Arc<Shadows>,
    /// Signals that an `after` hook could not run yet.
    hook_postponed: Notify,
}

impl Captures {
    pub(crate) fn new(containers: ContainerManager, volumes: Arc<Volumes>, measure: MeasureSpace) -> Self {
        let shadows = Arc::new(Shadows::new(volumes.clone(), measure));
        Self { containers, volumes, shadows, hook_postponed: Notify::new() }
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
            claims.push(self.shadows.claim(name, request.purpose, request.keep_for).await?);
        }

        let captures = self.clone();
        let (mut sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let captured = captures.capture_claimed(&request, claims.into(), sender.closed()).await;
            drop(sender.send(captured));
        });
        receiver.await.map_err(|_| Error::Thread("copying volumes"))?
    }

    async fn capture_claimed(
        &self,
        request: &Request,
        claims: Arc<[Claim]>,
        cancelled: impl Future<Output = ()>,
    ) -> Result<Capture> {
        let copied = claims.clone();
        let passes = Passes::new(move |writers, stop| {
            let mut omissions = Omissions::default();
            for claim in copied.iter() {
                omissions.merge(&claim.update(writers, stop)?);
            }
            Ok(omissions)
        });

        let mut after = Vec::new();
        let copy = async {
            passes.catch_up().await?;
            self.run_before(&request.hooks, &mut after).await?;
            if request.hooks.iter().any(|hooks| !hooks.commands.before.is_empty()) {
                passes.catch_up().await?;
            }
            self.finish(request, &passes).await
        };
        let moment = tokio::select! {
            moment = copy => moment,
            () = cancelled => Err(failure(&request.volumes, "the copy was cancelled")),
        };
        drop(passes);

        let mut ended: Result<()> = Ok(());
        for pending in after.iter().rev() {
            let result = self.run_after(pending).await;
            ended = ended.and(result);
        }
        let Moment { wall, instant, pause, omissions } = moment?;
        ended?;

        let capture = Capture {
            directories: claims.iter().map(|claim| (claim.volume().to_owned(), claim.data())).collect(),
            moment: wall,
            instant,
            pause: pause.unwrap_or_default(),
            had_no_writer: pause.is_none(),
            omissions,
            claims,
        };
        capture.check().map(|()| capture)
    }

    /// Locks the volumes and runs the last pass.
    async fn finish(&self, request: &Request, passes: &Passes) -> Result<Moment> {
        let started = Instant::now();
        let mut locks = Vec::new();
        let mut writers = BTreeSet::new();
        for name in &request.volumes {
            let Ok(locked) = tokio::time::timeout(LOCK_TIMEOUT, self.containers.lock_volume(name)).await else {
                let reason =
                    format!("a snapshot, container start or health check has kept it busy for {LOCK_TIMEOUT:?}");
                return Err(Error::Volume { name: name.clone(), reason });
            };
            writers.extend(self.containers.writers_of_volume(name));
            locks.push(locked);
        }

        // What was written during the wait for a lock would otherwise be flushed and copied in the pause.
        if started.elapsed() > SHORT_PASS && !writers.is_empty() {
            passes.catch_up().await?;
        }

        let advice = "raise max_pause, or keep Orca's data directory and the volume on one XFS or Btrfs file system";
        passes.finish(&self.containers, &request.volumes, writers, request.max_pause, advice).await
    }

    /// Gives up a shadow before its `keep_for` has passed. Waits until no capture holds it.
    pub async fn discard(&self, volume: &str, purpose: Purpose) {
        if let Ok(claim) = self.shadows.claim(volume, purpose, Duration::ZERO).await {
            claim.expire();
        }
    }

    /// Deletes shadows that have to go, and runs postponed `after` hooks. Runs until the agent shuts down.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.sweep_shadows(), self.run_postponed_hooks());
    }

    async fn sweep_shadows(&self) {
        let run = |work: fn(&Shadows)| {
            let shadows = self.shadows.clone();
            blocking("deleting copies of volumes", move || {
                work(&shadows);
                Ok(())
            })
        };

        // These fail only while the daemon shuts down.
        let _ = run(Shadows::load).await;
        loop {
            if !self.shadows.is_empty() {
                let _ = run(Shadows::sweep).await;
            }
            tokio::time::sleep(SWEEP_INTERVAL).await;
        }
    }
}

fn failure(volumes: &[String], reason: impl Into<String>) -> Error {
    Error::Volume { name: volumes.join(", "), reason: reason.into() }
}
