//! Derives Docker events from the state transitions of a container. Pure.

use model::Health;

use crate::task::{ContainerState, Exit, StateMachine};

/// The parts of a container's state that events depend on, captured before or after a transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateSnapshot {
    starting: bool,
    running: bool,
    paused: bool,
    stopped: bool,
    restarting: bool,
    killed: bool,
    health: Health,
    exit: Option<Exit>,
}

/// An event action and its attributes.
pub type EventAction = (String, Vec<(&'static str, String)>);

impl StateSnapshot {
    /// Captures the current state of `machine`.
    pub fn capture(machine: &StateMachine) -> Self {
        Self {
            starting: machine.state() == ContainerState::Starting,
            running: matches!(machine.state(), ContainerState::Running { .. }),
            paused: machine.is_paused(),
            stopped: machine.is_stopped(),
            restarting: machine.is_restarting(),
            killed: machine.is_killed() || machine.is_user_signaled(),
            health: machine.health(),
            exit: machine.last_exit(),
        }
    }
}

/// Returns the events for the transition from `before` to `after`, in Docker's order.
pub fn events_between(before: StateSnapshot, after: StateSnapshot) -> Vec<EventAction> {
    let mut found: Vec<EventAction> = Vec::new();
    let mut plain = |action: &str| found.push((action.to_owned(), Vec::new()));
    if before.running && after.running {
        match (before.paused, after.paused) {
            (false, true) => plain("pause"),
            (true, false) => plain("unpause"),
            _ => {}
        }
        if let Some(health) = health_status_name(after.health).filter(|_| before.health != after.health) {
            plain(&format!("health_status: {health}"));
        }
    }

    // A failed start does not emit `die`, because the container never ran.
    if let Some(exit) = after.exit.filter(|exit| after.exit != before.exit && exit.started_at.is_set()) {
        if exit.oom_killed {
            plain("oom");
        }
        let seconds = exit.finished_at.since(exit.started_at).as_secs();
        found.push(("die".into(), vec![("exitCode", exit.code.to_string()), ("execDuration", seconds.to_string())]));
        if (after.stopped || before.running && before.restarting) && !before.killed {
            found.push(("stop".into(), Vec::new()));
        }
    }

    if before.starting && after.running {
        found.push(("start".into(), Vec::new()));
    }
    found
}

fn health_status_name(health: Health) -> Option<&'static str> {
    match health {
        Health::Healthy => Some("healthy"),
        Health::Unhealthy => Some("unhealthy"),
        Health::Unready => Some("unready"),
        Health::None | Health::Starting => None,
    }
}

#[cfg(test)]
mod tests {
    use model::Timestamp;

    use super::*;

    const IDLE: StateSnapshot = StateSnapshot {
        starting: false,
        running: false,
        paused: false,
        stopped: false,
        restarting: false,
        killed: false,
        health: Health::None,
        exit: None,
    };
    const RUNNING: StateSnapshot = StateSnapshot { running: true, ..IDLE };

    fn actions(before: StateSnapshot, after: StateSnapshot) -> Vec<String> {
        events_between(before, after).into_iter().map(|(action, _)| action).collect()
    }

    fn exit(code: i32, oom_killed: bool) -> Option<Exit> {
        Some(Exit { code, oom_killed, started_at: Timestamp(1), finished_at: Timestamp(3_000_000_001) })
    }

    #[test]
    fn transitions_emit_docker_events() {
        assert_eq!(actions(StateSnapshot { starting: true, ..IDLE }, RUNNING), ["start"]);
        assert!(actions(IDLE, RUNNING).is_empty(), "recovering a running container emits no event");
        let paused = StateSnapshot { paused: true, ..RUNNING };
        assert_eq!(actions(RUNNING, paused), ["pause"]);
        assert_eq!(actions(paused, RUNNING), ["unpause"]);
        assert_eq!(
            actions(RUNNING, StateSnapshot { health: Health::Unhealthy, ..RUNNING }),
            ["health_status: unhealthy"]
        );
        assert_eq!(actions(RUNNING, StateSnapshot { exit: exit(137, true), ..IDLE }), ["oom", "die"]);

        let stopped = StateSnapshot { stopped: true, ..RUNNING };
        let ended = StateSnapshot { stopped: true, exit: exit(0, false), ..IDLE };
        assert_eq!(actions(stopped, ended), ["die", "stop"]);
        assert_eq!(actions(StateSnapshot { killed: true, ..stopped }, ended), ["die"], "a kill emits no stop event");
        assert_eq!(
            actions(StateSnapshot { restarting: true, ..RUNNING }, StateSnapshot { stopped: false, ..ended }),
            ["die", "stop"]
        );

        let died = events_between(RUNNING, StateSnapshot { exit: exit(7, false), ..IDLE });
        assert_eq!(died[0].1, [("exitCode", "7".to_owned()), ("execDuration", "3".to_owned())]);
        let never = Exit { started_at: Timestamp::NEVER, ..Exit::default() };
        assert!(
            actions(StateSnapshot { starting: true, ..IDLE }, StateSnapshot { exit: Some(never), ..IDLE }).is_empty()
        );
    }
}
