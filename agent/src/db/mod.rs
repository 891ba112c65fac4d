//! The agent's database, which stores containers, volumes and the latest assignments from the managers.
//!
//! A single thread performs all writes. An awaited write is on disk when it is acknowledged. Other writes are delayed
//! by a few milliseconds so that later writes share their fsync. If the daemon is killed before such a write, the next
//! daemon recovers the state from shims and directories. State that cannot be recovered in this way needs a
//! [`Db::checkpoint`].

mod assignments;
mod codec;
#[cfg(test)]
mod fixture_tests;
mod secret_store;
#[cfg(test)]
pub(crate) mod tests;
mod volume_options;
mod writer;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::{Assignments, ContainerId, LocalNetwork, NetworkId};
use parking_lot::Mutex;
use redb::backends::InMemoryBackend;
use redb::{Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition};
use volume::VolumeRecord;

use crate::record::ContainerRecord;
use crate::{Error, Result};
use assignments::StoredAssignments;
use volume_options::VolumeCodec;
use writer::{Change, Key, Writer};

pub use assignments::startable_assignments;
pub use secret_store::KEY_FILE;
pub use volume_options::VOLUME_KEY_FILE;

/// The format version of the database file.
pub(crate) const FORMAT: u64 = 1;
/// The format version of each record.
pub(crate) const RECORD_FORMAT: u32 = 1;
/// The size of the page cache, in bytes. It is small because all records are held in memory anyway.
const CACHE_BYTES: usize = 1 << 20;

pub(crate) const META: TableDefinition<'static, &str, u64> = TableDefinition::new("meta");
pub(crate) const CONTAINERS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("containers");
pub(crate) const VOLUMES: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("volumes");
/// The table of local-scope networks.
pub(crate) const LOCAL_NETWORKS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("local_networks");
pub(crate) const NETWORKS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("networks");
/// The table of assignments.
pub(crate) const ASSIGNED: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("assigned");

/// The contents of the database at the time it was opened.
#[derive(Debug, Default)]
pub struct LoadedState {
    pub containers: Vec<ContainerRecord>,
    /// The volumes, keyed by name.
    pub volumes: BTreeMap<String, VolumeRecord>,
    /// The networks, endpoints and peer nodes from the latest assignments.
    pub networks: Assignments,
    /// The complete latest assignments, without task statuses. `None` if none were stored.
    pub assigned: Option<Assignments>,
    /// The node's local-scope networks.
    pub local_networks: BTreeMap<NetworkId, LocalNetwork>,
}

/// A handle to the open database.
#[derive(Debug)]
pub struct Db {
    writer: Writer,
    assigned: Mutex<StoredAssignments>,
    volume_codec: VolumeCodec,
}

fn open_file(path: &Path) -> std::result::Result<Database, redb::DatabaseError> {
    Database::builder().set_cache_size(CACHE_BYTES).create(path)
}

/// Opens a copy of the file in memory, because redb writes to a file that it opens. A missing file counts as empty.
fn open_copy(path: &Path) -> Result<Database> {
    let memory = InMemoryBackend::new();
    let copied = match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        read => read.and_then(|bytes| {
            memory.set_len(bytes.len() as u64)?;
            Ok(memory.write(0, &bytes)?)
        }),
    };
    copied.map_err(Error::database(path))?;

    Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(memory).map_err(Error::database(path))
}

impl Db {
    /// Opens or creates the database and reads all of its contents. A file that cannot be read is left unchanged.
    ///
    /// # Errors
    /// Returns [`Error::Format`] or [`Error::Unreadable`] if another release wrote the database, [`Error::Damaged`] if
    /// a record is corrupt, or [`Error::Database`].
    pub fn open(path: &Path) -> Result<(Self, LoadedState)> {
        let copy = open_copy(path)?;
        initialise(&copy, path)?;
        let volume_codec = VolumeCodec::load(path)?;
        let mut contents = read(&copy, path, &volume_codec)?;
        let assigned = StoredAssignments::read(&copy, path)?;
        drop(copy);

        let merge = |stored: &Assignments| {
            let tasks = stored.tasks.clone();
            let secrets = stored.secrets.clone();
            let configs = stored.configs.clone();
            Assignments {
                tasks,
                secrets,
                configs,
                hosts: stored.hosts.clone(),
                pull_credentials: stored.pull_credentials.clone(),
                ..contents.networks.clone()
            }
        };

        contents.assigned = assigned.stored().map(merge);

        let database = open_file(path).map_err(Error::database(path))?;
        initialise(&database, path)?;
        let writer = Writer::start(database, path.into())?;
        Ok((Self { writer, assigned: Mutex::new(assigned), volume_codec }, contents))
    }

