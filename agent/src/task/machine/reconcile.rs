//! Decides on the next actions, from the desired and the current state alone.

use model::TaskState;

use super::StateMachine;
use crate::clock::Now;
use crate::task::event::Action;
use crate::task::hooks::Hooks;
use crate::task::interruption::Interruption;
use crate::task::state::{ContainerState, DesiredState};

impl StateMachine {
    /// Returns the next actions, based only on the desired and current state.
    pub(super) fn reconcile(&mut self, now: Now) -> Vec<Action> {
        match self.state {
            ContainerState::New | ContainerState::Prepared | ContainerState::Rejected | ContainerState::Exited => {
                self.reconcile_idle(now)
            }
            ContainerState::Waiting { until } => {
                if self.desired_state != DesiredState::Run || self.is_stopped() || self.is_restarting() {
                    self.state = ContainerState::Exited;
                    return self.reconcile_idle(now);
                }
                if until <= now.monotonic { self.start_run() } else { Vec::new() }
            }
            ContainerState::Running { .. } => self.reconcile_running(now),
            ContainerState::Preparing
            | ContainerState::Starting
            | ContainerState::Removing
            | ContainerState::Removed => Vec::new(),
        }
    }

    fn reconcile_idle(&mut self, now: Now) -> Vec<Action> {
        match self.desired_state {
            DesiredState::Remove { .. } if self.remove_retry_at.is_some_and(|at| at > now.monotonic) => Vec::new(),
            DesiredState::Remove { .. } if self.has_group_remains() => {
                self.advance(TaskState::Shutdown);
                Vec::new()
            }
            DesiredState::Remove { volumes, .. } => {
                self.state = ContainerState::Removing;
                self.remove_retry_at = None;
                self.advance(TaskState::Shutdown);
                vec![Action::Remove { volumes }]
            }
            DesiredState::Shutdown => {
                self.advance(TaskState::Shutdown);
                Vec::new()
            }
            DesiredState::Created => Vec::new(),
            _ if self.state == ContainerState::New && self.supervision.is_in_safe_mode() => Vec::new(),
            // A container that should stay stopped is prepared too, as with `docker create`.
            _ if self.state == ContainerState::New => {
                self.state = ContainerState::Preparing;
                self.advance(TaskState::Preparing);
                vec![Action::Prepare]
            }
            DesiredState::Ready | DesiredState::AwaitVolumes { .. } => {
                if self.state != ContainerState::Rejected {
                    self.advance(TaskState::Ready);
                }
                Vec::new()
            }
            DesiredState::Run | DesiredState::AwaitLease if self.is_stopped() => {
                self.advance_stopped();
                self.auto_remove_if_set(now)
            }
            DesiredState::AwaitLease => Vec::new(),
            DesiredState::Run if self.is_held() || self.awaits_member_preparation() => Vec::new(),
            DesiredState::Run
                if self.state == ContainerState::Prepared
                    || self.state == ContainerState::Exited && self.is_restarting() =>
            {
                self.start_run()
            }
            DesiredState::Run => self.auto_remove_if_set(now),
        }
    }

    /// Updates the task state of a container that a user has stopped. If the container has exited, the task still
    /// counts as running. If the container is only prepared, the task state is unchanged. A swarm task ends instead, so
    /// that the managers apply its restart policy.
    fn advance_stopped(&mut self) {
        self.intent.finish_restarts();
        if !self.policy.stops_on_user_signal() {
            self.advance(TaskState::Shutdown);
        } else if matches!(self.state, ContainerState::Exited) {
            self.advance(TaskState::Running);
        }
    }

    fn start_run(&mut self) -> Vec<Action> {
        if self.are_starts_suspended() {
            return Vec::new();
        }

        self.state = ContainerState::Starting;
        self.generation += 1;
        self.interruption = Interruption::None;
        self.hooks = Hooks::default();
        self.intent.on_new_run();
        self.health.on_new_run();
        self.advance(TaskState::Starting);
        vec![Action::Start { generation: self.generation }]
    }

    fn reconcile_running(&mut self, now: Now) -> Vec<Action> {
        let must_stop = match self.desired_state {
            DesiredState::Run => self.is_stopped() || self.stops_for_rerun(),
            DesiredState::AwaitLease | DesiredState::Shutdown | DesiredState::Remove { .. } => true,
            // The container was adopted by a task that may not run yet.
            DesiredState::Ready | DesiredState::Created | DesiredState::AwaitVolumes { .. } => {
                self.is_stopped() || self.is_restarting()
            }
        };

        if must_stop || self.hooks.ends_run() || self.is_interrupted() || self.must_stop_unhealthy() {
            return self.stop_run(now);
        }

        // Advance the task of a container that was adopted while running.
        if self.is_post_start_done() {
            self.advance(if self.desired_state == DesiredState::Run { TaskState::Running } else { TaskState::Ready });
        }
        if self.paused || self.supervision.is_passive() {
            return Vec::new();
        }

        let checks = if self.may_probe() { self.health.begin_checks(now) } else { Vec::new() };
        checks.into_iter().map(Action::Probe).chain(self.post_start()).collect()
    }

    /// Returns whether the current run must end for a restart. It does not if no run could follow it.
    fn stops_for_rerun(&self) -> bool {
        self.is_restarting()
            && (!self.supervision.is_passive() || self.is_held() || self.is_killed() || self.is_stopping())
    }

    fn stop_run(&mut self, now: Now) -> Vec<Action> {
        let is_forced = self.desired_state.is_forced_removal();
        let skips_hooks = self.stop.is_signaled() || is_forced || self.hooks.ends_run() || self.is_killed();
        if !skips_hooks
            && !self.is_pre_stop_overdue(now)
            && let Some(hooks) = self.pre_stop()
        {
            return hooks;
        }

        self.mark_drained();

        let mut actions = Vec::new();
        if !self.stop.is_signaled() {
            if self.awaits_later_sidecars() {
                return actions;
            }

            if is_forced {
                self.stop.force(now);
            } else {
                let is_killed = self.is_killed();
                actions.extend(self.stop.signal(self.generation, is_killed, &self.policy, now));
            }
        }

        if std::mem::take(&mut self.paused) {
            actions.push(Action::Resume);
        }
        actions.extend(self.stop.kill_if_due(now));
        actions
    }

    /// Removes a stopped container if it has auto-remove enabled.
    fn auto_remove_if_set(&mut self, now: Now) -> Vec<Action> {
        // `Prepared` means that the container was stopped before it could run.
        if !self.policy.auto_remove
            || !matches!(self.state, ContainerState::Exited | ContainerState::Rejected | ContainerState::Prepared)
        {
            return Vec::new();
        }
        self.desired_state = DesiredState::Remove { volumes: true, force: false };
        self.reconcile_idle(now)
    }
}
