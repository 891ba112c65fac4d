//! One run of a container, from starting its shim to reading its exit record.

use std::io::BufRead;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use model::shim::{EXIT_FILE, ExitRecord, LOCK_FILE, Report};
use model::{ContainerId, ErrorText, Timestamp};
use rustix::fs::{FlockOperation, Mode, OFlags};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

use super::Executor;
use crate::bundle::NamespaceOwners;
use crate::offload::{blocking, on_dedicated_thread};
use crate::record::ContainerRecord;
use crate::shim_client;
use crate::task::Exit;
use crate::{Error, Result, clock};

/// The maximum size of a shim's startup report, in bytes.
const REPORT_MAX: u64 = 64 << 10;

/// The init process and shim of a container that has just started.
#[derive(Debug)]
pub struct StartedRun {
    /// The host PID of the init process.
    pub pid: u32,
    pub started_at: Timestamp,
    /// The shim process.
    pub child: Option<Child>,
}

/// A failure to start a container.
#[derive(Debug)]
pub struct StartFailure {
    /// The exit code that the container records: 126, 127 or 128.
    pub code: i32,
    pub message: ErrorText,
}

impl From<Error> for StartFailure {
    fn from(error: Error) -> Self {
        let message = error.text();
        Self { code: model::start_failure::container_exit_code(&message), message }
    }
}

type Attach = Box<dyn FnOnce(PathBuf) -> BoxFuture<'static, Result<()>> + Send>;

impl Executor {
    /// Starts a run of a container.
    ///
    /// First creates the network namespace and the bundle concurrently. Then creates the container and connects its
    /// networks concurrently, and finally starts its process once `attach` has returned. `checkpoint` runs during the
    /// second step and must put the record on disk. Without the record, a restarted daemon would repeat the run.
    ///
    /// # Errors
    /// Returns a [`StartFailure`] with Docker's exit code. Everything created for the run is cleaned up.
    pub async fn start(
        self: &Arc<Self>,
        record: &ContainerRecord,
        peers: NamespaceOwners,
        generation: u64,
        checkpoint: impl Future<Output = ()>,
        attach: Attach,
    ) -> Result<StartedRun, StartFailure> {
        let exclusive = self.start_lock(record.id);
        let _alone = exclusive.lock().await;
        self.wait_for_shim_exit(record.id).await?;
        let executor = self.clone();
        let owned = record.clone();
        let write = on_dedicated_thread("writing a bundle", move || executor.write_bundle(&owned, peers, generation));
        let owner = self.network_owner(record, peers)?;
        let sandbox = async {
            if record.uses_group_network() {
                Ok(())
            } else {
                self.networks.create_sandbox(record, generation, owner).await
            }
        };
        let (namespace, bundle) = tokio::join!(sandbox, write);
        let run = match (namespace, bundle) {
            (Ok(()), Ok(())) => self.launch(record, checkpoint, attach).await,
            (Err(error), _) | (_, Err(error)) => Err(error.into()),
        };
        if run.is_err() {
            self.release_network(record.id, generation).await;
        }
        run
    }

    async fn launch(
        &self,
        record: &ContainerRecord,
        checkpoint: impl Future<Output = ()>,
        attach: Attach,
    ) -> Result<StartedRun, StartFailure> {
        let bundle = self.paths.bundle(record.id);
        let (created, ()) = tokio::join!(self.create_and_connect(record), checkpoint);
        let mut child = created?;
        match self.attach_and_start(bundle, attach).await {
            Ok((pid, started_at)) => {
                let pid = u32::try_from(pid).unwrap_or(0);
                let started_at = Timestamp(i64::try_from(started_at).unwrap_or(i64::MAX));
                Ok(StartedRun { pid, started_at, child: Some(child) })
            }
            Err(failure) => {
                // The shim exits without further action, but this process is its parent and must reap it.
                tokio::spawn(async move { child.wait().await });
                Err(failure)
            }
        }
    }

    /// Creates the container and connects its networks.
    ///
    /// Both steps are slow in the kernel, so they run concurrently. If the spec sets `net.*` sysctls, the networks are
    /// connected first, because the interfaces must already exist.
    async fn create_and_connect(&self, record: &ContainerRecord) -> Result<Child, StartFailure> {
        let connect = self.networks.connect(record);
        if record.spec.sysctls.keys().any(|key| key.starts_with("net.")) {
            connect.await?;
            return self.create(record.id).await;
        }

        let (created, connected) = tokio::join!(self.create(record.id), connect);
        let mut child = created?;
        if let Err(error) = connected {
            let _ = shim_client::kill(&self.paths.bundle(record.id), model::signal::KILL, true).await;
            tokio::spawn(async move { child.wait().await });
            return Err(error.into());
        }
        Ok(child)
    }

    /// Spawns a shim, which creates the container and then waits for a start request.
    async fn create(&self, id: ContainerId) -> Result<Child, StartFailure> {
        let bundle = self.paths.bundle(id);
        let mut child =
            Command::from(self.programs.shim(&bundle)).spawn().map_err(Error::io("run the shim in", &bundle))?;
        let failure = match read_report(id, &mut child).await {
            Ok(Report::Created { .. }) => return Ok(child),
            Ok(Report::Started { .. }) => {
                Error::Shim { container: id.short(), what: "started the container without a start request".into() }
                    .into()
            }
            Ok(Report::Failed(failure)) => Error::from(shim_client::ShimClientError::Refused(failure)).into(),
            Err(error) => error.into(),
        };

        tokio::spawn(async move { child.wait().await });
        Err(failure)
    }

