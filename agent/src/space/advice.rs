//! Writes what an error about space says about the disk. Pure.

use std::cmp::Reverse;

use super::usage::{SnapshotUsage, Usage, Use};

/// The number of uses that an error names.
const USES_MAX: usize = 3;

/// Returns the largest uses of the disk, each with the way to free it. Names the largest snapshot of the volumes that
/// `may_name` accepts.
pub(super) fn largest_uses(usage: &Usage, may_name: impl Fn(&str) -> bool) -> String {
    // A snapshot may have come from another node, and its name ends up in a command.
    let is_plain = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    let named = usage.snapshots.iter().filter(|it| may_name(&it.volume) && is_plain(&it.volume) && is_plain(&it.name));
    let snapshot = named.max_by_key(|it| it.size);

    let mut sizes = Vec::from_iter(usage.sizes.iter().filter(|(_, size)| **size >= 1 << 20));
    sizes.sort_by_key(|(_, size)| Reverse(**size));

    let describe = |(kind, size): (&Use, &u64)| {
        let amount = format!("{} {} MiB", kind.name(), size >> 20);
        match (kind, snapshot) {
            (Use::Snapshots, Some(SnapshotUsage { volume, name, size })) => {
                format!("{amount} (`orca volume snapshot rm {volume} {name}` frees up to {} MiB)", size >> 20)
            }
            _ if kind.remedy().is_empty() => amount,
            _ => format!("{amount} ({})", kind.remedy()),
        }
    };
    Vec::from_iter(sizes.into_iter().take(USES_MAX).map(describe)).join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_uses_come_first_and_name_only_the_readers_snapshots() {
        let snapshot = |volume: &str, size| SnapshotUsage { volume: volume.into(), name: "old".into(), size };
        let usage = Usage {
            sizes: [(Use::Logs, 1), (Use::Snapshots, 9 << 20), (Use::Outside, 20 << 20)].into(),
            snapshots: vec![snapshot("own", 2 << 20), snapshot("foreign", 7 << 20)],
            free: 0,
        };

        assert_eq!(
            largest_uses(&usage, |volume| volume == "own"),
            "files outside Orca 20 MiB; snapshots 9 MiB (`orca volume snapshot rm own old` frees up to 2 MiB)"
        );
        assert!(largest_uses(&usage, |_| true).contains("rm foreign old"));
        assert!(largest_uses(&usage, |_| false).contains("rm VOLUME NAME"));
    }
}
