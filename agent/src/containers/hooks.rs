//! Runs a container's lifecycle hooks: commands that execute in the container after it starts and before it receives
//! its stop signal.

use std::sync::Arc;
use std::time::Duration;

use model::shim::ExecRequest;
use model::{BuiltinHook, ContainerId, ContainerSpec, ErrorText, Hook, ProbeTest};
use tokio::time::Instant;

use super::{ContainerManager, ContainerManagerInner};
use crate::health::truncate_output;
use crate::record::ContainerRecord;
use crate::shim_client::{self, Session, ShimClientError};
use crate::task::{Event, HookPhase, HookResult};
use crate::{Error, Result, random};

/// The exit code of a process killed by `SIGKILL`.
const KILLED: u8 = 137;
/// How often the timeout of a running hook is looked up again.
const TIMEOUT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The standard input of a hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HookInput {
    Closed,
    Open,
}

/// A hook that has started. Dropping both halves of the session kills it.
pub(crate) struct RunningHook {
    pub session: Session,
    /// The ID in its events.
    pub exec: String,
}

impl ContainerManagerInner {
    /// Runs one hook to completion and reports the result to the state machine.
    pub async fn hook(self: Arc<Self>, id: ContainerId, phase: HookPhase, index: u32, thaw: bool) {
        let Some(record) = self.record(id) else { return };
        let generation = record.lifecycle.generation;
        if thaw && let Err(error) = self.executor.set_paused(id, false).await {
            tracing::warn!(container = %record.name, %error, "failed to unpause the container to run its hook");
        }

        // A hook may already end the server.
        if phase == HookPhase::PreStop && record.lifecycle.pre_stop_finished == 0 {
            self.finish_requests_after_scaling(&record).await;
        }

        let result = match get_hook(&record.spec, phase, index) {
            Some(_) if let Err(error) = self.check_quarantine(id) => HookResult::Failed(error.text()),
            Some(hook) => self.run_hook(id, phase, index, hook).await,
            None => {
                self.drain(&record).await;
                HookResult::Passed
            }
        };
        if let HookResult::Failed(error) | HookResult::Killed(error) = &result {
            tracing::warn!(container = %record.name, "{error}");
        }
        self.dispatch(id, Event::HookFinished { generation, phase, index, result });
    }

    async fn run_hook(self: &Arc<Self>, id: ContainerId, phase: HookPhase, index: u32, hook: &Hook) -> HookResult {
        // Otherwise a restarted daemon could run the earlier hooks again.
        self.db.checkpoint().await;
        let name = match hook.builtin {
            None => format!("{phase} hook {} ({})", index + 1, hook.command.join(" ")),
            Some(_) => format!("{phase} hook {}", index + 1),
        };

        tokio::select! {
            result = self.run_without_timeout(id, &name, hook) => result,
            limit = wait_for_timeout(|| self.hook_timeout(id, phase)) => match hook.builtin {
                Some(BuiltinHook::Sleep(_)) => HookResult::Passed,
                _ => HookResult::Failed(ErrorText::public(format!("{name} timed out after {limit:?}"))),
            },
        }
    }

    async fn run_without_timeout(self: &Arc<Self>, id: ContainerId, name: &str, hook: &Hook) -> HookResult {
        match &hook.builtin {
            None => self.run_command_hook(id, name, hook).await,
            Some(BuiltinHook::Sleep(time)) => {
                tokio::time::sleep(*time).await;
                HookResult::Passed
            }
            Some(BuiltinHook::Http(http)) => {
                // The server may report progress for as long as it works. The body is discarded as it arrives.
                match self.run_network_test(id, &ProbeTest::Http(http.clone()), Duration::MAX, u64::MAX).await {
                    (0, _) => HookResult::Passed,
                    (_, output) => HookResult::Failed(ErrorText::public(format!("{name} failed: {output}"))),
                }
            }
        }
    }

    async fn run_command_hook(&self, id: ContainerId, what: &str, hook: &Hook) -> HookResult {
        match self.exec_hook(id, hook).await {
            Ok((0, _)) => HookResult::Passed,
            Ok((KILLED, _)) => HookResult::Killed(ErrorText::public(format!("{what} was killed"))),
            Ok((code, output)) => {
                let output = truncate_output(&output);
                let summary = format!("{what} exited with status {code}");
                HookResult::Failed(ErrorText::with_detail(&summary, output.trim_end()))
            }
            Err(Error::ShimClient(error @ (ShimClientError::NotRunning { .. } | ShimClientError::Lost { .. }))) => {
                HookResult::Killed(ErrorText::with_detail(&format!("{what} was interrupted"), &error.to_string()))
            }
            Err(error) => HookResult::Failed(error.text().quote(|error| format!("{what} failed to run: {error}"))),
        }
    }

