//! Storage for the Raft log: encrypted records in redb, written in batches. Under high load, batches go through the
//! [write-ahead log](super::intake) (WAL) first.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use openraft::storage::IOFlushed;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use tokio::sync::{oneshot, watch};

use super::intake::{self, Intake, Record};
use super::rounds::SIBLINGS;
use super::types::Types;
use crate::error::Error;

/// Encrypted log entries by index.
pub const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
/// Encrypted metadata values by name.
pub const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
/// The current WAL generation, whose entries are not in the database yet.
const TURN: TableDefinition<(), u64> = TableDefinition::new("turn");
/// The pseudo-index that marks a WAL record as the committed log position.
const POSITION: u64 = u64::MAX;
/// Size of redb's cache in bytes. It is small because the log is read once at startup and rarely afterwards.
const CACHE: usize = 4 << 20;

/// A storage operation. Operations are executed in the order in which Raft issues them.
pub enum Write {
    Append {
        entries: Vec<Record>,
        ticket: u64,
        done: IOFlushed<Types>,
    },
    /// Stores a metadata value. `done` is signaled once the value is durable.
    Put {
        name: &'static str,
        record: Vec<u8>,
        done: oneshot::Sender<std::io::Result<()>>,
    },
    /// The committed log position, up to which entries are replayed at startup. It is batched with the next write.
    Committed(Vec<u8>),
    TruncateFrom(u64),
    PurgeTo {
        index: u64,
        record: Vec<u8>,
    },
    Stop(oneshot::Sender<()>),
}

/// The location where a batch was made durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durable {
    /// The batch is in the WAL, which is not read until the next startup.
    Intake,
    /// The batch and all earlier ones are in the database.
    Database,
}

/// Records that are in the WAL but not yet in the database.
#[derive(Default)]
struct Pending {
    entries: Vec<Record>,
    committed: Option<Vec<u8>>,
}

/// The Raft log's database and WAL. The database is briefly closed while it is reopened after an error.
pub struct Disk {
    pub path: PathBuf,
    database: RwLock<Option<Database>>,
    intake: Mutex<(Intake, Pending)>,
    pub(super) full: watch::Sender<bool>,
}

impl Disk {
    /// Opens the log, creating it if necessary.
    pub fn open(path: &Path) -> Result<Arc<Self>, Error> {
        let database = open(path)?;
        let intake = recover(&database, path)?;
        Ok(Arc::new(Self {
            path: path.to_owned(),
            database: RwLock::new(Some(database)),
            intake: Mutex::new((intake, Pending::default())),
            full: watch::Sender::new(false),
        }))
    }

    /// Returns a receiver that is `true` while writes are waiting for disk space.
    pub fn full(&self) -> watch::Receiver<bool> {
        self.full.subscribe()
    }

    /// Calls `read` with a consistent view of the tables.
    pub fn read<R>(&self, read: impl FnOnce(&redb::ReadTransaction) -> Result<R, redb::Error>) -> Result<R, Error> {
        let database = self.database.read().unwrap_or_else(PoisonError::into_inner);
        let database = database.as_ref().ok_or_else(|| Error::database(&self.path, redb::Error::DatabaseClosed))?;
        let transaction = database.begin_read().map_err(|error| Error::database(&self.path, error))?;
        read(&transaction).map_err(|error| Error::database(&self.path, error))
    }

    /// Makes a batch of writes durable atomically.
    pub fn write(&self, batch: &[Write]) -> Result<Durable, Error> {
        let database = self.database.read().unwrap_or_else(PoisonError::into_inner);
        let database = database.as_ref().ok_or_else(|| Error::database(&self.path, redb::Error::DatabaseClosed))?;
        let (intake, pending) = &mut *self.intake.lock().unwrap_or_else(PoisonError::into_inner);
        let (entries, committed) =
            (batch.iter().flat_map(Write::entries), batch.iter().rev().find_map(Write::position));
        let only_appends = batch.iter().all(|write| matches!(write, Write::Append { .. } | Write::Committed(_)));
        let is_busy = intake.is_used() || entries.clone().count() >= SIBLINGS;
        if only_appends && is_busy && intake.take(entries.clone().chain(&committed)) {
            entries.chain(&committed).for_each(|record| pending.add(record.clone()));
            return Ok(Durable::Intake);
        }
        let turn = intake.is_used().then(|| intake.end_turn());
        commit(database, pending, turn, batch).map_err(|error| Error::database(&self.path, error))?;
        *pending = Pending::default();
        turn.into_iter().for_each(|turn| intake.begin_turn(turn));
        Ok(Durable::Database)
    }

