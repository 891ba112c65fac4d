//! Keeps a host path from being used before its disk is mounted, when it would be an empty directory on another disk.
//!
//! A disk is expected wherever `/etc/fstab` mounts one above the path, and where the path's disk was at its last use.
//! The caller chooses the record, a file that names that mount point.
//!
//! A disk below the path is expected only if it is in `/etc/fstab` and was mounted at the last use, because a container
//! may have no use for it.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use sys::fs::{Durability, write_atomic};
use sys::mountinfo::unescape;

use crate::error::{Error, Result};
use crate::mounts::{mount_of, mount_table};

const FSTAB: &str = "/etc/fstab";
/// Keeps a restarting unit below systemd's default limit of 5 starts in 10 s. A stop
/// may have to wait as long.
const WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Repeats a check for disks until it passes, for a limited time. Blocks the thread.
pub fn wait_for(mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    let mut result = attempt();
    let deadline = Instant::now() + WAIT;
    while result.is_err() {
        std::thread::sleep(POLL_INTERVAL);
        result = attempt();
        if Instant::now() >= deadline {
            break;
        }
    }
    result
}

/// Checks that the disks that should hold `path` are mounted. Neither `path` nor `record` need exist.
///
/// # Errors
/// Fails if a disk is missing, or if the mount table cannot be read.
pub fn check(path: &Path, record: Option<&Path>) -> Result<()> {
    let resolved = resolve(path);
    let require = |point: &Path, remedy: &str| -> Result<()> {
        let is_above = path.starts_with(point) || resolved.starts_with(point);
        if !is_above || has_disk(point)? {
            return Ok(());
        }
        Err(missing_disk(path, point, remedy))
    };

    for point in boot_mounts(&read_fstab()) {
        require(&point, &format!("remove it from {FSTAB}"))?;
    }
    if let Some(record) = record
        && let Some(point) = recorded(record)
    {
        require(&point, &format!("delete {}", record.display()))?;
    }
    Ok(())
}

/// Writes the mount point of the disk of `path` to `record`. Only logs a failure, so that a full or read-only file
/// system does not prevent a start.
pub fn remember(path: &Path, record: &Path) {
    if let Err(error) = update_record(path, record) {
        tracing::warn!(%error, path = %path.display(), "failed to record the disk of a path");
    }
}

fn update_record(path: &Path, record: &Path) -> Result<()> {
    let existing = path.ancestors().find(|it| it.exists()).unwrap_or(path);
    let point = mount_of(existing)?.filter(|(point, kind)| can_be_late(point, kind, record)).map(|(point, _)| point);
    if point == recorded(record) {
        return Ok(());
    }

    write_record(record, point.as_slice())
}

/// Checks that the disks that were below `path` at its last use are mounted, and records those that are there now.
pub fn track_below(path: &Path, record: &Path) -> Result<()> {
    let resolved = resolve(path);
    let mut points = boot_mounts(&read_fstab());
    points.retain(|point| {
        point != path && *point != resolved && (point.starts_with(path) || point.starts_with(&resolved))
    });
    track(path, points, record)
}

/// Requires those of `points` that are in `record`, then records those that are mounted.
fn track(path: &Path, mut points: Vec<PathBuf>, record: &Path) -> Result<()> {
    if points.is_empty() {
        return Ok(());
    }

    let before: Vec<PathBuf> = fs::read_to_string(record).unwrap_or_default().lines().map(PathBuf::from).collect();
    let resolved = resolve(path);
    let table = mount_table()?;
    // The table comes first, because opening a mount of an unreachable file server blocks.
    let is_listed = |point: &Path| {
        let point = point.strip_prefix(path).map_or_else(|_| point.to_owned(), |rest| resolved.join(rest));
        table.iter().any(|(mounted, kind)| *mounted == point && kind != "autofs")
    };

    for point in &points {
        if before.contains(point) && !is_listed(point) && !has_disk(point)? {
            return Err(missing_disk(path, point, &format!("remove it from {FSTAB} or delete {}", record.display())));
        }
    }

    points.retain(|point| before.contains(point) || is_listed(point));
    if points != before
        && let Err(error) = write_record(record, &points)
    {
        tracing::warn!(%error, path = %path.display(), "failed to record the disks below a path");
    }
    Ok(())
}

fn missing_disk(path: &Path, point: &Path, remedy: &str) -> Error {
    let point = point.display();
    let reason = format!("its disk is not mounted at {point}; mount it, or {remedy} if the disk is gone for good");
    Error::io("use", path)(io::Error::other(reason))
}

fn read_fstab() -> String {
    String::from_utf8_lossy(&fs::read(FSTAB).unwrap_or_default()).into_owned()
}

