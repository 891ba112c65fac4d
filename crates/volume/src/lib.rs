//! A node's volumes on disk. The agent adds what involves containers or other nodes.
//!
//! - [`Volumes`]: the store, with the volumes' identities, snapshots, moves and standby copies
//! - `driver`, [`plugins`]: the options of the local driver, and volume plugins
//! - [`mounts`], [`remount`]: reference-counted mounts on the host, and their flags
//! - [`late_disk`]: refuses host paths whose disk is not mounted yet
//! - [`shadow_copies`]: the copies that backups and standbys read instead of a volume in use
//! - [`exact`]: copies, synchronizes and archives a tree without losing anything
//! - [`fs_group`]: gives a group access to a tree
//! - [`layout`]: the names and steps on disk that the above share
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod driver;
mod error;
pub mod exact;
pub mod fs_group;
pub mod late_disk;
pub mod layout;
pub mod mounts;
pub mod plugins;
mod record;
pub mod remount;
pub mod shadow_copies;
mod store;
mod system;

pub use error::{Error, Result};
pub use record::{VolumeOwner, VolumeRecord, anonymous_name, is_anonymous_name};
pub use store::{
    BEFORE_RESTORE, Departure, DetachedVolume, SetMember, Snapshot, Staging, StandbyFiles, StandbyState, StandbyVolume,
    Volumes, is_moved_with_volume,
};
pub use system::on_dedicated_thread;