    /// Reopens the database. After an I/O error, redb rejects all operations until its file is reopened.
    pub fn reopen(&self) -> Result<(), Error> {
        let mut database = self.database.write().unwrap_or_else(PoisonError::into_inner);
        *database = None;
        *database = Some(open(&self.path)?);
        Ok(())
    }

    /// Closes the database. Later reads and writes fail.
    pub fn close(&self) {
        *self.database.write().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

impl Write {
    fn entries(&self) -> &[Record] {
        if let Self::Append { entries, .. } = self { entries } else { &[] }
    }

    fn position(&self) -> Option<Record> {
        if let Self::Committed(record) = self { Some((POSITION, record.clone())) } else { None }
    }
}

impl Pending {
    fn add(&mut self, record: Record) {
        match record {
            (POSITION, committed) => self.committed = Some(committed),
            entry => self.entries.push(entry),
        }
    }
}

fn open(path: &Path) -> Result<Database, Error> {
    Database::builder().set_cache_size(CACHE).create(path).map_err(|error| Error::database(path, error))
}

/// Creates the database's tables and replays any records that an unclean shutdown left in the WAL. Returns an empty
/// WAL.
fn recover(database: &Database, path: &Path) -> Result<Intake, Error> {
    let known = || {
        let transaction = database.begin_write()?;
        let turn = transaction.open_table(TURN)?.get(())?.map(|turn| turn.value());
        let last = transaction.open_table(LOG)?.last()?.map(|(index, _)| index.value());
        Ok::<_, redb::Error>((turn, last))
    };
    let (turn, last) = known().map_err(|error| Error::database(path, error))?;
    let file = path.with_extension("intake");
    let mut pending = Pending::default();
    turn.map_or(Ok(Vec::new()), |turn| intake::read(&file, turn))?.into_iter().for_each(|record| pending.add(record));
    // An older release without WAL support has since written these indexes, so the WAL's entries are stale.
    if pending.entries.first().is_some_and(|(first, _)| Some(*first) <= last) {
        pending = Pending::default();
    }
    let turn = turn.unwrap_or(0) + 1;
    commit(database, &pending, Some(turn), &[]).map_err(|error| Error::database(path, error))?;
    match std::fs::remove_file(&file) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => Err(Error::file("remove", &file, source)),
        _ => Ok(Intake::new(file, turn)),
    }
}

/// Writes the pending WAL records, the new WAL generation (if any) and the batch in one transaction.
fn commit(database: &Database, pending: &Pending, turn: Option<u64>, batch: &[Write]) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    if let Some(turn) = turn {
        transaction.open_table(TURN)?.insert((), turn)?;
    }
    {
        let mut log = transaction.open_table(LOG)?;
        let mut meta = transaction.open_table(META)?;
        for (index, record) in &pending.entries {
            log.insert(index, record.as_slice())?;
        }
        if let Some(record) = &pending.committed {
            meta.insert("committed", record.as_slice())?;
        }
        for write in batch {
            match write {
                Write::Append { entries, .. } => {
                    for (index, record) in entries {
                        log.insert(index, record.as_slice())?;
                    }
                }
                Write::Put { name, record, .. } => {
                    meta.insert(name, record.as_slice())?;
                }
                Write::Committed(record) => {
                    meta.insert("committed", record.as_slice())?;
                }
                Write::TruncateFrom(index) => log.retain_in(*index.., |_, _| false)?,
                Write::PurgeTo { index, record } => {
                    meta.insert("purged", record.as_slice())?;
                    log.retain_in(..=*index, |_, _| false)?;
                }
                Write::Stop(_) => {}
            }
        }
    }
    transaction.commit()?;
    Ok(())
}

