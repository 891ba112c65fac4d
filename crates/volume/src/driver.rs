//! Parses the options of the `local` volume driver.

use std::net::IpAddr;
use std::path::PathBuf;

use model::VolumeSpec;
use nix::errno::Errno;
use nix::mount::MsFlags;

use crate::error::{Error, Result};

/// The storage that backs a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Driver {
    /// A directory that Orca manages.
    Directory,
    /// An existing directory on the host.
    Path(PathBuf),
    /// A filesystem that is mounted with mount(2).
    Mounted(FileSystem),
    /// A directory that a volume plugin provides. Only the plugin understands the options.
    Plugin,
}

/// The arguments of mount(2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSystem {
    /// The filesystem type, such as `tmpfs`, `nfs` or `ext4`.
    pub kind: String,
    /// The device or remote path to mount.
    pub device: String,
    /// The options that mount(2) takes as flags.
    pub flags: MsFlags,
    /// The remaining, filesystem-specific options.
    pub data: String,
}

/// The mount options that map to flags, and whether each sets or clears its flag (mount(8)).
const FLAGS: [(&str, bool, MsFlags); 24] = [
    ("defaults", true, MsFlags::empty()),
    ("rw", false, MsFlags::MS_RDONLY),
    ("ro", true, MsFlags::MS_RDONLY),
    ("suid", false, MsFlags::MS_NOSUID),
    ("nosuid", true, MsFlags::MS_NOSUID),
    ("dev", false, MsFlags::MS_NODEV),
    ("nodev", true, MsFlags::MS_NODEV),
    ("exec", false, MsFlags::MS_NOEXEC),
    ("noexec", true, MsFlags::MS_NOEXEC),
    ("async", false, MsFlags::MS_SYNCHRONOUS),
    ("sync", true, MsFlags::MS_SYNCHRONOUS),
    ("dirsync", true, MsFlags::MS_DIRSYNC),
    ("atime", false, MsFlags::MS_NOATIME),
    ("noatime", true, MsFlags::MS_NOATIME),
    ("diratime", false, MsFlags::MS_NODIRATIME),
    ("nodiratime", true, MsFlags::MS_NODIRATIME),
    ("relatime", true, MsFlags::MS_RELATIME),
    ("norelatime", false, MsFlags::MS_RELATIME),
    ("strictatime", true, MsFlags::MS_STRICTATIME),
    ("nostrictatime", false, MsFlags::MS_STRICTATIME),
    ("mand", true, MsFlags::MS_MANDLOCK),
    ("nomand", false, MsFlags::MS_MANDLOCK),
    ("bind", true, MsFlags::MS_BIND),
    ("rbind", true, MsFlags::MS_BIND.union(MsFlags::MS_REC)),
];

impl Driver {
    /// Determines a volume's backing storage from its driver options.
    ///
    /// # Errors
    /// Returns [`Error::Volume`], which names the invalid or unsupported option. Viewers can read the error, so it
    /// never quotes `o` or `device`, which may contain a password.
    pub fn from_spec(name: &str, spec: &VolumeSpec) -> Result<Self> {
        if spec.driver.is_some() {
            return Ok(Self::Plugin);
        }

        let invalid = |reason: String| Err(Error::Volume { name: name.into(), reason });
        for key in spec.driver_opts.keys() {
            match key.as_str() {
                "type" | "o" | "device" => {}
                "size" => {
                    return invalid(
                        "driver option size needs a file system with quotas: use type=tmpfs, o=size=…".into(),
                    );
                }
                other => {
                    return invalid(format!(
                        "unknown driver option {other}: the local driver supports type, o and device"
                    ));
                }
            }
        }

        let get = |key: &str| spec.driver_opts.get(key).map_or("", String::as_str);
        let kind = get("type");
        let options = get("o");
        let device = get("device");
        if kind.is_empty() && options.is_empty() && device.is_empty() {
            return Ok(Self::Directory);
        }

        let (flags, data) = split(options);
        if flags.contains(MsFlags::MS_BIND) {
            if !device.starts_with('/') {
                return invalid("the device of a bind mount must be an absolute path".into());
            }
            if !data.is_empty() {
                return invalid("with bind, o accepts only mount flags, such as ro and noexec".into());
            }
            if (flags - MsFlags::MS_REC) == MsFlags::MS_BIND {
                return Ok(Self::Path(device.into()));
            }
        } else if kind.is_empty() || kind == "none" {
            return invalid("o needs a type, such as tmpfs, nfs or ext4, or the option bind".into());
        } else if device.is_empty() && kind != "tmpfs" {
            return invalid(format!("type={kind} needs a device"));
        }

        let device = if device.is_empty() { "tmpfs" } else { device };
        let system = FileSystem { kind: kind.into(), device: device.into(), flags, data };
        let is_host = |host: &str| host.bytes().all(|b| b.is_ascii_alphanumeric() || b".:-_".contains(&b));
        if kind.starts_with("nfs") && !system.server().is_some_and(|host| !host.is_empty() && is_host(host)) {
            return invalid(
                "an NFS volume needs a server: use o=addr=192.0.2.1 (or a hostname) and device=:/path".into(),
            );
        }
        Ok(Self::Mounted(system))
    }
}

