//! The health of a container, as its node reports it. Pure.

use api::types::{ContainerPhase, ContainerStatus, Health as Check};
use docker_types::convert::summary;

use crate::health::Health;

/// The exit code after SIGTERM, which is how a container is normally stopped.
const TERMINATED: i32 = 143;

/// Returns the health of a container, and a word or two that describe its state.
pub fn container_health(status: &ContainerStatus) -> (Health, String) {
    let state = summary::state(status).to_owned();
    match (status.phase(), status.health()) {
        (ContainerPhase::Exited, _) => {
            let code = status.exit_code.unwrap_or(0);
            let health = if matches!(code, 0 | TERMINATED) { Health::Stopped } else { Health::Degraded };
            (health, format!("{state} ({code})"))
        }
        (ContainerPhase::Dead | ContainerPhase::Restarting, _) => (Health::Failing, state),
        (ContainerPhase::Created | ContainerPhase::Paused | ContainerPhase::Removing, _) => (Health::Stopped, state),
        (ContainerPhase::Running, Check::None) => (Health::Healthy, state),
        (ContainerPhase::Running, Check::Healthy) => (Health::Healthy, "healthy".into()),
        (ContainerPhase::Running, Check::Starting) => (Health::Starting, "starting".into()),
        (ContainerPhase::Running, Check::Unready) => (Health::Failing, "unready".into()),
        (ContainerPhase::Running, Check::Unhealthy) => (Health::Failing, "unhealthy".into()),
    }
}
