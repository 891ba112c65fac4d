//! Bugs in canary releases.

use manager::state::{Command, State};
use model::{CanaryPhase, Service, TaskState};

/// A bug that [`super::Mutant::Canary`] injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A stable task is replaced with the new version before its promotion.
    ReplacesWithNewVersion,
    /// The stable tasks stop during a canary release.
    StopsStableTasks,
    /// A canary with too little traffic is promoted.
    PromotesWithoutTraffic,
    /// A canary that serves errors is promoted.
    IgnoresErrors,
    /// A canary is promoted after its first step.
    SkipsSteps,
}

impl Bug {
    pub(super) fn break_plan(self, state: &State, commands: &mut Vec<Command>) {
        let Some(service) = state.services.values().find(|service| service.is_in_canary()) else { return };
        let is_verdict = |command: &Command| match (self, command) {
            (Self::PromotesWithoutTraffic, Command::SetUpdate { status, .. }) => status.state.is_paused(),
            (Self::SkipsSteps, Command::SetUpdate { status, .. }) => {
                status.canary.as_ref().is_some_and(|it| it.is_growing)
            }
            (Self::IgnoresErrors, Command::RollbackService { .. }) => true,
            _ => false,
        };

        match self {
            Self::ReplacesWithNewVersion => commands.iter_mut().for_each(|command| match command {
                Command::CreateTask { task, .. } if task.service == service.id => {
                    task.spec_version = service.spec_version
                }
                _ => {}
            }),
            Self::StopsStableTasks => {
                super::stop_first(
                    state.tasks_of(service.id).filter(|it| !it.is_canary()),
                    TaskState::Shutdown,
                    commands,
                );
            }
            _ if commands.iter().any(is_verdict) => *commands = Vec::from_iter(promotion(service)),
            _ => {}
        }
    }
}

fn promotion(service: &Service) -> Option<Command> {
    let status = service.update.clone()?.with_canary_phase(CanaryPhase::Promoted, "");
    Some(Command::SetUpdate { service: service.id, status, expected_version: service.meta.version })
}
