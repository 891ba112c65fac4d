//! What a node's database stores about a volume.

use model::{ServiceId, Timestamp, VolumeSpec};

use crate::error::Result;
use crate::system::{now, random_bytes};

/// A volume as stored in the database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeRecord {
    pub name: String,
    /// The options that the volume was created with.
    pub spec: VolumeSpec,
    pub created_at: Timestamp,
    /// Whether the volume is anonymous, and can therefore be removed with its container.
    pub anonymous: bool,
    /// The service slot that the volume was created for. The slot's next container reuses the volume.
    pub owner: Option<VolumeOwner>,
}

impl VolumeRecord {
    /// Describes a named volume that is created now.
    pub fn new(name: &str, spec: VolumeSpec) -> Self {
        Self { name: name.into(), spec, created_at: now(), anonymous: false, owner: None }
    }

    /// Returns whether `spec` has options for this volume's plugin, and the node knows none.
    pub fn lacks_options_of(&self, spec: &VolumeSpec) -> bool {
        let has_same_plugin = spec.driver.is_some() && spec.driver == self.spec.driver;
        has_same_plugin && self.spec.driver_opts.is_empty() && !spec.driver_opts.is_empty()
    }
}

/// The service slot and mount target that an anonymous volume belongs to. Successive containers in the slot reuse the
/// volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeOwner {
    pub service: ServiceId,
    /// The slot number of the replica.
    pub slot: u32,
    /// The name of the init step or sidecar that mounts the volume, or `None` for the main container.
    pub member: Option<String>,
    /// The mount path in the container.
    pub target: String,
    /// The version of the service spec for which the volume was created.
    pub spec_version: u64,
}

impl VolumeOwner {
    /// Returns whether both refer to the same service, slot, member and target, ignoring the spec version.
    pub(crate) fn same_slot_and_target(&self, other: &Self) -> bool {
        (self.service, self.slot, &self.member) == (other.service, other.slot, &other.member)
            && self.target.trim_end_matches('/') == other.target.trim_end_matches('/')
    }
}

/// Returns whether `name` has the form of an [`anonymous_name`].
pub fn is_anonymous_name(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Generates a name for an anonymous volume: 64 hexadecimal digits, as in Docker.
pub fn anonymous_name() -> Result<String> {
    Ok(hex::encode(random_bytes::<32>()?))
}
