use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use api::metrics::usage::{CPU, CPU_LIMIT, DISK, MEMORY, MEMORY_LIMIT};
use model::access::ReadScope;
use model::proxy::RequestCounts;
use model::{ContainerId, TaskId};
use tempfile::{TempDir, tempdir};

use super::period::{Labels, Moment};
use super::rates::{ContainerReading, Counters, ProxyReading, Reading};
use super::ring::{Ring, SLOT_BYTES, SLOTS};
use super::{History, MAX_RECENT_BYTES, Query, Subject};

fn at(seconds: i64) -> Moment {
    Moment { boot: 1, uptime_ms: seconds * 1000, wall_ms: seconds * 1000 }
}

fn labels() -> Labels {
    Labels { service: Some("web".into()), stack: Some("shop".into()), readers: vec!["shop".into()] }
}

fn id(number: u16) -> ContainerId {
    let mut bits = [0; 32];
    bits[..2].copy_from_slice(&number.to_be_bytes());
    ContainerId::from_random(bits)
}

/// Returns a reading with one task of `web`, which has used `count` CPU seconds and served as many requests.
fn reading(at: Moment, pid: u32, count: u64) -> Reading {
    let counters =
        Counters { cpu_nanos: count * 1_000_000_000, memory: 10, memory_limit: Some(64), ..Counters::default() };
    let container = ContainerReading { labels: labels(), task: Some(TaskId::from_random(1)), pid, counters };
    let counts = RequestCounts { responses: [count, 0, 0, 0, 0], ..RequestCounts::default() };
    Reading {
        at,
        host: Counters { memory: 500, memory_limit: Some(1000), disk: Some((1, 2)), ..counters },
        containers: [(id(0), container)].into(),
        proxy: Some(ProxyReading { pid, routes: [(["web", "a", "/"].map(String::from), (labels(), counts))].into() }),
    }
}

/// Adds 1000 containers of one byte to a reading.
fn crowded(seconds: i64, labels_of: impl Fn(u16) -> Labels) -> Reading {
    let mut reading = reading(at(seconds), 1, 1);
    for number in 1..=1000 {
        let counters = Counters { memory: 1, ..Counters::default() };
        let container = ContainerReading { labels: labels_of(number), task: None, pid: 1, counters };
        reading.containers.insert(id(number), container);
    }
    reading
}

/// Starts a daemon that stores a reading for each time in seconds, PID and count.
fn record(dir: &TempDir, readings: &[(i64, u32, u64)]) -> History {
    let mut history = History::new(Ring::new(dir.path().join("metrics")));
    for &(seconds, pid, count) in readings {
        history.store(reading(at(seconds), pid, count));
    }
    history
}

/// Returns a query for the last minutes of `web`.
fn minutes(count: u32) -> Query {
    Query {
        subject: Subject::Service("web".into()),
        scope: Arc::new(ReadScope::All),
        requests: false,
        start_age_ms: count * 60_000,
        step_ms: 60_000,
        count,
    }
}

fn values(history: &History, query: &Query, now: Moment, index: usize) -> Vec<Option<f32>> {
    let points = history.answer(query, now).points;
    points.iter().map(|point| point.values.get(index).map(|value| (value * 100.0).round() / 100.0)).collect()
}

#[test]
fn counters_start_from_zero_after_a_restart() {
    let dir = tempdir().unwrap();
    let history = record(&dir, &[(0, 1, 10), (60, 1, 70), (120, 2, 120), (180, 2, 30)]);
    assert_eq!(values(&history, &minutes(4), at(180), CPU), [None, Some(1.0), Some(2.0), Some(0.0)]);

    let requests = Query { requests: true, ..minutes(4) };
    assert_eq!(values(&history, &requests, at(180), 0), [None, Some(1.0), Some(2.0), Some(0.5)]);
}

#[test]
fn failed_reading_causes_no_spike() {
    let dir = tempdir().unwrap();
    let mut history = record(&dir, &[(0, 1, 9000)]);
    let requests = Query { requests: true, ..minutes(1) };
    history.store(Reading { proxy: None, ..reading(at(60), 1, 0) });
    assert_eq!(history.answer(&requests, at(60)).problem.unwrap(), "its proxy does not respond");

    history.store(reading(at(120), 1, 9001));
    assert_eq!(values(&history, &minutes(1), at(120), CPU), [Some(0.0)]);
    assert_eq!(values(&history, &requests, at(120), 0), [None]);
}

#[test]
fn history_survives_a_restart_and_outages_are_gaps() {
    let dir = tempdir().unwrap();
    record(&dir, &[(0, 1, 10), (60, 1, 70)]);
    let mut history = record(&dir, &[(120, 1, 900), (180, 1, 1020)]);
    assert_eq!(values(&history, &minutes(3), at(180), CPU), [Some(1.0), None, Some(2.0)]);

    let whole = Query { step_ms: 180_000, count: 1, ..minutes(3) };
    assert_eq!(values(&history, &whole, at(180), CPU), [Some(1.5)]);
    assert!(!history.answer(&whole, at(180)).points[0].complete);

    history.store(reading(at(3600), 1, 2000));
    assert_eq!(values(&history, &minutes(1), at(3600), CPU), [None], "the host was suspended");
}

