//! Storage for the Raft log: encrypted records in redb, written in batches. Under high load, batches go through the
//! [write-ahead log](super::wal) (WAL) first.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::IOFlushed;
use parking_lot::{Mutex, RwLock};
use redb::backends::InMemoryBackend;
use redb::{Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition};
use tokio::sync::{oneshot, watch};

use super::COMMIT_SIBLINGS;
use super::types::Types;
use super::wal::{self, Record, Wal};
use crate::error::Error;

/// Encrypted log entries by index.
pub const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
/// Encrypted metadata values by name.
pub const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
/// Table that stores the current WAL generation number. WAL entries of that generation are not in the database yet.
const WAL_GENERATION: TableDefinition<(), u64> = TableDefinition::new("turn");
/// Table that has a row while the WAL file may hold entries, so that the loss of the file is detected.
const WAL_REGISTERED: TableDefinition<(), ()> = TableDefinition::new("wal");
/// The pseudo-index that marks a WAL record as the committed log position.
const COMMITTED_MARKER: u64 = u64::MAX;
/// Size of redb's cache in bytes. It is small because the log is read once at startup and rarely afterwards.
const CACHE_SIZE: usize = 4 << 20;

/// A storage operation. Operations are executed in the order in which Raft issues them.
pub enum Write {
    Append {
        entries: Vec<Record>,
        /// The number of requests that the entries hold.
        requests: usize,
        ticket: u64,
        done: IOFlushed<Types>,
    },
    /// Stores a metadata value. `done` is signaled once the value is durable.
    Put {
        name: &'static str,
        record: Vec<u8>,
        done: oneshot::Sender<std::io::Result<()>>,
    },
    /// Stores the committed log position, up to which entries are replayed at startup. The position is written together
    /// with the next write.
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
pub enum PersistedTo {
    /// The batch is in the WAL, which is not read until the next startup.
    Wal,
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
pub struct Storage {
    pub path: PathBuf,
    database: RwLock<Option<Database>>,
    wal: Mutex<(Wal, Pending)>,
    pub(super) full: watch::Sender<bool>,
}

impl Storage {
    /// Opens the log, creating it if necessary.
    pub fn open(path: &Path) -> Result<Arc<Self>, Error> {
        let database = open(path)?;
        let storage = Self::recover(database, path)?;

        let file = wal_path(path);
        match std::fs::remove_file(&file) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => Err(Error::file("remove", &file, source)),
            _ => Ok(Arc::new(storage)),
        }
    }

    /// Opens a copy of the log in memory, for reading. Opening the file itself would write to it.
    pub fn open_copy(path: &Path) -> Result<Self, Error> {
        let memory = InMemoryBackend::new();
        let copied = std::fs::read(path).and_then(|bytes| {
            memory.set_len(bytes.len() as u64)?;
            Ok(memory.write(0, &bytes)?)
        });
        copied.map_err(|source| Error::file("read", path, source))?;

        let database = Database::builder().set_cache_size(CACHE_SIZE).create_with_backend(memory);
        Self::recover(database.map_err(|error| Error::database(path, error))?, path)
    }

    fn recover(database: Database, path: &Path) -> Result<Self, Error> {
        let wal = recover(&database, path)?;
        Ok(Self {
            path: path.to_owned(),
            database: RwLock::new(Some(database)),
            wal: Mutex::new((wal, Pending::default())),
            full: watch::Sender::new(false),
        })
    }

    /// Returns a receiver that is `true` while writes are waiting for disk space.
    pub fn full(&self) -> watch::Receiver<bool> {
        self.full.subscribe()
    }

    /// Calls `read` with a consistent view of the tables.
    pub fn read<R>(&self, read: impl FnOnce(&redb::ReadTransaction) -> Result<R, redb::Error>) -> Result<R, Error> {
        let database = self.database.read();
        let database = database.as_ref().ok_or_else(|| Error::database(&self.path, redb::Error::DatabaseClosed))?;
        let transaction = database.begin_read().map_err(|error| Error::database(&self.path, error))?;
        read(&transaction).map_err(|error| Error::database(&self.path, error))
    }

