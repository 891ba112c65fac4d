//! The names and cgroups of systemd slices (systemd.slice(5)).

use std::fs;
use std::path::{Path, PathBuf};

use crate::Cgroup;
use crate::error::{Error, Result};

/// The slice of containers that have no other parent.
pub const DEFAULT: &str = "orca.slice";

const NAME_MAX_BYTES: usize = 255;
/// The cgroup v1 controllers whose hierarchies systemd manages. It uses `cpuacct` only together with `cpu`.
pub(crate) const MANAGED_CONTROLLERS: [&str; 5] = ["blkio", "cpu", "devices", "memory", "pids"];

/// Returns whether a cgroup parent names a slice rather than a path.
pub fn is_slice(parent: &str) -> bool {
    parent.ends_with(".slice") && !parent.contains('/')
}

/// Returns the cgroup of a slice, such as `/a.slice/a-b.slice` for `a-b.slice`.
///
/// # Errors
/// Returns [`Error::SliceName`] if systemd would reject the name.
pub fn path(slice: &str) -> Result<PathBuf> {
    let mut path = PathBuf::from("/");
    if slice == "-.slice" {
        return Ok(path);
    }

    let stem = slice.strip_suffix(".slice").unwrap_or_default();
    let is_word =
        |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || ":_.\\".contains(c));
    if slice.len() > NAME_MAX_BYTES || !stem.split('-').all(is_word) {
        return Err(Error::SliceName);
    }

    let ancestors = stem.match_indices('-').map(|(end, _)| &stem[..end]);
    path.extend(ancestors.chain([stem]).map(directory_name));
    Ok(path)
}

/// Adds the underscore with which systemd escapes a name that could be one of the kernel's files.
fn directory_name(stem: &str) -> String {
    let name = format!("{stem}.slice");
    let is_controller = MANAGED_CONTROLLERS.contains(&stem) || matches!(stem, "cpuacct" | "cpuset" | "io");
    if is_controller || name.starts_with(['_', '.']) || name.starts_with("cgroup.") { format!("_{name}") } else { name }
}

/// Removes an empty slice or scope from the cgroup v1 hierarchies that systemd ignores, such as the freezer. A runtime
/// creates these directories as the parents of a container's cgroup.
pub fn remove_unmanaged(path: &Path) {
    let unit = Cgroup::new(path);
    for hierarchy in unit.hierarchies.iter().filter(|hierarchy| !is_managed(hierarchy)) {
        // The directory may be missing, or in use by another daemon.
        let _ = fs::remove_dir(unit.directory_in(hierarchy));
    }
}

pub(crate) fn is_managed(hierarchy: &model::cgroup::Hierarchy) -> bool {
    hierarchy.is_for_systemd() || MANAGED_CONTROLLERS.iter().any(|controller| hierarchy.has(controller))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_expand_to_their_cgroups() {
        for (slice, expected) in [
            ("-.slice", "/"),
            ("a.slice", "/a.slice"),
            ("a-b-c.slice", "/a.slice/a-b.slice/a-b-c.slice"),
            ("cpu-low.slice", "/_cpu.slice/cpu-low.slice"),
        ] {
            assert_eq!(path(slice).unwrap(), Path::new(expected));
        }
    }

    #[test]
    fn invalid_names_are_rejected() {
        let long = format!("{}.slice", "a".repeat(250));
        for slice in ["a", ".slice", "-a.slice", "a-.slice", "a--b.slice", "a/b.slice", "a b.slice", long.as_str()] {
            assert!(path(slice).is_err(), "{slice}");
        }
    }
}
