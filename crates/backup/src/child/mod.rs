//! The helper process, which runs one job. Its standard input is the socket to the daemon.

mod archive;
mod prune;
mod repair;
mod restore;
mod verify;

use std::convert::identity;
use std::io;
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::task::Poll;
use std::time::Duration;

use api::store::{StoreRequest, StoreResponse};
use futures::StreamExt;
use rustix::process::{self, DumpableBehavior, Gid, Resource, Rlimit, Uid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};
use tokio::net::UnixStream;

use crate::error::Error;
use crate::job::{AnyJob, DUMP_FILE, ReadDump, ReadStream};
use crate::link::{self, from_json, to_json};
use crate::remote;
use crate::repository::{Activity, Files, keys};
use crate::store::{SharedStore, blocking};

const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// It leaves room for the largest trees, and for an index of millions of blobs.
const MAX_MEMORY_BYTES: u64 = 4 << 30;
const NICENESS: i32 = 10;
const NOBODY: u32 = 65534;

/// The plaintext that a thread gets at a time.
const BATCH_BYTES: usize = 4 << 20;
/// What each element of a batch counts besides its data.
const ITEM_BYTES: usize = 256;

/// Runs the `backup-helper` subcommand. The process must have only one thread.
pub fn helper_main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.and_then(|runtime| {
        let result = runtime.block_on(serve_daemon());
        runtime.shutdown_background();
        result
    });

    let Err(error) = result;
    eprintln!("orca backup-helper: {error}");
    ExitCode::FAILURE
}

async fn serve_daemon() -> io::Result<std::convert::Infallible> {
    let socket = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // This fails if a person has started the helper.
    socket.local_addr()?;
    socket.set_nonblocking(true)?;
    let (requests, responses) = link::open::<StoreRequest, StoreResponse>(UnixStream::from_std(socket)?);

    // The socket closes when the daemon has the result, dies or executes a new binary. A parent death signal would
    // miss the last case, and would also come when one of the daemon's threads ends.
    let exit = futures::stream::poll_fn(|_| -> Poll<Option<StoreResponse>> { std::process::exit(0) });
    work(remote::connect(requests, identity, responses.chain(exit)), confine).await?;
    std::future::pending().await
}

/// Fetches the job, runs it and reports its result.
pub(crate) async fn work(host: SharedStore, confine: fn(&AnyJob) -> io::Result<()>) -> Result<(), Error> {
    let job: AnyJob = from_json(&host.read(link::JOB, None).await?)?;
    let confined = confine(&job).map_err(|error| Error::io("restrict the backup process", error));

    let files = Files::new(host.clone());
    let reporting = report(files.clone());
    let result = tokio::select! {
        result = blocking(move || confined.and_then(|()| execute(&files, job))) => result.and_then(identity),
        Err(error) = reporting => Err(error),
    };
    host.write(link::RESULT, to_json(&result)?.into()).await
}

async fn report(files: Files) -> Result<(), Error> {
    let mut reported = Activity::default();
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let activity = *files.activity.lock();
        if activity != reported {
            files.host.write(link::PROGRESS, to_json(&activity.progress)?.into()).await?;
            reported = activity;
        }
    }
}

fn execute(files: &Files, job: AnyJob) -> Result<serde_json::Value, Error> {
    let output = match job {
        AnyJob::Init(job) => serde_json::to_value(keys::init(files, &job)?),
        AnyJob::Repair(job) => serde_json::to_value(repair::repair(files, &job)?),
        AnyJob::Rekey(job) => return keys::rekey(files, &job).map(|()| serde_json::Value::Null),
        AnyJob::Abandon(_) => return repair::abandon(files).map(|()| serde_json::Value::Null),
        AnyJob::Backup(job) => serde_json::to_value(archive::directory(files, &job)?),
        AnyJob::UploadQuiet(job) => serde_json::to_value(archive::quiet::upload(files, &job)?),
        AnyJob::BackupStreams(job) => serde_json::to_value(archive::streams(files, &job)?),
        AnyJob::BackupDump(job) => serde_json::to_value(archive::dump::save(files, &job)?),
        AnyJob::ReadDump(ReadDump { password, snapshot, output }) => {
            let job = ReadStream { password, snapshot, name: DUMP_FILE.to_owned(), output };
            return execute(files, job.into());
        }
        AnyJob::ListSnapshots(job) => serde_json::to_value(restore::list_snapshots(files, &job)?),
        AnyJob::ListStreams(job) => serde_json::to_value(restore::list_streams(files, &job)?),
        AnyJob::ReadStream(job) => return restore::stream(files, &job).map(|()| serde_json::Value::Null),
        AnyJob::Restore(job) => serde_json::to_value(restore::directory(files, &job)?),
        AnyJob::Verify(job) => serde_json::to_value(verify::verify(files, &job)?),
        AnyJob::Prune(job) => serde_json::to_value(prune::prune(files, &job)?),
    };
    output.map_err(Error::failed)
}

/// Restricts this thread, and thereby the threads that it starts later.
fn confine(job: &AnyJob) -> io::Result<()> {
    // Services matter more than a backup, but a backup also works without these two settings.
    let _ = std::fs::write("/proc/self/oom_score_adj", "500");
    let _ = process::setpriority_process(None, NICENESS);

    let memory = process::getrlimit(Resource::Data).maximum.unwrap_or(u64::MAX).min(MAX_MEMORY_BYTES);
    process::setrlimit(Resource::Data, Rlimit { current: Some(memory), maximum: Some(memory) })?;
    thread::set_no_new_privs(true)?;

    if !matches!(job, AnyJob::Backup(_) | AnyJob::UploadQuiet(_) | AnyJob::Restore(_)) {
        drop_privileges()?;
    }

    // A core dump would contain the keys.
    Ok(process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

fn drop_privileges() -> rustix::io::Result<()> {
    if process::geteuid().is_root() {
        // A small user namespace does not have this ID.
        let highest = |is_mapped: fn(u32) -> bool| (1..=NOBODY).rfind(|id| is_mapped(*id)).unwrap_or(NOBODY);
        let user = Uid::from_raw(highest(sys::userns::maps_uid));
        let group = Gid::from_raw(highest(sys::userns::maps_gid));
        thread::set_thread_groups(&[])?;
        thread::set_thread_res_gid(group, group, group)?;
        thread::set_thread_res_uid(user, user, user)?;
    }

    let none = CapabilitySet::empty();
    thread::set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })
}
