//! Parses the entries of `mounts` (OCI runtime spec, "Linux mount options").

use std::path::{Path, PathBuf};

use model::clean_container_path;
use nix::mount::MsFlags;
use oci_spec::runtime::Spec;

use super::tree::{ATIME_MODES, FlagChange, NOSYMFOLLOW};
use crate::error::{Error, Result};
use crate::id_maps::IdMaps;

/// The options that set and clear each flag. They are given in their recursive form, which has the prefix `r`.
const FLAGS: [(&str, &str, MsFlags); 9] = [
    ("rro", "rrw", MsFlags::MS_RDONLY),
    ("rnosuid", "rsuid", MsFlags::MS_NOSUID),
    ("rnodev", "rdev", MsFlags::MS_NODEV),
    ("rnoexec", "rexec", MsFlags::MS_NOEXEC),
    ("rnoatime", "ratime", MsFlags::MS_NOATIME),
    ("rnodiratime", "rdiratime", MsFlags::MS_NODIRATIME),
    ("rrelatime", "rnorelatime", MsFlags::MS_RELATIME),
    ("rstrictatime", "rnostrictatime", MsFlags::MS_STRICTATIME),
    ("rnosymfollow", "rsymfollow", NOSYMFOLLOW),
];
const PROPAGATION: [(&str, MsFlags); 4] = [
    ("rprivate", MsFlags::MS_PRIVATE),
    ("rshared", MsFlags::MS_SHARED),
    ("rslave", MsFlags::MS_SLAVE),
    ("runbindable", MsFlags::MS_UNBINDABLE),
];
/// The options that the kernel accepts for every new file system.
const SUPERBLOCK: [&str; 7] = ["async", "dirsync", "lazytime", "mand", "nolazytime", "nomand", "sync"];
/// These options change at most the kernel's log.
const NEUTRAL: [&str; 3] = ["defaults", "loud", "silent"];

/// Returns the mount options that do not depend on the type of file system.
pub fn mount_options() -> impl Iterator<Item = &'static str> {
    let flags = FLAGS.into_iter().flat_map(|(set, clear, _)| [set, clear]);
    let recursive = flags.chain(PROPAGATION.map(|(name, _)| name)).chain(["rbind", "ridmap"]);
    recursive.flat_map(|name| [&name[1..], name]).chain(SUPERBLOCK).chain(NEUTRAL).chain(["tmpcopyup"])
}

/// Returns the flags of mount(2) for a propagation option such as `rslave`.
#[must_use]
pub fn propagation(option: &str) -> Option<MsFlags> {
    PROPAGATION.into_iter().find_map(|(name, flag)| match Depth::of(option, name)? {
        Depth::Top => Some(flag),
        Depth::Recursive => Some(flag | MsFlags::MS_REC),
    })
}

/// Whether an option also applies to the mounts below a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Depth {
    Top,
    Recursive,
}

impl Depth {
    /// Compares `option` with both forms of the option `recursive`.
    fn of(option: &str, recursive: &str) -> Option<Self> {
        if option == recursive { Some(Self::Recursive) } else { (option == &recursive[1..]).then_some(Self::Top) }
    }
}

/// A mount with parsed options.
#[derive(Debug, Default)]
pub struct Mount<'a> {
    /// The absolute path in the container, without `.` and `..`. It may contain symlinks.
    pub destination: String,
    /// The absolute host path of a bind mount, or else the device or name of the file system.
    pub source: PathBuf,
    /// The type of file system, which is `bind` for every bind mount.
    pub(crate) kind: &'a str,
    pub(crate) bind: Option<Depth>,
    pub(crate) flags: FlagChange,
    pub(crate) recursive_flags: FlagChange,
    pub(crate) propagation: Vec<MsFlags>,
    pub(crate) idmap: Option<Depth>,
    pub(crate) id_maps: IdMaps<'a>,
    /// Whether a tmpfs starts with a copy of the files that it covers.
    pub(crate) copies_up: bool,
    /// Whether this entry changes an earlier mount.
    pub(crate) is_remount: bool,
    /// The options for the file system.
    pub(crate) data: Vec<&'a str>,
}

impl<'a> Mount<'a> {
    /// Parses the mounts of `spec`, in order. Relative sources of bind mounts start at `bundle`.
    #[must_use]
    pub fn parse_all(spec: &'a Spec, bundle: &Path) -> Vec<Self> {
        spec.mounts().iter().flatten().map(|entry| Self::parse(entry, bundle)).collect()
    }

    pub(crate) fn parse(entry: &'a oci_spec::runtime::Mount, bundle: &Path) -> Self {
        let kind = entry.typ().as_deref().unwrap_or_default();
        let id_maps = IdMaps {
            uids: entry.uid_mappings().as_deref().unwrap_or_default(),
            gids: entry.gid_mappings().as_deref().unwrap_or_default(),
        };
        let mut mount = Self {
            destination: clean_container_path(&entry.destination().to_string_lossy()),
            source: entry.source().clone().unwrap_or_else(|| kind.into()),
            kind,
            bind: (kind == "bind").then_some(Depth::Top),
            idmap: (!id_maps.is_empty()).then_some(Depth::Top),
            id_maps,
            ..Self::default()
        };

        for option in entry.options().iter().flatten() {
            mount.add_option(option);
        }
        if mount.is_bind() {
            mount.kind = "bind";
            mount.source = bundle.join(&mount.source);
        }
        mount
    }

