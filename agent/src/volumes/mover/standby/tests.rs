use std::cell::Cell;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use model::{MoveId, Timestamp, VolumeClaims, VolumeId, VolumeMove, VolumeSpec};
use volume::exact::{Connection, Fingerprint};

use super::transfer::{Offer, OfferedVolume, Pull};
use super::*;

const ID: StandbyId = StandbyId::from_random(7);
const MOVE: MoveId = MoveId::from_random(8);
const SOURCE: NodeId = NodeId::from_random(1);
const STANDBY_NODE: NodeId = NodeId::from_random(2);
const NAMES: [&str; 2] = ["data", "wal"];

/// Counts the bytes in both directions, and breaks once they reach a limit.
struct Wire<'a> {
    stream: UnixStream,
    count: &'a Cell<usize>,
    limit: usize,
}

impl Read for Wire<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.limit.saturating_sub(self.count.get());
        (&self.stream).take(left as u64).read(buffer).inspect(|count| self.count.set(self.count.get() + count))
    }
}

impl Write for Wire<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write(bytes).inspect(|count| self.count.set(self.count.get() + count))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A source and a standby node, and the conditions of their next transfer.
struct Pair {
    dir: tempfile::TempDir,
    cache: Cache,
    limit: usize,
    fingerprint: Option<Fingerprint>,
    is_capture_intact: bool,
    has_room: fn(&Path) -> bool,
}

impl Pair {
    /// Creates a pair whose standby node has the content `old` from the time 1.
    fn new() -> Self {
        let mut pair = Self {
            // Each transfer flushes the whole file system, which is slow on a disk that other tests write to.
            dir: tempfile::tempdir_in("/dev/shm").unwrap(),
            cache: Cache::default(),
            limit: usize::MAX,
            fingerprint: None,
            is_capture_intact: true,
            has_room: |_| true,
        };
        pair.write("old");
        pair.transfer(1).unwrap();
        pair
    }

    fn source(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, content: &str) {
        for name in NAMES {
            fs::create_dir_all(self.source(name)).unwrap();
            fs::write(self.source(name).join("file"), content).unwrap();
        }
    }

    /// Opens the standby node's volumes as a daemon does that has lost its latest database writes.
    fn standby_node(&self) -> Volumes {
        let volumes = Volumes::new(self.dir.path().join("volumes"), self.dir.path().join("mounts"), BTreeMap::new());
        volumes.rediscover();
        volumes
    }

    /// Runs a transfer, and returns the number of bytes that have crossed the wire.
    fn transfer(&mut self, time: i64) -> Result<usize> {
        let directories = BTreeMap::from(NAMES.map(|name| (name.to_owned(), self.source(name))));
        let offered = || OfferedVolume { labels: [("tier".into(), "db".into())].into(), fingerprint: self.fingerprint };
        let offer = Offer { volumes: NAMES.map(|name| (name.to_owned(), offered())).into(), ..Offer::default() };
        let checked = if self.is_capture_intact { Ok(()) } else { Err(Error::NoSuchVolume("data".into())) };

        let (near, far) = UnixStream::pair().unwrap();
        let source = std::thread::spawn(move || -> Result<()> {
            let mut connection = Connection::new(far);
            connection.receive_message()?;
            transfer::send_capture(&mut connection, offer, &directories, || checked)
        });

        let volumes = self.standby_node();
        let count = Cell::new(0);
        let connection = Connection::new(Wire { stream: near, count: &count, limit: self.limit });
        let names = NAMES.map(String::from).to_vec();
        let pull = Pull { files: volumes.standby(ID)?, cache: &mut self.cache, names, has_room: self.has_room };
        let pulled = pull.run(connection, |state| state.as_of = Timestamp(time));
        pulled.and(source.join().unwrap()).map(|()| count.get())
    }

    fn copied(&self, name: &str, file: &str) -> Vec<u8> {
        fs::read(self.standby_node().standby(ID).unwrap().complete(name).unwrap().join("_data").join(file)).unwrap()
    }

    #[track_caller]
    fn assert_copy(&self, content: &str, time: i64) {
        assert_eq!(self.standby_node().standby(ID).unwrap().state().as_of, Timestamp(time));
        for name in NAMES {
            assert_eq!(self.copied(name, "file"), content.as_bytes(), "{name}");
        }
    }
}

