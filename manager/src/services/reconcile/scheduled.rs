//! Reconciles scheduled jobs, in stacks and in Compose projects.
//!
//! Only the run in progress has live tasks. The tasks of a finished run are shut down, which keeps their logs, and are
//! removed when the run leaves the history.

use std::collections::BTreeMap;

use model::{
    ContainerPhase, JobRun, NodeState, RunState, RunStatus, Schedule, Service, SlotKey, Task, TaskState, Timestamp,
};

use super::dependencies::{DependencyStatus, check_start};
use super::restart::replacement_delay;
use super::slots::DesiredSlots;
use super::task::{is_terminated, reconcile_task, remove, shut_down};
use super::{Plan, dependencies, jobs, occurrences, time_after};
use crate::state::{Command, IdSource, State};

/// Reconciles one scheduled job. Changes the schedule state at most once, and leaves further steps to the next round.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let has_dependencies = !service.spec.depends_on.is_empty() || service.has_new_target();
    let awaits_dependencies = service.spec.is_swarm() && has_dependencies && !service.has_started();
    if awaits_dependencies && dependencies::evaluate(state, service).is_met() {
        return plan
            .commands
            .push(Command::PromoteService { service: service.id, expected_version: service.meta.version });
    }

    let stable = service.as_stable();
    let service = stable.as_ref().unwrap_or(service);
    let Some(schedule) = &service.spec.schedule else { return };
    let running = service.runs.in_state(RunState::Running);
    let desired = DesiredSlots::new(state, service);
    let mut current = BTreeMap::new();
    let is_outdated = |task: &Task| task.spec_version != service.spec_version || !desired.contains(task.slot_key());
    for task in state.tasks_of(service.id).filter(|task| task.desired < TaskState::Remove) {
        match task.run.and_then(|number| service.runs.get(number)) {
            None => plan.commands.push(remove(task)),
            Some(_) if !task.is_live() => {}
            Some(run) if run.status.state.is_finished() => plan.commands.push(shut_down(task)),
            Some(_) if task.node.is_none() && is_outdated(task) => plan.commands.push(shut_down(task)),
            Some(_) => {
                current.insert(task.slot_key(), task);
            }
        }
    }
    let job = Job { state, service, schedule, desired, current, now };
    let ended = running.and_then(|run| Some(job.set_status(run, job.result(run, plan)?)));
    match ended.or_else(|| job.dequeue(plan)).or_else(|| job.advance(plan)) {
        Some(command) => plan.commands.push(command),
        None if running.is_some() && !job.awaits_health_report(plan) => job.reconcile_tasks(ids, plan),
        None => {}
    }
}

/// Returns whether a user has stopped or removed the task's container, through the managers or on its node.
fn is_stopped_by_user(task: &Task) -> bool {
    let has_exited = task.status.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Exited);
    let has_ended = task.desired == TaskState::Running && task.status.state == TaskState::Shutdown;
    has_ended
        || task.intent.stopped
        || task.desired == TaskState::Remove
        || task.status.state == TaskState::Running && has_exited && !task.status.has_active_member()
}

struct Job<'a> {
    state: &'a State,
    service: &'a Service,
    schedule: &'a Schedule,
    desired: DesiredSlots<'a>,
    /// The live tasks of the run in progress.
    current: BTreeMap<SlotKey, &'a Task>,
    now: Timestamp,
}