/// Writes one path per line, or removes the record if there are none.
pub fn write_record(record: &Path, points: &[PathBuf]) -> Result<()> {
    if points.is_empty() {
        return fs::remove_file(record).map_err(Error::io("remove", record));
    }

    if let Some(parent) = record.parent() {
        fs::create_dir_all(parent).map_err(Error::io("create", parent))?;
    }
    let lines: Vec<_> = points.iter().map(|point| point.to_string_lossy()).collect();
    let text = format!("{}\n", lines.join("\n"));
    write_atomic(record, text.as_bytes(), 0o644, Durability::Synced).map_err(Error::io("write", record))
}

/// Returns whether a mount has files that outlive a boot, and can be missing while `record` is readable.
fn can_be_late(point: &Path, kind: &str, record: &Path) -> bool {
    !record.starts_with(point) && !matches!(kind, "tmpfs" | "ramfs" | "devtmpfs" | "proc" | "sysfs" | "cgroup2")
}

fn recorded(record: &Path) -> Option<PathBuf> {
    fs::read_to_string(record).ok()?.lines().next().map(PathBuf::from)
}

/// Resolves the symbolic links in the part of `path` that exists.
fn resolve(path: &Path) -> PathBuf {
    let through = |base: &Path| Some(fs::canonicalize(base).ok()?.join(path.strip_prefix(base).ok()?));
    path.ancestors().find_map(through).unwrap_or_else(|| path.into())
}

fn has_disk(point: &Path) -> Result<bool> {
    // Opening the directory triggers an automount.
    let _opened = fs::read_dir(point);
    let point = resolve(point);
    Ok(mount_table()?.iter().any(|(mounted, kind)| *mounted == point && kind != "autofs"))
}

/// Returns the mount points in an fstab(5), other than the root, that are mounted without a user's command.
fn boot_mounts(fstab: &str) -> Vec<PathBuf> {
    let parse = |line: &str| {
        let mut fields = line.split_whitespace();
        let point = PathBuf::from(unescape(fields.nth(1)?.as_bytes()));
        let is_manual = fields.nth(1).is_some_and(|options| options.split(',').any(|option| option == "noauto"));
        (point.is_absolute() && point.parent().is_some() && !is_manual).then_some(point)
    };
    fstab.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_ends_when_the_disk_arrives() {
        let mut results = vec![Ok(()), Err(missing_disk(Path::new("/a/b"), Path::new("/a"), "forget it"))];
        wait_for(|| results.pop().unwrap()).unwrap();
        assert!(results.is_empty());
    }

    #[test]
    fn only_automatic_mounts_are_expected() {
        let fstab = "a / ext4 rw\n #b /old xfs rw\n\nc none swap sw\nd /usb vfat ro,noauto\ne\t/a\\040b/ xfs nofail\n";
        assert_eq!(boot_mounts(fstab), [PathBuf::from("/a b")]);
    }

    #[test]
    fn disk_below_is_required_only_if_it_was_mounted_and_is_still_in_fstab() {
        let dir = tempfile::tempdir().unwrap();
        let record = dir.path().join("record");
        let disk = dir.path().join("disk");
        let root = Path::new("/");

        track(root, vec![disk.clone(), "/proc".into()], &record).unwrap();
        assert_eq!(fs::read_to_string(&record).unwrap(), "/proc\n");

        write_record(&record, std::slice::from_ref(&disk)).unwrap();
        let error = track(root, vec![disk], &record).unwrap_err().to_string();
        assert!(error.contains(&format!("delete {}", record.display())), "{error}");

        track(root, vec!["/proc".into()], &record).unwrap();
    }

    #[test]
    fn only_other_persistent_mounts_are_recorded() {
        let record = Path::new("/var/lib/record");
        assert!(can_be_late(Path::new("/data"), "zfs", record));
        assert!(!can_be_late(Path::new("/var"), "ext4", record));
        assert!(!can_be_late(Path::new("/run/user/1000"), "tmpfs", record));
    }

    #[test]
    fn path_is_refused_until_the_record_of_its_missing_disk_is_deleted() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().canonicalize().unwrap();
        let record = dir.join("record");
        fs::create_dir(dir.join("disk")).unwrap();
        std::os::unix::fs::symlink("disk", dir.join("link")).unwrap();
        fs::write(&record, format!("{}/disk\n", dir.display())).unwrap();

        for name in ["disk", "disk/a/b", "link/a"] {
            let error = check(&dir.join(name), Some(&record)).unwrap_err().to_string();
            assert!(error.contains("its disk is not mounted"), "{error}");
        }
        check(&dir.join("disk2"), Some(&record)).unwrap();

        fs::remove_file(&record).unwrap();
        check(&dir.join("disk"), Some(&record)).unwrap();
    }
}
