//! The Raft log. Entries, the vote, and the committed and purged positions are stored encrypted in redb. The newest
//! entries are also cached in memory and applied from there.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{OptionalSend, RaftTypeConfig};
use parking_lot::Mutex;
use prost::Message;
use redb::ReadableTable;
use tokio::sync::{oneshot, watch};

use super::encryption::{ClusterCipher, RecordAad};
use super::record::{self, EntryRecord, LogIdRecord, MemberRecord, VoteRecord};
use super::storage::{LOG, META, Storage, Write};
use super::types::{Entry, LogId, Payload, Types, Vote, count_requests};
use super::writer::Writer;
use crate::error::Error;
use crate::state::DecryptError;

/// Name of the log file in the Raft directory.
pub const FILE: &str = "log.redb";
/// Size in bytes of the cache of recent entries that are already on disk.
const TAIL_CACHE_BYTES: usize = 256 << 10;
/// Maximum bytes of entries per replication request, so that a follower makes progress even over a slow link. A single
/// entry may exceed the limit.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// A handle to the Raft log. Clones refer to the same log.
#[derive(Clone)]
pub struct Log {
    disk: Arc<Storage>,
    writer: Arc<Writer>,
    cipher: Arc<ClusterCipher>,
    cache: Arc<Mutex<LogCache>>,
}

/// The part of the log state that is cached in memory.
#[derive(Default)]
struct LogCache {
    /// The newest entries by index, each with the ticket (sequence number) of the append that added it.
    tail: BTreeMap<u64, (Entry, u64)>,
    tail_bytes: usize,
    /// The most recently issued append ticket.
    ticket: u64,
    last: Option<LogId>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// The committed position, if it has not been queued for writing yet.
    unsaved_committed: Option<LogId>,
}

fn entry_size(entry: &Entry) -> usize {
    size_of::<Entry>() + if let Payload::Normal(proposal) = &entry.payload { proposal.0.len() } else { 0 }
}

impl LogCache {
    fn push(&mut self, entry: Entry, ticket: u64) {
        self.tail_bytes += entry_size(&entry);
        self.last = Some(entry.log_id);
        self.tail.insert(entry.log_id.index, (entry, ticket));
    }

    /// Evicts the oldest entries while the cache is over its size limit. Only entries flushed up to `ticket` are
    /// evicted.
    fn evict_flushed(&mut self, ticket: u64) {
        while self.tail_bytes > TAIL_CACHE_BYTES {
            match self.tail.first_entry() {
                Some(first) if first.get().1 <= ticket => {
                    self.tail_bytes -= entry_size(&first.remove().0);
                }
                _ => break,
            }
        }
    }

    fn truncate_from(&mut self, index: u64) {
        for (_, (entry, _)) in self.tail.split_off(&index) {
            self.tail_bytes -= entry_size(&entry);
        }
    }

    fn purge_to(&mut self, id: LogId) {
        let kept = self.tail.split_off(&(id.index + 1));
        for (_, (entry, _)) in std::mem::replace(&mut self.tail, kept) {
            self.tail_bytes -= entry_size(&entry);
        }
        self.purged = Some(id);
        self.last = self.last.max(Some(id));
    }
}

impl Log {
    /// Opens the log in `dir` and reads every record once, so that corruption is reported at startup.
    pub fn open(dir: &Path, cipher: Arc<ClusterCipher>) -> Result<Self, Error> {
        let disk = Storage::open(&dir.join(FILE))?;
        let cache = load(&disk, &cipher)?;
        let cache = Arc::new(Mutex::new(cache));
        let shared = cache.clone();
        let flushed = move |ticket| shared.lock().evict_flushed(ticket);
        let writer = Arc::new(Writer::start(disk.clone(), flushed)?);
        Ok(Self { disk, writer, cipher, cache })
    }

    /// Flushes queued writes and closes the file.
    pub async fn close(&self) {
        // If this fails, the next startup only takes a little longer.
        let _ = self.queue_committed(&mut self.cache.lock());
        self.writer.stop().await;
    }

    /// Queues the committed position to be written with the next transaction.
    fn queue_committed(&self, cache: &mut LogCache) -> io::Result<()> {
        let Some(committed) = cache.unsaved_committed.take() else { return Ok(()) };
        let record = self.encrypt(RecordAad::Meta("committed"), &LogIdRecord::from(committed).encode_to_vec())?;
        self.writer.send(Write::Committed(record))
    }

