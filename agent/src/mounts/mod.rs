//! Container mounts: volumes, bind mounts, secrets, configs, and the `/etc` files that Orca generates.
//!
//! - [`Volumes`]: the node's volumes, of the types that `driver` supports
//! - [`RefCountedMounts`]: reference-counted mounts on the host
//! - [`changes`]: looks for recently modified files in volumes and host paths
//! - [`etc_files`]: writes `hosts`, `hostname` and `resolv.conf`, from the pure `hosts_file` and `resolv_conf`
//! - [`late_disk`]: refuses host paths whose disk is not mounted yet
//! - [`plugins`]: volume plugins
//! - `hidden_files`: refuses an image whose new files an anonymous volume would hide
//! - `inherit`: fills a named volume from the anonymous volume that it replaces
//! - `populate`: copies files from the image into empty volumes, with `staged_copy` for those on other file systems
//! - [`scratch`], `subpath`, `fs_group`: create scratch volumes and subpaths, and give a group access to volumes
//! - `secrets`: writes secret and config files
//! - `templated`: renders templated secrets and configs
//! - [`prepare_all`]: prepares all mounts of a container as [`MountPoint`]s for its bundle

pub mod changes;
mod driver;
pub mod etc_files;
mod fs_group;
mod hidden_files;
mod hosts_file;
mod inherit;
mod init;
pub mod late_disk;
mod overlay_probe;
pub mod plugins;
mod populate;
mod prepare;
mod refcount;
mod relabel;
mod remount;
mod resolv_conf;
pub mod scratch;
mod secrets;
mod spec_mounts;
mod staged_copy;
mod subpath;
mod templated;
mod user_database;
mod volume_aside;
mod volume_bindings;
mod volume_disk;
mod volume_identity;
mod volume_moves;
mod volume_paths;
mod volume_sets;
mod volume_snapshots;
mod volume_standbys;
mod volume_survival;
mod volumes;

pub use inherit::Inheritance;
pub use init::{INIT, init};
pub use overlay_probe::check_overlay;
pub use populate::{VolumeCopy, image_volume_warnings, image_volumes, volume_copies};
pub use prepare::{
    Images, MountContext, payloads_exist, prepare_all, prepare_persistent, secret_variables, store_payloads,
    write_etc_files,
};
pub use refcount::RefCountedMounts;
pub use relabel::{has_selinux, label_layers};
pub use remount::remount;
pub use secrets::{SecretPayloads, mount_secrets};
pub use spec_mounts::unreachable_source;
pub use user_database::{check_user, resolve_user, user_database};
pub use volume_moves::is_moved_with_volume;
pub use volume_sets::{BEFORE_RESTORE, SetMember};
pub use volume_snapshots::{Snapshot, Staging};
pub use volume_standbys::{StandbyFiles, StandbyState, StandbyVolume};
pub use volume_survival::Departure;
pub use volumes::{VolumeRecord, Volumes, anonymous_name, is_anonymous_name};

#[allow(unused_imports)] // used by the doc links above
use crate::bundle::MountPoint;
