//! Decides whether a task is replaced, from its desired and its observed state alone.

use std::time::Duration;

use model::{
    ContainerPhase, ContainerSpec, ContainerStatus, Health, ProbeKind, RestartCondition, Service, Task, TaskState,
};

use crate::scheduling::scheduler;
use crate::state::State;
use crate::state::running::restart_count;

/// Initial delay before retrying a task that a node rejected. Also Swarm's default delay before replacing a failed
/// task.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum delay before retrying a rejected task.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);
/// Minimum time before a failed task is replaced, so that clients waiting for the service can observe the failure.
const MIN_FAILURE_VISIBILITY: Duration = Duration::from_secs(1);
/// The number of crashes after which a task leaves its node. It doubles with each move, up to [`MAX_DOUBLINGS`] times.
const CRASHES_PER_NODE: u32 = 4;
const MAX_DOUBLINGS: u32 = 4;
/// A container that has run for this long is not in a crash loop.
const STABLE_RUN: Duration = Duration::from_secs(60);

/// Returns the retry delay after `tries` earlier failed attempts. The delay doubles with each attempt.
pub fn retry_delay(tries: u32) -> Duration {
    INITIAL_RETRY_DELAY.saturating_mul(1 << tries.min(10)).min(MAX_RETRY_DELAY)
}

/// Returns the delay before a new task takes the place of `task`, or `None` if the task is not replaced.
pub fn replacement_delay(state: &State, service: &Service, task: &Task) -> Option<Duration> {
    delay_by_policy(state, service, task).or_else(|| delay_despite_policy(state, service, task))
}

/// Replaces any ended replica of a swarm service that scales to zero. It would keep its slot, so that the service could
/// neither become idle nor wake.
fn delay_despite_policy(state: &State, service: &Service, task: &Task) -> Option<Duration> {
    let has_ended = task.is_live() && task.status.state.is_terminal();
    if !has_ended || !service.wakes_on_request() || !service.spec.is_swarm() || state.is_one_off(service) {
        return None;
    }

    let backoff = if task.status.failed_to_start() { retry_delay(task.failed_attempts) } else { Duration::ZERO };
    Some(delay_after_exit(task).max(backoff))
}

fn delay_after_exit(task: &Task) -> Duration {
    task.spec.container.restart.delay.unwrap_or(INITIAL_RETRY_DELAY).max(MIN_FAILURE_VISIBILITY)
}

fn delay_by_policy(state: &State, service: &Service, task: &Task) -> Option<Duration> {
    use TaskState::{
        Accepted, Assigned, Complete, Failed, New, Orphaned, Pending, Preparing, Ready, Rejected, Remove, Running,
        Shutdown, Starting,
    };

    let policy = &task.spec.container.restart;
    let is_swarm = service.spec.is_swarm();
    let restarts = policy.condition != RestartCondition::No;
    let limit = policy.max_attempts.filter(|_| is_swarm || service.is_scheduled());
    let may_retry = restarts && limit.is_none_or(|limit| u64::from(consecutive_failures(task)) < limit);
    let after_exit = delay_after_exit(task);
    let backoff = retry_delay(task.failed_attempts);

    match (task.desired, task.status.state) {
        // The managers ordered the end, and have already provided for the slot.
        (Shutdown | Remove, _) => None,
        // `apply` rejects these as desired and as observed states.
        (New | Pending | Assigned | Accepted | Preparing | Starting | Complete | Failed | Rejected | Orphaned, _)
        | (_, Remove) => None,

        (Ready | Running, New | Pending | Assigned | Accepted | Preparing | Ready | Starting) => None,
        (Ready | Running, Running) => should_leave_node(state, service, task).then_some(Duration::ZERO),
        (Ready | Running, Rejected) => may_retry.then_some(backoff),

        (Running, Failed) if has_exhausted_step(task) => {
            (restarts && is_swarm && has_missed_dependency(state, service, task)).then_some(after_exit)
        }

        // What a start lacks, such as a disk, may come later. As in Compose, a failed hook of a project is final.
        (Ready | Running, Failed) if !is_swarm && has_only_failed_hook(task) => None,
        (Ready | Running, Failed) if task.status.failed_to_start() || has_failed_hook(task) => {
            may_retry.then_some(backoff.max(policy.delay.unwrap_or_default()))
        }
        // The node has already restarted the container after each failed probe, up to the limit.
        (Ready | Running, Failed)
            if !task.spec.container.probes.is_empty() && (!is_swarm || has_exhausted_probe(task)) =>
        {
            None
        }
        (Ready | Running, Failed) if was_unhealthy(task) => may_retry.then_some(after_exit),
        (Running, Failed) if restarts && is_swarm && has_missed_dependency(state, service, task) => Some(after_exit),
        // The node has already restarted the container as often as the restart policy allows.
        (Ready | Running, Failed | Complete) => None,

        // A user stopped or removed the container. One that has never run has not used up an attempt.
        (Ready, Shutdown) => is_swarm.then_some(Duration::ZERO),
        (Running, Shutdown) => {
            let has_succeeded = exit_code(task) == Some(0) && !service.spec.mode.is_job();
            let is_done = has_succeeded && policy.condition == RestartCondition::OnFailure;
            (may_retry && is_swarm && !is_done).then_some(after_exit)
        }

        // The job may have run on the lost node.
        (Running, Orphaned) if state.runs_at_most_once(service) => None,
        (Ready | Running, Orphaned) => (restarts || is_swarm).then_some(Duration::ZERO),
    }
}

