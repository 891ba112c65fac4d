//! The error of the store. Each message is written for the user who has to act on it.

use std::io;
use std::path::{Path, PathBuf};

/// The result of an operation of the store.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a volume cannot be used or changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Name(#[from] model::NameError),
    #[error("no such volume: {0}")]
    NoSuchVolume(String),
    #[error("volume {name}: {reason}")]
    Volume { name: String, reason: String },
    #[error("volume plugin {0:?} not found: {advice}", advice = model::PLUGIN_ADVICE)]
    NoSuchVolumeDriver(String),
    #[error("volume {0} is being moved between nodes: try again when the move has finished")]
    VolumeMoving(String),
    #[error(
        "volume {name} is in use by service {services}: remove the service first. For a global service, removing the mount is enough. For any other, you can give up its data with `orca volume rm --cluster --accept-data-loss {name}` on a manager"
    )]
    VolumeBound { name: String, services: String },
    #[error("volume {volume} has no snapshot named {name}: see `orca volume snapshot ls {volume}`")]
    NoSuchSnapshot { volume: String, name: String },
    #[error("cannot resolve the volume's file server {host}: {source}")]
    FileServer { host: String, source: http_client::blocking_dns::ResolveError },
    #[error("cannot create or start containers while the node is shutting down")]
    NodeStopping,

    #[error(transparent)]
    Files(#[from] image_io::Error),
    #[error("{} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("a worker thread exited unexpectedly while {0}")]
    Thread(&'static str),
}

impl Error {
    /// Returns a closure for `map_err` that wraps an I/O error with the attempted action and its path.
    pub fn io<E: Into<io::Error>>(action: &'static str, path: impl AsRef<Path>) -> impl FnOnce(E) -> Self {
        let path = path.as_ref().to_path_buf();
        move |source| Self::Io { action, path, source: source.into() }
    }
}
