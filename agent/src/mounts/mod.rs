//! Container mounts: volumes, bind mounts, secrets, configs, and the `/etc` files that Orca generates.
//!
//! - [`Volumes`]: the node's volumes, of the types that `driver` supports
//! - [`HeldMounts`]: reference-counted mounts on the host
//! - [`text`]: generates `hosts` and `resolv.conf` (pure)
//! - `contents`: writes secret and config files
//! - `filled`: renders templated secrets and configs
//! - [`ready`]: prepares all mounts of a container as [`MountPoint`]s for its bundle

mod contents;
mod declared;
mod driver;
mod filled;
mod held;
mod init;
mod points;
mod relabel;
pub mod text;
mod user_database;
mod volumes;

pub use contents::{Contents, mount_secrets};
pub use held::HeldMounts;
pub use init::{INIT, init};
pub use points::{Images, Names, Sources, are_placed, hand_over, hostname, lasting, ready, rename};
pub use relabel::{has_selinux, label_layers};
pub use user_database::user_database;
pub use volumes::{VolumeOwner, VolumeRecord, Volumes, anonymous_name};

#[allow(unused_imports)] // used by the doc links above
use crate::bundle::MountPoint;
