//! Volumes: the cluster's record of which node holds which data, and its copies and moves.

mod access;
mod backup;
mod coverage;
mod driver;
mod moves;
mod policy;
mod standby;
mod standby_assignment;

use std::collections::{BTreeMap, BTreeSet};

use crate::{NodeId, Timestamp, VolumeId};
pub use access::*;
pub use backup::*;
pub use coverage::*;
pub use driver::{LOCAL_DRIVER, PLUGIN_ADVICE, parse_volume_driver};
pub use moves::*;
pub use policy::*;
pub use standby::*;
pub use standby_assignment::*;

/// The label that marks a volume, or all volumes of a service, as disposable if it is `true`. Such a volume does not
/// affect placement, so a task may find it empty.
pub const CACHE_VOLUME_LABEL: &str = "io.orca.volume.cache";

/// The label that makes all replicas of a service use one copy of a volume, and thus one node, if it is `true`.
pub const SINGLE_COPY_LABEL: &str = "io.orca.volume.single-copy";

/// The label that lets a node create the missing directory of a volume with `o=bind`, if it is `true`.
pub const CREATE_DEVICE_LABEL: &str = "io.orca.volume.create-device";

/// The volumes that a task must use, by name. Each has the ID that the node's copy must have, or `None` if the node may
/// create the volume.
pub type VolumeClaims = BTreeMap<String, Option<VolumeId>>;

/// One copy of a named local volume that services use. Copies with the same name on other nodes have different data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterVolume {
    pub name: String,
    /// The node that holds the data. It may have been removed from the cluster.
    pub node: NodeId,
    /// The node's hostname, which is kept so that a removed node can still be named.
    pub hostname: String,
    /// The identity of the data. `None` until a task has started on the volume, and once no service needs it.
    pub id: Option<VolumeId>,
    /// The identity that the data had when a service last needed it. Tasks do not require it, but it still finds
    /// the data if the machine joins as another node.
    pub released_id: Option<VolumeId>,
    /// Whether a task may have written to the volume. Until then, the record only reserves the node.
    pub may_have_data: bool,
    /// The slots that are bound to this copy, including those of services that were scaled down or removed.
    pub users: BTreeSet<VolumeUser>,
}

impl ClusterVolume {
    /// Creates the record of a copy without identity or users.
    pub fn new(name: String, node: NodeId, hostname: String) -> Self {
        Self { name, node, hostname, id: None, released_id: None, may_have_data: false, users: BTreeSet::new() }
    }
}

/// An ID consists of a lineage (64 bits), a generation (16 bits) and 48 bits that identify a copy in its generation.
/// All are random in a volume's first copy, so only a node that has had the volume can claim a newer copy.
impl VolumeId {
    const LINEAGE_SHIFT: u32 = 64;
    const GENERATION_SHIFT: u32 = 48;

    fn lineage(self) -> u128 {
        self.bits() >> Self::LINEAGE_SHIFT
    }

    fn generation(self) -> u16 {
        (self.bits() >> Self::GENERATION_SHIFT) as u16
    }

    /// Returns an ID for the copy that replaces this one.
    pub fn next_generation(self, random: u128) -> Self {
        let generation = u128::from(self.generation().wrapping_add(1)) << Self::GENERATION_SHIFT;
        let unique = random % (1 << Self::GENERATION_SHIFT);
        Self::from_random((self.lineage() << Self::LINEAGE_SHIFT) | generation | unique)
    }

    /// Returns whether this is a later generation of `other`. Generations wrap around, as in RFC 1982.
    pub fn supersedes(self, other: Self) -> bool {
        self.lineage() == other.lineage() && self.generation().wrapping_sub(other.generation()).cast_signed() > 0
    }
}

/// The managers' record of one volume name, as sent to a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeBinding {
    /// The services that are bound to this node's copy, whether or not they have tasks.
    pub services: BTreeSet<String>,
    /// The identity that those services require.
    pub id: Option<VolumeId>,
    /// The abandoned copy whose [next generation](VolumeId::next_generation) this node's copy becomes.
    pub replaces: Option<VolumeId>,
    /// An identity that an operator has given up, and that this node's copy must lose.
    pub abandoned: Option<VolumeId>,
    /// The hostname of a node whose copy services use, if none uses this node's.
    pub elsewhere: Option<String>,
}

/// A service slot that uses a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeUser {
    /// The service's name rather than its ID, so that a stack finds its data when it is removed and deployed again.
    pub service: String,
    /// The replica number, or 0 for all tasks of a job.
    pub slot: u32,
}

impl std::fmt::Display for VolumeUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.slot == 0 { f.write_str(&self.service) } else { write!(f, "{}.{}", self.service, self.slot) }
    }
}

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