/// The prefix of the mount option that specifies the file server.
const ADDR_OPTION: &str = "addr=";

impl FileSystem {
    /// Returns the server of an NFS or CIFS filesystem, as the user specified it.
    pub fn server(&self) -> Option<&str> {
        let of_network = self.kind.starts_with("nfs") || self.kind == "cifs";
        self.data.split(',').filter(|_| of_network).find_map(|option| option.strip_prefix(ADDR_OPTION))
    }

    /// Returns what to do if the mount has failed with `errno` in a user namespace.
    pub fn user_namespace_remedy(&self, errno: Errno) -> Option<&'static str> {
        let is_bind = self.flags.contains(MsFlags::MS_BIND);
        match errno {
            Errno::EINVAL if is_bind => Some("if there are mounts below the device, a user namespace needs o=rbind"),
            Errno::EINVAL if self.kind == "tmpfs" => {
                Some("check o: a user namespace allows neither noswap nor a uid or gid beyond its range")
            }
            Errno::EPERM | Errno::ENODEV if !is_bind => Some(
                "only the host's root can mount disks and network shares: mount it on the host, and create the volume \
                 with o=bind and that directory as its device",
            ),
            _ => None,
        }
    }

    /// Returns the mount options with the server replaced by `address`. The kernel accepts only IP addresses and does
    /// not resolve hostnames.
    pub fn data_with(&self, address: IpAddr) -> String {
        let options = self.data.split(',').map(|option| match option.starts_with(ADDR_OPTION) {
            true => format!("{ADDR_OPTION}{address}"),
            false => option.to_owned(),
        });
        options.collect::<Vec<_>>().join(",")
    }
}

fn split(options: &str) -> (MsFlags, String) {
    let mut flags = MsFlags::empty();
    let mut data = Vec::new();
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match FLAGS.iter().find(|(name, ..)| *name == option) {
            Some((_, true, flag)) => flags.insert(*flag),
            Some((_, false, flag)) => flags.remove(*flag),
            None => data.push(option),
        }
    }
    (flags, data.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn driver_options_are_parsed_and_validated() {
        let of = |options: &[(&str, &str)]| {
            let driver_opts = options.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
            Driver::from_spec("data", &VolumeSpec { driver_opts, ..VolumeSpec::default() })
        };
        let mounted = |kind: &str, device: &str, flags, data: &str| {
            Driver::Mounted(FileSystem { kind: kind.into(), device: device.into(), flags, data: data.into() })
        };
        assert_eq!(of(&[]).unwrap(), Driver::Directory);
        assert_eq!(of(&[("type", "none"), ("o", "bind"), ("device", "/srv")]).unwrap(), Driver::Path("/srv".into()));
        assert_eq!(
            of(&[("o", "bind,ro"), ("device", "/srv")]).unwrap(),
            mounted("", "/srv", MsFlags::MS_BIND | MsFlags::MS_RDONLY, "")
        );
        assert_eq!(
            of(&[("type", "tmpfs"), ("o", "size=1m,noexec,uid=7")]).unwrap(),
            mounted("tmpfs", "tmpfs", MsFlags::MS_NOEXEC, "size=1m,uid=7")
        );
        assert_eq!(
            of(&[("type", "nfs"), ("o", "addr=192.0.2.1,rw"), ("device", ":/x")]).unwrap(),
            mounted("nfs", ":/x", MsFlags::empty(), "addr=192.0.2.1")
        );

        let named = of(&[("type", "nfs"), ("o", "addr=files.example,nolock"), ("device", ":/x")]).unwrap();
        let Driver::Mounted(named) = named else { panic!("{named:?}") };
        assert_eq!(named.server(), Some("files.example"));
        assert_eq!(named.data_with("2001:db8::1".parse().unwrap()), "addr=2001:db8::1,nolock");

        for invalid in [
            &[("type", "nfs"), ("device", ":/x")][..],
            &[("type", "nfs"), ("o", "addr=,rw"), ("device", ":/x")],
            &[("type", "nfs"), ("o", "addr=a/b"), ("device", ":/x")],
            &[("size", "1")],
            &[("o", "bind"), ("device", "u:hunter2@x")],
            &[("o", "bind,password=hunter2"), ("device", "/x")],
            &[("type", "ext4")],
            &[("o", "size=1")],
            &[("color", "red")],
        ] {
            let error = of(invalid).unwrap_err().to_string();
            assert!(error.contains("data"), "{invalid:?}: {error}");
            assert!(!error.contains("hunter2"), "{invalid:?}: {error}");
        }
    }
}
