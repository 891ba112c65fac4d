//! The transitions that only the containers of a task group make. [`crate::worker::Group`] decides when.

use std::time::Duration;

use model::{ErrorText, TaskState, Timestamp};

use super::StateMachine;
use crate::clock::Now;
use crate::task::event::{Action, MainEvent, MemberEvent, MemberSummary};
use crate::task::interruption::Interruption;
use crate::task::recovery::Recovery;
use crate::task::state::{ContainerState, DesiredState, Exit, Round};

/// The additional state of a main container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MainState {
    pub(super) round: Round,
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
    pub(super) fn resume(round: Round) -> Box<Self> {
        Box::new(Self { round, ..Self::default() })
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
        self.members()?.working.as_deref().filter(|_| has_failed && !self.are_starts_suspended())
    }

    /// Returns whether the main container has ended before a completing sidecar.
    pub(super) fn awaits_completion(&self) -> bool {
        self.unfinished_member().is_some() || self.working_member().is_some()
    }

    /// Returns whether the sidecars must run, because the main container runs, is about to run, or waits for them.
    pub fn needs_members(&self) -> bool {
        match self.state {
            _ if self.is_stopped() || self.is_held() || self.is_interrupted() => false,
            ContainerState::Running { .. } => {
                let is_withdrawn = self.is_ending() || self.desired_state == DesiredState::AwaitLease;
                !(is_withdrawn || self.hooks.fails_task())
            }
            ContainerState::Starting | ContainerState::Waiting { .. } => {
                self.should_run() && !self.are_starts_suspended()
            }
            ContainerState::Exited => self.awaits_completion() && self.should_run() && self.round().is_some(),
            _ => false,
        }
    }

    /// Returns whether the container runs, and its `post_start` hooks have passed.
    pub fn is_started(&self) -> bool {
        let runs = self.state.is_running() && !self.is_stopping();
        runs && self.is_post_start_done()
    }

    /// Returns whether the main container has no more requests to finish.
    pub fn is_drained(&self) -> bool {
        let is_due = self.main.as_ref().is_some_and(|main| main.drained_run == self.generation);
        is_due || self.is_shut_down() || !self.state.is_running()
    }

    /// Returns whether the member can act on [`MemberEvent::RunStopHook`].
    pub fn can_run_stop_hook(&self) -> bool {
        self.is_between_stop_steps() && self.next_pre_stop().is_some()
    }

    /// Returns whether the member has run a `pre_stop` hook, and now waits for its turn to stop.
    pub fn has_run_stop_hook(&self) -> bool {
        self.is_between_stop_steps() && self.hooks.pre_stop_finished() > 0
    }

    fn is_between_stop_steps(&self) -> bool {
        self.state.is_running() && !self.stop.is_signaled() && self.hook().is_none()
    }

    /// Returns the grace period that a user has given for the current stop.
    pub fn requested_grace(&self) -> Option<Duration> {
        let options = self.stop.options();
        if options.is_kill() { Some(Duration::ZERO) } else { options.grace }
    }

    /// Returns the number of consecutive restarts.
    pub fn attempts(&self) -> u64 {
        self.restarts.attempts()
    }

    /// Returns whether a main container must outlast its members or its network.
    pub(super) fn has_group_remains(&self) -> bool {
        self.leads_group() && (self.round().is_some() || self.members().is_none_or(|it| !it.statuses.is_empty()))
    }

    pub(super) fn mark_drained(&mut self) {
        if let Some(main) = &mut self.main {
            main.drained_run = self.generation;
        }
    }

    /// Returns whether the stop signal waits for the sidecars that started after this container.
    pub(super) fn awaits_later_sidecars(&self) -> bool {
        let is_urgent = self.is_killed()
            || matches!(self.desired_state, DesiredState::AwaitLease | DesiredState::Remove { force: true, .. });
        self.leads_group()
            && self.is_drained()
            && self.members().is_none_or(|members| members.has_later_sidecar)
            && !(is_urgent || self.needs_members())
    }

    /// Returns the action that continues a waiting start.
    pub(super) fn admit(&mut self) -> Option<Action> {
        if !self.awaits_members() {
            return None;
        }

        self.main.as_mut()?.admitted_run = self.generation;
        // The process is yet to start, so it also serves a restart that was requested during the wait.
        self.intent.on_new_run();
        self.stop.clear_options();
        Some(Action::Start { generation: self.generation })
    }

    pub(super) fn on_main_event(&mut self, event: MainEvent, now: Now) {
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
            MainEvent::Rerun => self.intent.request_rerun(),
            MainEvent::Closed => main.round = Round::default(),
        }
    }

    fn on_step_failed(&mut self, exit: Exit, error: ErrorText, now: Now) {
        // In a project, a start time would let the services start that depend on this one.
        let started_at = if self.policy.stops_on_user_signal() { Timestamp::NEVER } else { exit.started_at };
        self.run_started_at = Some(now.monotonic.saturating_sub(exit.finished_at.since(exit.started_at)));
        self.error = Some(error);
        self.recovery = Recovery::Done;
        self.last_exit = None;
        self.on_exited(Exit { code: exit.code.max(1), started_at, finished_at: now.wall, ..exit }, now);
    }

    fn on_member_failed(&mut self, error: ErrorText, now: Now) {
        match self.state {
            ContainerState::Prepared => self.reject(error),
            ContainerState::Starting if self.awaits_members() => {
                self.on_start_failed(model::start_failure::container_exit_code(&error), error, now);
            }
            ContainerState::Running { .. } => {
                self.error = Some(error);
                self.hooks.fail_task();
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
        if !self.is_stopped() && self.desired_state != DesiredState::Run {
            self.intent.request_rerun();
        }

        self.interruption = Interruption::None;
        self.intent.clear_signal();
        self.stop.clear_options();
        self.state = ContainerState::Waiting { until: Duration::ZERO };
    }

    pub(super) fn on_member_event(&mut self, event: MemberEvent, now: Now) {
        match event {
            MemberEvent::Begin => {
                self.on_adopted(0);
                self.stop.clear_options();
                self.desired_state = DesiredState::Run;
            }
            MemberEvent::Restart => {
                if self.is_stopped() {
                    self.intent.set_stopped(false);
                    self.restarts.reset_backoff();
                }

                self.task_state = TaskState::Running;
                self.restarts.record(now.wall, &self.policy);
                self.state = ContainerState::Waiting { until: now.monotonic + self.backoff() };
            }
            MemberEvent::RunStopHook => {}
            MemberEvent::Halt(grace) => {
                if let Some(grace) = grace {
                    self.stop.set_grace(grace);
                }
                self.desired_state = DesiredState::Shutdown;
            }
        }
    }
}