/// Notifies the waiters of each write in the batch. If the batch contains a stop request, returns the sender to signal
/// once the writer has stopped.
pub fn finish(
    batch: impl Iterator<Item = Write>,
    result: &Result<Durable, Error>,
    flushed: &dyn Fn(u64),
) -> Option<oneshot::Sender<()>> {
    let outcome = || match result {
        Ok(_) => Ok(()),
        Err(error) => Err(std::io::Error::other(error.to_string())),
    };
    let mut stop = None;
    for write in batch {
        match write {
            Write::Append { ticket, done, .. } => {
                if matches!(result, Ok(Durable::Database)) {
                    flushed(ticket);
                }
                done.io_completed(outcome());
            }
            // The receiver may have been dropped.
            Write::Put { done, .. } => drop(done.send(outcome())),
            Write::Committed(_) | Write::TruncateFrom(_) | Write::PurgeTo { .. } => {}
            Write::Stop(done) => stop = Some(done),
        }
    }
    stop
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        Append { count: usize, length: usize },
        TruncateLast(usize),
        PowerCut,
        Reopen,
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let append = (1..3 * SIBLINGS, prop_oneof![1..100usize, 20_000..40_000usize]);
        let step = prop_oneof![
            6 => append.prop_map(|(count, length)| Step::Append { count, length }),
            1 => (1..3 * SIBLINGS).prop_map(Step::TruncateLast),
            1 => Just(Step::PowerCut),
            1 => Just(Step::Reopen),
        ];
        proptest::collection::vec(step, 1..20)
    }

    fn append(disk: &Disk, entries: &[Record]) -> Durable {
        disk.write(&[Write::Append { entries: entries.to_vec(), ticket: 0, done: IOFlushed::noop() }]).unwrap()
    }

    fn all(disk: &Disk) -> Vec<Record> {
        let all = |transaction: &redb::ReadTransaction| {
            let table = transaction.open_table(LOG)?;
            let records =
                table.iter()?.map(|item| item.map(|(index, record)| (index.value(), record.value().to_vec())));
            Ok(records.collect::<Result<_, _>>()?)
        };
        disk.read(all).unwrap()
    }

    #[test]
    fn few_entries_go_to_the_database_and_many_where_the_intake_cannot_be_made() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, intake) = (Disk::open(&dir.path().join("log.redb")).unwrap(), dir.path().join("log.intake"));
        let entries: Vec<Record> = (0..20).map(|index| (index, vec![1])).collect();
        assert_eq!((append(&disk, &entries[..1]), intake.exists()), (Durable::Database, false));
        std::fs::create_dir(&intake).unwrap();
        assert_eq!(append(&disk, &entries[1..10]), Durable::Database);
        std::fs::remove_dir(&intake).unwrap();
        assert_eq!([append(&disk, &entries[10..19]), append(&disk, &entries[19..])], [Durable::Intake; 2]);
        assert_eq!(all(&disk), entries[..10]);
        disk.write(&[Write::Stop(oneshot::channel().0)]).unwrap();
        assert_eq!(all(&disk), entries, "a clean shutdown leaves nothing in the WAL");
    }

    /// A manager that cannot reach its peers relies on the committed state, for example to issue its own certificate
    /// (ADR 38).
    #[test]
    fn what_is_committed_is_known_after_a_power_cut() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Disk::open(&dir.path().join("log.redb")).unwrap();
        let entries: Vec<Record> = (0..10).map(|index| (index, vec![1])).collect();
        let batch =
            [Write::Committed(vec![7]), Write::Append { entries: entries.clone(), ticket: 0, done: IOFlushed::noop() }];
        assert_eq!(open().write(&batch).unwrap(), Durable::Intake);
        let disk = open();
        let committed = disk.read(|transaction| {
            Ok(transaction.open_table(META)?.get("committed")?.map(|record| record.value().to_vec()))
        });
        assert_eq!((committed.unwrap(), all(&disk)), (Some(vec![7]), entries));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn what_was_written_is_there_after_any_end_and_nothing_else(steps in steps()) {
            let dir = tempfile::tempdir().unwrap();
            let open = || Disk::open(&dir.path().join("log.redb")).unwrap();
            let (mut disk, mut written) = (open(), Vec::<Record>::new());
            for (step, mark) in steps.into_iter().chain([Step::PowerCut]).zip(0u8..) {
                let next = written.len();
                let is_readable = match step {
                    Step::Append { count, length } => {
                        written.extend((next..next + count).map(|index| (index as u64, vec![mark; length])));
                        append(&disk, &written[next..]) == Durable::Database
                    }
                    Step::TruncateLast(count) => {
                        written.truncate(next.saturating_sub(count));
                        disk.write(&[Write::TruncateFrom(written.len() as u64)]).unwrap();
                        true
                    }
                    Step::PowerCut => {
                        disk.close();
                        disk = open();
                        true
                    }
                    Step::Reopen => disk.reopen().map(|()| false).unwrap(),
                };
                prop_assert!(!is_readable || all(&disk) == written, "after step {mark}");
            }
        }
    }
}
