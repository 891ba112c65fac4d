use std::time::Duration;

use api::types::AuditEvent;
use model::{
    CanaryPhase, CertificateStatus, JobRun, RunState, RunStatus, Service, ServiceMode, Timestamp, UpdateState,
    UpdateStatus,
};

use super::*;
use crate::cluster::test_fixture::{NOW, cluster, node, node_id, pending_task, running_task, service};

fn titles(snapshot: &Snapshot) -> Vec<String> {
    overview(snapshot).problems.into_iter().map(|problem| problem.title).collect()
}

fn with_update(update: UpdateStatus) -> Snapshot {
    let mut snapshot = cluster();
    snapshot.state.put_service(Service { update: Some(update), ..service(1) });
    snapshot
}

#[test]
fn healthy_cluster_has_no_problems() {
    let view = overview(&cluster());
    assert!(view.problems.is_empty(), "{view:?}");
    assert_eq!((view.nodes, view.tasks, view.cpu.total), (Count { ok: 3, total: 3 }, Count { ok: 2, total: 2 }, 6.0));
}

#[test]
fn lost_manager_is_listed_before_its_effects() {
    let mut snapshot = cluster();
    let mut full = node(3);
    full.description.conditions.disk_pressure = true;
    snapshot.state.put_node(full);
    snapshot.state.put_node(Node { state: NodeState::Down, ..node(2) });
    snapshot.unreachable.insert(node_id(2));

    let expected =
        ["The quorum is at risk", "Node n2 is down", "Node n3 is low on disk space", "Service web1 is degraded"];
    assert_eq!(titles(&snapshot), expected);
    let view = overview(&snapshot);
    assert!(matches!(&view.problems[3].why.items[..], [item] if item.text.contains("its node is down")), "{view:?}");
    assert_eq!((view.managers, view.cpu.total), (Count { ok: 2, total: 3 }, 4.0));
}

#[test]
fn view_stays_small_when_thousands_of_tasks_fail() {
    let mut snapshot = cluster();
    for number in 1..=50 {
        snapshot.state.put_service(service(number));
        (1..=40).for_each(|slot| snapshot.state.put_task(pending_task(number, slot), Some("not enough memory".into())));
    }
    let view = overview(&snapshot);
    let why = &view.problems[0].why;
    assert_eq!((view.problems.len(), view.omitted_problems, why.items.len(), why.omitted), (20, 30, 3, 37));
    assert!(why.items[0].text.ends_with("not enough memory"), "{why:?}");
}

#[test]
fn route_whose_port_has_no_listener_is_reported_once_its_start_is_slow() {
    let mut snapshot = cluster();
    let mut task = running_task(1, 1);
    task.status.message = "waiting for the container to listen on 0.0.0.0:80".into();
    task.status.container.iter_mut().for_each(|container| container.health = model::Health::Starting);
    snapshot.state.put_task(task, None);
    assert!(titles(&snapshot).is_empty());

    snapshot.now = NOW.plus(Duration::from_secs(121));
    let view = overview(&snapshot);
    assert_eq!(view.problems.len(), 1);
    assert!(view.problems[0].why.items[0].text.contains("listen on 0.0.0.0:80"), "{view:?}");
}

#[test]
fn reports_updates_that_need_a_decision() {
    assert!(titles(&with_update(UpdateStatus::started(UpdateState::Updating, NOW))).is_empty());
    let paused = UpdateStatus::started(UpdateState::Paused, NOW);
    assert_eq!(titles(&with_update(paused.clone())), ["The rollout of web1 is paused"]);
    for phase in [CanaryPhase::Waiting, CanaryPhase::Inconclusive] {
        let update = UpdateStatus { canary: Some(Box::default()), ..paused.clone() }.with_canary_phase(phase, "");
        assert_eq!(titles(&with_update(update)), ["The canary of web1 is waiting for promotion"]);
    }
}

