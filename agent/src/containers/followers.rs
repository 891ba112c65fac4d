//! Attaches clients to every run of a container before its process starts, so that they miss no output.

use std::sync::Arc;
use std::time::Duration;

use model::ContainerId;
use model::shim::TerminalSize;
use tokio::sync::mpsc;

use super::entry::Follower;
use super::state::State;
use super::{AttachHook, ContainerManager, ContainerManagerInner};
use crate::Result;
use crate::shim_client::{self, Session};
use crate::task::{ContainerState, Event, StopOptions};

/// The number of runs that a slow client can lag behind before it misses one.
const RUN_BACKLOG: usize = 16;
/// How long a new follower waits for a start that is in progress.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a one-off task is checked for a client.
const CLIENT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl ContainerManager {
    /// Returns a channel with a session for the container's current run, if any, and for each later run. The channel
    /// closes when the container is removed. With `stdin`, the sessions accept input. A run's terminal
    /// has `size` before its process starts.
    ///
    /// # Errors
    /// Fails if the container does not exist.
    pub(crate) async fn follow_runs(
        &self,
        id: ContainerId,
        stdin: bool,
        size: Option<TerminalSize>,
    ) -> Result<mpsc::Receiver<Session>> {
        let (sessions, runs) = mpsc::channel(RUN_BACKLOG);
        let follower = Follower { sessions, stdin, size };
        if let Some(entry) = self.shared.state.lock().entries.get_mut(&id) {
            entry.followers.retain(|follower| !follower.sessions.is_closed());
            entry.followers.push(follower.clone());
        }

        // A start in progress may have attached its followers already.
        let is_starting =
            |state: &State| state.get(id).is_ok_and(|entry| entry.machine.state() == ContainerState::Starting);
        self.shared.wait_while(START_TIMEOUT, is_starting).await;
        let is_running = matches!(self.shared.state.lock().get(id)?.machine.state(), ContainerState::Running { .. });
        if is_running && runs.is_empty() {
            self.shared.attach_follower(id, &follower).await;
        }
        Ok(runs)
    }
}

impl ContainerManagerInner {
    /// Returns the hook for the next start. It attaches the followers, and the client that requested the start.
    pub(super) fn take_attach_hook(self: &Arc<Self>, id: ContainerId) -> AttachHook {
        let (shared, requester) = (self.clone(), self.hooks.lock().remove(&id));
        Box::new(move |bundle| {
            Box::pin(async move {
                let followers = shared.state.lock().get(id).map(|entry| entry.followers.clone()).unwrap_or_default();
                for follower in followers {
                    shared.attach_follower(id, &follower).await;
                }
                match requester {
                    Some(attach) => attach(bundle).await,
                    None => Ok(()),
                }
            })
        })
    }

    /// Stops a running container once it has no follower. One that was adopted from an earlier daemon has none.
    pub(super) async fn stop_when_abandoned(self: Arc<Self>, id: ContainerId) {
        while let Some(is_followed) = self.is_followed(id) {
            if !is_followed {
                tracing::info!(container = %id.short(), "stopping the one-off task because its client has gone");
                self.dispatch(id, Event::Stop(StopOptions::default()));
                return;
            }
            tokio::time::sleep(CLIENT_CHECK_INTERVAL).await;
        }
    }

    /// Returns `None` if the container is not running.
    fn is_followed(&self, id: ContainerId) -> Option<bool> {
        let state = self.state.lock();
        let entry = state.get(id).ok().filter(|entry| entry.machine.has_process())?;
        Some(entry.followers.iter().any(|follower| !follower.sessions.is_closed()))
    }

    /// Attaches one follower to the current run. A failure does not affect the container.
    async fn attach_follower(&self, id: ContainerId, follower: &Follower) {
        let Ok(permit) = follower.sessions.try_reserve() else { return };
        let attach = async {
            let mut session = shim_client::attach(&self.executor.paths().bundle(id), follower.stdin).await?;
            if let Some(size) = follower.size {
                session.input.resize(size).await?;
            }
            Ok::<_, crate::Error>(session)
        };

        match attach.await {
            Ok(session) => permit.send(session),
            Err(error) => tracing::debug!(container = %id.short(), %error, "failed to follow the container's output"),
        }
    }
}
