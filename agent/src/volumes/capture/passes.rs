//! Copies files while their containers run, so that little is left to copy while they are paused.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use model::{ContainerId, Timestamp};
use parking_lot::Mutex;
use volume::exact::{MAX_PASSES, Omissions, ShadowCopy, Writers};
use volume::{Staging, Volumes};

use super::failure;
use crate::containers::{ContainerManager, ExclusiveVolume};
use crate::offload::{block_on, on_dedicated_thread};
use crate::shim_client::{self, Hold};
use crate::{Error, Result, clock};

/// A pass that takes less time than this is not repeated before the pause.
pub(super) const SHORT_PASS: Duration = Duration::from_millis(50);
/// The longest pause for a snapshot or an export.
const MANUAL_MAX_PAUSE: Duration = Duration::from_secs(600);

/// Runs one pass, and gives up once the flag is set.
type Pass = dyn Fn(Writers, &AtomicBool) -> Result<Omissions> + Send + Sync;

/// The passes of one copy. Dropping it stops the pass in progress.
pub(super) struct Passes {
    pass: Arc<Pass>,
    stop: Arc<AtomicBool>,
}

/// When a copy was taken, and what it lacks.
pub(super) struct Moment {
    pub wall: Timestamp,
    pub instant: Instant,
    /// `None` if no writer was running.
    pub pause: Option<Duration>,
    pub omissions: Omissions,
}

impl Passes {
    pub fn new(pass: impl Fn(Writers, &AtomicBool) -> Result<Omissions> + Send + Sync + 'static) -> Self {
        Self { pass: Arc::new(pass), stop: Arc::default() }
    }

    async fn run(&self, writers: Writers) -> Result<Omissions> {
        let pass = self.pass.clone();
        let stop = self.stop.clone();
        on_dedicated_thread("copying volumes", move || pass(writers, &stop)).await
    }

    /// Runs passes next to the writers for as long as they get clearly shorter.
    pub async fn catch_up(&self) -> Result<()> {
        let mut previous = Duration::MAX;
        for _ in 0..MAX_PASSES {
            let started = Instant::now();
            self.run(Writers::Running).await?;

            let duration = started.elapsed();
            if duration < SHORT_PASS || duration > previous / 4 * 3 {
                break;
            }
            previous = duration;
        }
        Ok(())
    }

    /// Runs the last pass while `writers` are paused. The caller has locked `volumes`, which holds back starts and
    /// health probes. `advice` says what to do about a pause that exceeds `limit`. The pause also lasts for
    /// `before_resume`.
    pub async fn finish(
        &self,
        containers: &ContainerManager,
        volumes: &[String],
        writers: BTreeSet<ContainerId>,
        limit: Duration,
        advice: &str,
        before_resume: impl Future<Output = Result<()>>,
    ) -> Result<Moment> {
        let wall = clock::wall();
        let instant = Instant::now();
        if writers.is_empty() {
            let omissions = self.run(Writers::Stopped).await?;
            return before_resume.await.map(|()| Moment { wall, instant, pause: None, omissions });
        }

        if !writers.iter().all(|id| containers.can_pause(*id)) {
            let reason = "a consistent copy needs a pause, but a container that writes to it has no cgroup; stop its \
                          containers first, or use `orca daemon install --user` on a host with cgroup v2";
            return Err(failure(volumes, reason));
        }

        let bundles = Vec::from_iter(writers.into_iter().map(|id| containers.bundle(id)));
        let copied = tokio::time::timeout(limit, self.run_paused(&bundles, limit, before_resume)).await;
        let copied = copied.unwrap_or(Ok(None))?;
        let pause = instant.elapsed();

        if let Some(omissions) = copied {
            Ok(Moment { wall, instant, pause: Some(pause), omissions })
        } else if pause >= limit {
            Err(Error::PauseExceeded { name: volumes.join(", "), limit, advice: advice.into() })
        } else {
            Err(failure(volumes, "a container was stopped during the copy; try again"))
        }
    }

    /// Returns `None` unless all containers were frozen for the whole pass.
    async fn run_paused(
        &self,
        bundles: &[PathBuf],
        limit: Duration,
        before_resume: impl Future<Output = Result<()>>,
    ) -> Result<Option<Omissions>> {
        let requests = Vec::from_iter(bundles.iter().map(|bundle| shim_client::hold(bundle, Some(limit))));
        let holds = try_join_all(requests).await?;

        let omissions = self.run(Writers::Stopped).await?;
        before_resume.await?;
        let releases = Vec::from_iter(holds.into_iter().flatten().map(Hold::release));
        let was_frozen = !join_all(releases).await.contains(&false);
        Ok(was_frozen.then_some(omissions))
    }
}

impl Drop for Passes {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Copies a locked volume at one moment to a staging directory, for a snapshot or an export. Blocks the thread.
pub(crate) fn stage(
    containers: &ContainerManager,
    volumes: &Volumes,
    name: &str,
    _locked: &ExclusiveVolume,
) -> Result<Staging> {
    let data = volumes.local_data(name)?;
    let staging = Arc::new(volumes.staging()?);

    let shadow_copy = Mutex::new(ShadowCopy::new(staging.data()));
    let directory = staging.clone();
    let passes = Passes::new(move |writers, stop| {
        // An abandoned pass must end before its directory is deleted.
        let _in_use = &directory;
        Ok(shadow_copy.lock().update(&data, writers, &mut |_| !stop.load(Ordering::Relaxed))?)
    });

    block_on(passes.catch_up())?;
    let writers = containers.writers_of_volume(name);
    let moment = block_on(passes.finish(
        containers,
        &[name.to_owned()],
        writers,
        MANUAL_MAX_PAUSE,
        "stop its containers first",
        std::future::ready(Ok(())),
    ))?;
    drop(passes);

    let mut staging = Arc::into_inner(staging).ok_or(Error::Thread("copying volumes"))?;
    staging.omissions = moment.omissions;
    Ok(staging)
}