    /// Returns a watch that is `true` while writes are blocked by a full disk.
    pub fn disk_full(&self) -> watch::Receiver<bool> {
        self.disk.full()
    }

    /// Returns the identity of the member that owns this log, if one has been stored.
    pub fn member(&self) -> Result<Option<MemberRecord>, Error> {
        read_meta(&self.disk, &self.cipher, "member")
    }

    /// Durably stores the identity of the member that owns this log.
    pub async fn set_member(&self, member: &MemberRecord) -> Result<(), Error> {
        let path = &self.disk.path;
        self.put("member", member.encode_to_vec()).await.map_err(|source| Error::file("write", path, source))
    }

    fn encrypt(&self, aad: RecordAad, plain: &[u8]) -> io::Result<Vec<u8>> {
        self.cipher.encrypt(aad, plain).map_err(io::Error::other)
    }

    async fn put(&self, name: &'static str, plain: Vec<u8>) -> io::Result<()> {
        let record = self.encrypt(RecordAad::Meta(name), &plain)?;
        let (done, written) = oneshot::channel();
        self.writer.send(Write::Put { name, record, done })?;
        written.await.map_err(|_| io::Error::other("the raft log's writer has stopped"))?
    }

    /// Returns the index of the last entry that is known to be committed.
    pub fn committed_index(&self) -> u64 {
        self.cache.lock().committed.map_or(0, |id| id.index)
    }

    fn read_disk(&self, start: u64, end: u64, max_bytes: usize) -> Result<Vec<Entry>, Error> {
        read_entries(&self.disk, &self.cipher, start..end, max_bytes)
    }
}

/// Reads the entries with these indexes, up to `max_bytes` in total. The first entry is returned even if it exceeds the
/// limit.
pub fn read_entries(
    disk: &Storage,
    cipher: &ClusterCipher,
    indexes: Range<u64>,
    max_bytes: usize,
) -> Result<Vec<Entry>, Error> {
    let records = disk.read(|transaction| {
        let mut records = Vec::new();
        let mut bytes = 0;
        for item in transaction.open_table(LOG)?.range(indexes)? {
            let (index, record) = item?;
            bytes += record.value().len();
            if bytes > max_bytes && !records.is_empty() {
                break;
            }
            records.push((index.value(), record.value().to_vec()));
        }
        Ok(records)
    })?;

    records.into_iter().map(|(index, record)| decrypt_entry(disk, cipher, index, &record)).collect()
}

fn decrypt_entry(disk: &Storage, cipher: &ClusterCipher, index: u64, encrypted: &[u8]) -> Result<Entry, Error> {
    let entry = cipher
        .decrypt(RecordAad::Log(index), encrypted)
        .and_then(|plain| record::decode::<EntryRecord>(&plain)?.into_entry(index));
    entry.map_err(|flaw| Error::Record { path: disk.path.clone(), record: format!("entry {index}"), flaw })
}

fn read_meta<M: Message + Default>(
    disk: &Storage,
    cipher: &ClusterCipher,
    name: &'static str,
) -> Result<Option<M>, Error> {
    let encrypted = disk.read(|transaction| {
        let table = transaction.open_table(META)?;
        Ok(table.get(name)?.map(|record| record.value().to_vec()))
    })?;
    let message = encrypted
        .map(|encrypted| cipher.decrypt(RecordAad::Meta(name), &encrypted).and_then(|plain| record::decode(&plain)));
    message.transpose().map_err(|flaw| Error::Record { path: disk.path.clone(), record: format!("the {name}"), flaw })
}

