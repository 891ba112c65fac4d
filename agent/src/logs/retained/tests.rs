//! Tests that move, read and delete real files.

use model::{ServiceId, TaskId};

use super::*;
use crate::logs::merged::Merged;
use crate::logs::tests::{append, encode};
use crate::logs::{LogBatcher, Progress, Query, Reader, Text};

/// Returns the record of a log of the service `STACK_KEY`. All of its times are `number` nanoseconds after the epoch.
pub fn record(number: u32, service: &str) -> LogRecord {
    LogRecord {
        container: format!("{number:064x}").parse().unwrap(),
        task: TaskId::from_random(number.into()),
        service: ServiceId::from_random(1),
        service_name: service.into(),
        stack: service.split_once('_').map(|(stack, _)| stack.into()),
        is_of_project: false,
        slot: 1,
        name: format!("{service}.1"),
        member: None,
        created_at: Timestamp(number.into()),
        written_until: Timestamp(number.into()),
        removed_at: Timestamp(number.into()),
    }
}

struct Fixture {
    directory: tempfile::TempDir,
    logs: RetainedLogs,
}

impl Fixture {
    fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap())
    }

    fn open(directory: tempfile::TempDir) -> Self {
        let logs = RetainedLogs::new(Paths::new(directory.path(), directory.path()), LogRetention::default());
        Self { directory, logs }
    }

    fn restart(self) -> Self {
        Self::open(self.directory)
    }

    /// Appends a line for each time to the file of a container's log that has this suffix.
    fn write(&self, record: &LogRecord, suffix: &str, times: &[i64]) {
        fs::create_dir_all(self.logs.paths.bundle(record.container)).unwrap();
        let path = format!("{}{suffix}", self.logs.paths.log(record.container).display());
        append(path.as_ref(), &String::from_iter(times.iter().map(|at| encode(*at, false, &format!("{at}\n")))));
    }

    fn remove(&self, record: &LogRecord) {
        self.logs.retain(record.clone());
        fs::remove_dir_all(self.logs.paths.bundle(record.container)).unwrap();
    }

    fn read(&self, query: Query) -> String {
        self.read_records(self.logs.select(|_| true), query)
    }

    fn read_records(&self, records: Vec<Arc<LogRecord>>, query: Query) -> String {
        let logs = records.into_iter().map(|record| (self.logs.path(record.container), record));
        let mut merged = Merged::open(logs.collect(), query, Text::default()).unwrap();

        let mut text = Vec::new();
        while let Some(batch) = merged.next_batch().unwrap() {
            text.extend(batch.into_iter().flat_map(|(_, chunk)| chunk.text));
        }
        String::from_utf8(text).unwrap().trim_end().replace('\n', " ")
    }

    fn entries(&self) -> usize {
        fs::read_dir(self.logs.paths.retained_logs()).into_iter().flatten().count()
    }
}

#[test]
fn record_of_version_1_is_read() {
    let golden = r#"{"container":"0000000000000000000000000000000000000000000000000000000000000007",
        "task":"0000000000000000000000007","service":"0000000000000000000000001","service_name":"shop_web",
        "stack":"shop","is_of_project":false,"slot":1,"name":"shop_web.1","member":null,
        "created_at":7,"written_until":7,"removed_at":7}"#;
    assert_eq!(serde_json::from_str::<LogRecord>(golden).unwrap(), record(7, "shop_web"));
}

#[test]
fn logs_are_merged_by_time_after_a_restart() {
    let node = Fixture::new();
    let [first, second, third] = [1, 2, 7].map(|number| record(number, "shop_web"));
    node.write(&first, ".1", &[1, 3]);
    node.write(&first, "", &[5]);
    node.write(&second, "", &[2, 4, 6]);
    node.write(&third, "", &[7, 8]);
    [first, second, third].iter().for_each(|record| node.remove(record));

    let node = node.restart();
    let query = |since: i64, until: i64, tail| {
        node.read(Query { since: Some(Timestamp(since)), until: Some(Timestamp(until)), tail, ..Query::default() })
    };
    assert_eq!(node.read(Query::default()), "1 2 3 4 5 6 7 8");
    assert_eq!(query(3, 6, None), "3 4 5 6");
    assert_eq!(query(0, 9, Some(4)), "5 6 7 8");
    assert_eq!(query(0, 5, Some(3)), "3 4 5");
    assert_eq!(query(7, 9, Some(u64::MAX)), "7 8");
    assert_eq!(query(0, 9, Some(0)), "");
}

