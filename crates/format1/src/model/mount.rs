//! Volume, bind, tmpfs, scratch and image mounts.

use std::collections::BTreeMap;

/// A mount in a container.
#[derive(Clone, PartialEq, Eq)]
pub struct Mount {
    /// Absolute path in the container.
    pub target: String,
    pub read_only: bool,
    pub source: MountSource,
}

/// The type and source of a mount.
#[derive(Clone, PartialEq, Eq)]
pub enum MountSource {
    /// A named volume, or an anonymous volume that lives as long as its container.
    Volume {
        /// The volume's name on the node. `None` for an anonymous volume.
        name: Option<String>,
        /// Do not populate a new volume with data from the image.
        no_copy: bool,
        /// A subdirectory to mount instead of the volume's root.
        subpath: Option<String>,
        /// The spec used to create the volume if it does not exist.
        spec: VolumeSpec,
    },
    /// A bind mount of a host path.
    Bind {
        /// Absolute path on the node.
        path: String,
        /// Create a directory if the path does not exist (`-v` and the short Compose syntax).
        create: bool,
        /// Mount propagation (mount_namespaces(7)).
        propagation: Propagation,
        /// The handling of submounts.
        recursive: Recursive,
        /// The SELinux relabeling to apply to the path (`:z`, `:Z`).
        relabel: Option<Relabel>,
    },
    /// An in-memory filesystem.
    Tmpfs {
        /// The size limit in bytes. `None` uses the kernel's default, half of the memory.
        size: Option<u64>,
        /// The permission bits of the root directory. Docker's default is 1777.
        mode: Option<u32>,
        /// Additional mount(8) options that `is_tmpfs_option` accepts. `exec`, `suid` and `dev` override the defaults
        /// `noexec`, `nosuid` and `nodev`.
        options: Vec<String>,
        /// Whether the user wrote a mount of type `tmpfs`, rather than `--tmpfs` or the `tmpfs` key. Docker lists only
        /// the former among a container's mounts.
        long_syntax: bool,
    },
    /// A directory that is empty when a task begins, and that the task's containers share until it ends.
    Scratch {
        /// Identifies the directory within the task.
        name: String,
        /// Keep the files in a tmpfs.
        memory: bool,
        /// The size limit of the tmpfs in bytes. `None` uses the kernel's default, half of the memory.
        size: Option<u64>,
        /// A file or directory to mount instead of the root. A missing one is created as a directory.
        subpath: Option<String>,
    },
    /// A read-only mount of an image's filesystem.
    Image {
        /// Image reference as the user wrote it.
        image: String,
        /// The image id, which the agent resolves when it creates the container.
        id: Option<String>,
        /// A subdirectory to mount instead of the image's root.
        subpath: Option<String>,
    },
    /// All mounts of another container, at the same paths (`--volumes-from`). [`Mount::target`] is empty for this
    /// variant. The agent expands the entry when it creates the container.
    VolumesOf {
        /// A container name or id, or `service:KEY` for a container of that service in the same project.
        container: String,
    },
}

/// The handling of submounts of a bind mount (`bind-recursive`).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Recursive {
    /// Submounts are included. A read-only bind mount also makes them read-only if the kernel supports that (Linux
    /// 5.12).
    #[default]
    Enabled,
    /// Submounts are not included.
    Disabled,
    /// Submounts are included, and stay writable under a read-only bind mount.
    Writable,
    /// Submounts are included and read-only. The container fails to start if that is not possible.
    Readonly,
}

/// The error returned for a string that is not a [`Recursive`] mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {0:?}: expected enabled, disabled, writable or readonly")]
pub struct ParseRecursiveError(String);

impl Recursive {
    /// Parses the value of Docker's `bind-recursive` or Compose's `recursive` option.
    ///
    /// # Errors
    /// Fails for any other value. The message lists the accepted ones.
    pub fn parse(value: &str) -> Result<Self, ParseRecursiveError> {
        match value {
            "enabled" => Ok(Self::Enabled),
            "disabled" => Ok(Self::Disabled),
            "writable" => Ok(Self::Writable),
            "readonly" => Ok(Self::Readonly),
            _ => Err(ParseRecursiveError(value.to_owned())),
        }
    }
}

/// The SELinux label to apply to the source of a bind mount.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Relabel {
    /// A label shared by all containers (`z`).
    Shared,
    /// A label private to the container (`Z`).
    Private,
}

/// The propagation mode of a bind mount, which controls whether new submounts are shared between host and container.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Propagation {
    #[default]
    Rprivate,
    Private,
    Rshared,
    Shared,
    Rslave,
    Slave,
}

impl Propagation {
    const ALL: [Self; 6] = [Self::Rprivate, Self::Private, Self::Rshared, Self::Shared, Self::Rslave, Self::Slave];

    /// Returns the name used in mount options.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rprivate => "rprivate",
            Self::Private => "private",
            Self::Rshared => "rshared",
            Self::Shared => "shared",
            Self::Rslave => "rslave",
            Self::Slave => "slave",
        }
    }

    /// Parses a propagation mode by name.
    #[must_use]
    pub fn from_name(value: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|propagation| propagation.as_str() == value)
    }
}

/// The configuration of a volume.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct VolumeSpec {
    pub labels: BTreeMap<String, String>,
    /// The name of a volume plugin, or `None` for the `local` driver.
    pub driver: Option<String>,
    /// The options of the driver. The `local` driver has `type`, `o` and `device`.
    pub driver_opts: BTreeMap<String, String>,
    /// Whether the volume must already exist.
    pub external: bool,
    /// Whether the mount's subpath is created as a directory if it does not exist.
    pub create_subpath: bool,
}