/// Returns the `failed_attempts` of the task that replaces `task`. Losing the node is not a failed attempt, and neither
/// is losing a container that should not run yet.
pub fn attempts_after(task: &Task) -> u32 {
    let is_blameless =
        matches!((task.desired, task.status.state), (_, TaskState::Orphaned) | (TaskState::Ready, TaskState::Shutdown));
    consecutive_failures(task).saturating_add(u32::from(!is_blameless))
}

/// Returns whether a service that the task needs has become available since the task's last attempt began. After a
/// reboot, all containers start together, and a client may use up its attempts before its database is ready.
fn has_missed_dependency(state: &State, service: &Service, task: &Task) -> bool {
    let needed = state.dependencies_of(service).filter(|other| !state.is_one_off(other));
    let is_newer = |other: &Task| {
        let since = other.meta.updated_at;
        since > task.meta.created_at && since.plus(last_run(task)) > task.meta.updated_at
    };

    let mut tasks = needed.flat_map(|other| state.tasks_of(other.id));
    let has_exited = (task.status.error.is_none() || has_exhausted_step(task)) && !state.is_one_off(service);
    has_exited && tasks.any(|other| other.is_live() && other.status.is_serving() && is_newer(other))
}

/// Returns whether an init step or a completing sidecar has failed as often as the restart policy allows. The node
/// counts each failure of a step as an exit of the main container.
fn has_exhausted_step(task: &Task) -> bool {
    let Some(limit) = task.spec.container.restart.max_attempts else { return false };
    task.member_statuses().any(|(member, status)| {
        let restarts = match member.role {
            model::MemberRole::InitStep => restart_count(task),
            model::MemberRole::CompletingSidecar => status.restart_count,
            model::MemberRole::Sidecar => return false,
        };
        status.started_at.is_set() && status.exit_code != Some(0) && u64::from(restarts) >= limit
    })
}

/// Returns whether the last attempt was unhealthy for another reason than a sidecar that cannot start.
fn has_exhausted_probe(task: &Task) -> bool {
    let restarts = u64::from(restart_count(task));
    let is_last = task.spec.container.restart.max_attempts.is_some_and(|limit| restarts >= limit);
    is_last && was_unhealthy(task) && !has_member_failed_to_start(task)
}

fn has_member_failed_to_start(task: &Task) -> bool {
    task.status.members.values().any(|member| member.exit_code.is_some() && !member.started_at.is_set())
}

/// Returns whether the task ended in a `post_start` hook, although its containers could start.
fn has_only_failed_hook(task: &Task) -> bool {
    let has_failed_start = task.status.failed_to_start() || has_member_failed_to_start(task);
    !task.spec.container.post_start.is_empty() && has_failed_hook(task) && !has_failed_start
}

/// Returns how long probes can take to end a run that never works.
fn time_to_fail_probes(spec: &ContainerSpec) -> Duration {
    let vital = spec.probes.iter().filter(|(kind, _)| **kind != ProbeKind::Readiness);
    let times =
        vital.flat_map(|(_, it)| [it.initial_delay, it.interval.saturating_add(it.timeout).saturating_mul(it.retries)]);
    // The drain and the stop each get a grace period.
    times.fold(spec.stop_grace_period.unwrap_or_default().saturating_mul(2), Duration::saturating_add)
}

/// Returns whether the task keeps crashing on its node, would be restarted there forever, and could run elsewhere.
fn should_leave_node(state: &State, service: &Service, task: &Task) -> bool {
    let keeps_crashing = |container: &ContainerStatus| {
        let is_unhealthy = container.health == Health::Unhealthy;
        let detection = task.spec.containers().filter(|_| is_unhealthy).map(time_to_fail_probes).max();

        container.phase == ContainerPhase::Restarting
            && (container.exit_code != Some(0) || is_unhealthy)
            && container.restart_count >= CRASHES_PER_NODE << task.failed_attempts.min(MAX_DOUBLINGS)
            && container.finished_at.since(container.started_at)
                < STABLE_RUN.saturating_add(detection.unwrap_or_default())
            && task.spec.container.restart.may_restart_forever(container.restart_count)
    };
    // A sidecar must not interrupt a job, or make it run twice.
    let has_crashing_member = task.status.members.values().any(keeps_crashing) && !state.is_one_off(service);

    (task.status.container.as_ref().is_some_and(keeps_crashing) || has_crashing_member)
        && service.spec.is_swarm()
        && !task.is_tied_to_node()
        && scheduler::fits_elsewhere(state, task)
}

/// Returns the number of consecutive failed attempts before this task. The count resets if the task ran for at least
/// the restart policy's window.
fn consecutive_failures(task: &Task) -> u32 {
    let window = task.spec.container.restart.window.filter(|window| !window.is_zero());
    if window.is_some_and(|window| last_run(task) >= window) { 0 } else { task.failed_attempts }
}

fn last_run(task: &Task) -> Duration {
    task.status.container.as_ref().map_or(Duration::ZERO, |it| it.finished_at.since(it.started_at))
}

fn exit_code(task: &Task) -> Option<i32> {
    task.status.container.as_ref()?.exit_code
}

fn was_unhealthy(task: &Task) -> bool {
    task.status.container.as_ref().is_some_and(|container| container.health == Health::Unhealthy)
}

/// Returns whether the task ended in a `post_start` hook, or because a sidecar could not start. An ordinary exit
/// carries no error.
fn has_failed_hook(task: &Task) -> bool {
    let has_later_steps = !task.spec.container.post_start.is_empty() || task.spec.group.sidecars().next().is_some();
    has_later_steps && task.status.error.is_some() && !was_unhealthy(task)
}
