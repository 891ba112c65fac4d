//! The transitions that only the containers of a task group make. [`crate::worker::Group`] decides when (ADR 129).

use std::time::Duration;

use model::{ErrorText, MemberStatuses, TaskState, Timestamp};

use crate::clock::Now;
use crate::task::{Action, ContainerState, DesiredState, Exit, PersistedState, StateMachine, StopOptions};

/// The time from the creation of a group's network namespace until all its containers have stopped. Each init step
/// succeeds once per round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Round {
    /// The run of the main container that opened the round, or 0 between rounds.
    pub number: u64,
    /// The number of members up to and including the last init step that has succeeded.
    pub passed: usize,
}

/// What a main container knows about its members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberSummary {
    pub statuses: MemberStatuses,
    /// Whether all members exist and have been prepared.
    pub are_prepared: bool,
    /// Whether all sidecars may receive traffic.
    pub are_ready: bool,
    /// Whether a sidecar that starts after the main container has yet to stop, and must do so first.
    pub has_later_sidecar: bool,
    /// The member that keeps the task from serving, as in `init step migrate`.
    pub awaited: Option<String>,
    /// The first completing sidecar that has not succeeded.
    pub unfinished: Option<String>,
    /// The first completing sidecar that has begun and has not ended.
    pub working: Option<String>,
}

/// The additional state of a main container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::task) struct MainState {
    pub(in crate::task) round: Round,
    /// `None` until this daemon has looked at the members.
    members: Option<MemberSummary>,
    /// The last run that has waited for the members.
    waiting_run: u64,
    /// The last run that no longer had to wait.
    admitted_run: u64,
    /// The last run that had no more requests to finish.
    drained_run: u64,
}

impl MainState {
    pub(in crate::task) fn resume(round: Round) -> Box<Self> {
        Box::new(Self { round, ..Self::default() })
    }
}

/// An event for the main container of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MainEvent {
    /// The members have changed.
    Observed(Box<MemberSummary>),
    /// The group's network exists. The start in progress now waits for the members.
    Opened,
    /// The init step at this index has succeeded.
    StepPassed(usize),
    /// An init step has failed, which counts as an exit of the main container.
    StepFailed { exit: Exit, error: ErrorText },
    /// A member cannot be prepared or started on this node, or a completing sidecar will not succeed.
    MemberFailed(ErrorText),
    /// The waiting start continues.
    Admit,
    /// The waiting start is no longer wanted.
    Cancel,
    /// The container runs outside a round, and must restart to open one.
    Rerun,
    /// All containers have stopped, which ends the round.
    Closed,
}

/// An event for an init step or a sidecar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberEvent {
    /// It is the member's turn to start.
    Begin,
    /// The sidecar has ended, and starts again after a backoff.
    Restart,
    /// The sidecar runs its next `pre_stop` hook, although it is not yet its turn to stop.
    RunStopHook,
    /// The member stops until its next turn. The duration replaces its grace period.
    Halt(Option<Duration>),
}

impl PersistedState {
    /// Ends the round of a group's container, because the host has rebooted.
    pub fn end_round(&mut self) {
        match &mut self.round {
            Some(round) => *round = Round::default(),
            None if self.desired_state == DesiredState::Run => self.desired_state = DesiredState::Shutdown,
            None => {}
        }
    }
}

impl StateMachine {
    /// Makes the container the main one of a group.
    pub fn lead_group(&mut self) {
        self.main.get_or_insert_default();
    }

    /// Returns the current round, if this is a main container whose members may be running.
    pub fn round(&self) -> Option<Round> {
        self.main.as_ref().map(|main| main.round).filter(|round| round.number > 0)
    }

    /// Returns whether this is the main container of a group.
    pub fn leads_group(&self) -> bool {
        self.main.is_some()
    }

    /// Returns the last summary of the members of a main container.
    pub fn members(&self) -> Option<&MemberSummary> {
        self.main.as_ref()?.members.as_ref()
    }

    /// Returns whether [`Action::Start`] must only create the group's network, and then send [`MainEvent::Opened`].
    /// The action is repeated when it is the main container's turn.
    pub fn needs_admission(&self) -> bool {
        self.main.as_ref().is_some_and(|main| main.admitted_run != self.generation)
    }

