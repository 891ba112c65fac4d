//! Volume, bind, tmpfs, scratch and image mounts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A mount in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Absolute path in the container.
    pub target: String,
    pub read_only: bool,
    pub source: MountSource,
}

/// The type and source of a mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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
        #[serde(default)]
        recursive: Recursive,
        /// The SELinux relabeling to apply to the path (`:z`, `:Z`).
        #[serde(default)]
        relabel: Option<Relabel>,
    },
    /// An in-memory filesystem.
    Tmpfs {
        /// The size limit in bytes. `None` uses the kernel's default, half of the memory.
        size: Option<u64>,
        /// The permission bits of the root directory. Docker's default is 1777.
        mode: Option<u32>,
        /// Additional mount(8) options that [`is_tmpfs_option`] accepts. `exec`, `suid` and `dev` override the defaults
        /// `noexec`, `nosuid` and `nodev`.
        #[serde(default)]
        options: Vec<String>,
        /// Whether the user wrote a mount of type `tmpfs`, rather than `--tmpfs` or the `tmpfs` key. Docker lists only
        /// the former among a container's mounts.
        #[serde(default)]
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Relabel {
    /// A label shared by all containers (`z`).
    Shared,
    /// A label private to the container (`Z`).
    Private,
}

impl Relabel {
    /// Returns Docker's mount option, `z` or `Z`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "z",
            Self::Private => "Z",
        }
    }
}

/// Makes a path in a container absolute and removes `.`, `..` and extra slashes, without accessing any file system.
#[must_use]
pub fn clean_container_path(path: &str) -> String {
    crate::path::clean(&format!("/{path}"))
}

/// Returns whether `option` is a supported tmpfs mount option other than `size` and `mode`.
pub fn is_tmpfs_option(option: &str) -> bool {
    const FLAGS: &str = "defaults ro rw exec noexec suid nosuid dev nodev sync async dirsync mand nomand atime noatime \
        diratime nodiratime relatime norelatime strictatime nostrictatime private rprivate shared rshared slave rslave \
        unbindable runbindable";
    match option.split_once('=') {
        None => FLAGS.split(' ').any(|flag| flag == option),
        Some((key, value)) => {
            let number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
            match key {
                "uid" | "gid" => number(value),
                "nr_inodes" | "nr_blocks" => number(value.trim_end_matches(['k', 'm', 'g', 'K', 'M', 'G'])),
                "mpol" | "huge" => value.bytes().all(|b| b.is_ascii_alphanumeric() || b"=:-_".contains(&b)),
                _ => false,
            }
        }
    }
}

/// The propagation mode of a bind mount, which controls whether new submounts are shared between host and container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeSpec {
    pub labels: BTreeMap<String, String>,
    /// The name of a volume plugin, or `None` for the `local` driver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// The options of the driver. The `local` driver has `type`, `o` and `device`.
    pub driver_opts: BTreeMap<String, String>,
    /// Whether the volume must already exist.
    pub external: bool,
    /// Whether the mount's subpath is created as a directory if it does not exist.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub create_subpath: bool,
}
