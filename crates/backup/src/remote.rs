//! A [`Store`] over a pair of message streams (`crates/api/proto/store.proto`). Neither side trusts the other.
//!
//! Both sides send to a bounded channel, and `wrap` puts each frame of about 256 KiB at most into the caller's message.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::store::store_request::Operation;
use api::store::{ByteRange, FileEntry, ReadFile, StoreRequest, StoreResponse};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;

use crate::error::{Error, ErrorKind};
use crate::store::{Entry, MAX_FILE_BYTES, SharedStore, Store, check_count, check_directory, check_name, check_size};

pub(crate) const FRAME_BYTES: usize = 256 << 10;
const FRAME_ENTRIES: usize = 256;

/// The most that one request reads. Every call counts as at least this much of a server's memory.
const READ_BYTES: u64 = 16 << 20;

/// Longer than the timeouts of the stores, whose errors say more.
const CALL_TIMEOUT: Duration = Duration::from_secs(25 * 60);

fn disconnected() -> Error {
    Error::new(ErrorKind::Unavailable, "the connection to the backup target has ended")
}

fn violation() -> Error {
    Error::invalid("the peer has violated the protocol of backup targets")
}

fn frames(mut data: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || (!data.is_empty()).then(|| data.split_to(data.len().min(FRAME_BYTES))))
}

/// Returns the store that the peer [serves](serve). A task reads `responses` until they end, after which all calls
/// fail.
pub fn connect<M: Send + 'static>(
    requests: mpsc::Sender<M>,
    wrap: fn(StoreRequest) -> M,
    responses: impl Stream<Item = StoreResponse> + Send + 'static,
) -> SharedStore {
    let calls = Arc::new(Mutex::new(Calls::default()));
    tokio::spawn(receive(responses.boxed(), calls.clone()));
    Arc::new(Client { requests: tokio::sync::Mutex::new(requests), wrap, calls })
}

async fn receive(mut responses: BoxStream<'static, StoreResponse>, calls: Arc<Mutex<Calls>>) {
    while let Some(frame) = responses.next().await {
        calls.lock().deliver(frame);
    }
    *calls.lock() = Calls { has_ended: true, ..Calls::default() };
}

#[derive(Default)]
struct Reply {
    data: Vec<u8>,
    entries: Vec<Entry>,
    name_bytes: u64,
}

impl Reply {
    /// Adds a frame, and returns whether it was the last.
    fn add(&mut self, frame: StoreResponse) -> Result<bool, Error> {
        if let Some(error) = frame.error {
            return Err(error.into());
        }
        if (self.data.len() + frame.data.len()) as u64 > READ_BYTES {
            return Err(violation());
        }
        self.data.extend_from_slice(&frame.data);

        for FileEntry { name, size } in frame.entries {
            check_name(&name)?;
            self.name_bytes += name.len() as u64;
            self.entries.push(Entry { name, size });
        }
        check_count(self.entries.len())?;
        check_size("the listing", self.name_bytes).map(|()| frame.last)
    }
}

type ReplySender = oneshot::Sender<Result<Reply, Error>>;

/// The calls that wait for their response.
#[derive(Default)]
struct Calls {
    waiting: HashMap<u64, (Reply, ReplySender)>,
    last_id: u64,
    has_ended: bool,
}

impl Calls {
    fn start(&mut self, reply: Reply, done: ReplySender) -> Result<u64, Error> {
        if self.has_ended {
            return Err(disconnected());
        }

        self.waiting.retain(|_, (_, done)| !done.is_closed());
        self.last_id += 1;
        self.waiting.insert(self.last_id, (reply, done));
        Ok(self.last_id)
    }

    fn deliver(&mut self, frame: StoreResponse) {
        let Some((id, (mut reply, done))) = self.waiting.remove_entry(&frame.id) else { return };
        match reply.add(frame) {
            Ok(false) => {
                self.waiting.insert(id, (reply, done));
            }
            result => {
                // The caller may have been cancelled.
                let _ = done.send(result.map(|_| reply));
            }
        }
    }
}

struct Client<M> {
    /// The lock keeps the frames of a request consecutive.
    requests: tokio::sync::Mutex<mpsc::Sender<M>>,
    wrap: fn(StoreRequest) -> M,
    calls: Arc<Mutex<Calls>>,
}

impl<M: Send + 'static> Client<M> {
    async fn send(&self, id: u64, first: Operation, data: Bytes) -> Result<(), Error> {
        let operations: Vec<_> = std::iter::once(first).chain(frames(data).map(Operation::Data)).collect();
        let requests = self.requests.lock().await;
        for operation in operations {
            let message = (self.wrap)(StoreRequest { id, operation: Some(operation) });
            requests.send(message).await.map_err(|_| disconnected())?;
        }
        Ok(())
    }

    async fn call(&self, operation: Operation, data: Bytes) -> Result<Reply, Error> {
        // A growing buffer would copy the data again. A larger range only states a limit.
        let expected = match &operation {
            Operation::Read(ReadFile { range: Some(range), .. }) => range.end.saturating_sub(range.start),
            _ => 0,
        };
        let buffer = Vec::with_capacity(if expected <= READ_BYTES { expected as usize } else { 0 });

        let (done, reply) = oneshot::channel();
        let id = self.calls.lock().start(Reply { data: buffer, ..Reply::default() }, done)?;

        tokio::select! {
            Err(error) = self.send(id, operation, data) => Err(error),
            reply = reply => reply.map_err(|_| disconnected())?,
            () = tokio::time::sleep(CALL_TIMEOUT) => {
                Err(Error::new(ErrorKind::Unavailable, "the backup target does not respond"))
            }
        }
    }
}