    fn hook_timeout(&self, id: ContainerId, phase: HookPhase) -> Duration {
        let assigned = self.executor.contents().borrow().clone();
        let state = self.state.lock();
        let Some(entry) = state.entries.get(&id) else { return Duration::MAX };

        let is_automatic = entry.record.task.is_some_and(|owner| {
            let endpoint = assigned.endpoints.get(&owner.service);
            let is_autoscaled = endpoint.is_some_and(|it| it.reports_usage || it.route_state.counts_requests);
            is_autoscaled || assigned.tasks.get(&owner.task).is_some_and(|task| task.run.is_some())
        });
        entry.machine.hook_timeout(phase, is_automatic)
    }

    /// Executes a hook and returns its exit code and output.
    async fn exec_hook(&self, id: ContainerId, hook: &Hook) -> Result<(u8, Vec<u8>)> {
        let RunningHook { mut session, exec } = self.start_hook(id, hook, HookInput::Closed).await?;
        let ended = session.output.collect(crate::health::OUTPUT_MAX).await?;
        self.end_hook(id, exec, ended.0);
        Ok(ended)
    }

    /// Starts a hook. The shim kills it if the daemon disconnects, because a restarted daemon reruns unfinished hooks.
    async fn start_hook(&self, id: ContainerId, hook: &Hook, input: HookInput) -> Result<RunningHook> {
        let exec = ContainerId::from_random(random::bits256()?).to_string();
        let command = hook.command.join(" ");
        self.emit_event(id, &format!("exec_create: {command}"), &[("execID", exec.clone())]);

        let bundle = self.executor.paths().bundle(id);
        let request = ExecRequest { stdin: input == HookInput::Open, ..request(hook) };
        let (session, _) = shim_client::exec(&bundle, request).await?;
        self.emit_event(id, &format!("exec_start: {command}"), &[("execID", exec.clone())]);
        Ok(RunningHook { session, exec })
    }

    fn end_hook(&self, id: ContainerId, exec: String, code: u8) {
        self.emit_event(id, "exec_die", &[("execID", exec), ("exitCode", code.to_string())]);
    }
}

impl ContainerManager {
    /// Executes a hook and returns its exit code and output. Dropping the future kills the hook.
    pub(crate) async fn exec_hook(&self, id: ContainerId, hook: &Hook) -> Result<(u8, Vec<u8>)> {
        self.shared.exec_hook(id, hook).await
    }

    /// Starts a hook whose streams the caller handles.
    pub(crate) async fn start_hook(&self, id: ContainerId, hook: &Hook, input: HookInput) -> Result<RunningHook> {
        self.shared.start_hook(id, hook, input).await
    }

    /// Emits the event for the exit of a hook from [`Self::start_hook`].
    pub(crate) fn end_hook(&self, id: ContainerId, exec: String, code: u8) {
        self.shared.end_hook(id, exec, code);
    }

    /// Returns the names of a container's service: its full name, and its key in the Compose file.
    pub(crate) fn service_names(&self, record: &ContainerRecord) -> Vec<String> {
        if let Some(member) = record.member_name() {
            let full = record.project_or_stack().map(|stack| format!("{stack}_{member}"));
            return full.into_iter().chain([member.to_owned()]).collect();
        }

        let assigned = self.shared.executor.contents().borrow().clone();
        let name = record.task.and_then(|task| assigned.endpoints.get(&task.service)).map(|it| it.name.as_str());
        let key = record.service().or_else(|| name?.strip_prefix(record.project_or_stack()?)?.strip_prefix('_'));
        name.into_iter().chain(key).map(str::to_owned).collect()
    }
}

/// Waits until a timeout expires, and returns it. Each value of `current` counts from when it first appears: a hook
/// that began without a limit gets one when its container is started again, or when the node shuts down.
async fn wait_for_timeout(current: impl Fn() -> Duration) -> Duration {
    let mut since = Instant::now();
    let mut timeout = current();
    loop {
        let remaining = timeout.saturating_sub(since.elapsed());
        if remaining.is_zero() {
            return timeout;
        }

        let latest = current();
        if latest < remaining {
            (since, timeout) = (Instant::now(), latest);
        }
        tokio::time::sleep(remaining.min(latest).min(TIMEOUT_POLL_INTERVAL)).await;
    }
}

fn get_hook(spec: &ContainerSpec, phase: HookPhase, index: u32) -> Option<&Hook> {
    let hooks = match phase {
        HookPhase::PostStart => &spec.post_start,
        HookPhase::PreStop => &spec.pre_stop,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn later_timeout_can_end_a_hook_but_not_extend_it() {
        let short = Duration::from_millis(10);
        for (first, later) in [(Duration::MAX, short), (short, Duration::MAX)] {
            let current = std::cell::Cell::new(first);
            assert_eq!(wait_for_timeout(|| current.replace(later)).await, short);
        }
    }
}
