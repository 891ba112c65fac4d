//! The data that a node has kept from a cluster whose managers were lost.

use std::collections::BTreeMap;

use crate::{NodeId, Timestamp, VolumeId};

/// A volume that was a node's own, or its standby copy, when the node left a cluster without managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SurvivingVolume {
    /// The ID that the node had in that cluster.
    pub node: NodeId,
    /// The volume has every write from before this time.
    pub as_of: Timestamp,
    /// The identity of the data. A standby copy has none.
    pub id: Option<VolumeId>,
}

/// The volumes of one node, by name.
pub type SurvivingVolumes = BTreeMap<String, SurvivingVolume>;
