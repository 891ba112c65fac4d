//! Decides which retained logs are deleted. Pure.
//!
//! Expired logs go first. While the rest exceed a limit, the largest service of the largest stack loses its oldest
//! file, so a service that writes or restarts a lot evicts only its own logs.

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, Timestamp};

use super::record::LogRecord;

/// The highest number of retained logs, which bounds the daemon's memory.
const MAX_LOGS: u64 = 20_000;
/// The least size that a file counts as. ext4 has one inode for this many bytes, so the size limit bounds inodes too.
const MIN_FILE_BYTES: u64 = 16 << 10;
/// The size that a log's directory and record count as.
const OVERHEAD_BYTES: u64 = 2 * MIN_FILE_BYTES;
/// The default size is the disk's size divided by this number (5%), up to `MAX_DEFAULT_BYTES`.
const DEFAULT_DIVISOR: u64 = 20;
const MAX_DEFAULT_BYTES: u64 = 2 << 30;

/// The limits of a node's retained logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRetention {
    /// How long a log is kept after the removal of its container.
    pub age: Duration,
    /// The size of all logs together, in bytes. `None` selects a share of the disk.
    pub size: Option<u64>,
}

impl Default for LogRetention {
    fn default() -> Self {
        Self { age: Duration::from_hours(7 * 24), size: None }
    }
}

/// The file system that holds the logs, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct DiskSpace {
    pub total: u64,
    /// What an unprivileged process can still write.
    pub free: u64,
    /// What must stay free.
    pub reserve: u64,
}

impl LogRetention {
    /// Returns the bytes that the logs may take on `disk`, of which they take `used` now.
    pub fn budget(self, disk: DiskSpace, used: u64) -> u64 {
        let size = self.size.unwrap_or((disk.total / DEFAULT_DIVISOR).min(MAX_DEFAULT_BYTES));
        size.min(used.saturating_add(disk.free).saturating_sub(disk.reserve))
    }
}

/// A retained log.
#[derive(Debug, Clone)]
pub struct RetainedLog {
    pub record: Arc<LogRecord>,
    /// The name and the allocated bytes of each file, oldest first.
    pub files: Vec<(String, u64)>,
}

impl RetainedLog {
    /// Returns the bytes that the log counts as.
    pub fn size(&self) -> u64 {
        self.file_sizes().sum()
    }

    /// Returns the bytes that deleting each file frees. The directory and the record go with the last file.
    fn file_sizes(&self) -> impl Iterator<Item = u64> {
        self.files.iter().enumerate().map(|(index, (_, bytes))| {
            let overhead = if index + 1 == self.files.len() { OVERHEAD_BYTES } else { 0 };
            (*bytes).max(MIN_FILE_BYTES) + overhead
        })
    }
}

/// Returns how many of its oldest files each log loses. `budget` is in bytes.
pub fn deletions(logs: &[&RetainedLog], now: Timestamp, age: Duration, budget: u64) -> BTreeMap<ContainerId, usize> {
    let expired = logs.iter().filter(|log| now.since(log.record.removed_at) >= age);
    let mut deleted = BTreeMap::from_iter(expired.map(|log| (log.record.container, log.files.len())));

    let kept = logs.iter().filter(|log| !deleted.contains_key(&log.record.container));
    let whole_logs = kept.map(|log| Part { record: &log.record, files: log.files.len(), weight: 1 });
    let surplus = trim(whole_logs.collect(), MAX_LOGS);
    deleted.extend(surplus);

    let kept = logs.iter().filter(|log| !deleted.contains_key(&log.record.container));
    let files = kept.flat_map(|log| {
        log.file_sizes().enumerate().map(move |(index, weight)| Part { record: &log.record, files: index + 1, weight })
    });
    let surplus = trim(files.collect(), budget);
    deleted.extend(surplus);
    deleted
}

/// What can be deleted in one step: a log up to its file number `files`.
struct Part<'a> {
    record: &'a LogRecord,
    files: usize,
    weight: u64,
}