#[tonic::async_trait]
impl<M: Send + 'static> Store for Client<M> {
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        check_directory(directory)?;
        let mut entries = self.call(Operation::List(directory.to_owned()), Bytes::new()).await?.entries;
        entries.retain(|entry| crate::store::relative(directory, &entry.name).is_some());
        Ok(entries)
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        check_name(name)?;
        let Range { mut start, end } = range.unwrap_or(0..u64::MAX);
        let mut data = Vec::new();
        loop {
            let read = ReadFile { name: name.to_owned(), range: Some(ByteRange { start, end }) };
            let part = self.call(Operation::Read(read), Bytes::new()).await?.data;
            let length = part.len() as u64;
            start = start.saturating_add(length);

            if data.is_empty() {
                data = part;
            } else {
                data.extend(part);
            }
            check_size(name, data.len() as u64)?;

            if length < READ_BYTES || start >= end {
                return Ok(data.into());
            }
        }
    }

    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error> {
        let file = FileEntry { name: name.to_owned(), size: data.len() as u64 };
        check_name(name)?;
        check_size(name, file.size)?;
        self.call(Operation::Write(file), data).await.map(drop)
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        check_name(name)?;
        self.call(Operation::Delete(name.to_owned()), Bytes::new()).await.map(drop)
    }
}

/// A request that a server has begun to receive.
struct Incoming {
    id: u64,
    operation: Operation,
    size: usize,
    data: Vec<u8>,
    memory: OwnedSemaphorePermit,
}

/// Answers requests until they end, up to eight at a time. Holds at most [`MAX_FILE_BYTES`] of file data.
///
/// # Errors
/// Fails if the peer violates the protocol. The store's errors go to the peer.
pub fn serve<'a, M: Send + 'static>(
    store: SharedStore,
    requests: impl Stream<Item = StoreRequest> + Send + 'a,
    responses: mpsc::Sender<M>,
    wrap: fn(StoreResponse) -> M,
) -> futures::future::BoxFuture<'a, Result<(), Error>> {
    let mut requests = requests.boxed();
    Box::pin(async move {
        let memory = Arc::new(Semaphore::new(MAX_FILE_BYTES as usize));
        let mut running = JoinSet::new();
        let mut unfinished = None;

        while let Some(frame) = requests.next().await {
            let request = assemble(unfinished.take(), frame, &memory).await?;
            if request.data.len() < request.size {
                unfinished = Some(request);
                continue;
            }

            while running.try_join_next().is_some() {}
            running.spawn(answer(store.clone(), request, responses.clone(), wrap));
        }
        Ok(())
    })
}

async fn assemble(
    unfinished: Option<Incoming>,
    frame: StoreRequest,
    memory: &Arc<Semaphore>,
) -> Result<Incoming, Error> {
    let id = frame.id;
    let operation = frame.operation.ok_or_else(violation)?;
    if let Operation::Data(data) = &operation {
        let request = unfinished.filter(|request| request.id == id && request.data.len() + data.len() <= request.size);
        let mut request = request.ok_or_else(violation)?;
        request.data.extend_from_slice(data);
        return Ok(request);
    }

    // The client has cancelled that write.
    drop(unfinished);

    let size = if let Operation::Write(file) = &operation { file.size } else { 0 };
    check_size("the file", size)?;
    let memory = memory.clone().acquire_many_owned(size.max(READ_BYTES) as u32).await.map_err(Error::failed)?;
    Ok(Incoming { id, operation, size: size as usize, data: Vec::with_capacity(size as usize), memory })
}

async fn answer<M>(store: SharedStore, request: Incoming, responses: mpsc::Sender<M>, wrap: fn(StoreResponse) -> M) {
    let Incoming { id, operation, data, memory: _memory, .. } = request;
    let failed = |error: Error| vec![StoreResponse { error: Some(error.into()), ..StoreResponse::default() }];
    let mut parts = execute(store, operation, data).await.unwrap_or_else(failed);

    let last = StoreResponse { last: true, ..parts.pop().unwrap_or_default() };
    parts.push(last);
    for part in parts {
        if responses.send(wrap(StoreResponse { id, ..part })).await.is_err() {
            return;
        }
    }
}

async fn execute(store: SharedStore, operation: Operation, data: Vec<u8>) -> Result<Vec<StoreResponse>, Error> {
    match operation {
        Operation::List(directory) => {
            Ok(store.list(&directory).await?.chunks_mut(FRAME_ENTRIES).map(listing).collect())
        }
        Operation::Read(ReadFile { name, range }) => {
            let ByteRange { start, end } = range.ok_or_else(violation)?;
            let data = store.read(&name, Some(start..end.min(start.saturating_add(READ_BYTES)))).await?;
            Ok(frames(data).map(|data| StoreResponse { data, ..StoreResponse::default() }).collect())
        }
        Operation::Write(file) => store.write(&file.name, data.into()).await.map(|()| Vec::new()),
        Operation::Delete(name) => store.delete(&name).await.map(|()| Vec::new()),
        Operation::Data(_) => Err(violation()),
    }
}

fn listing(entries: &mut [Entry]) -> StoreResponse {
    let entries = entries.iter_mut().map(|entry| FileEntry { name: std::mem::take(&mut entry.name), size: entry.size });
    StoreResponse { entries: entries.collect(), ..StoreResponse::default() }
}