    /// Returns whether the start in progress waits for the members.
    pub fn awaits_members(&self) -> bool {
        let is_waiting = self.main.as_ref().is_some_and(|main| main.waiting_run == self.generation);
        is_waiting && self.state == ContainerState::Starting && self.needs_admission()
    }

    /// Returns whether the first start waits for the images and volumes of the members.
    pub fn awaits_member_preparation(&self) -> bool {
        let are_prepared = self.members().is_some_and(|members| members.are_prepared);
        self.leads_group() && self.state == ContainerState::Prepared && !are_prepared
    }

    /// Describes the completing sidecar that has yet to succeed, if the main container has succeeded.
    pub fn unfinished_member(&self) -> Option<&str> {
        self.members()?.unfinished.as_deref().filter(|_| self.task_state == TaskState::Complete)
    }

    /// Describes a completing sidecar that may finish its work, if the main container has exited with a failure.
    pub fn working_member(&self) -> Option<&str> {
        // An ordinary exit carries no error.
        let has_failed = self.task_state == TaskState::Failed && self.error.is_none();
        self.members()?.working.as_deref().filter(|_| has_failed && !self.starts_suspended)
    }

    /// Returns whether the main container has ended before a completing sidecar.
    pub(in crate::task) fn awaits_completion(&self) -> bool {
        self.unfinished_member().is_some() || self.working_member().is_some()
    }

    /// Returns whether the sidecars must run, because the main container runs, is about to run, or waits for them.
    pub fn needs_members(&self) -> bool {
        match self.state {
            _ if self.stopped || self.is_held() || self.is_interrupted() => false,
            ContainerState::Running { .. } => {
                let is_withdrawn = self.is_ending() || self.desired_state == DesiredState::AwaitLease;
                !(is_withdrawn || self.post_start_failed)
            }
            ContainerState::Starting | ContainerState::Waiting { .. } => self.should_run() && !self.starts_suspended,
            ContainerState::Exited => self.awaits_completion() && self.should_run() && self.round().is_some(),
            _ => false,
        }
    }

    /// Returns whether the container runs, and its `post_start` hooks have passed.
    pub fn is_started(&self) -> bool {
        let runs = matches!(self.state, ContainerState::Running { .. }) && !self.is_stopping();
        runs && self.is_post_start_done()
    }

    /// Returns whether the main container has no more requests to finish.
    pub fn is_drained(&self) -> bool {
        let is_due = self.main.as_ref().is_some_and(|main| main.drained_run == self.generation);
        is_due || self.is_shut_down() || !matches!(self.state, ContainerState::Running { .. })
    }

    /// Returns whether the member can act on [`MemberEvent::RunStopHook`].
    pub fn can_run_stop_hook(&self) -> bool {
        self.is_between_stop_steps() && self.next_pre_stop().is_some()
    }

    /// Returns whether the member has run a `pre_stop` hook, and now waits for its turn to stop.
    pub fn has_run_stop_hook(&self) -> bool {
        self.is_between_stop_steps() && self.pre_stop_finished > 0
    }

    fn is_between_stop_steps(&self) -> bool {
        matches!(self.state, ContainerState::Running { .. }) && self.stopping.is_none() && self.hook.is_none()
    }

    /// Returns the grace period that a user has given for the current stop.
    pub fn requested_grace(&self) -> Option<Duration> {
        if self.options.is_kill() { Some(Duration::ZERO) } else { self.options.grace }
    }

    /// Returns the number of consecutive restarts.
    pub fn attempts(&self) -> u64 {
        self.attempts
    }

    /// Returns whether a main container must outlast its members or its network.
    pub(in crate::task) fn has_group_remains(&self) -> bool {
        self.leads_group() && (self.round().is_some() || self.members().is_none_or(|it| !it.statuses.is_empty()))
    }

    pub(in crate::task) fn mark_drained(&mut self) {
        if let Some(main) = &mut self.main {
            main.drained_run = self.generation;
        }
    }

