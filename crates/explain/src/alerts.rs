//! Turns findings into alerts, so that one cause is one alert. Pure.

use std::collections::BTreeSet;

use model::{
    Alert, AlertKind, Availability, BackupOperation, BackupOwner, Node, NodeId, NodeState, Service, Task, TaskState,
};

use crate::failure::FailureReport;
use crate::findings::{self, Finding, Severity, Target, rules};
use crate::health::{ServiceHealth, task_health};
use crate::names::list;
use crate::protection::{backups, standbys};
use crate::snapshot::Snapshot;

/// The most bytes of an alert's text that the report on a failed release takes, unless its log is already short.
const REPORT_MAX: usize = 1400;

/// Returns the current problems. Of those with the same key, the most urgent comes first.
pub fn find(snapshot: &Snapshot) -> Vec<Alert> {
    let mut found = findings::all(snapshot);
    found.retain(|finding| finding.severity != Severity::Info && !is_part_of_node_alert(snapshot, finding));

    let unreachable = snapshot.unreachable.iter().filter_map(|id| snapshot.node(*id));
    found.extend(unreachable.filter(|node| !is_lost(node)).map(|node| Finding {
        kind: AlertKind::Node,
        severity: rules::quorum(snapshot).map_or(Severity::Warning, |quorum| quorum.severity),
        target: Target::Node(node),
        title: format!("Manager {} is unreachable", node.name()),
        notes: Vec::new(),
    }));
    found.iter().map(|finding| describe(snapshot, finding)).collect()
}

/// Returns whether the problem of an earlier alert may persist behind another one, even if [`find`] omits it.
pub fn may_persist(snapshot: &Snapshot, alert: &Alert) -> bool {
    if let Some(id) = alert.node_id() {
        let is_silent = |node: &Node| node.state != NodeState::Ready && node.spec.availability != Availability::Drain;
        return snapshot.node(id).is_some_and(is_silent);
    }

    if let Some(name) = alert.key.strip_prefix("backup/target:") {
        return backups::failing_targets(snapshot).contains_key(name);
    }
    if let Some(id) = alert.key.strip_prefix("backup/").and_then(|id| id.parse::<model::RepositoryId>().ok()) {
        let has_failed = |it: &model::BackupRepository| !it.failures.iter().all(backups::reports_old_versions);
        return snapshot.repositories().any(|it| it.id == id && (has_failed(it) || it.is_overdue(snapshot.now)));
    }
    if let Some(id) = alert.key.strip_prefix("standby/waiting:").and_then(|id| id.parse::<model::StandbyId>().ok()) {
        return snapshot.standbys().any(|it| it.id == id && !it.waiting.is_empty());
    }
    if let Some(id) = alert.key.strip_prefix("standby/").and_then(|id| id.parse::<model::StandbyId>().ok()) {
        return snapshot.standbys().any(|it| it.id == id && standbys::fault(snapshot, it).is_some());
    }

    if alert.key.starts_with("service/maintenance:") {
        return false;
    }

    let service = snapshot.find_service(&alert.service).filter(|_| alert.kind == AlertKind::Service);
    service.is_some_and(|service| ServiceHealth::new(snapshot, service).health.needs_attention())
}

/// Returns the report on the failed release that `alert` is about, if the alert's own service has caused it.
pub fn failure_of(snapshot: &Snapshot, alert: &Alert) -> Option<FailureReport> {
    let is_about_service = matches!(alert.kind, AlertKind::Release | AlertKind::Service) && alert.node_id().is_none();
    FailureReport::of_service(snapshot, snapshot.find_service(&alert.service).filter(|_| is_about_service)?)
}

/// Puts `report` before the text of `alert`, because a long text is truncated.
pub fn add_failure(alert: &mut Alert, mut report: FailureReport) {
    report.shorten(|text| text.len() <= REPORT_MAX);
    alert.text = format!("{report}\n\n{}", alert.text);
}

fn is_lost(node: &Node) -> bool {
    node.state == NodeState::Down && node.spec.availability != Availability::Drain
}

