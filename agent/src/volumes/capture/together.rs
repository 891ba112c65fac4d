//! Copies volumes for a preview. Several nodes take each step together, so that all copies are from one moment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use volume::Staging;
use volume::exact::{Omissions, ShadowCopy, Writers};
use volume::shadow_copies::{MeasureSpace, Space};

use super::passes::Passes;
use super::{Captures, failure};
use crate::offload::blocking;
use crate::{Error, Result};

/// The number of copied bytes after which the free space is measured again.
const MEASURE_BYTES: u64 = 16 << 20;

/// The copy of one volume in a staging directory, which later becomes the new volume.
struct StagedCopy {
    volume: String,
    source: std::path::PathBuf,
    staging: Staging,
    files: Mutex<ShadowCopy>,
}

impl StagedCopy {
    /// Runs one pass. It fails before the disk is under pressure, because the parent's data is on the same disk.
    fn update(&self, writers: Writers, stop: &AtomicBool, measure: MeasureSpace) -> Result<Omissions> {
        let mut unmeasured = MEASURE_BYTES;
        let mut has_space = true;
        let copied = self.files.lock().update(&self.source, writers, &mut |bytes| {
            unmeasured += bytes;
            if unmeasured >= MEASURE_BYTES {
                unmeasured = 0;
                has_space = measure(&self.staging.data(), 0) >= Space::Low;
            }
            has_space && !stop.load(Ordering::Relaxed)
        });

        if has_space {
            return Ok(copied?);
        }
        let reason = "the disk has no space to spare for a copy of it; remove other previews".into();
        Err(Error::Volume { name: self.volume.clone(), reason })
    }
}

impl Captures {
    /// Copies `volumes`, which are sorted, to staging directories. It calls `next_step` before it pauses their
    /// containers, and again before it resumes them. That waits for the other nodes, and `false` cancels the copy.
    ///
    /// # Errors
    /// Fails like [`Self::capture`], and if a file cannot be copied.
    pub async fn stage_together<F: Future<Output = bool>>(
        &self,
        volumes: &[String],
        max_pause: Duration,
        next_step: impl Fn() -> F,
    ) -> Result<BTreeMap<String, Staging>> {
        let store = self.volumes.clone();
        let names = volumes.to_vec();
        let prepare = move |volume: String| {
            let source = store.local_data(&volume)?;
            let staging = store.staging()?;
            Ok(StagedCopy { volume, source, files: Mutex::new(ShadowCopy::new(staging.data())), staging })
        };
        let copies = blocking("copying volumes", move || names.into_iter().map(prepare).collect::<Result<Vec<_>>>());
        let copies = Arc::new(Copies(copies.await?));

        let in_pass = copies.clone();
        let measure = self.measure;
        let passes = Passes::new(move |writers, stop| {
            let mut omissions = Omissions::default();
            for copy in &in_pass.0 {
                omissions.merge(&copy.update(writers, stop, measure)?);
            }
            Ok(omissions)
        });

        let wait =
            || async { next_step().await.then_some(()).ok_or_else(|| failure(volumes, "the copy was cancelled")) };
        passes.catch_up().await?;
        wait().await?;

        let (locks, writers) = self.lock_all(volumes, &passes).await?;
        let advice = "raise max_pause in x-orca-backup, or try again when the service writes less";
        let moment = passes.finish(&self.containers, volumes, writers, max_pause, advice, wait()).await?;
        drop((locks, passes));
        if let Some(warning) = moment.omissions.warning() {
            return Err(failure(volumes, warning));
        }

        let mut copies = Arc::into_inner(copies).ok_or(Error::Thread("copying volumes"))?;
        Ok(std::mem::take(&mut copies.0).into_iter().map(|copy| (copy.volume, copy.staging)).collect())
    }
}

/// Deletes unfinished copies on another thread, because that can take minutes.
struct Copies(Vec<StagedCopy>);

impl Drop for Copies {
    fn drop(&mut self) {
        if !self.0.is_empty() {
            let copies = std::mem::take(&mut self.0);
            // Without a thread, they are deleted here.
            let _ = std::thread::Builder::new().spawn(move || drop(copies));
        }
    }
}
