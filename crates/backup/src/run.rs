//! Starts a helper process, and serves it a repository until it reports its result.

use std::convert::identity;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use api::store::{StoreRequest, StoreResponse};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, mpsc};

use crate::error::Error;
use crate::job::{AnyJob, Job, Progress, no_data};
use crate::link::{self, from_json, to_json};
use crate::remote::{FRAME_BYTES, serve};
use crate::store::{Entry, SharedStore, Store, join, relative};

/// Longer than the timeout of a call to a store, whose error says more.
const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long a call to the stream of a dump waits before it is repeated. A database may be busy for hours, which would
/// otherwise count as a stall.
const IDLE_INTERVAL: Duration = if cfg!(test) { Duration::from_millis(50) } else { Duration::from_secs(60) };
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a job on the repository at the root of `store`. Dropping the future kills the helper process.
pub async fn run<J: Job>(job: J, store: SharedStore) -> Result<J::Output, Error> {
    run_with_progress(job, store, |_| {}).await
}

/// Works like [`run()`], and calls `progress` about twice a second while the job advances.
pub async fn run_with_progress<J: Job>(
    job: J,
    store: SharedStore,
    mut progress: impl FnMut(Progress) + Send,
) -> Result<J::Output, Error> {
    let (mut child, socket) = start().map_err(|error| Error::io("start the backup process", error))?;
    let result = supervise(job.into(), store, socket, &mut progress).await;

    // Wait, so that the caller can delete the job's directory. The process may have exited already.
    let _ = child.start_kill();
    let status = tokio::time::timeout(EXIT_TIMEOUT, child.wait()).await.ok().and_then(Result::ok);

    let Some(result) = result? else {
        let status = status.map_or_else(|| "unknown status".to_owned(), |status| status.to_string());
        return Err(Error::failed(format!("the backup process ended early ({status}); check the node's free memory")));
    };
    from_json::<Result<J::Output, Error>>(&result)?.map_err(|error| Error::new(error.kind, error.message))
}

fn start() -> io::Result<(Child, UnixStream)> {
    let (ours, theirs) = UnixStream::pair()?;
    let child = Command::new("/proc/self/exe")
        .arg0("orca")
        .arg("backup-helper")
        .env_clear()
        // Each arena of glibc keeps its own freed buffers.
        .env("MALLOC_ARENA_MAX", "2")
        .stdin(OwnedFd::from(theirs.into_std()?))
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    Ok((child, ours))
}

/// Serves the helper, and returns its encoded result, or `None` if it disconnects first.
pub(crate) async fn supervise(
    job: AnyJob,
    store: SharedStore,
    socket: UnixStream,
    progress: &mut (dyn FnMut(Progress) + Send),
) -> Result<Option<Bytes>, Error> {
    let (sender, mut reports) = mpsc::channel(1);
    let (responses, requests) = link::open::<StoreResponse, StoreRequest>(socket);
    let mut serving = serve(Arc::new(Host::new(job, store, sender)?), requests, responses, identity);

    loop {
        tokio::select! {
            Some(report) = reports.recv() => match report {
                Report::Progress(done) => progress(done),
                Report::Result(result) => return Ok(Some(result)),
            },
            served = &mut serving => return match reports.try_recv() {
                // The helper closes its socket as soon as its result is in the channel.
                Ok(Report::Result(result)) => Ok(Some(result)),
                _ => served.map(|()| None),
            },
            () = tokio::time::sleep(STALL_TIMEOUT) => {
                let minutes = STALL_TIMEOUT.as_secs() / 60;
                return Err(Error::failed(format!("no progress for {minutes} minutes; check the disk and the target")));
            }
        }
    }
}

enum Report {
    Progress(Progress),
    Result(Bytes),
}

struct Input {
    stream: BoxStream<'static, io::Result<Bytes>>,
    unread: Bytes,
}

impl Input {
    async fn next_part(&mut self) -> Result<Bytes, Error> {
        while self.unread.is_empty() {
            let Some(part) = self.stream.next().await else {
                // This closes the stream's source.
                self.stream = no_data();
                break;
            };
            self.unread = part.map_err(Error::failed)?;
        }
        Ok(self.unread.split_to(self.unread.len().min(4 * FRAME_BYTES)))
    }
}

/// The store that the helper sees.
struct Host {
    repository: SharedStore,
    job: Bytes,
    inputs: Vec<Mutex<Input>>,
    output: Option<mpsc::Sender<Bytes>>,
    /// Set if the streams may be idle for any time.
    idle_interval: Option<Duration>,
    reports: mpsc::Sender<Report>,
}

impl Host {
    fn new(job: AnyJob, repository: SharedStore, reports: mpsc::Sender<Report>) -> Result<Self, Error> {
        let mut host = Self {
            repository,
            job: to_json(&job)?.into(),
            inputs: Vec::new(),
            output: None,
            idle_interval: matches!(job, AnyJob::BackupDump(_) | AnyJob::ReadDump(_)).then_some(IDLE_INTERVAL),
            reports,
        };
        match job {
            AnyJob::BackupStreams(job) => {
                let inputs = job.streams.into_iter().map(|stream| Input { stream: stream.data, unread: Bytes::new() });
                host.inputs = inputs.map(Mutex::new).collect();
            }
            AnyJob::ReadStream(job) => host.output = Some(job.output),
            AnyJob::BackupDump(job) => host.inputs.push(Mutex::new(Input { stream: job.data, unread: Bytes::new() })),
            AnyJob::ReadDump(job) => host.output = Some(job.output),
            _ => {}
        }
        Ok(host)
    }

    /// Waits for a call to a stream, which must be cancel safe.
    async fn unless_idle<T>(&self, call: impl Future<Output = T>) -> Result<T, Error> {
        let Some(interval) = self.idle_interval else { return Ok(call.await) };
        tokio::time::timeout(interval, call).await.map_err(|_| Error::new(link::IDLE, "the stream is idle"))
    }

    fn input(&self, name: &str) -> Option<&Mutex<Input>> {
        self.inputs.get(relative(link::INPUT, name)?.parse::<usize>().ok()?)
    }
}

fn in_repository(name: &str) -> Result<&str, Error> {
    relative(link::REPOSITORY, name).ok_or_else(|| Error::invalid(format!("{name} is not part of the job")))
}

#[tonic::async_trait]
impl Store for Host {
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        let entries = self.repository.list(in_repository(directory)?).await?;
        Ok(entries.into_iter().map(|entry| Entry { name: join(link::REPOSITORY, &entry.name), ..entry }).collect())
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        match self.input(name) {
            Some(input) => self.unless_idle(input.lock().await.next_part()).await?,
            None if name == link::JOB => Ok(self.job.clone()),
            None => self.repository.read(in_repository(name)?, range).await,
        }
    }

    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error> {
        let is_sent = match (name, &self.output) {
            (link::PROGRESS, _) => self.reports.send(Report::Progress(from_json(&data)?)).await.is_ok(),
            (link::RESULT, _) => self.reports.send(Report::Result(data)).await.is_ok(),
            (link::OUTPUT, Some(output)) => self.unless_idle(output.send(data)).await?.is_ok(),
            _ => return self.repository.write(in_repository(name)?, data).await,
        };
        if is_sent { Ok(()) } else { Err(Error::failed("the reader of the backup has stopped")) }
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.repository.delete(in_repository(name)?).await
    }
}
