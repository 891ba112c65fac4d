//! Keeps the data of a node that leaves a cluster in which no manager could promote its standby copies.

use model::{ClusterId, StandbyId, SurvivingVolumes};
use volume::Departure;

use crate::offload::blocking;
use crate::volumes::mover::VolumeMover;
use crate::{Error, Result, clock};

impl VolumeMover {
    /// Makes each standby copy an ordinary volume with its own name, so that the next deployment or rebuild starts on
    /// it. Returns what the operator should know about each.
    ///
    /// # Errors
    /// Fails if a file or the database cannot be written. The call can be repeated.
    pub async fn keep_data(&self, departure: Departure) -> Result<Vec<String>> {
        let volumes = self.node.volumes.clone();
        let mark = move || Ok(volumes.mark_surviving(departure, clock::wall()).map(|()| volumes.standby_ids())?);
        let ids = blocking("marking volumes", mark).await?;

        // A transfer from a lost source would otherwise hold its copy until it times out.
        self.stop();

        let mut notes = Vec::new();
        for id in ids {
            notes.extend(self.keep_copy(id, departure).await?);
        }
        Ok(notes)
    }

    async fn keep_copy(&self, id: StandbyId, departure: Departure) -> Result<Vec<String>> {
        let read = self.with_copy(id, move |volumes, _| {
            let files = volumes.standby(id)?;
            Ok((files.names(), files.state().as_of, files.damage()))
        });
        let (names, as_of, damage) = match read.await {
            Err(error @ Error::Damaged { .. }) => return Ok(vec![format!("a standby copy is unusable: {error}")]),
            read => read?,
        };

        let date = model::rfc3339::format_utc(as_of.unix_seconds(), 0);
        let mut notes = Vec::from_iter(damage);
        for name in names {
            if self.node.volumes.get(&name).is_some() {
                notes.push(format!(
                    "the standby copy of {name} is preserved under another name, because a volume has its name"
                ));
                continue;
            }

            let kept = name.clone();
            self.with_copy(id, move |volumes, _| Ok(volumes.standby(id)?.keep(&kept, departure)?)).await?;
            self.node.containers.save_new_volume(&name).await?;
            notes.push(format!(
                "the standby copy of {date} is now the volume {name}, on which a deployment or a rebuild on this node \
                 starts"
            ));
        }
        Ok(notes)
    }

    /// Returns the volumes that the node has kept from `cluster`.
    ///
    /// # Errors
    /// Returns [`Error::Thread`].
    pub async fn surviving_volumes(&self, cluster: ClusterId) -> Result<SurvivingVolumes> {
        let volumes = self.node.volumes.clone();
        blocking("reading volumes", move || Ok(volumes.surviving(cluster))).await
    }
}