fn is_part_of_node_alert(snapshot: &Snapshot, finding: &Finding<'_>) -> bool {
    let is_on_lost = |id: NodeId| snapshot.node(id).is_some_and(is_lost);
    match finding.target {
        Target::Quorum => true,
        Target::Storage(name) => snapshot.backup_targets.get(name).and_then(|it| it.node).is_some_and(is_on_lost),
        // An operator who reads that a node is down expects an automatic failover to happen.
        Target::Standby(it) if !it.waiting.is_empty() => !it.settings.is_automatic && is_on_lost(it.source),
        Target::Standby(it) => {
            is_on_lost(it.source) || it.standby_node().is_some_and(is_on_lost) && !it.is_stale(snapshot.now)
        }
        Target::Repository(it) => {
            it.owner != BackupOwner::Cluster
                && is_on_lost(it.node)
                && it.failures.iter().all(|failure| failure.operation == BackupOperation::Backup)
                && it.backups.iter().all(|backup| !backup.is_damaged)
        }
        Target::Service(service) => finding.kind == AlertKind::Service && only_misses_lost_nodes(snapshot, service),
        _ => false,
    }
}

/// Returns whether each troubled task is on a lost node, or replaces such a task and finds no other node.
fn only_misses_lost_nodes(snapshot: &Snapshot, service: &Service) -> bool {
    let is_stranded = |task: &Task| {
        let placed = snapshot.tasks_in_slot(task).filter(|it| it.node.is_some()).max_by_key(|it| it.meta.created_at);
        snapshot.node_of(task).or_else(|| snapshot.node_of(placed?)).is_some_and(is_lost)
    };

    let is_troubled = |task: &&Task| task.is_live() && task_health(snapshot, task).0.needs_attention();
    let mut troubled = snapshot.tasks_of(service.id).filter(is_troubled).peekable();
    service.quarantine.is_none() && troubled.peek().is_some() && troubled.all(is_stranded)
}

/// Returns the object in an alert's key. Each release is its own, so that one failure does not hide the next.
fn object_of(finding: &Finding<'_>) -> String {
    let id = finding.target.id();
    match finding.target {
        Target::Service(Service { update: Some(update), .. }) if finding.kind == AlertKind::Release => {
            format!("{id}:{}", update.started_at.0)
        }
        Target::Maintenance(_) => format!("maintenance:{id}"),
        Target::Standby(standby) if !standby.waiting.is_empty() => format!("waiting:{id}"),
        _ => id,
    }
}

fn describe(snapshot: &Snapshot, finding: &Finding<'_>) -> Alert {
    let text = finding.explain(snapshot).to_string().trim_end().to_owned();
    let mut alert = Alert::new(finding.kind, &object_of(finding), finding.title.clone(), text);
    alert.is_critical = finding.severity == Severity::Critical;

    let node = match finding.target {
        Target::Quorum | Target::RootCa | Target::Certificate(_) => None,
        Target::Storage(_) | Target::Hold(_) | Target::OldVersions(_) | Target::BackupLimit => None,
        Target::ClusterState => None,
        // Volumes change nodes, so their keys contain none.
        Target::Repository(repository) | Target::Replacement(repository) | Target::Schedule(repository) => {
            alert.node.clone_from(&repository.hostname);
            alert.stack = repository.stack.clone().unwrap_or_default();
            alert.service = repository.services.first().cloned().unwrap_or_default();
            None
        }
        Target::Standby(standby) | Target::Failover(standby) => {
            alert.node = snapshot.node(standby.source).map(Node::name).unwrap_or_default();
            alert.service = standby.services.first().cloned().unwrap_or_default();
            let stack = |name: &String| snapshot.find_service(name).and_then(|it| it.spec.owning_stack());
            let stacks = BTreeSet::from_iter(standby.services.iter().map(stack));
            alert.stack = stacks.first().copied().flatten().filter(|_| stacks.len() == 1).unwrap_or_default().into();
            None
        }
        Target::Node(node) => Some(node),
        Target::Service(service) | Target::Maintenance(service) | Target::Uncovered(service) => {
            alert.stack = service.spec.owning_stack().unwrap_or_default().into();
            alert.service.clone_from(&service.spec.name);
            alert.text += &describe_commits(snapshot, &alert.stack);
            service.spec.placement.node.and_then(|id| snapshot.node(id))
        }
    };

    let Some(node) = node else { return alert };
    if finding.kind == AlertKind::Node {
        // They come first, because a long text is truncated.
        alert.text.insert_str(0, &consequences(snapshot, node));
    }
    alert.on_node(node)
}