    /// Writes a container and its volumes. They are on disk when this returns.
    ///
    /// # Errors
    /// Returns [`Error::Database`] if the write fails.
    pub async fn create_container(&self, record: &ContainerRecord, volumes: &[VolumeRecord]) -> Result<()> {
        self.writer.write_durably(with_volumes(record, volumes, &self.volume_codec)).await
    }

    /// Queues an atomic write of a container and its volumes. A volume saved without its container's record would leak.
    pub fn save_with_volumes(&self, record: &ContainerRecord, volumes: &[VolumeRecord]) {
        self.writer.write(with_volumes(record, volumes, &self.volume_codec));
    }

    /// Queues a write of a container record.
    pub fn save_container(&self, record: &ContainerRecord) {
        self.writer.write(vec![(Key::container(record.id), Some(codec::container(record)))]);
    }

    /// Queues the deletion of a container record.
    pub fn delete_container(&self, id: ContainerId) {
        self.writer.write(vec![(Key::container(id), None)]);
    }

    /// Creates the key for the options of plugin volumes, because a queued write cannot report a failure to do so.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the key file cannot be written.
    pub fn create_volume_key(&self) -> Result<()> {
        self.volume_codec.create_key()
    }

    /// Queues a write of a volume record.
    pub fn save_volume(&self, record: &VolumeRecord) {
        self.writer.write(vec![(Key::volume(&record.name), Some(self.volume_codec.encode(record)))]);
    }

    /// Queues the deletion of a volume record.
    pub fn delete_volume(&self, name: &str) {
        self.writer.write(vec![(Key::volume(name), None)]);
    }

    /// Queues a write of the changes to the assigned tasks. Secret and config payloads are encrypted, and stored only
    /// if `with_contents` is true.
    pub fn save_assigned(&self, assignments: &Assignments, with_contents: bool) {
        let mut assigned = self.assigned.lock();
        let changes = assigned.change(assignments, with_contents);
        if !changes.is_empty() {
            self.writer.write(changes);
        }
    }

    /// Queues a write of the networks, endpoints and peer nodes, which let containers start while no manager is
    /// reachable.
    pub fn save_networks(&self, assignments: &Assignments) {
        self.writer.write(vec![(Key::networks(), Some(codec::networks(assignments)))]);
    }

    /// Writes a local-scope network. It is on disk when this returns.
    ///
    /// # Errors
    /// Returns [`Error::Database`] if the write fails.
    pub async fn create_network(&self, network: &LocalNetwork) -> Result<()> {
        self.writer.write_durably(vec![(Key::local_network(network.id), Some(codec::local_network(network)))]).await
    }

    /// Queues a write of a local-scope network.
    pub fn save_network(&self, network: &LocalNetwork) {
        self.writer.write(vec![(Key::local_network(network.id), Some(codec::local_network(network)))]);
    }

    /// Queues one transaction that deletes the `old` local-scope networks and writes the `new` ones.
    pub fn replace_networks(&self, old: impl Iterator<Item = NetworkId>, new: &[LocalNetwork]) {
        let writes = new.iter().map(|network| (Key::local_network(network.id), Some(codec::local_network(network))));
        self.writer.write(old.map(|id| (Key::local_network(id), None)).chain(writes).collect());
    }

    /// Queues the deletion of a local-scope network.
    pub fn delete_network(&self, id: NetworkId) {
        self.writer.write(vec![(Key::local_network(id), None)]);
    }

    /// Waits until all queued writes are on disk.
    ///
    /// # Errors
    /// Returns [`Error::Database`] if a write fails.
    pub async fn flush(&self) -> Result<()> {
        self.writer.flush().await
    }

