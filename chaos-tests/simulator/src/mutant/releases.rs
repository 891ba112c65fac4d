//! Bugs that break the release rules, one for each of their invariants.

use manager::state::{Command, State, Verdict};
use model::Assignments;

/// A bug that [`super::Mutant::Release`] injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// The tasks of every revision get the requests of all routes.
    SharesRoutes,
    /// An automatic rollback leaves out the services that have not failed.
    RollsBackOneService,
    /// A node never finds a changed file.
    OverlooksChangedFiles,
    /// A release that has failed is reported as a success.
    HidesFailure,
    /// A service takes over a route before it has succeeded.
    TakesOverEarly,
    /// A new task does not know the node that has its slot's anonymous volume.
    ForgetsHome,
}

impl Bug {
    pub(super) fn break_plan(self, state: &State, commands: &mut Vec<Command>) {
        for command in commands.iter_mut().filter(|_| self == Self::ForgetsHome) {
            if let Command::CreateTask { task, .. } = command {
                task.home = None;
            }
        }

        // The rest of the plan builds on the true verdict.
        if let Some(index) = commands.iter_mut().position(|command| self.break_verdict(state, command)) {
            commands.truncate(index + 1);
        }
    }

    /// Returns whether it has changed `command`.
    fn break_verdict(self, state: &State, command: &mut Command) -> bool {
        let Command::SettleRelease { stack, verdict, .. } = command else { return false };
        match (self, verdict) {
            (Self::RollsBackOneService, Verdict::RollBack { failure, kept, .. }) => {
                let failure = failure.to_string();
                kept.extend(
                    state.services_of_stack(stack).filter(|it| !failure.contains(&it.spec.name)).map(|it| it.id),
                );
            }
            (Self::HidesFailure, verdict @ (Verdict::Failing(_) | Verdict::Paused(_))) => *verdict = Verdict::Succeeded,
            _ => return false,
        }
        true
    }

    pub(super) fn break_state(self, state: &mut State) {
        if self != Self::TakesOverEarly {
            return;
        }

        let before = state.clone();
        for taker in before.services.values().filter(|it| !it.yielded.routes.is_empty()) {
            for id in before.services.keys() {
                let Some(service) = state.services.get_mut(id) else { continue };
                service.yielded.routes = if *id == taker.id { Vec::new() } else { taker.yielded.routes.clone() };
            }
        }
    }

    pub(super) fn break_endpoints(self, assigned: &mut Assignments) {
        if self == Self::SharesRoutes {
            assigned.endpoints.values_mut().for_each(|endpoint| endpoint.revisions.clear());
        }
    }
}
