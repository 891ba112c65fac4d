//! Recovers the state of containers that the previous daemon started.

use std::path::PathBuf;

use model::shim::{ERROR_FILE, Failure, SHUTDOWN_FILE, SPEC_FILE, ShimSpec, Status};
use model::{ContainerId, ContainerPhase, Timestamp};

use super::Executor;
use crate::clock;
use crate::record::ContainerRecord;
use crate::shim_client::{self, ShimClientError};
use crate::task::Exit;

/// The state of a container that this daemon did not start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Recovered {
    /// The container has never run.
    NeverStarted,
    /// The container is running.
    Running {
        /// The generation of the run, which increases each time the container starts.
        generation: u64,
        /// The host PID of the init process.
        pid: u32,
        started_at: Timestamp,
        paused: bool,
    },
    /// The last run has exited.
    Exited {
        /// The generation of the run, which increases each time the container starts.
        generation: u64,
        exit: Exit,
    },
    /// The last run failed to start.
    Failed {
        /// The generation of the run, which increases each time the container starts.
        generation: u64,
    },
}

impl Executor {
    /// Like [`recover`](Self::recover), but also reports the exit of a run that only `record` knows about. The bundle
    /// is not synced, so after a power loss it may be empty or describe an earlier run.
    pub async fn recover_recorded(&self, record: &ContainerRecord) -> Recovered {
        let found = self.recover(record.id).await;
        let in_bundle = match found {
            Recovered::Running { .. } => return found,
            Recovered::Exited { generation, .. }
                if record.lifecycle.pending && self.had_no_shim(record.id, generation).await =>
            {
                return Recovered::Failed { generation };
            }
            // A server exits with 0 on the shutdown's SIGTERM, although its work is not complete.
            Recovered::Exited { generation, exit }
                if exit.code == 0
                    && generation >= record.lifecycle.generation
                    && record.is_balanced()
                    && !self.paths.recovered_marker().exists() =>
            {
                return Recovered::Exited { generation, exit: Exit { code: 255, ..exit } };
            }
            Recovered::NeverStarted => 0,
            Recovered::Exited { generation, .. } | Recovered::Failed { generation } => generation,
        };

        let generation = record.lifecycle.generation;
        match record.status.container.as_ref().map(|status| (status.phase, status.started_at)) {
            Some((ContainerPhase::Running | ContainerPhase::Paused, started_at)) if in_bundle < generation => {
                let exit = Exit { code: 255, oom_killed: false, started_at, finished_at: clock::wall() };
                Recovered::Exited { generation, exit }
            }
            _ => found,
        }
    }

    /// Sends the stop signal of a run, and then records the delivery for the next daemon. A crash in between repeats
    /// the signal, which is better than losing it.
    ///
    /// # Errors
    /// Fails if the shim is not running or rejects the request.
    pub async fn send_stop_signal(&self, id: ContainerId, generation: u64, signal: i32) -> crate::Result<()> {
        // The shim removes the directory when the run exits, and a file that is created meanwhile would make that fail.
        let marker =
            tokio::fs::OpenOptions::new().create(true).append(true).open(self.stop_marker(id, generation)).await;
        self.signal(id, signal).await?;

        let recorded = match marker {
            Ok(file) => file.set_len(1).await,
            Err(error) => Err(error),
        };
        if let Err(error) = recorded
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(container = %id.short(), %error, "failed to record that the stop signal was delivered");
        }
        Ok(())
    }

    /// Returns whether the stop signal of this run is known to have been delivered.
    pub async fn was_stop_signal_sent(&self, id: ContainerId, generation: u64) -> bool {
        tokio::fs::read(self.stop_marker(id, generation)).await.is_ok_and(|content| !content.is_empty())
    }

    /// Returns the file that is missing or empty until the stop signal of this run is delivered.
    fn stop_marker(&self, id: ContainerId, generation: u64) -> PathBuf {
        self.paths.shim_state(id).join(format!("stop-signaled-{generation}"))
    }

    /// Records that the exits from before the last reboot have been handled.
    pub async fn finish_recovery(&self) {
        if let Err(error) = tokio::fs::write(self.paths.recovered_marker(), "").await {
            tracing::warn!(%error, "failed to record that the containers were recovered");
        }
    }

    /// Replaces the code 0 of a run that the init system has ended, because its work is not complete.
    pub(super) async fn fail_if_interrupted(&self, id: ContainerId, generation: u64, exit: Exit) -> Exit {
        if exit.code == 0 && self.ran_at_shutdown(id, generation).await { Exit { code: 255, ..exit } } else { exit }
    }

    /// Returns whether the shim of this run saw the host shut down or its scope stop.
    async fn ran_at_shutdown(&self, id: ContainerId, generation: u64) -> bool {
        let runs = tokio::fs::read_to_string(self.paths.bundle(id).join(SHUTDOWN_FILE)).await;
        runs.is_ok_and(|runs| runs.lines().any(|run| run.parse::<u64>() == Ok(generation)))
    }

    /// Returns whether the cleanup found no trace of a shim for this run. If the start is still pending, the previous
    /// daemon died between writing the bundle and spawning the shim.
    async fn had_no_shim(&self, id: ContainerId, generation: u64) -> bool {
        self.exit_record(id, generation).await.is_some_and(|exit| exit.started_at == 0 && exit.exit_code == 255)
    }

    /// Determines a container's state from its shim, or from the files that the shim left behind.
    pub async fn recover(&self, id: ContainerId) -> Recovered {
        let bundle = self.paths.bundle(id);
        let spec = tokio::fs::read(bundle.join(SPEC_FILE)).await.ok();
        let spec = spec.and_then(|bytes| serde_json::from_slice::<ShimSpec>(&bytes).ok());
        let Some(ShimSpec { run_generation: generation, cgroup, .. }) = spec else { return Recovered::NeverStarted };
        self.cgroups.set_latest(id, cgroup);

        match shim_client::state(&bundle).await {
            Ok(state) => match state.status {
                // The previous daemon exited between creating and starting the container, possibly before connecting
                // its network. Kill the container, so that the next run recreates it.
                Status::Created => {
                    self.kill(id).await;
                    return match self.wait_for_shim_exit(id).await {
                        Ok(()) => Recovered::Failed { generation },
                        Err(_) => self.recover_exited(id, generation).await,
                    };
                }
                Status::Running | Status::Paused | Status::Stopped => {
                    let started_at = state.started_at.and_then(|nanos| i64::try_from(nanos).ok()).unwrap_or(0);
                    let pid = u32::try_from(state.pid).unwrap_or(0);
                    let paused = state.status == Status::Paused;
                    return Recovered::Running { generation, pid, started_at: Timestamp(started_at), paused };
                }
            },
            Err(ShimClientError::NotRunning { .. }) => {}
            Err(error) => {
                tracing::warn!(container = %id.short(), %error, "the shim is not responding; waiting for it to exit")
            }
        }
        self.recover_exited(id, generation).await
    }

    async fn recover_exited(&self, id: ContainerId, generation: u64) -> Recovered {
        let bundle = self.paths.bundle(id);
        if self.wait_for_shim_exit(id).await.is_ok()
            && let Ok(bytes) = tokio::fs::read(bundle.join(ERROR_FILE)).await
            && serde_json::from_slice::<Failure>(&bytes).is_ok_and(|failure| failure.run_generation == generation)
        {
            return Recovered::Failed { generation };
        }

        let exit = self.read_exit(id, generation).await;
        Recovered::Exited { generation, exit: self.fail_if_interrupted(id, generation, exit).await }
    }
}