    /// Returns whether the stop signal waits for the sidecars that started after this container.
    pub(in crate::task) fn awaits_later_sidecars(&self) -> bool {
        let is_urgent = self.is_killed()
            || matches!(self.desired_state, DesiredState::AwaitLease | DesiredState::Remove { force: true, .. });
        self.leads_group()
            && self.is_drained()
            && self.members().is_none_or(|members| members.has_later_sidecar)
            && !(is_urgent || self.needs_members())
    }

    /// Returns the action that continues a waiting start.
    pub(in crate::task) fn admit(&mut self) -> Option<Action> {
        if !self.awaits_members() {
            return None;
        }

        self.main.as_mut()?.admitted_run = self.generation;
        // The process is yet to start, so it also serves a restart that was requested during the wait.
        self.rerun = false;
        self.restarts_done = self.restarts_requested;
        self.options = StopOptions::default();
        Some(Action::Start { generation: self.generation })
    }

    pub(in crate::task) fn on_main_event(&mut self, event: MainEvent, now: Now) {
        let Some(main) = &mut self.main else { return };
        match event {
            MainEvent::Observed(members) => main.members = Some(*members),
            MainEvent::Opened => {
                main.waiting_run = self.generation;
                if main.round.number == 0 {
                    main.round.number = self.generation;
                }
            }
            MainEvent::StepPassed(index) => main.round.passed = index + 1,
            MainEvent::StepFailed { exit, error } => self.on_step_failed(exit, error, now),
            MainEvent::MemberFailed(error) => self.on_member_failed(error, now),
            MainEvent::Admit => {}
            MainEvent::Cancel => self.cancel_start(),
            MainEvent::Rerun => self.rerun = true,
            MainEvent::Closed => main.round = Round::default(),
        }
    }

    fn on_step_failed(&mut self, exit: Exit, error: ErrorText, now: Now) {
        // In a project, a start time would let the services start that depend on this one.
        let started_at = if self.policy.stops_on_user_signal() { Timestamp::NEVER } else { exit.started_at };
        self.run_started_at = Some(now.monotonic.saturating_sub(exit.finished_at.since(exit.started_at)));
        self.error = Some(error);
        self.is_restoring = false;
        self.last_exit = None;
        self.exited(Exit { code: exit.code.max(1), started_at, finished_at: now.wall, ..exit }, now);
    }

    fn on_member_failed(&mut self, error: ErrorText, now: Now) {
        match self.state {
            ContainerState::Prepared => {
                self.state = ContainerState::Rejected;
                self.error = Some(error);
                self.advance(TaskState::Rejected);
            }
            ContainerState::Starting if self.awaits_members() => {
                self.start_failed(model::start_failure::container_exit_code(&error), error, now);
            }
            ContainerState::Running { .. } => {
                self.error = Some(error);
                self.post_start_failed = true;
            }
            // The success of the main container has not been reported yet.
            _ if self.unfinished_member().is_some() => {
                self.error = Some(error);
                self.last_exit = self.last_exit.map(|exit| Exit { code: 1, ..exit });
                self.task_state = if self.is_ending() { TaskState::Shutdown } else { TaskState::Failed };
            }
            _ => {}
        }
    }

    /// Abandons a waiting start. It is repeated when the container may run again, and uses up no attempt.
    fn cancel_start(&mut self) {
        self.rerun |= !self.stopped && self.desired_state != DesiredState::Run;
        self.interruption = None;
        self.user_signaled = false;
        self.options = StopOptions::default();
        self.state = ContainerState::Waiting { until: Duration::ZERO };
    }

    pub(in crate::task) fn on_member_event(&mut self, event: MemberEvent, now: Now) {
        match event {
            MemberEvent::Begin => {
                self.adopted(0);
                self.options = StopOptions::default();
                self.desired_state = DesiredState::Run;
            }
            MemberEvent::Restart => {
                if std::mem::take(&mut self.stopped) {
                    self.attempts = 0;
                }
                self.task_state = TaskState::Running;
                self.count_restart(now.wall);
                self.state = ContainerState::Waiting { until: now.monotonic + self.policy.delay(self.attempts) };
            }
            MemberEvent::RunStopHook => {}
            MemberEvent::Halt(grace) => {
                self.options.grace = grace.or(self.options.grace);
                self.desired_state = DesiredState::Shutdown;
            }
        }
    }
}