#[test]
fn reports_a_rollback_unless_a_user_requested_it() {
    let requested = UpdateStatus::started(UpdateState::RollbackCompleted, NOW);
    assert!(titles(&with_update(requested.clone())).is_empty());

    let mut snapshot = with_update(UpdateStatus { reason: Some("a task failed".into()), ..requested });
    assert_eq!(titles(&snapshot), ["The update of web1 failed and was rolled back"]);

    snapshot.state.push_event(AuditEvent {
        at: NOW.0 + 1,
        id: service(1).id.to_string(),
        actor: "ann".into(),
        ..AuditEvent::default()
    });
    assert!(titles(&snapshot).is_empty());
}

#[test]
fn maintenance_is_a_warning_that_hides_no_outage() {
    let mut snapshot = cluster();
    let mut web = Service { maintenance: Some(model::Maintenance::default()), ..service(1) };
    web.spec.routes.push(model::RouteSpec::named("a.test"));
    snapshot.state.put_service(web);
    assert_eq!(overview(&snapshot).services, Count { ok: 0, total: 1 });

    (1..=2).for_each(|slot| snapshot.state.put_task(pending_task(1, slot), Some("no node".into())));
    assert_eq!(titles(&snapshot), ["Service web1 is pending", "Service web1 is in maintenance"]);

    let alerts = explain::alerts::find(&snapshot);
    let keys = Vec::from_iter(alerts.iter().map(|alert| (alert.key.as_str(), alert.is_critical)));
    assert_eq!(keys, [("service/web1", true), ("service/maintenance:web1", false)]);
    assert!(!explain::alerts::may_persist(&snapshot, &alerts[1]));
}

#[test]
fn reports_a_failed_run_until_another_succeeds() {
    let mut snapshot = cluster();
    let mut job = service(2);
    job.spec.mode = ServiceMode::GlobalJob;
    job.spec.schedule = Some(model::Schedule::new("@hourly"));
    for (state, expected) in [(RunState::Failed, vec!["The last run of web2 failed"]), (RunState::Succeeded, vec![])] {
        job.runs.history.push(JobRun { status: RunStatus::new(state, ""), ..JobRun::default() });
        snapshot.state.put_service(job.clone());
        assert_eq!(titles(&snapshot), expected);
    }
}

#[test]
fn reports_a_skipped_run_until_the_earlier_one_ends() {
    let mut snapshot = cluster();
    let mut job = service(2);
    job.spec.mode = ServiceMode::GlobalJob;
    job.spec.schedule = Some(model::Schedule::new("@hourly"));
    job.runs.skipped.last = NOW;

    let skipped = "The last run of web2 was skipped: an earlier one has not ended";
    for (state, expected) in [(RunState::Running, vec![skipped]), (RunState::Succeeded, vec![])] {
        job.runs.history = vec![JobRun { status: RunStatus::new(state, ""), ..JobRun::default() }];
        snapshot.state.put_service(job.clone());
        assert_eq!(titles(&snapshot), expected);
    }
}

#[test]
fn reports_certificates_that_will_not_be_renewed_in_time() {
    let days = |days: u64| NOW.plus(Duration::from_secs(days * 24 * 3600));
    let never = Timestamp::NEVER;
    for (expires_at, next_attempt, error, expected) in [
        (days(60), never, "", None),
        (days(6), days(4), "", None),
        (days(6), never, "", Some("expires in 6 days")),
        (days(6), days(1), "rate limited", Some("was not renewed and expires in 6 days")),
        (NOW, never, "", Some("has expired")),
        (never, days(1), "no such host", Some("is missing")),
    ] {
        let status = CertificateStatus { expires_at, next_attempt, error: error.into(), ..Default::default() };
        let title = findings::rules::certificate("a.com", &status, NOW).map(|finding| finding.title);
        assert_eq!(title, expected.map(|what| format!("The certificate for a.com {what}")));
    }
}