#[test]
fn parts_of_a_line_stay_together_and_the_last_line_is_ended() {
    let node = Fixture::new();
    let [first, second] = [1, 2].map(|number| record(number, "shop_web"));
    node.write(&first, "", &[]);
    let parts = [encode(1, false, "lo"), encode(3, false, "ng\n"), encode(4, false, "cut")];
    append(&node.logs.paths.log(first.container), &parts.concat());
    node.write(&second, "", &[2, 5]);
    [first, second].iter().for_each(|record| node.remove(record));

    assert_eq!(node.read(Query::default()), "long 2 cut 5");
}

#[test]
fn logs_outside_the_requested_lines_are_not_opened() {
    let node = Fixture::new();
    let [old, new] = [1, 5].map(|number| record(number, "shop_web"));
    node.write(&new, "", &[5, 5]);
    // Reading a directory fails.
    fs::create_dir_all(node.logs.paths.log(old.container).join("entry")).unwrap();

    let read = |query| node.read_records(vec![Arc::new(old.clone()), Arc::new(new.clone())], query);
    assert_eq!(read(Query { tail: Some(2), ..Query::default() }), "5 5");
    assert_eq!(read(Query { since: Some(Timestamp(2)), ..Query::default() }), "5 5");
}

#[test]
fn reader_follows_a_log_that_rotates_and_moves() {
    let node = Fixture::new();
    let record = record(1, "shop_web");
    node.write(&record, "", &[1]);
    let mut reader = Reader::open(node.logs.path(record.container), Query::default()).unwrap();

    let live = node.logs.paths.log(record.container);
    sys::fs::rename(&live, format!("{}.1", live.display())).unwrap();
    node.write(&record, "", &[2]);
    node.remove(&record);

    let mut text = Text::default();
    while reader.read(&mut text).unwrap() == Progress::More {}
    assert_eq!(text.take().unwrap()[0].text, b"1\n2\n");
}

#[test]
fn interrupted_removal_is_repeated_without_loss() {
    let node = Fixture::new();
    let record = record(1, "shop_web");
    node.write(&record, ".1", &[1]);
    node.write(&record, "", &[2]);

    // The daemon is killed after it has linked one file.
    let live = node.logs.paths.log(record.container);
    let staging = node.logs.paths.retained_log(record.container).with_extension("new");
    fs::create_dir_all(&staging).unwrap();
    fs::hard_link(&live, staging.join(live.file_name().unwrap())).unwrap();
    let node = node.restart();
    node.logs.retain(record.clone());

    // The next one is killed while it deletes the container's files.
    fs::remove_file(&live).unwrap();
    let node = node.restart();
    node.remove(&record);

    assert_eq!(node.read(Query::default()), "1 2");
    assert_eq!(node.entries(), 1);
}

#[test]
fn empty_log_and_truncated_record_leave_nothing() {
    let node = Fixture::new();
    let [silent, damaged] = [1, 2].map(|number| record(number, "shop_web"));
    node.write(&silent, "", &[]);
    node.remove(&silent);
    assert_eq!(node.entries(), 0);

    node.write(&damaged, "", &[2]);
    node.remove(&damaged);
    fs::write(node.logs.paths.retained_log(damaged.container).join(RECORD_FILE), "").unwrap();
    let node = node.restart();
    assert_eq!(node.read(Query::default()), "");
    assert_eq!(node.entries(), 0);
}

#[test]
fn log_loses_its_oldest_file_first_and_then_expires() {
    let node = Fixture::new();
    let record = record(1, "shop_web");
    node.write(&record, ".2", &[1]);
    node.write(&record, ".1", &[2]);
    node.write(&record, "", &[3]);
    node.remove(&record);

    let retention = LogRetention { size: Some(64 << 10), ..LogRetention::default() };
    node.logs.set_retention(retention);
    node.logs.collect(Timestamp(4));
    assert_eq!(node.read(Query::default()), "2 3");

    node.logs.collect(Timestamp(4).plus(retention.age));
    assert_eq!(node.entries(), 0);
}