    /// Makes a batch of writes durable atomically.
    pub fn write(&self, batch: &[Write]) -> Result<PersistedTo, Error> {
        let database = self.database.read();
        let database = database.as_ref().ok_or_else(|| Error::database(&self.path, redb::Error::DatabaseClosed))?;
        let (wal, pending) = &mut *self.wal.lock();
        let entries = batch.iter().flat_map(Write::entries);
        let committed = batch.iter().rev().find_map(Write::position);
        let only_appends = batch.iter().all(|write| matches!(write, Write::Append { .. } | Write::Committed(_)));
        let is_busy = wal.is_used() || batch.iter().map(Write::requests).sum::<usize>() >= COMMIT_SIBLINGS;
        if only_appends && is_busy {
            wal.open(|| register_wal(database, true)).map_err(|error| Error::database(&self.path, error))?;
        }

        if only_appends && is_busy && wal.try_append(entries.clone().chain(&committed)) {
            entries.chain(&committed).for_each(|record| pending.add(record.clone()));
            return Ok(PersistedTo::Wal);
        }

        let generation = wal.is_used().then(|| wal.end_generation());
        commit(database, pending, generation, batch).map_err(|error| Error::database(&self.path, error))?;
        *pending = Pending::default();
        generation.into_iter().for_each(|generation| wal.start_generation(generation));
        Ok(PersistedTo::Database)
    }

    /// Reopens the database. After an I/O error, redb rejects all operations until its file is reopened.
    pub fn reopen(&self) -> Result<(), Error> {
        let mut database = self.database.write();
        *database = None;
        *database = Some(open(&self.path)?);
        Ok(())
    }

    /// Closes the database. Later reads and writes fail.
    pub fn close(&self) {
        *self.database.write() = None;
    }
}

impl Write {
    fn entries(&self) -> &[Record] {
        if let Self::Append { entries, .. } = self { entries } else { &[] }
    }

    fn requests(&self) -> usize {
        if let Self::Append { requests, .. } = self { *requests } else { 0 }
    }

    fn position(&self) -> Option<Record> {
        if let Self::Committed(record) = self { Some((COMMITTED_MARKER, record.clone())) } else { None }
    }
}

impl Pending {
    fn add(&mut self, record: Record) {
        match record {
            (COMMITTED_MARKER, committed) => self.committed = Some(committed),
            entry => self.entries.push(entry),
        }
    }
}

fn open(path: &Path) -> Result<Database, Error> {
    Database::builder().set_cache_size(CACHE_SIZE).create(path).map_err(|error| Error::database(path, error))
}

/// Creates the database's tables and replays any records that an unclean shutdown left in the WAL. Returns an empty
/// WAL.
fn recover(database: &Database, path: &Path) -> Result<Wal, Error> {
    let known = || {
        let transaction = database.begin_write()?;
        let generation = transaction.open_table(WAL_GENERATION)?.get(())?.map(|generation| generation.value());
        let is_registered = transaction.open_table(WAL_REGISTERED)?.get(())?.is_some();
        Ok::<_, redb::Error>((generation, is_registered))
    };

    let (generation, is_registered) = known().map_err(|error| Error::database(path, error))?;
    let file = wal_path(path);
    let mut pending = Pending::default();
    generation
        .map_or(Ok(Vec::new()), |generation| wal::read(&file, generation, is_registered))?
        .into_iter()
        .for_each(|record| pending.add(record));

    let generation = generation.unwrap_or(0) + 1;
    commit(database, &pending, Some(generation), &[]).map_err(|error| Error::database(path, error))?;
    if is_registered {
        register_wal(database, false).map_err(|error| Error::database(path, error))?;
    }
    Ok(Wal::new(file, generation))
}

fn wal_path(log: &Path) -> PathBuf {
    log.with_extension("intake")
}

fn register_wal(database: &Database, is_registered: bool) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    if is_registered {
        transaction.open_table(WAL_REGISTERED)?.insert((), ())?;
    } else {
        transaction.delete_table(WAL_REGISTERED)?;
    }
    Ok(transaction.commit()?)
}

/// Writes the pending WAL records, the new WAL generation (if any) and the batch in one transaction.
fn commit(database: &Database, pending: &Pending, generation: Option<u64>, batch: &[Write]) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    if let Some(generation) = generation {
        transaction.open_table(WAL_GENERATION)?.insert((), generation)?;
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
                Write::Stop(_) => {
                    transaction.delete_table(WAL_REGISTERED)?;
                }
            }
        }
    }

    transaction.commit()?;
    Ok(())
}

