//! Uses a standby copy in a move to its standby node.

use model::{MoveId, VolumeMove};
use volume::exact::Receiver;

use super::is_disk_full;
use super::transfer::Cache;
use crate::offload::blocking;
use crate::volumes::mover::target::Copies;
use crate::volumes::mover::{StepError, VolumeMover};
use crate::{Error, Result};

const NO_COPY: &str = "the node has no complete standby copy of the volumes; restore a backup instead";

impl VolumeMover {
    /// Lets a move continue from the spare trees of its standby copy. It only reads the complete ones.
    pub(in crate::volumes::mover) async fn start_from_standby(&self, step: &VolumeMove, copies: &Copies) {
        let Some(id) = step.standby.filter(|_| copies.lock().is_empty()) else { return };
        let moving = step.clone();
        let copies = copies.clone();
        let start = self.with_copy(id, move |volumes, cache| {
            *cache = Cache::default();
            let files = volumes.standby(id)?;
            for name in moving.volumes.keys() {
                let mut receiver = Receiver::new(files.give_spare(name, moving.id)?);
                if let Some(basis) = files.complete(name) {
                    receiver = receiver.with_basis(basis);
                }
                copies.lock().insert(name.clone(), receiver);
            }
            Ok(())
        });

        if let Err(error) = start.await {
            tracing::warn!(volume = step.names(), %error, "cannot start a move from the standby copy");
        }
    }

    /// Takes the `Cleaning` step of a promotion.
    pub(in crate::volumes::mover) async fn preserve_replaced(&self, step: &VolumeMove) -> Result<()> {
        for (name, promoted) in &step.volumes {
            self.preserve_incoming(name, step.id).await?;

            let volumes = self.node.volumes.clone();
            let read = name.clone();
            let own = blocking("reading a volume", move || Ok(volumes.reload_id(&read))).await?;

            // Restored managers may repeat the step after the promoted copy has moved here.
            let is_current =
                own.zip(*promoted).is_some_and(|(own, promoted)| own == promoted || own.supersedes(promoted));
            if !is_current {
                self.node.containers.preserve_volume(name, step.id).await?;
            }
        }
        Ok(())
    }

    async fn preserve_incoming(&self, name: &str, id: MoveId) -> Result<()> {
        let volumes = self.node.volumes.clone();
        let renamed = name.to_owned();
        for preserved in blocking("preserving a volume", move || Ok(volumes.preserve_incoming(&renamed, id)?)).await? {
            self.node.containers.save_preserved_volume(name, &preserved).await?;
        }
        Ok(())
    }

    /// Takes the `Activating` step of a promotion.
    pub(in crate::volumes::mover) async fn promote(&self, step: &VolumeMove) -> Result<(), StepError> {
        let id = step.standby.ok_or_else(|| StepError::Permanent(NO_COPY.into()))?;
        let mut pending = Vec::from_iter(step.volumes.keys().cloned());
        pending.retain(|name| !self.node.volumes.is_promoted(name, step.id));
        let has_begun = pending.len() < step.volumes.len();

        let complete = match self.with_copy(id, move |volumes, _| Ok(volumes.standby(id)?.names())).await {
            Err(error @ Error::Damaged { .. }) if !has_begun => return Err(StepError::Permanent(error.to_string())),
            complete => complete?,
        };
        if !has_begun && !pending.iter().all(|name| complete.contains(name)) {
            return Err(StepError::Permanent(NO_COPY.into()));
        }

        // The managers may have decided before the damage was reported. An operator may prefer this copy to none.
        if !has_begun
            && step.promotion.is_some_and(|it| it.is_automatic)
            && let Some(damage) = self.damage(id).await?
        {
            return Err(StepError::Permanent(damage));
        }

        // The rest of the copy is deleted after the promotion, although a restore may have replaced it with older data.
        self.preserve_except(id, &step.volumes).await?;
        for name in &pending {
            self.node.containers.preserve_volume(name, step.id).await?;
        }

        let moving = step.clone();
        let promote = self.with_copy(id, move |volumes, cache| {
            *cache = Cache::default();
            let files = volumes.standby(id)?;
            let promoted = files.promote(moving.id, &moving.volumes).map_err(Error::from);
            if promoted.as_ref().is_err_and(is_disk_full) {
                // This makes room for the next attempt.
                files.remove_spares(|_| true)?;
            }
            promoted
        });
        promote.await?;

        for name in step.volumes.keys() {
            self.node.containers.save_new_volume(name).await?;
        }
        Ok(())
    }
}
