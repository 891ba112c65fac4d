//! Container mounts: volumes, bind mounts, secrets, configs, and the `/etc` files that Orca generates. The crate
//! `volume` stores the volumes.
//!
//! - [`changes`]: looks for recently modified files in volumes and host paths
//! - [`etc_files`]: writes `hosts`, `hostname` and `resolv.conf`, from the pure `hosts_file` and `resolv_conf`
//! - [`hidden_files`]: refuses an image whose new files an anonymous volume would hide
//! - [`inherit`]: fills a named volume from the anonymous volume that it replaces
//! - `populate`: copies files from the image into empty volumes, with `staged_copy` for those on other file systems
//! - [`scratch`], `subpath`, `fs_group`: create scratch volumes and subpaths, and give a group access to volumes
//! - `secrets`: writes secret and config files
//! - `templated`: renders templated secrets and configs
//! - [`prepare_all`]: prepares all mounts of a container as [`MountPoint`]s for its bundle

pub mod changes;
mod context;
pub mod etc_files;
mod fs_group;
pub mod hidden_files;
pub mod hosts_file;
pub mod inherit;
mod init;
mod overlay_probe;
mod populate;
mod prepare;
mod relabel;
mod resolv_conf;
pub mod scratch;
mod secrets;
mod spec_mounts;
mod staged_copy;
mod subpath;
mod templated;
mod user_database;

pub use context::{Images, MountContext};
pub use init::{INIT, init};
pub use overlay_probe::check_overlay;
pub use populate::{VolumeCopy, image_volume_warnings, image_volumes, populate, volume_copies};
pub use prepare::{payloads_exist, prepare_all, prepare_persistent, secret_variables, store_payloads, write_etc_files};
pub use relabel::{has_selinux, label_layers};
pub use secrets::{SecretPayloads, mount_secrets};
pub use spec_mounts::unreachable_source;
pub use user_database::{check_user, resolve_user, user_database};

#[allow(unused_imports)] // used by the doc links above
use crate::bundle::MountPoint;