    async fn attach_and_start(&self, bundle: PathBuf, attach: Attach) -> Result<(i32, u64), StartFailure> {
        let started = match attach(bundle.clone()).await {
            Ok(()) => shim_client::start(&bundle).await.map_err(Error::from),
            Err(error) => Err(error),
        };

        if started.is_err() {
            // The container must not run without its attaching client, or after its start has timed out.
            let _ = shim_client::kill(&bundle, model::signal::KILL, true).await;
        }
        Ok(started?)
    }

    /// Waits for a run to exit. Cleans up after the shim if it died.
    pub async fn watch(&self, id: ContainerId, generation: u64, child: Option<Child>) -> Exit {
        let bundle = self.paths.bundle(id);
        let waited = shim_client::wait(&bundle).await;
        if let Some(mut child) = child {
            // Reap the shim in the background. Callers that need it to have exited wait on its lock file.
            tokio::spawn(async move { child.wait().await });
        }

        let exit = match waited {
            Ok(record) if record.run_generation == generation => to_exit(&record),
            _ => self.read_exit(id, generation).await,
        };
        self.fail_if_interrupted(id, generation, exit).await
    }

    /// Returns the exit status of a run whose shim has exited. If the shim died without writing an exit record, the
    /// cleanup creates one.
    pub(super) async fn read_exit(&self, id: ContainerId, generation: u64) -> Exit {
        if let Err(error) = self.wait_for_shim_exit(id).await {
            tracing::warn!(container = %id.short(), %error, "failed to check whether the shim has exited");
        }

        // A shim that is killed after writing its exit record can leave resources behind. The shim removes its state
        // directory last, so a remaining directory means that its cleanup did not finish.
        let is_clean = !tokio::fs::try_exists(self.paths.shim_state(id)).await.unwrap_or(false);
        if let Some(record) = self.exit_record(id, generation).await.filter(|_| is_clean) {
            return to_exit(&record);
        }

        match self.clean_up(id).await {
            Ok(()) => {}
            Err(error) => {
                tracing::error!(container = %id.short(), %error, "failed to clean up the container of a dead shim")
            }
        }

        match self.exit_record(id, generation).await {
            Some(record) => to_exit(&record),
            None => Exit { code: 255, oom_killed: false, started_at: clock::wall(), finished_at: clock::wall() },
        }
    }

    pub(super) async fn exit_record(&self, id: ContainerId, generation: u64) -> Option<ExitRecord> {
        let bytes = tokio::fs::read(self.paths.bundle(id).join(EXIT_FILE)).await.ok()?;
        let record: ExitRecord = serde_json::from_slice(&bytes).ok()?;
        (record.run_generation == generation).then_some(record)
    }

    /// Kills the processes and removes the mounts that a dead shim left behind.
    async fn clean_up(&self, id: ContainerId) -> Result<()> {
        let bundle = self.paths.bundle(id);
        let command = Command::from(self.programs.cleanup(&bundle)).output();
        let output = command.await.map_err(Error::io("run the shim's cleanup in", &bundle))?;
        if output.status.success() {
            return Ok(());
        }
        let what = format!("could not be cleaned up: {}", String::from_utf8_lossy(&output.stderr).trim());
        Err(Error::Shim { container: id.short(), what })
    }

    /// Waits until the container's shim has exited. A shim holds the bundle's lock file for its whole lifetime.
    pub(super) async fn wait_for_shim_exit(&self, id: ContainerId) -> Result<()> {
        let path = self.paths.bundle(id).join(LOCK_FILE);
        let Ok(file) = rustix::fs::open(&path, OFlags::RDWR | OFlags::CLOEXEC, Mode::empty()) else { return Ok(()) };
        if rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).is_ok() {
            return Ok(());
        }

        blocking("waiting for a shim to exit", move || {
            loop {
                match rustix::fs::fcntl_lock(&file, FlockOperation::LockExclusive) {
                    Err(rustix::io::Errno::INTR) => {}
                    done => return done.map_err(Error::io("lock", &path)),
                }
            }
        })
        .await
    }

    /// Tears down the network of a run.
    pub async fn release_network(&self, id: ContainerId, generation: u64) {
        let lock = self.networks.lock(id);
        let _removing = lock.lock().await;
        self.networks.remove_sandbox(id, generation).await;
    }
}

fn to_exit(record: &ExitRecord) -> Exit {
    let time = |nanos: u64| Timestamp(i64::try_from(nanos).unwrap_or(i64::MAX));
    Exit {
        code: i32::from(record.exit_code),
        oom_killed: record.oom_killed,
        // A start time of 0 would mean that the container never ran.
        started_at: time(if record.started_at == 0 { record.finished_at } else { record.started_at }),
        finished_at: time(record.finished_at),
    }
}

async fn read_report(id: ContainerId, child: &mut Child) -> Result<Report> {
    let shim_error = |what: String| Error::Shim { container: id.short(), what };
    let stdout = child.stdout.take().ok_or_else(|| shim_error("has no standard output".into()))?;
    let mut bytes = Vec::new();
    let read = stdout.take(REPORT_MAX).read_to_end(&mut bytes).await;
    read.map_err(|error| shim_error(format!("sent a report that could not be read: {error}")))?;
    let line = bytes.lines().next().and_then(Result::ok).unwrap_or_default();
    if line.is_empty() {
        return Err(shim_error("exited without sending a report; see shim.out in its bundle".into()));
    }
    serde_json::from_str(&line)
        .map_err(|error| shim_error(format!("sent a report that this version cannot parse: {error}")))
}