    fn add_option(&mut self, option: &'a str) {
        if let Some(depth) = Depth::of(option, "rbind") {
            self.bind = self.bind.max(Some(depth));
        } else if let Some(depth) = Depth::of(option, "ridmap") {
            self.idmap = Some(depth);
        } else if let Some(flags) = propagation(option) {
            self.propagation.push(flags);
        } else if option == "tmpcopyup" {
            self.copies_up = true;
        } else if option == "remount" {
            self.is_remount = true;
        } else if !self.add_flag(option) && !option.is_empty() && !NEUTRAL.contains(&option) {
            self.data.extend(split_data(option));
        }
    }

    /// Returns whether `option` names a flag. The last of two conflicting options wins.
    fn add_flag(&mut self, option: &str) -> bool {
        let names = FLAGS.into_iter().flat_map(|(set, clear, flag)| [(set, flag, true), (clear, flag, false)]);
        for (name, flag, is_set) in names {
            let change = match Depth::of(option, name) {
                Some(Depth::Top) => &mut self.flags,
                Some(Depth::Recursive) => &mut self.recursive_flags,
                None => continue,
            };

            if is_set && ATIME_MODES.contains(flag) {
                change.set.remove(ATIME_MODES);
            }
            change.set.set(flag, is_set);
            change.clear.set(flag, !is_set);
            return true;
        }
        false
    }

    /// Rejects options that would have no effect.
    pub(crate) fn check(&self, has_user_namespace: bool) -> Result<()> {
        let rejected = |reason: &str| Err(Error::mount_target(&self.destination, reason));

        if self.is_bind()
            && let Some(option) = self.data.iter().find(|option| !SUPERBLOCK.contains(option))
        {
            return rejected(&format!("a bind mount has no option {option:?}"));
        }
        if self.is_remount && self.is_bind() {
            return rejected("only a tmpfs can be remounted");
        }
        if self.copies_up && self.kind != "tmpfs" {
            return rejected("only a tmpfs has the option tmpcopyup");
        }

        let has_maps = self.id_maps.is_complete() || (self.id_maps.is_empty() && has_user_namespace);
        match self.idmap {
            Some(_) if !self.is_bind() => rejected("only a bind mount can be idmapped"),
            Some(_) if !has_maps => {
                rejected("an idmapped mount needs uidMappings and gidMappings, or a user namespace")
            }
            _ => Ok(()),
        }
    }

    /// Returns whether this is a bind mount.
    #[must_use]
    pub fn is_bind(&self) -> bool {
        self.bind.is_some()
    }

    /// Returns whether this is a bind mount below which the container and the host see each other's mounts.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.is_bind() && self.propagation.last().is_some_and(|flags| flags.contains(MsFlags::MS_SHARED))
    }

    /// Returns whether an option gives the file system a value for `key`.
    pub(crate) fn has_value(&self, key: &str) -> bool {
        self.data.iter().any(|option| option.split_once('=').is_some_and(|(name, _)| name == key))
    }
}

/// Splits options for a file system at commas, as mount(2) does. A comma is part of a value if it is quoted (SELinux),
/// escaped (overlay), or followed by a digit (the NUMA nodes of a tmpfs).
fn split_data(text: &str) -> Vec<&str> {
    let mut options = Vec::new();
    let mut start = 0;
    for (comma, _) in text.match_indices(',') {
        let (option, rest) = (&text[start..comma], &text[comma + 1..]);
        let is_quoted = option.matches('"').count() == 1;
        if !is_quoted && !option.ends_with('\\') && !rest.starts_with(|next: char| next.is_ascii_digit()) {
            options.push(option);
            start = comma + 1;
        }
    }

    options.push(&text[start..]);
    options.retain(|option| !option.is_empty());
    options
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn entry(options: &[&str]) -> oci_spec::runtime::Mount {
        from_value(json!({"destination": "a/../b/", "type": "proc", "source": "data", "options": options})).unwrap()
    }

    #[test]
    fn last_option_wins_and_recursive_options_are_separate() {
        let entry = entry(&["ro", "rw", "noatime", "relatime", "rnosuid", "rslave", "defaults", "size=1m"]);
        let mount = Mount::parse(&entry, Path::new("/bundle"));

        assert_eq!(mount.destination, "/b");
        assert_eq!(mount.flags.set, MsFlags::MS_RELATIME);
        assert_eq!(mount.recursive_flags.set, MsFlags::MS_NOSUID);
        assert_eq!(mount.propagation, [MsFlags::MS_SLAVE | MsFlags::MS_REC]);
        assert_eq!(mount.data, ["size=1m"]);
    }

    #[test]
    fn commas_separate_only_options_for_the_file_system() {
        let options = ["size=1m", "context=\"s0:c1,c2\"", "mpol=bind:0,2", "lowerdir=a\\,b", "bind"];
        let entry = entry(&[options.join(",").as_str()]);
        assert_eq!(Mount::parse(&entry, Path::new("/")).data, options);
    }

    #[test]
    fn bind_mount_cannot_claim_to_be_procfs() {
        let entry = entry(&["rbind", "bind"]);
        let mount = Mount::parse(&entry, Path::new("/bundle"));

        assert_eq!(mount.kind, "bind");
        assert_eq!(mount.bind, Some(Depth::Recursive));
        assert_eq!(mount.source, Path::new("/bundle/data"));
    }

    #[test]
    fn every_advertised_option_is_known() {
        let entry = entry(&mount_options().collect::<Vec<_>>());
        assert_eq!(Mount::parse(&entry, Path::new("/")).data, SUPERBLOCK);
    }
}