#[test]
fn wall_clock_matters_only_after_a_reboot() {
    let dir = tempdir().unwrap();
    let history = record(&dir, &[(0, 1, 10), (60, 1, 70)]);
    let cpu = |now| values(&history, &minutes(2), now, CPU);
    for wall_ms in [0, i64::MAX] {
        assert_eq!(cpu(Moment { wall_ms, ..at(120) }), [Some(1.0), None]);
    }

    assert_eq!(cpu(Moment { boot: 2, uptime_ms: 5000, wall_ms: 60_000 }), [None, None]);
    assert_eq!(cpu(Moment { boot: 2, uptime_ms: 5000, wall_ms: 120_000 }), [Some(1.0), None]);
}

#[test]
fn short_periods_replace_stored_ones_while_a_client_watches() {
    let dir = tempdir().unwrap();
    let mut history = record(&dir, &[(0, 1, 10)]);
    history.refresh(reading(at(30), 1, 70));
    history.refresh(reading(at(60), 1, 70));
    history.store(reading(at(60), 1, 70));
    let halves = |age| Query { step_ms: 30_000, count: 2, ..minutes(age) };
    assert_eq!(values(&history, &halves(1), at(60), CPU), [Some(2.0), Some(0.0)]);

    history.store(reading(at(180), 1, 70));
    assert_eq!(history.recent.capacity(), 0);
    assert_eq!(values(&history, &halves(3), at(180), CPU), [Some(1.0), Some(1.0)]);
}

#[test]
fn users_read_only_their_stacks_even_after_the_containers_are_gone() {
    let dir = tempdir().unwrap();
    let mut history = record(&dir, &[(0, 1, 10), (60, 1, 70)]);
    history.store(Reading { containers: Default::default(), ..reading(at(120), 1, 70) });

    for (stack, memory) in [("shop", Some(10.0)), ("blog", None)] {
        let query =
            |subject| Query { subject, scope: Arc::new(ReadScope::Stacks([stack.into()].into())), ..minutes(2) };
        for subject in [Subject::Stack("shop".into()), Subject::Task(TaskId::from_random(1)), Subject::Container(id(0))]
        {
            assert_eq!(values(&history, &query(subject), at(120), MEMORY), [memory, None]);
        }

        let node = [MEMORY, MEMORY_LIMIT, DISK].map(|index| values(&history, &query(Subject::Node), at(120), index)[0]);
        assert_eq!(node, [memory.or(Some(0.0)), Some(1000.0), None]);
        let requests = Query { requests: true, ..query(Subject::Node) };
        assert_eq!(values(&history, &requests, at(120), 0)[0].is_some(), memory.is_some());
    }
    assert_eq!(values(&history, &Query { subject: Subject::Node, ..minutes(1) }, at(120), MEMORY), [Some(500.0)]);
}

#[test]
fn full_period_keeps_sums_and_the_largest_containers() {
    let dir = tempdir().unwrap();
    let mut history = record(&dir, &[(0, 1, 1)]);
    history.store(crowded(60, |_| labels()));
    assert_eq!(values(&history, &minutes(1), at(60), MEMORY), [Some(1010.0)]);
    assert_eq!(values(&history, &minutes(1), at(60), CPU_LIMIT), [Some(f32::INFINITY)]);
    for (number, is_kept) in [(0, true), (1000, false)] {
        let query = Query { subject: Subject::Container(id(number)), ..minutes(1) };
        assert_eq!(history.answer(&query, at(60)).points[0].complete, is_kept);
    }

    history.store(crowded(120, |number| Labels { service: Some(number.to_string()), ..labels() }));
    assert_eq!(values(&history, &minutes(1), at(120), MEMORY), [Some(10.0)]);
    assert!(!history.answer(&minutes(1), at(120)).points[0].complete);

    for seconds in 121..190 {
        history.refresh(crowded(seconds, |_| labels()));
    }
    assert!(history.recent.iter().map(Vec::len).sum::<usize>() <= MAX_RECENT_BYTES);
}

#[test]
fn file_keeps_only_the_newest_entries() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("metrics");
    let ring = Ring::new(path.clone());
    for number in 0..SLOTS + 5 {
        ring.push(&number.to_le_bytes()).unwrap();
    }

    assert!(ring.newest(u64::MAX).eq((5..SLOTS + 5).rev().map(|number| number.to_le_bytes().to_vec())));
    assert!(fs::metadata(path).unwrap().len() <= (SLOTS + 1) * SLOT_BYTES);
}

#[test]
fn damage_loses_only_what_it_touches() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("metrics");
    let history = record(&dir, &[(0, 1, 10), (60, 1, 70), (120, 1, 130), (180, 1, 190)]);
    File::options().write(true).open(&path).unwrap().write_all_at(b"bad", 2 * SLOT_BYTES + 40).unwrap();
    assert_eq!(values(&history, &minutes(3), at(180), CPU), [Some(1.0), None, Some(1.0)]);

    for length in [0, 3, 100_000] {
        fs::write(&path, vec![0xff; length]).unwrap();
        let history = record(&dir, &[(0, 1, 10), (60, 1, 70)]);
        assert_eq!(values(&history, &minutes(2), at(60), CPU), [None, Some(1.0)]);
    }
}

#[test]
fn failed_write_is_reported_until_one_succeeds() {
    let dir = tempdir().unwrap();
    fs::create_dir(dir.path().join("metrics")).unwrap();
    let mut history = record(&dir, &[(0, 1, 10), (60, 1, 70)]);
    assert!(history.answer(&minutes(1), at(60)).problem.unwrap().contains("cannot store"));

    fs::remove_dir(dir.path().join("metrics")).unwrap();
    history.store(reading(at(120), 1, 130));
    assert_eq!(history.answer(&minutes(1), at(120)).problem, None);
}