/// Notifies the waiters of each write in the batch. If the batch contains a stop request, returns the sender to signal
/// once the writer has stopped.
pub fn notify_waiters(
    batch: impl Iterator<Item = Write>,
    result: &Result<PersistedTo, Error>,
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
                if matches!(result, Ok(PersistedTo::Database)) {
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
        let append = (1..3 * COMMIT_SIBLINGS, prop_oneof![1..100usize, 20_000..40_000usize]);
        let step = prop_oneof![
            6 => append.prop_map(|(count, length)| Step::Append { count, length }),
            1 => (1..3 * COMMIT_SIBLINGS).prop_map(Step::TruncateLast),
            1 => Just(Step::PowerCut),
            1 => Just(Step::Reopen),
        ];
        proptest::collection::vec(step, 1..20)
    }

    fn append(storage: &Storage, entries: &[Record]) -> PersistedTo {
        storage
            .write(&[Write::Append {
                entries: entries.to_vec(),
                requests: entries.len(),
                ticket: 0,
                done: IOFlushed::noop(),
            }])
            .unwrap()
    }

    fn all(storage: &Storage) -> Vec<Record> {
        let all = |transaction: &redb::ReadTransaction| {
            let table = transaction.open_table(LOG)?;
            let records =
                table.iter()?.map(|item| item.map(|(index, record)| (index.value(), record.value().to_vec())));
            Ok(records.collect::<Result<_, _>>()?)
        };
        storage.read(all).unwrap()
    }

    #[test]
    fn small_batches_and_failed_wal_writes_go_directly_to_database() {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::open(&dir.path().join("log.redb")).unwrap();
        let wal = dir.path().join("log.intake");
        let entries: Vec<Record> = (0..20).map(|index| (index, vec![1])).collect();
        assert_eq!((append(&storage, &entries[..1]), wal.exists()), (PersistedTo::Database, false));

        std::fs::create_dir(&wal).unwrap();
        assert_eq!(append(&storage, &entries[1..10]), PersistedTo::Database);
        std::fs::remove_dir(&wal).unwrap();
        assert_eq!([append(&storage, &entries[10..19]), append(&storage, &entries[19..])], [PersistedTo::Wal; 2]);
        assert_eq!(all(&storage), entries[..10]);

        storage.write(&[Write::Stop(oneshot::channel().0)]).unwrap();
        assert_eq!(all(&storage), entries, "a clean shutdown leaves nothing in the WAL");
    }

    #[test]
    fn damaged_wal_is_reported_unless_the_shutdown_was_clean() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Storage::open(&dir.path().join("log.redb"));
        let wal = dir.path().join("log.intake");
        let entries: Vec<Record> = (0..20).map(|index| (index, vec![1])).collect();
        assert_eq!(append(&open().unwrap(), &entries[..10]), PersistedTo::Wal);

        let original = std::fs::read(&wal).unwrap();
        for damage in [None, Some(Vec::new()), Some(original[..50].to_vec()), Some(vec![0; original.len()])] {
            damage.map_or_else(|| std::fs::remove_file(&wal), |bytes| std::fs::write(&wal, bytes)).unwrap();
            assert!(matches!(open(), Err(Error::Record { path, .. }) if path == wal));
        }

        std::fs::write(&wal, original).unwrap();
        let storage = open().unwrap();
        assert_eq!(append(&storage, &entries[10..]), PersistedTo::Wal);
        storage.write(&[Write::Stop(oneshot::channel().0)]).unwrap();
        storage.close();
        std::fs::remove_file(&wal).unwrap();
        assert_eq!(all(&open().unwrap()), entries);
    }

    /// A manager that cannot reach its peers relies on the committed state, for example to issue its own certificate.
    #[test]
    fn committed_position_survives_power_cut() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Storage::open(&dir.path().join("log.redb")).unwrap();
        let entries: Vec<Record> = (0..10).map(|index| (index, vec![1])).collect();
        let batch = [
            Write::Committed(vec![7]),
            Write::Append { entries: entries.clone(), requests: entries.len(), ticket: 0, done: IOFlushed::noop() },
        ];
        assert_eq!(open().write(&batch).unwrap(), PersistedTo::Wal);
        let storage = open();
        let committed = storage.read(|transaction| {
            Ok(transaction.open_table(META)?.get("committed")?.map(|record| record.value().to_vec()))
        });
        assert_eq!((committed.unwrap(), all(&storage)), (Some(vec![7]), entries));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn log_matches_writes_after_any_crash(steps in steps()) {
            let dir = tempfile::tempdir().unwrap();
            let open = || Storage::open(&dir.path().join("log.redb")).unwrap();
            let (mut storage, mut written) = (open(), Vec::<Record>::new());
            for (step, mark) in steps.into_iter().chain([Step::PowerCut]).zip(0u8..) {
                let next = written.len();
                let is_readable = match step {
                    Step::Append { count, length } => {
                        written.extend((next..next + count).map(|index| (index as u64, vec![mark; length])));
                        append(&storage, &written[next..]) == PersistedTo::Database
                    }
                    Step::TruncateLast(count) => {
                        written.truncate(next.saturating_sub(count));
                        storage.write(&[Write::TruncateFrom(written.len() as u64)]).unwrap();
                        true
                    }
                    Step::PowerCut => {
                        storage.close();
                        storage = open();
                        true
                    }
                    Step::Reopen => storage.reopen().map(|()| false).unwrap(),
                };
                prop_assert!(!is_readable || all(&storage) == written, "after step {mark}");
            }
        }
    }
}
