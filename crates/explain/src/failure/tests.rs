use api::control::ReleaseSummary;
use api::types::ReleaseStatus;
use model::{
    ErrorText, Meta, NodeId, Release, ServiceId, ServiceSpec, StackMember, TaskState, Timestamp, UpdateState,
    UpdateStatus,
};

use super::*;
use crate::test_fixture::task;

fn member(number: u128, stack: &str, key: &str) -> Service {
    let member = Some(StackMember { stack: stack.into(), key: key.into() });
    let kind = model::ServiceKind::Swarm(Default::default());
    let spec = ServiceSpec { name: format!("{stack}_{key}"), stack: member, kind, ..ServiceSpec::default() };
    Service::new(ServiceId::from_random(number), Meta::default(), spec, false)
}

/// Returns the stack `shop` after a rollback for `reason`, and `bank`. Each `web` has an ended task: 1 and 3.
fn rolled_back(reason: &str) -> Snapshot {
    let started = UpdateStatus::started(UpdateState::RollbackCompleted, Timestamp(1));
    let update = Some(UpdateStatus { reason: Some(ErrorText::public(reason)), ..started });

    let mut snapshot = Snapshot::default();
    snapshot.state.put_service(Service { update: update.clone(), ..member(1, "shop", "web") });
    snapshot.state.put_service(Service { update, ..member(2, "shop", "worker") });
    snapshot.state.put_service(member(3, "bank", "web"));
    for number in [1, 3] {
        let ended = task(number, 1, Some(NodeId::from_random(1)));
        let service = ServiceId::from_random(number);
        snapshot.state.put_task(Task { service, desired: TaskState::Shutdown, ..ended }, None);
    }
    snapshot
}

fn report_of(snapshot: &Snapshot, name: &str) -> Option<FailureReport> {
    FailureReport::of_service(snapshot, snapshot.find_service(name).unwrap())
}

#[test]
fn only_the_service_that_has_failed_gets_the_report() {
    let id = TaskId::from_random(1);
    let snapshot =
        rolled_back(&format!("service shop_web failed: failure or early termination of task {id}: it broke"));
    assert_eq!(report_of(&snapshot, "shop_worker"), None);

    let report = report_of(&snapshot, "shop_web").unwrap();
    assert_eq!(report.cause, "service shop_web failed: it broke");
    assert_eq!(report.task, Some(id));
}

#[test]
fn failed_release_has_one_cause_until_a_user_changes_the_stack() {
    let mut snapshot = rolled_back("service shop_web failed: it broke");
    let titles = |snapshot: &Snapshot| {
        let found = snapshot.services().filter_map(|service| crate::findings::rules::rollback(snapshot, service));
        Vec::from_iter(found.filter(|finding| !finding.is_side_effect(snapshot)).map(|finding| finding.title))
    };
    assert_eq!(titles(&snapshot), ["The update of shop_web failed and was rolled back"]);

    let id = ServiceId::from_random(2).to_string();
    snapshot.state.push_event(api::types::AuditEvent { at: 2, id, actor: "admin".into(), ..Default::default() });
    assert_eq!(titles(&snapshot), [""; 0]);
}

#[test]
fn quoted_text_cannot_select_the_log_of_another_stack() {
    let foreign = TaskId::from_random(3);
    for name in ["shop_web", "bank_web"] {
        let failure = format!("service {name} failed: its health check fails: {foreign}");
        assert_eq!(FailureReport::of_release(&rolled_back(&failure), "shop", &failure).unwrap().task, None);
    }
}

#[test]
fn plain_words_have_no_task_ids_except_in_commands() {
    let id = TaskId::from_random(1);
    for (stored, expected) in [
        (format!("update paused due to failure or early termination of task {id}: no"), "update paused: no".into()),
        (format!("it exited with code 1 (retried as task {id})"), "it exited with code 1".into()),
        (format!("task db.1.{id} runs: `orca stop db.1.{id}`"), format!("task db.1 runs: `orca stop db.1.{id}`")),
    ] {
        assert_eq!(plain(&stored), expected);
    }
}

#[test]
fn redacted_output_of_a_health_check_is_left_out() {
    let split = |output: &str| wording::split_health_check(&format!("its health check fails: {output}"));
    assert_eq!(split("refused"), ("its health check fails".into(), Some("refused".into())));
    assert_eq!(split(model::REDACTED).1, None);
}

#[test]
fn log_lines_are_short_and_have_no_control_characters() {
    assert_eq!(wording::readable_line("10%\r\x1b[1;31mdone\x1b[0m\x07\r\n"), "done?");
    assert_eq!(wording::readable_line(&"é".repeat(9999)).chars().count(), 303);
}

#[test]
fn shortened_report_keeps_both_ends_of_the_log_and_the_command() {
    let mut report = report_of(&rolled_back("it broke"), "shop_web").unwrap();
    report.output.log = (1..=20).map(|number| number.to_string()).collect();
    report.select_daemon(&["--context".into(), "my prod".into()]);
    report.shorten(|text| text.lines().count() <= 11);

    assert_eq!(report.output.log, ["1", "2", "...", "19", "20"]);
    assert!(report.to_string().ends_with("`orca --context 'my prod' stack history shop`."), "{report}");
}

#[test]
fn history_names_what_stays_and_the_way_out() {
    let release = |number, status: ReleaseStatus| ReleaseSummary {
        stack: "shop".into(),
        number,
        status: status.into(),
        kept: vec!["shop_db".into()],
        ..ReleaseSummary::default()
    };
    let mut report = report_of(&rolled_back("it broke"), "shop_web").unwrap();
    report.add_history(&[release(2, ReleaseStatus::Succeeded), release(3, ReleaseStatus::Paused)]);

    assert_eq!(report.next_command, "orca stack rollback shop 2");
    assert!(report.notes[0].contains("service shop_db stays"), "{report}");
}

#[test]
fn access_rule_of_the_failed_release_is_reported_as_not_in_force() {
    let mut open = member(1, "shop", "web");
    open.spec.routes.push("a.test:80".parse().unwrap());
    let mut protected = open.spec.clone();
    protected.routes[0].allow.push("10.0.0.0/8".parse().unwrap());

    let mut snapshot = rolled_back("it broke");
    let mut report = report_of(&snapshot, "shop_web").unwrap();
    snapshot.state.put_service(open);
    let failed = Release { stack: "shop".into(), services: vec![protected], ..Release::default() };
    report.add_rules_not_in_force(&snapshot, &failed);

    assert_eq!(report.notes, ["The new access rules of route a.test are not in force."]);
}
