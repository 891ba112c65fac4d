//! Runs a container's lifecycle hooks: commands that execute in the container after it starts and before it receives
//! its stop signal.

use std::sync::Arc;
use std::time::Duration;

use model::shim::ExecRequest;
use model::{ContainerId, ContainerSpec, Hook};

use super::Shared;
use crate::health::kept_output;
use crate::shim_client::{self, ShimClientError};
use crate::task::{Event, HookEnd, Turn};
use crate::{Error, Result, random};

/// The exit code of a process killed by `SIGKILL`.
const KILLED: u8 = 137;

impl Shared {
    /// Runs one hook to completion and reports the result to the state machine.
    pub async fn hook(self: Arc<Self>, id: ContainerId, turn: Turn, index: u32, thaw: bool) {
        let Some(record) = self.record(id) else { return };
        let generation = record.life.generation;
        if thaw && let Err(error) = self.executor.set_paused(id, false).await {
            tracing::warn!(container = %record.name, %error, "failed to unpause the container to run its hook");
        }
        let end = match hook_of(&record.spec, turn, index) {
            Some(hook) => self.run_hook(id, turn, index, hook).await,
            None => {
                self.drain(&record).await;
                HookEnd::Passed
            }
        };
        if let HookEnd::Failed(error) | HookEnd::Cut(error) = &end {
            tracing::warn!(container = %record.name, "{error}");
        }
        self.feed(id, Event::Hooked { generation, turn, index, end });
    }

    async fn run_hook(&self, id: ContainerId, turn: Turn, index: u32, hook: &Hook) -> HookEnd {
        let what = format!("{turn} hook {} ({})", index + 1, hook.command.join(" "));
        let limit = self.hook_limit(id, turn);
        let Ok(ended) = tokio::time::timeout(limit, self.exec_hook(id, hook)).await else {
            return HookEnd::Failed(format!("{what} timed out after {limit:?}"));
        };
        match ended {
            Ok((0, _)) => HookEnd::Passed,
            Ok((KILLED, _)) => HookEnd::Cut(format!("{what} was killed")),
            Ok((code, output)) => {
                let output = kept_output(&output);
                let said = output.trim_end();
                let colon = if said.is_empty() { "" } else { ": " };
                HookEnd::Failed(format!("{what} exited with status {code}{colon}{said}"))
            }
            Err(Error::ShimClient(error @ (ShimClientError::NotRunning { .. } | ShimClientError::Lost { .. }))) => {
                HookEnd::Cut(format!("{what} was interrupted: {error}"))
            }
            Err(error) => HookEnd::Failed(format!("{what} failed to run: {error}")),
        }
    }

    fn hook_limit(&self, id: ContainerId, turn: Turn) -> Duration {
        self.state().entries.get(&id).map_or(Duration::MAX, |entry| entry.machine.hook_limit(turn))
    }

    /// Executes a hook and returns its exit code and output. The process is killed on disconnect, because the next
    /// daemon reruns unfinished hooks.
    async fn exec_hook(&self, id: ContainerId, hook: &Hook) -> Result<(u8, Vec<u8>)> {
        let exec = ContainerId::from_random(random::bits256()?).to_string();
        let command = hook.command.join(" ");
        self.tell(id, &format!("exec_create: {command}"), &[("execID", exec.clone())]);
        let bundle = self.executor.paths().bundle(id);
        let (mut session, _) = shim_client::exec(&bundle, request(hook)).await?;
        self.tell(id, &format!("exec_start: {command}"), &[("execID", exec.clone())]);
        let ended = session.output.collect(crate::health::OUTPUT_MAX).await?;
        self.tell(id, "exec_die", &[("execID", exec), ("exitCode", ended.0.to_string())]);
        Ok(ended)
    }
}

fn hook_of(spec: &ContainerSpec, turn: Turn, index: u32) -> Option<&Hook> {
    let hooks = match turn {
        Turn::PostStart => &spec.post_start,
        Turn::PreStop => &spec.pre_stop,
    };
    hooks.get(usize::try_from(index).ok()?)
}

fn request(hook: &Hook) -> ExecRequest {
    ExecRequest {
        args: hook.command.clone(),
        env: hook.env.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        cwd: hook.working_dir.clone(),
        user: hook.user.clone(),
        additional_gids: Vec::new(),
        terminal: false,
        terminal_size: None,
        stdin: false,
        capabilities: None,
        no_new_privileges: None,
        privileged: hook.privileged,
        kill_on_disconnect: true,
    }
}
