use model::Health;

use super::*;

/// Returns a container in its second run, which does not listen yet.
fn restarted() -> Harness {
    let mut harness = Harness::running(policy(RestartCondition::Always));
    harness.exited(1);
    assert_eq!(harness.after(SECOND), [Action::Start { generation: 2 }]);
    assert!(harness.machine.await_listener(harness.now()));
    harness.started();
    harness
}

#[test]
fn task_is_starting_until_its_current_run_listens() {
    let mut harness = restarted();
    harness.step(Event::Listening { generation: 1 });
    assert_eq!((harness.machine.task_health(), harness.machine.health()), (Health::Starting, Health::None));
    harness.step(Event::Listening { generation: 2 });
    assert_eq!((harness.machine.task_health(), harness.machine.deadline()), (Health::None, None));
}

#[test]
fn task_that_never_listens_serves_after_the_timeout() {
    let mut harness = restarted();
    assert_eq!(harness.machine.deadline(), Some(harness.at + LISTEN_TIMEOUT));
    harness.after(LISTEN_TIMEOUT - SECOND);
    assert_eq!(harness.machine.task_health(), Health::Starting);
    assert_eq!(harness.after(SECOND), []);
    assert_eq!(harness.machine.task_health(), Health::None);
}

#[test]
fn task_with_required_ports_never_serves_before_it_listens() {
    let mut harness = restarted();
    harness.machine.require_listener();
    assert_eq!(harness.machine.deadline(), None);

    harness.after(LISTEN_TIMEOUT * 100);
    assert_eq!(harness.machine.task_health(), Health::Starting);

    harness.step(Event::Listening { generation: 2 });
    assert_eq!(harness.machine.task_health(), Health::None);
}

#[test]
fn wait_names_the_addresses_that_the_container_has_opened_instead() {
    let listens = ["127.0.0.1:80".parse().unwrap(), "[::]:8000".parse().unwrap()].into();
    assert_eq!(
        crate::task::listen_message(&[80, 443].into(), " or ", &listens),
        "waiting for the container to listen on 0.0.0.0:80 or 0.0.0.0:443; it listens on 127.0.0.1:80, [::]:8000"
    );
}

#[test]
fn failed_handshake_is_reported_until_the_run_serves() {
    let failed = |generation| Event::Unreachable { generation, message: "refused".into() };
    let mut harness = restarted();
    harness.machine.require_listener();

    harness.step(failed(1));
    assert_eq!(harness.machine.listen_diagnosis(), None);

    harness.step(failed(2));
    assert_eq!(harness.machine.listen_diagnosis(), Some("refused"));
    assert_eq!(harness.machine.task_health(), Health::Starting);

    harness.step(Event::Listening { generation: 2 });
    assert_eq!(harness.machine.listen_diagnosis(), None);
    assert_eq!(harness.machine.task_health(), Health::None);
}