/// Names the commits of a stack's releases, each after a line break.
fn describe_commits(snapshot: &Snapshot, stack: &str) -> String {
    let Some(stack) = snapshot.stacks.get(stack) else { return String::new() };
    let running = stack.source.as_ref().filter(|_| stack.source != stack.failed_source);
    let commits = [("The failed release has", stack.failed_source.as_ref()), ("The stack runs", running)];
    let describe = |(label, source): (&str, Option<&model::ReleaseSource>)| {
        source.map(|source| format!("\n{label} commit {}: {}", source.short(), source.subject))
    };
    commits.into_iter().filter_map(describe).collect()
}

/// Describes what the loss of `node` means for its services and the quorum, in complete lines.
fn consequences(snapshot: &Snapshot, node: &Node) -> String {
    let was_running = |task: &&Task| !task.status.state.is_terminal() || task.status.state == TaskState::Orphaned;
    let services = BTreeSet::from_iter(snapshot.tasks_on(node.id).filter(was_running).map(|task| task.service));

    let mut impaired = BTreeSet::new();
    let mut others = BTreeSet::new();
    for service in services.into_iter().filter_map(|id| snapshot.service(id)) {
        let ServiceHealth { running, desired, health, .. } = ServiceHealth::new(snapshot, service);
        let names = if health.needs_attention() { &mut impaired } else { &mut others };
        names.insert(format!("{} ({running}/{desired})", service.spec.name));
    }

    let targets = snapshot.backup_targets.values().filter(|it| it.node == Some(node.id)).map(|it| it.name.clone());
    let mut text = String::new();
    for (label, names) in [
        ("Services below their replicas", impaired),
        ("Services that still work", others),
        ("Backup targets that are unreachable", targets.collect()),
    ] {
        if !names.is_empty() {
            text += &format!("{label}: {}.\n", list(names));
        }
    }
    if let Some(quorum) = rules::quorum(snapshot).filter(|_| snapshot.unreachable.contains(&node.id)) {
        text += &format!("{}. {}\n", quorum.title, quorum.notes.join(" "));
    }
    text
}

#[cfg(test)]
mod tests {
    use model::{
        Meta, NodeId, RaftMember, ServiceId, ServiceMode, ServiceSpec, StackMember, Timestamp, UpdateState,
        UpdateStatus,
    };

    use super::*;
    use crate::test_fixture::{node, task};

    const LOST: NodeId = NodeId::from_random(2);

    /// Returns three managers, of which `n2` is down with the only task of `web`.
    fn cluster() -> Snapshot {
        let mut snapshot = Snapshot { unreachable: [LOST].into(), ..Snapshot::default() };
        for number in 1..=3u64 {
            snapshot.state.put_node(Node {
                manager: Some(RaftMember { raft: number, address: String::new() }),
                state: if number == 2 { NodeState::Down } else { NodeState::Ready },
                ..node(number.into(), &format!("n{number}"))
            });
        }

        let spec =
            ServiceSpec { name: "web".into(), mode: ServiceMode::Replicated { replicas: 1 }, ..Default::default() };
        snapshot.state.put_service(Service::new(ServiceId::from_random(1), Meta::default(), spec, false));
        snapshot.state.put_task(task(1, 1, Some(LOST)), None);
        snapshot
    }

    fn kinds(snapshot: &Snapshot) -> Vec<AlertKind> {
        find(snapshot).iter().map(|alert| alert.kind).collect()
    }

