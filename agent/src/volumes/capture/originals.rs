//! Lets a backup read the files of a volume themselves: while no writer runs, with `pause: false`, or ahead of a
//! shadow copy.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use volume::shadow_copies::{Claim, Purpose};

use super::{Capture, Captures, Request};
use crate::containers::{VolumeChange, VolumeWatch};
use crate::offload::on_dedicated_thread;
use crate::{Error, Result};

/// A volume that is read without a shadow copy.
pub(super) struct Original {
    pub directory: PathBuf,
    watch: VolumeWatch,
    /// The least change that fails the backup.
    fatal: VolumeChange,
}

impl Original {
    fn check(&self, name: &str) -> Result<()> {
        let reason = match self.watch.change().filter(|change| *change >= self.fatal) {
            None => return Ok(()),
            Some(VolumeChange::Replaced) => "its files were replaced, moved or removed during the backup; try again",
            Some(VolumeChange::Written) => {
                "a container that writes to it started during the backup, or files were copied into one; try again"
            }
        };
        Err(Error::Volume { name: name.into(), reason: reason.into() })
    }
}

/// A volume whose writers run, and whose files can be read until this is dropped.
pub struct ReadAhead {
    pub directory: PathBuf,
    claim: Option<Claim>,
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        // Unmounting may block. The next capture waits for the claim, so it cannot lose its own mount.
        if let Some(claim) = self.claim.take() {
            let _ = std::thread::Builder::new().spawn(move || claim.release());
        }
    }
}

impl Captures {
    /// Opens `volume` if `request` would copy all of it for one backup. Its quiet files are better read in place.
    ///
    /// # Errors
    /// Fails if the volume is missing or cannot be mounted.
    pub async fn read_ahead(&self, request: &Request, volume: &str) -> Result<Option<ReadAhead>> {
        let needs_copy = !request.live.contains(volume) && !self.containers.writers_of_volume(volume).is_empty();
        if !needs_copy || !request.keep_for.is_zero() {
            return Ok(None);
        }

        let claim = self.shadow_copies.claim(volume, request.purpose, Duration::ZERO).await?;
        if claim.is_kept() {
            return Ok(None);
        }

        let open = move || Ok(Some(ReadAhead { directory: claim.open_original()?, claim: Some(claim) }));
        on_dedicated_thread("opening volumes", open).await
    }

    /// Returns the volumes of `request` that need no shadow copy, by name.
    pub(super) async fn open_originals(
        &self,
        request: &Request,
        claims: &Arc<[Claim]>,
    ) -> Result<BTreeMap<String, Original>> {
        let mut originals = BTreeMap::new();
        if request.purpose != Purpose::Backup {
            return Ok(originals);
        }

        for (index, name) in request.volumes.iter().enumerate() {
            let is_live = request.live.contains(name);
            // A writer that starts often, such as a scheduled job, would interrupt every attempt.
            let prefers_shadow_copy = self.interrupted.lock().remove(name) && !is_live;
            if prefers_shadow_copy && on_claim(claims, index, Claim::reserve).await.is_ok() {
                continue;
            }

            let locked = self.lock(name).await?;
            if !is_live && !self.containers.writers_of_volume(name).is_empty() {
                continue;
            }
            let watch = locked.watch();

            let directory = on_claim(claims, index, Claim::open_original).await?;
            let fatal = if is_live { VolumeChange::Replaced } else { VolumeChange::Written };
            originals.insert(name.clone(), Original { directory, watch, fatal });
        }
        Ok(originals)
    }
}

async fn on_claim<T: Send + 'static>(
    claims: &Arc<[Claim]>,
    index: usize,
    work: fn(&Claim) -> volume::Result<T>,
) -> Result<T> {
    let claims = claims.clone();
    on_dedicated_thread("opening volumes", move || Ok(work(&claims[index])?)).await
}

impl Capture {
    /// Returns whether the directory of `volume` is the volume itself.
    pub fn is_original(&self, volume: &str) -> bool {
        self.originals.contains_key(volume)
    }

    /// Runs `reading`, which reads the directory of `volume`. Drops it as soon as the files may be inconsistent.
    ///
    /// # Errors
    /// Fails if a writer has started that must not run, or like [`Self::check`].
    pub async fn read<T>(&self, volume: &str, reading: impl Future<Output = T>) -> Result<T> {
        let Some(original) = self.originals.get(volume) else {
            let output = reading.await;
            return self.check().map(|()| output);
        };

        let output = tokio::select! {
            biased;
            () = original.watch.wait_for(original.fatal) => None,
            output = reading => Some(output),
        };
        if let Err(error) = original.check(volume) {
            self.interrupted.lock().extend(self.originals.keys().cloned());
            return Err(error);
        }

        self.check()?;
        output.ok_or(Error::Thread("reading volumes"))
    }
}