fn load(disk: &Storage, cipher: &ClusterCipher) -> Result<LogCache, Error> {
    let purged = read_meta::<LogIdRecord>(disk, cipher, "purged")?.map(LogId::from);
    let mut last = purged;
    let mut problem = None;
    disk.read(|transaction| {
        for item in transaction.open_table(LOG)?.iter()? {
            let (index, record) = item?;
            let index = index.value();
            match decrypt_entry(disk, cipher, index, record.value()) {
                Ok(entry) if last.is_none_or(|last| last.index + 1 == index) => last = Some(entry.log_id),
                Ok(_) => {
                    let missing = last.map_or(0, |last| last.index + 1);
                    let path = disk.path.clone();
                    let record = format!("entry {missing}");
                    problem = Some(Error::Record { path, record, flaw: DecryptError::Missing });
                    break;
                }
                Err(error) => {
                    problem = Some(error);
                    break;
                }
            }
        }
        Ok(())
    })?;

    problem.map_or(Ok(()), Err)?;
    Ok(LogCache {
        last,
        purged,
        vote: read_meta::<VoteRecord>(disk, cipher, "vote")?.map(Vote::from),
        committed: read_meta::<LogIdRecord>(disk, cipher, "committed")?.map(LogId::from),
        ..LogCache::default()
    })
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end, on_disk_before, tail) = {
            let cache = self.cache.lock();
            let start = match range.start_bound() {
                Bound::Included(index) => *index,
                Bound::Excluded(index) => index.saturating_add(1),
                Bound::Unbounded => 0,
            };

            let end = match range.end_bound() {
                Bound::Included(index) => index.saturating_add(1),
                Bound::Excluded(index) => *index,
                Bound::Unbounded => u64::MAX,
            };

            // Purged or truncated entries may still be on disk until the writer catches up.
            let start = start.max(cache.purged.map_or(0, |id| id.index + 1));
            let end = end.min(cache.last.map_or(0, |id| id.index + 1));
            if start >= end {
                return Ok(Vec::new());
            }

            let tail: Vec<Entry> = cache.tail.range(start..end).map(|(_, (entry, _))| entry.clone()).collect();
            (start, end, cache.tail.keys().next().copied().unwrap_or(u64::MAX), tail)
        };

        let mut entries = Vec::new();
        if start < on_disk_before {
            entries = self.read_disk(start, end.min(on_disk_before), usize::MAX).map_err(io::Error::other)?;
        }

        entries.extend(tail);
        Ok(entries)
    }

    /// Returns one replication batch, either from disk or from the cache.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let on_disk_before = self.cache.lock().tail.keys().next().copied().unwrap_or(u64::MAX);
        if start < end.min(on_disk_before) {
            return self.read_disk(start, end.min(on_disk_before), MAX_BATCH_BYTES).map_err(io::Error::other);
        }

        let mut entries = self.try_get_log_entries(start..end).await?;
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry_size(entry);
            bytes <= MAX_BATCH_BYTES
        };
        let count = entries.iter().take_while(fits).count();
        entries.truncate(count.max(1));
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.cache.lock().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let cache = self.cache.lock();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.put("vote", VoteRecord::from(vote).encode_to_vec()).await?;
        self.cache.lock().vote = Some(*vote);
        Ok(())
    }

    /// Does not wait for the disk or wake the writer. The position is written with the next entries.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut cache = self.cache.lock();
        (cache.committed, cache.unsaved_committed) = (committed, committed.or(cache.unsaved_committed));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.cache.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = <Types as RaftTypeConfig>::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = Vec::from_iter(entries);
        let requests = count_requests(&entries);

        let mut records = Vec::new();
        let mut cache = self.cache.lock();
        cache.ticket += 1;
        let ticket = cache.ticket;
        for entry in entries {
            let index = entry.log_id.index;
            records.push((index, self.encrypt(RecordAad::Log(index), &EntryRecord::from(&entry).encode_to_vec())?));
            cache.push(entry, ticket);
        }
        self.queue_committed(&mut cache)?;
        self.writer.send(Write::Append { entries: records, requests, ticket, done })
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = last.map_or(0, |id| id.index + 1);
        let mut cache = self.cache.lock();
        cache.truncate_from(from);
        if cache.last.is_some_and(|newest| newest.index >= from) {
            cache.last = last;
        }
        self.writer.send(Write::TruncateFrom(from))
    }

    async fn purge(&mut self, id: LogId) -> Result<(), io::Error> {
        let record = self.encrypt(RecordAad::Meta("purged"), &LogIdRecord::from(id).encode_to_vec())?;
        let mut cache = self.cache.lock();
        cache.purge_to(id);
        self.writer.send(Write::PurgeTo { index: id.index, record })
    }
}