    /// Waits until a removal is on disk, unless the disk is full: a cleanup must reach the steps that free more
    /// space. The writer thread retries, and a crash before it succeeds is like a crash during the removal.
    ///
    /// # Errors
    /// Returns [`Error::Database`] if a write fails for another reason.
    pub async fn flush_removal(&self) -> Result<()> {
        match self.flush().await {
            Err(error) if error.is_database_full() => Ok(()),
            flushed => flushed,
        }
    }

    /// Waits until all queued writes are on disk or have failed. Call this before an effect that a restarted daemon
    /// must not repeat or undo.
    ///
    /// Failures are not returned, because a full disk must not keep containers from stopping or restarting. The writer
    /// thread logs them and retries.
    pub async fn checkpoint(&self) {
        let _ = self.writer.flush().await;
    }
}

fn with_volumes(record: &ContainerRecord, volumes: &[VolumeRecord], volume_codec: &VolumeCodec) -> Vec<Change> {
    let container = (Key::container(record.id), Some(codec::container(record)));
    let volumes = volumes.iter().map(|volume| (Key::volume(&volume.name), Some(volume_codec.encode(volume))));
    volumes.chain([container]).collect()
}

fn initialise(database: &Database, path: &Path) -> Result<()> {
    let transaction = database.begin_write().map_err(Error::database(path))?;
    let found = {
        let meta = transaction.open_table(META).map_err(Error::database(path))?;
        meta.get("format").map_err(Error::database(path))?.map(|value| value.value())
    };

    match found {
        Some(FORMAT) => return transaction.abort().map_err(Error::database(path)),
        Some(found) => {
            let found = u32::try_from(found).unwrap_or(u32::MAX);
            return Err(Error::Format { path: path.into(), found, known: FORMAT as u32 });
        }
        None => {}
    }

    {
        let mut meta = transaction.open_table(META).map_err(Error::database(path))?;
        meta.insert("format", FORMAT).map_err(Error::database(path))?;
        for table in [CONTAINERS, VOLUMES, NETWORKS, LOCAL_NETWORKS, ASSIGNED] {
            transaction.open_table(table).map_err(Error::database(path))?;
        }
    }
    transaction.commit().map_err(Error::database(path))
}

fn read(database: &Database, path: &Path, volume_codec: &VolumeCodec) -> Result<LoadedState> {
    let mut contents = LoadedState::default();
    for (_, record) in rows(database, path, CONTAINERS, codec::read_container)? {
        contents.containers.push(record);
    }
    contents.volumes = rows(database, path, VOLUMES, |row| volume_codec.decode(row))?.into_iter().collect();
    let networks = rows(database, path, NETWORKS, codec::read_networks)?.into_iter().next();
    contents.networks = networks.map(|(_, networks)| networks).unwrap_or_default();
    let networks = rows(database, path, LOCAL_NETWORKS, codec::read_local_network)?;
    contents.local_networks = networks.into_iter().map(|(_, network)| (network.id, network)).collect();
    Ok(contents)
}

/// Reads all rows of a table. An unreadable row aborts startup, because skipping it would orphan the resource that it
/// describes.
fn rows<W: codec::Record, T>(
    database: &Database,
    path: &Path,
    table: TableDefinition<'static, &str, &[u8]>,
    convert: impl Fn(W) -> std::result::Result<T, codec::DecodeError>,
) -> Result<Vec<(String, T)>> {
    let transaction = database.begin_read().map_err(Error::database(path))?;
    let table = match transaction.open_table(table) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
        opened => opened.map_err(Error::database(path))?,
    };
    let mut rows = Vec::new();
    for row in table.iter().map_err(Error::database(path))? {
        let (key, value) = row.map_err(Error::database(path))?;
        let key = key.value().to_owned();
        let record = codec::decode(value.value()).and_then(&convert).map_err(|error| error.into_error(path, &key))?;
        rows.push((key, record));
    }
    Ok(rows)
}

/// The path of the database file, used in error messages.
pub(crate) type DbPath = PathBuf;