    #[test]
    fn lost_manager_is_one_alert_that_names_its_effects() {
        assert_eq!(kinds(&cluster()), [AlertKind::Node]);

        let text = find(&cluster()).remove(0).text;
        assert!(text.starts_with("Services below their replicas: web (0/1).\nThe quorum is at risk."), "{text}");
    }

    #[test]
    fn replacement_gets_its_own_alert_only_if_it_fails_on_another_node() {
        let mut snapshot = cluster();
        let mut next = task(2, 1, None);
        next.meta.created_at = Timestamp(5);
        next.status.state = TaskState::Pending;
        snapshot.state.put_task(next.clone(), Some("no node fits".into()));
        assert_eq!(kinds(&snapshot), [AlertKind::Node]);

        next.node = Some(NodeId::from_random(1));
        next.status.state = TaskState::Failed;
        snapshot.state.put_task(next, None);
        assert_eq!(kinds(&snapshot), [AlertKind::Node, AlertKind::Service]);
    }

    #[test]
    fn losing_a_node_resolves_no_earlier_alert() {
        let alert = |kind| Alert::new(kind, "", String::new(), String::new());
        assert!(may_persist(&cluster(), &Alert { service: "web".into(), ..alert(AlertKind::Service) }));
        assert!(may_persist(&cluster(), &alert(AlertKind::Disk).on_node(&node(2, "n2"))));
        assert!(!may_persist(&cluster(), &alert(AlertKind::Disk).on_node(&node(1, "n1"))));
    }

    #[test]
    fn each_failed_release_is_its_own_alert() {
        let key = |started_at| {
            let mut snapshot = cluster();
            let mut service = snapshot.find_service("web").unwrap().clone();
            service.update = Some(UpdateStatus::started(UpdateState::Paused, Timestamp(started_at)));
            snapshot.state.put_service(service);
            find(&snapshot).into_iter().find(|alert| alert.kind == AlertKind::Release).unwrap().key
        };
        assert_ne!(key(1), key(2));
    }

    /// Returns the only alert about `web`, whose release has failed and which has no tasks.
    fn alert_after_failure(state: UpdateState, mode: ServiceMode, retiring: bool) -> Alert {
        let stack = Some(StackMember { stack: "shop".into(), key: "web".into() });
        let spec = ServiceSpec { name: "web".into(), mode, stack, ..Default::default() };
        let mut service = Service::new(ServiceId::from_random(1), Meta::default(), spec, false);
        service.retiring = retiring;
        service.update =
            Some(UpdateStatus { reason: Some("it crashed".into()), ..UpdateStatus::started(state, Timestamp(1)) });

        let mut snapshot = Snapshot { now: Timestamp(2), ..Snapshot::default() };
        snapshot.state.put_service(service);
        assert_eq!(kinds(&snapshot), [AlertKind::Release]);
        find(&snapshot).remove(0)
    }

    #[test]
    fn everything_that_a_rollback_leaves_is_a_release_alert_and_no_outage() {
        for (state, mode, retiring) in [
            (UpdateState::RollbackCompleted, ServiceMode::default(), false),
            (UpdateState::Paused, ServiceMode::Replicated { replicas: 0 }, true),
            (UpdateState::Paused, ServiceMode::GlobalJob, false),
        ] {
            let alert = alert_after_failure(state, mode, retiring);
            assert!(!alert.is_critical, "{alert:?}");
            assert!(alert.text.contains("it crashed"), "{alert:?}");
        }
    }

    #[test]
    fn missing_volume_driver_is_named_in_an_alert() {
        let mut host = Node { state: NodeState::Ready, ..node(1, "n1") };
        host.description.missing_volume_plugins.insert("san".into());
        let mut snapshot = Snapshot::default();
        snapshot.state.put_node(host);

        assert_eq!(kinds(&snapshot), [AlertKind::Condition]);
        assert!(find(&snapshot)[0].text.contains("driver san does not respond"));
    }
}
