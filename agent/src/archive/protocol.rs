//! The protocol between the daemon and the file helper. Both sides are always the same binary.

use std::path::PathBuf;

use image::fs_archive::{ExtractStats, PackStats, PathStat};
use serde::{Deserialize, Serialize};

/// A request to the file helper, sent as the first line on its standard input. A tar archive may follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveRequest {
    /// The container's files and how to access them.
    pub site: RootfsSource,
    /// The mapping from the container's IDs to the owners of its files on disk, if they differ.
    pub stored_ids: Option<model::shim::IdMap>,
    /// The operation to perform.
    pub task: FileOperation,
}

/// The way in which the file helper accesses a container's files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootfsSource {
    /// A running container's filesystem as its init process sees it, including mounts.
    Running {
        /// The host PID of the init process.
        pid: u32,
        /// The shim's lock file. The process's parent must hold it, which guards against PID reuse.
        lock: PathBuf,
    },
    /// A running container's root filesystem as its shim mounted it, without the container's other mounts.
    Own {
        /// The host PID of the init process.
        pid: u32,
        /// The shim's lock file. The process's parent must hold it, which guards against PID reuse.
        lock: PathBuf,
        /// The path at which the shim mounted the root filesystem.
        rootfs: PathBuf,
    },
    /// A stopped container, whose layers the helper mounts in a private mount namespace.
    Stopped {
        /// The read-only layers, topmost first.
        lower: Vec<PathBuf>,
        /// The container's writable layer.
        upper: PathBuf,
        /// The overlayfs work directory. If set, writes persist and the helper holds `lock`. If `None`, writes are
        /// discarded when the helper exits.
        work: Option<PathBuf>,
        /// The path at which to mount the layers.
        rootfs: PathBuf,
        /// The lock file of the container's shim.
        lock: PathBuf,
        /// The container's volumes and bind mounts.
        mounts: Vec<StoppedMount>,
        /// Whether the root filesystem is read-only.
        read_only: bool,
    },
    /// The container's layer directories, without mounting them.
    Layers {
        /// The read-only layers, topmost first.
        lower: Vec<PathBuf>,
        /// The container's writable layer.
        upper: PathBuf,
    },
}

/// A volume or bind mount of a stopped container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedMount {
    /// The path on the host.
    pub source: PathBuf,
    /// The path in the container.
    pub target: String,
    pub read_only: bool,
}

/// An operation on a container's files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileOperation {
    /// Returns the metadata of a path.
    Stat {
        /// The path in the container.
        path: Vec<u8>,
    },
    /// Writes a line with the [`PathStat`] of a path to standard output, followed by a tar archive of that path.
    Pack {
        /// The path in the container.
        path: Vec<u8>,
        /// The prefix of the archive's entry names.
        name: Vec<u8>,
    },
    /// Extracts the tar archive from standard input.
    Extract {
        /// The destination directory in the container.
        path: Vec<u8>,
        /// Whether to preserve the archive's owners and setuid bits. Otherwise files are owned by root and have no
        /// setuid bits.
        keep_owners: bool,
        /// The UID and GID in the container that own all files. Overrides `keep_owners`.
        owner: Option<(u32, u32)>,
        /// Whether a directory may replace a file, and a file may replace a directory.
        replace: bool,
        /// Whether existing directories keep their owner, mode and modification time.
        keep_directories: bool,
        /// The paths below `path` to delete before extracting.
        remove: Vec<Vec<u8>>,
    },
    /// Writes one JSON line for each filesystem change. Requires [`RootfsSource::Layers`].
    Changes,
    /// Writes the container's writable layer as an image layer. Requires [`RootfsSource::Layers`].
    Layer {
        /// The paths that exist only as mount points.
        mount_points: Vec<Vec<u8>>,
        /// The upper bound for file modification times, in seconds since the Unix epoch.
        newest: Option<i64>,
    },
}

/// The file helper's result, written as a single JSON line at the end of its standard error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// The operation succeeded.
    Done(ArchiveResponse),
    /// The operation failed, possibly after partial progress.
    Failed(HelperError),
}

/// The result of a successful file operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveResponse {
    /// The result of [`FileOperation::Stat`].
    Stat(Stat),
    /// The result of [`FileOperation::Pack`] and [`FileOperation::Layer`].
    Packed(PackStats),
    /// The result of [`FileOperation::Extract`].
    Extracted(ExtractStats),
    /// The result of [`FileOperation::Changes`]. The changes themselves were written to standard output.
    Changes,
}

/// The serializable form of [`PathStat`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stat {
    /// The size in bytes.
    pub size: u64,
    /// The file type and permission bits.
    pub mode: u32,
    /// The modification time, in nanoseconds since the Unix epoch.
    pub modified: i64,
    /// The link target, if the file is a symlink.
    pub target: Option<Vec<u8>>,
}

impl From<PathStat> for Stat {
    fn from(PathStat { size, mode, modified, target }: PathStat) -> Self {
        Self { size, mode, modified, target }
    }
}

/// An error reported by the file helper.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelperError {
    /// The path that does not exist, if that is the cause.
    pub missing_path: Option<String>,
    /// Whether the request or the archive is invalid, as opposed to a failure of the node.
    pub invalid: bool,
    /// The error message for the user.
    pub message: String,
}