impl Job<'_> {
    fn set_status(&self, run: &JobRun, status: RunStatus) -> Command {
        let service = self.service.id;
        let revision = self.service.runs.revision;
        Command::SetRunStatus { service, run: run.number, status, revision }
    }

    /// Returns the command that handles the due occurrences, or else waits for the next one.
    fn advance(&self, plan: &mut Plan) -> Option<Command> {
        let timetable = self.schedule.timetable().ok().filter(|_| self.service.has_active_schedule())?;
        let runs = &self.service.runs;
        runs.next_occurrence(&timetable, self.now).into_iter().for_each(|at| plan.wake(at));
        let step = occurrences::next_step(&timetable, self.schedule.deadline, runs, self.now)?;
        Some(Command::AdvanceSchedule { service: self.service.id, step, revision: runs.revision })
    }

    /// Returns the command that starts the queued run once all earlier tasks have ended, or drops it at its deadline.
    fn dequeue(&self, plan: &mut Plan) -> Option<Command> {
        let run = self.service.runs.in_state(RunState::Queued)?;
        if self.is_late(run, plan) {
            return Some(self.set_status(run, RunStatus::new(RunState::Missed, "the previous run took too long")));
        }
        let is_idle = self.service.runs.in_state(RunState::Running).is_none()
            && self.state.tasks_of(self.service.id).all(is_terminated);
        is_idle.then(|| self.set_status(run, RunStatus::new(RunState::Running, "")))
    }

    fn is_late(&self, run: &JobRun, plan: &mut Plan) -> bool {
        let deadline = self.schedule.deadline.filter(|_| run.scheduled_at.is_set());
        deadline.is_some_and(|deadline| self.has_passed(run.scheduled_at.plus(deadline), plan))
    }

    fn has_passed(&self, at: Timestamp, plan: &mut Plan) -> bool {
        if at > self.now {
            plan.wake(at);
        }
        at <= self.now
    }

    /// Returns the result of the run in progress, or `None` if it continues.
    fn result(&self, run: &JobRun, plan: &mut Plan) -> Option<RunStatus> {
        let tasks = || self.state.tasks_of(self.service.id).filter(|task| task.run == Some(run.number));
        if tasks().any(is_stopped_by_user) {
            return Some(RunStatus::new(RunState::Cancelled, "its container was stopped"));
        }
        if self.active_tasks().next().is_none() && self.free_slots().next().is_none() && !self.awaits_node() {
            return Some(self.outcome());
        }

        let is_held = self.current.values().all(|task| task.desired < TaskState::Running);
        if is_held
            && !self.awaits_health_report(plan)
            && let DependencyStatus::Failed(reason) = check_start(self.state, self.service)
        {
            let message = reason.quote(|reason| format!("a dependency has failed: {reason}"));
            return Some(RunStatus::new(RunState::Failed, message));
        }

        let has_started = tasks().any(|task| task.node.is_some() && task.desired >= TaskState::Running);
        if !has_started && self.is_late(run, plan) {
            return Some(RunStatus::new(RunState::Missed, "no task could start before the deadline"));
        }

        let end = time_after(run.started_at, self.schedule.timeout?, self.now, plan.limits.clock_stable_since);
        let reason = if has_started { "" } else { "it was still waiting for a node or a dependency" };
        self.has_passed(end, plan).then(|| RunStatus::new(RunState::TimedOut, reason))
    }

    /// Returns the result of a run whose tasks have all ended.
    fn outcome(&self) -> RunStatus {
        if self.current.is_empty() {
            return RunStatus::new(RunState::Failed, "no available node satisfies the placement constraints");
        }

        let Some(task) = self.current.values().find(|task| task.status.state != TaskState::Complete) else {
            return RunStatus { exit_code: Some(0), ..RunStatus::new(RunState::Succeeded, "") };
        };
        let exit_code = task.status.container.as_ref().and_then(|it| it.exit_code).filter(|code| *code != 0);
        let message = match task.status.state {
            TaskState::Orphaned => "its node went down".into(),
            _ => task.status.error.clone().unwrap_or_default(),
        };
        RunStatus { state: RunState::Failed, exit_code, message }
    }

    /// Returns whether the health of a dependency may date from before a reboot of its node.
    fn awaits_health_report(&self, plan: &mut Plan) -> bool {
        dependencies::health_in_doubt_until(self.state, self.service, plan.limits.clock_stable_since, self.now)
            .is_some_and(|until| !self.has_passed(until, plan))
    }

    /// Returns whether a global job waits for a node that has not reconnected yet, but is not down either.
    fn awaits_node(&self) -> bool {
        let unknown = self.state.nodes.values().filter(|node| node.state == NodeState::Unknown);
        unknown
            .map(|node| SlotKey::Node(node.id))
            .any(|key| self.desired.keeps(key) && !self.current.contains_key(&key))
    }

    /// Returns the tasks that have not ended or will be retried. A global job does not wait for an unavailable node.
    fn active_tasks(&self) -> impl Iterator<Item = &Task> {
        self.current.values().copied().filter(|task| {
            let is_lost = task.pinned_node.is_some() && task.status.state == TaskState::Orphaned;
            let may_retry = !is_lost && self.desired.contains(task.slot_key());
            !task.status.state.is_terminal() || may_retry && replacement_delay(self.state, self.service, task).is_some()
        })
    }

    fn free_slots(&self) -> impl Iterator<Item = SlotKey> {
        self.desired.iter().filter(|slot| !self.current.contains_key(slot))
    }

    fn reconcile_tasks(&self, ids: &mut IdSource, plan: &mut Plan) {
        let Self { state, service, now, .. } = *self;
        self.active_tasks().for_each(|task| reconcile_task(state, service, task, now, ids, plan));
        jobs::fill(state, service, self.free_slots(), self.active_tasks().count(), now, ids, plan);
    }
}