/// Removes parts until the others weigh at most `limit`, and returns the removed ones in that order.
fn trim(mut parts: Vec<Part<'_>>, limit: u64) -> Vec<(ContainerId, usize)> {
    let mut total: u64 = parts.iter().map(|part| part.weight).sum();
    if total <= limit {
        return Vec::new();
    }

    parts.sort_by_key(|part| (part.record.written_until, part.record.container, part.files));
    let mut owners = BTreeMap::<&str, BTreeMap<&str, Vec<usize>>>::new();
    for (index, part) in parts.iter().enumerate().rev() {
        let service = part.record.service_name.as_str();
        let stack = part.record.stack.as_deref().unwrap_or(service);
        owners.entry(stack).or_default().entry(service).or_default().push(index);
    }

    // Each service has its weight and its parts, newest first. Each stack has its weight and its services' position.
    let mut services = Vec::new();
    let mut stacks = BinaryHeap::new();
    for stack in owners.into_values() {
        let weigh = |indexes: Vec<usize>| (indexes.iter().map(|index| parts[*index].weight).sum::<u64>(), indexes);
        let weighed = BinaryHeap::from_iter(stack.into_values().map(weigh));
        stacks.push((weighed.iter().map(|(weight, _)| weight).sum::<u64>(), services.len()));
        services.push(weighed);
    }

    let mut removed = Vec::new();
    while total > limit
        && let Some((stack_weight, stack)) = stacks.pop()
        && let Some((service_weight, mut indexes)) = services[stack].pop()
        && let Some(oldest) = indexes.pop()
    {
        let Part { record, files, weight } = parts[oldest];
        removed.push((record.container, files));
        total -= weight;
        services[stack].push((service_weight - weight, indexes));
        stacks.push((stack_weight - weight, stack));
    }
    removed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::retained::tests::record;

    const MIB: u64 = 1 << 20;
    const WEEK: Duration = Duration::from_hours(7 * 24);

    /// Returns a log of the service `STACK_KEY` that ended `number` nanoseconds after the epoch.
    fn log(number: u32, service: &str, sizes: &[u64]) -> RetainedLog {
        let files = sizes.iter().map(|size| (String::new(), *size)).collect();
        RetainedLog { record: Arc::new(record(number, service)), files }
    }

    /// Returns the number of each log that loses files, and how many it loses.
    fn deleted(logs: &[RetainedLog], now: Timestamp, budget: u64) -> Vec<(i64, usize)> {
        let found = deletions(&Vec::from_iter(logs), now, WEEK, budget);
        logs.iter().filter_map(|log| Some((log.record.removed_at.0, *found.get(&log.record.container)?))).collect()
    }

    #[test]
    fn expired_logs_make_room_before_any_other() {
        let logs = [log(1, "shop_db", &[MIB, MIB]), log(2, "shop_web", &[3 * MIB])];
        assert_eq!(deleted(&logs, Timestamp(0).plus(WEEK), 6 * MIB), []);
        assert_eq!(deleted(&logs, Timestamp(1).plus(WEEK), 4 * MIB), [(1, 2)]);
    }

    #[test]
    fn chatty_service_loses_its_own_oldest_files() {
        let logs = [
            log(1, "shop_db", &[MIB]),
            log(2, "blog_web", &[MIB]),
            log(3, "shop_web", &[4 * MIB]),
            log(4, "shop_web", &[4 * MIB, 4 * MIB, 4 * MIB]),
        ];
        assert_eq!(deleted(&logs, Timestamp(5), 11 * MIB), [(3, 1), (4, 1)]);
        assert_eq!(deleted(&logs, Timestamp(5), 0), [(1, 1), (2, 1), (3, 1), (4, 3)]);
    }

    #[test]
    fn many_services_give_a_stack_no_larger_share() {
        let mut logs = vec![log(1, "bank_db", &[3 * MIB])];
        logs.extend((2..12).map(|number| log(number, &format!("ci_job{number}"), &[MIB])));

        let deleted = deleted(&logs, Timestamp(20), 8 * MIB);
        assert_eq!(deleted.len(), 6);
        assert!(!deleted.contains(&(1, 1)));
    }

    #[test]
    fn crash_loop_is_bounded_in_number_and_in_inodes() {
        let count = u32::try_from(MAX_LOGS).unwrap();
        let mut logs = vec![log(1, "shop_db", &[1])];
        logs.extend((2..count + 3).map(|number| log(number, "shop_web", &[1])));

        assert_eq!(deleted(&logs, Timestamp(0), u64::MAX), [(2, 1), (3, 1)]);
        assert_eq!(deleted(&logs[..4], Timestamp(0), 9 * MIN_FILE_BYTES), [(2, 1)]);
    }

    #[test]
    fn budget_is_a_share_of_the_disk_and_leaves_the_reserve() {
        let default = LogRetention::default();
        let disk = |total: u64, free: u64| DiskSpace { total: total * MIB, free: free * MIB, reserve: 20 * MIB };
        assert_eq!(default.budget(disk(1000, 500), 0), 50 * MIB);
        assert_eq!(default.budget(disk(1_000_000, 500_000), 0), 2048 * MIB);

        let large = LogRetention { size: Some(u64::MAX), ..default };
        assert_eq!(large.budget(disk(1000, 15), 30 * MIB), 25 * MIB);
        assert_eq!(large.budget(disk(1000, 0), MIB), 0);
    }
}
