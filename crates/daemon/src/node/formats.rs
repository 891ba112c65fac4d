//! The file `formats` in the data directory, with one `VERSION NAME` line per format. It holds the versions of data
//! that stores no version itself. An unlisted format has version 1.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use sys::fs::{Durability, write_atomic};

use super::state_file;
use crate::error::{Error, Result};

pub(super) const FILE: &str = "formats";

/// The formats that no other crate lists, with the versions that this release writes. It also reads earlier ones.
/// `docs/reference/files.md` lists their files.
const FORMATS: &[(&str, u32)] = &[
    ("cluster-membership", state_file::FORMAT),
    ("audit-log", 1),
    ("closed-ports", 1),
    ("container-files", 1),
    ("crash-records", 1),
    ("docker-migration", 1),
    ("image-layers", 1),
    ("metrics", 1),
    ("move-journal", 1),
    ("node-markers", 1),
    ("proxy-access-log", 1),
    ("restore-journal", 1),
    ("slot-records", 1),
    ("standby-state", 1),
    ("task-logs", 1),
    ("volume-markers", 1),
];

/// Returns the name of each format and the version that this release writes.
pub fn current() -> impl Iterator<Item = (&'static str, u32)> {
    [agent::FORMATS, image::FORMATS, manager::FORMATS, net::FORMATS, FORMATS].into_iter().flatten().copied()
}

/// Returns the version of a format that this release writes, or 1 if it does not know the format.
pub(super) fn version_of(name: &str) -> u32 {
    current().find(|(known, _)| *known == name).map_or(1, |(_, version)| version)
}

/// Checks that this release reads the listed versions. Changes nothing.
///
/// # Errors
/// Returns [`Error::Unreadable`] for a later version, and [`Error::File`] if the file is invalid.
pub(super) fn check(data_dir: &Path) -> Result<()> {
    let path = data_dir.join(FILE);
    let failed = |source| Error::File { action: "read", path: path.clone(), source };
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        read => read.map_err(failed)?,
    };

    for line in text.lines() {
        let parsed = line.split_once(' ').and_then(|(version, name)| Some((version.parse::<u32>().ok()?, name)));
        let (found, name) = parsed.ok_or_else(|| failed(ErrorKind::InvalidData.into()))?;

        let known = version_of(name);
        if found > known {
            let reason = format!("its {name} data has format {found}, and this release reads formats up to {known}");
            return Err(Error::Unreadable { path: data_dir.into(), reason });
        }
    }
    Ok(())
}

/// Records this release's versions. Call it once the previous release can no longer return from a failed upgrade, and
/// before writing a format that it cannot read.
pub fn record(data_dir: &Path) {
    // These depend on the other managers, and their own files hold them.
    let of_cluster = [manager::LOG_FORMAT_NAME, manager::STATE_FORMAT_NAME, agent::identity::FORMAT_NAME];
    let formats = current().filter(|(name, _)| !of_cluster.contains(name));
    let text: String = formats.map(|(name, version)| format!("{version} {name}\n")).collect();

    let path = data_dir.join(FILE);
    if fs::read(&path).is_ok_and(|recorded| recorded == text.as_bytes()) {
        return;
    }

    // A full disk must not keep the daemon from starting, and a missing file stands for version 1.
    if let Err(error) = write_atomic(&path, text.as_bytes(), 0o600, Durability::Synced) {
        tracing::warn!(%error, file = %path.display(), "failed to record the format versions");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_recorded_versions_pass() {
        let dir = tempfile::tempdir().unwrap();
        check(dir.path()).unwrap();

        record(dir.path());
        check(dir.path()).unwrap();
        let text = fs::read_to_string(dir.path().join(FILE)).unwrap();
        assert!(text.contains("1 standby-state\n"), "{text}");
        assert!(!text.contains(manager::STATE_FORMAT_NAME), "{text}");
    }

    #[test]
    fn only_a_later_version_of_an_unknown_format_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let check_file = |text: &str| {
            fs::write(dir.path().join(FILE), text).unwrap();
            check(dir.path())
        };

        check_file("1 other\n").unwrap();
        assert!(matches!(check_file("2 other\n"), Err(Error::Unreadable { .. })));
        assert!(matches!(check_file("other\n"), Err(Error::File { .. })));
    }
}