#[test]
fn transfer_that_ends_at_any_point_leaves_all_volumes_and_their_time() {
    let mut pair = Pair::new();
    for (time, before, after) in [(2, "old", "new"), (3, "new", "newer")] {
        pair.write(after);
        pair.limit = 0;
        while pair.transfer(time).is_err() {
            pair.assert_copy(before, time - 1);
            pair.cache = Cache::default();
            pair.limit += 8;
            assert!(pair.limit < 10_000, "no transfer succeeds");
        }
        pair.assert_copy(after, time);
    }
}

#[test]
fn scattered_pages_cross_the_wire_once() {
    const PAGE: usize = 8 << 10;
    const SIZE: usize = 1000 * PAGE;
    let mut pair = Pair::new();
    let path = pair.source("data").join("table");
    fs::write(&path, vec![1; SIZE]).unwrap();
    assert!(pair.transfer(2).unwrap() > SIZE);

    let table = fs::File::options().write(true).open(&path).unwrap();
    for round in 3..6_u8 {
        for page in (usize::from(round) * 15..1000).step_by(100) {
            table.write_all_at(&[round; PAGE], (page * PAGE) as u64).unwrap();
        }

        let bytes = pair.transfer(round.into()).unwrap();
        assert!(bytes < SIZE / 50, "{bytes} bytes for a change of 1%");
        let is_equal = pair.copied("data", "table") == fs::read(&path).unwrap();
        assert!(is_equal, "round {round}");
    }
}

#[test]
fn idle_volumes_only_get_a_new_time() {
    let mut pair = Pair::new();
    (0..100).for_each(|number| fs::write(pair.source("data").join(number.to_string()), "x").unwrap());
    pair.fingerprint = Some([1; 32]);
    pair.transfer(2).unwrap();
    assert!(pair.transfer(3).unwrap() < 1000);
    pair.assert_copy("old", 3);

    pair.write("new");
    pair.fingerprint = Some([2; 32]);
    pair.transfer(4).unwrap();
    pair.assert_copy("new", 4);
}

