//! Marks the volumes that outlive a cluster's managers, so that a rebuild recognizes them among those of that name.
//!
//! `<NAME>/left-<CLUSTER>` is a symlink to the node's former ID and the time of the data.

use std::fs;
use std::path::Path;

use model::{ClusterId, NodeId, SurvivingVolume, SurvivingVolumes, Timestamp};

use super::Volumes;
use crate::error::Result;
use crate::layout::write_marker;

/// The membership that a node is giving up.
#[derive(Debug, Clone, Copy)]
pub struct Departure {
    pub cluster: ClusterId,
    pub node: NodeId,
}

impl Departure {
    /// Marks the volume whose directory is `home`.
    pub(super) fn mark(self, home: &Path, as_of: Timestamp) -> Result<()> {
        write_marker(home, &marker(self.cluster), &format!("{} {}", self.node, as_of.0))
    }
}

fn marker(cluster: ClusterId) -> String {
    format!("left-{cluster}")
}

impl Volumes {
    /// Marks the node's own volumes as current at `now`, except for copies that services have not used.
    ///
    /// # Errors
    /// Returns [`Error::Io`](crate::Error::Io).
    pub fn mark_surviving(&self, departure: Departure, now: Timestamp) -> Result<()> {
        for name in self.node_local_names() {
            let is_spare = self.binding(&name).elsewhere.is_some();
            // An interrupted attempt to leave has made this volume from a standby copy.
            let is_dated = self.surviving_volume(&name, departure.cluster).is_some_and(|it| it.id.is_none());

            if !is_spare && !is_dated && self.home(&name).exists() {
                departure.mark(&self.home(&name), now)?;
            }
        }
        Ok(())
    }

    /// Returns the volumes that the node has kept from `cluster`.
    pub fn surviving(&self, cluster: ClusterId) -> SurvivingVolumes {
        let names = self.node_local_names().into_iter();
        names.filter_map(|name| self.surviving_volume(&name, cluster).map(|volume| (name, volume))).collect()
    }

    fn surviving_volume(&self, name: &str, cluster: ClusterId) -> Option<SurvivingVolume> {
        let text = fs::read_link(self.home(name).join(marker(cluster))).ok()?;
        let (node, as_of) = text.to_str()?.split_once(' ')?;
        Some(SurvivingVolume {
            node: node.parse().ok()?,
            as_of: Timestamp(as_of.parse().ok()?),
            id: self.reload_id(name),
        })
    }
}