#[test]
fn copy_of_an_idle_volume_is_repaired_after_a_write_on_the_standby_node() {
    let mut pair = Pair::new();
    fs::File::open(pair.source("data").join("file")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    pair.fingerprint = Some([1; 32]);
    pair.transfer(2).unwrap();

    for is_second in [false, true] {
        fs::write(pair.standby_node().standby(ID).unwrap().data("data", is_second).join("file"), "bad").unwrap();
    }
    pair.transfer(3).unwrap();
    pair.assert_copy("old", 3);
}

#[test]
fn damage_is_noticed_until_a_transfer_repairs_it() {
    let faults: [fn(&Path); 4] = [
        |file| fs::remove_file(file).unwrap(),
        |file| fs::File::create(file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap(),
        |file| fs::write(file, "bad").unwrap(),
        |file| fs::write(file.with_file_name("extra"), "").unwrap(),
    ];

    for fault in faults {
        let mut pair = Pair::new();
        let original = pair.source("wal").join("sub/file");
        fs::create_dir(original.parent().unwrap()).unwrap();
        fs::write(&original, "old").unwrap();
        fs::File::open(&original).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        pair.fingerprint = Some([1; 32]);
        pair.transfer(2).unwrap();
        pair.transfer(3).unwrap();

        fault(&pair.standby_node().standby(ID).unwrap().complete("wal").unwrap().join("_data/sub/file"));
        assert!(pair.standby_node().standby(ID).unwrap().damage().unwrap().contains("wal"));

        for time in [4, 5] {
            pair.transfer(time).unwrap();
            assert_eq!(pair.standby_node().standby(ID).unwrap().damage(), None);
            assert_eq!(pair.copied("wal", "sub/file"), b"old");
            // The damaged tree is now the spare, which only a changed source brings into use.
            pair.fingerprint = None;
        }
    }
}

#[test]
fn copy_with_new_inodes_is_not_damaged() {
    let pair = Pair::new();
    let data = pair.standby_node().standby(ID).unwrap().complete("data").unwrap().join("_data");
    let former = pair.dir.path().join("former");
    sys::fs::rename(&data, &former).unwrap();
    fs::create_dir(&data).unwrap();
    volume::exact::copy(&former, &data).unwrap();

    assert_eq!(pair.standby_node().standby(ID).unwrap().damage(), None);
}

#[test]
fn revoked_capture_and_emptied_source_do_not_replace_the_copy() {
    let mut pair = Pair::new();
    pair.write("new");
    pair.is_capture_intact = false;
    pair.transfer(2).unwrap_err();
    pair.assert_copy("old", 1);

    pair.is_capture_intact = true;
    NAMES.into_iter().for_each(|name| fs::remove_file(pair.source(name).join("file")).unwrap());
    assert!(pair.transfer(3).unwrap_err().to_string().contains("files are gone"));
    assert!(pair.standby_node().standby(ID).unwrap().state().is_source_emptied);
    pair.assert_copy("old", 1);
}

#[test]
fn transfer_that_does_not_fit_returns_its_space() {
    let mut pair = Pair::new();
    pair.write("new");
    pair.has_room = |path| !path.ends_with("wal/_data");
    assert!(is_disk_full(&pair.transfer(2).unwrap_err()));
    assert!(!pair.standby_node().standby(ID).unwrap().data("data", true).exists());
    pair.assert_copy("old", 1);

    pair.has_room = |_| true;
    pair.transfer(3).unwrap();
    pair.assert_copy("new", 3);
}

#[test]
fn interrupted_promotion_is_completed_and_can_be_repeated() {
    let pair = Pair::new();
    let claims = VolumeClaims::from(NAMES.map(|name| (name.to_owned(), Some(VolumeId::from_random(9)))));
    let volumes = pair.standby_node();
    assert!(volumes.list().is_empty(), "a standby copy is not a volume");

    volumes.create(Some("wal".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
    fs::write(volumes.local_data("wal").unwrap().join("own"), "").unwrap();
    volumes.standby(ID).unwrap().promote(MOVE, &claims).unwrap_err();
    fs::write(volumes.mountpoint("data").join("later"), "").unwrap();
    let preserved = volumes.preserve("wal", MOVE.bits()).unwrap();

    for _ in 0..2 {
        let volumes = pair.standby_node();
        volumes.standby(ID).unwrap().promote(MOVE, &claims).unwrap();
        assert_eq!(volumes.get("data").unwrap().spec.labels["tier"], "db");
    }

    let volumes = pair.standby_node();
    volumes.discard_standby(ID).unwrap();
    volumes.standby(ID).unwrap().promote(MOVE, &claims).unwrap();
    assert_eq!(volumes.ids()["wal"], VolumeId::from_random(9));
    assert_eq!(fs::read(volumes.mountpoint("wal").join("file")).unwrap(), b"old");
    assert!(volumes.mountpoint("data").join("later").exists());
    assert!(volumes.local_data(&preserved).unwrap().join("own").exists());
}

#[test]
fn cancelled_move_leaves_the_copy_whole() {
    let mut pair = Pair::new();
    pair.write("new");
    pair.transfer(2).unwrap();

    let dir = pair.standby_node().standby(ID).unwrap().give_spare("data", MOVE).unwrap();
    assert_eq!(fs::read(dir.join("_data/file")).unwrap(), b"old");
    pair.standby_node().discard_incoming(|_| false).unwrap();
    pair.assert_copy("new", 2);
}

#[test]
fn partial_tree_does_not_replace_one_that_was_preserved() {
    let mut pair = Pair::new();
    let preserved = pair.standby_node().standby(ID).unwrap().preserve("data").unwrap();
    assert_eq!(fs::read(pair.standby_node().local_data(&preserved).unwrap().join("file")).unwrap(), b"old");

    pair.is_capture_intact = false;
    pair.transfer(2).unwrap_err();
    assert_eq!(Vec::from_iter(pair.standby_node().standby(ID).unwrap().names()), ["wal"]);
}

fn assignment(mode: StandbyMode) -> StandbyAssignment {
    StandbyAssignment {
        id: ID,
        source: SOURCE,
        standby_node: STANDBY_NODE,
        volumes: [("data".to_owned(), None)].into(),
        mode,
        interval: Duration::from_secs(30),
        max_pause: Duration::from_secs(1),
        needs: Default::default(),
        replaced_at: Timestamp::NEVER,
        leader_time: Timestamp(1),
    }
}

fn assigned(node: NodeId, mode: StandbyMode) -> Assigned {
    let standbys = Assigned::default().with_clocks(&[assignment(mode)], Duration::ZERO);
    Assigned { node: Some(node), moves: Vec::new(), standbys }
}

#[test]
fn source_serves_only_the_standby_node_and_only_once_per_interval() {
    assert!(assigned(SOURCE, StandbyMode::Refresh).served(ID, STANDBY_NODE).is_some());
    assert!(assigned(SOURCE, StandbyMode::Refresh).served(ID, NodeId::from_random(3)).is_none());
    assert!(assigned(SOURCE, StandbyMode::Keep).served(ID, STANDBY_NODE).is_none());
    assert!(assigned(STANDBY_NODE, StandbyMode::Refresh).served(ID, STANDBY_NODE).is_none());

    let standby = assignment(StandbyMode::Refresh);
    let mut limit = source::CaptureLimit::default();
    let admitted = (0..70).filter(|second| limit.admit(&standby, Duration::from_secs(*second)).is_ok());
    assert_eq!(Vec::from_iter(admitted), [0, 30, 60]);
}

#[test]
fn copy_is_deleted_only_on_request_and_never_during_its_move() {
    assert_eq!(Assigned::default().duty(ID), Duty::Wait);
    assert_eq!(Assigned { node: Some(STANDBY_NODE), ..Assigned::default() }.duty(ID), Duty::Preserve);

    let mut assigned = assigned(STANDBY_NODE, StandbyMode::Discard);
    assert_eq!(assigned.duty(ID), Duty::Discard);
    assigned.moves.push(VolumeMove {
        id: MOVE,
        source: SOURCE,
        target: STANDBY_NODE,
        volumes: VolumeClaims::new(),
        images: Default::default(),
        confined_stacks: Default::default(),
        bind_sources: Default::default(),
        host_ports: Vec::new(),
        standby: Some(ID),
        promotion: None,
        phase: MovePhase::Verifying,
        step: 2,
        error: String::new(),
    });
    assert_eq!(assigned.duty(ID), Duty::Keep);
}

#[test]
fn standby_node_keeps_checking_its_needs_while_the_source_is_lost() {
    assert!(assigned(STANDBY_NODE, StandbyMode::Refresh).kept_ready(ID).is_some());
    assert!(assigned(STANDBY_NODE, StandbyMode::Keep).kept_ready(ID).is_some());
    assert!(assigned(STANDBY_NODE, StandbyMode::Discard).kept_ready(ID).is_none());
    assert!(assigned(SOURCE, StandbyMode::Keep).kept_ready(ID).is_none());

    let interval = Duration::from_secs(3600);
    let wait = |mode| refresh::check_interval(&StandbyAssignment { interval, ..assignment(mode) });
    assert_eq!(wait(StandbyMode::Refresh), interval);
    assert_eq!(wait(StandbyMode::Keep), Duration::from_secs(30));
}

#[test]
fn restore_makes_one_capture_due_immediately() {
    let mut limit = source::CaptureLimit::default();
    let before = assignment(StandbyMode::Refresh);
    let restored = StandbyAssignment { replaced_at: Timestamp(5), ..before.clone() };
    let now = Duration::from_secs(1);

    assert_eq!(limit.admit(&before, now), Ok(()));
    assert_eq!(limit.admit(&restored, now), Ok(()));
    assert_eq!(limit.admit(&restored, now), Err(before.interval));
    assert_eq!(limit.admit(&before, now), Err(before.interval));
}

#[test]
fn overruns_double_the_wait_until_a_success_or_a_new_setting() {
    let standby = assignment(StandbyMode::Refresh);
    let overrun =
        || Err::<(), _>(Error::PauseExceeded { name: String::new(), limit: Duration::ZERO, advice: String::new() });
    let mut backoff = backoff::Backoff::default();

    let mut attempts = Vec::new();
    for now in (0..11_000).map(Duration::from_secs) {
        if backoff.check(&standby, now).is_ok() {
            attempts.push(now.as_secs());
            backoff.record(&standby, overrun(), now).unwrap_err();
        }
    }
    assert_eq!(attempts, [0, 60, 180, 420, 900, 1860, 3780, 7380, 10_980]);

    let now = Duration::from_secs(11_000);
    let other_standby_node = StandbyAssignment { id: StandbyId::from_random(99), ..standby.clone() };
    assert!(backoff.check(&other_standby_node, now).is_err());
    let relaxed = StandbyAssignment { max_pause: Duration::from_secs(9), ..standby.clone() };
    assert!(backoff.check(&relaxed, now).is_ok());

    backoff.record(&standby, Ok(()), now).unwrap();
    assert!(backoff.check(&standby, now).is_ok());
}
