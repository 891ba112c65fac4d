//! The rules that decide what needs attention, and how urgently. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::ProxyFailure;
use docker_types::convert::human;
use model::{AlertKind, Availability, CertificateSource, CertificateStatus, Node, NodeState, Service, Timestamp};

use super::Severity::{Critical, Info, Warning};
use super::{Finding, Target};
use crate::conflicts::port_conflicts;
use crate::health::{
    Health, ServiceHealth, awaits_promotion, has_failed_run, is_job_of_failed_release, is_left_by_failed_release,
};
use crate::node_health::is_draining;
use crate::snapshot::Snapshot;
use crate::why::routes::describe_maintenance;

/// How long before its expiry a certificate is reported, unless it will be renewed in time.
const EXPIRY_WARNING: Duration = Duration::from_secs(21 * 24 * 3600);
/// How long an automatic rollback is reported, unless a user changes the service.
const ROLLBACK_WARNING: Duration = Duration::from_secs(24 * 3600);

/// Reports unreachable managers, and a pair of managers, which fails more often than a single one.
pub fn quorum(snapshot: &Snapshot) -> Option<Finding<'static>> {
    let total = snapshot.nodes().filter(|node| node.manager.is_some()).count();
    let mut missing: Vec<String> =
        snapshot.unreachable.iter().filter_map(|id| snapshot.node(*id)).map(Node::name).collect();
    missing.sort();
    let reachable = total.saturating_sub(missing.len());
    let needed = total / 2 + 1;
    let repair = format!("Start, unlock or reconnect {}.", missing.join(" and "));
    let (severity, title, advice) = match missing.len() {
        0 if total == 2 => {
            (Info, "Two managers cannot tolerate a failure", "Add a third with `orca node promote NODE`.".into())
        }
        0 => return None,
        _ if reachable <= needed => (Critical, "The quorum is at risk", repair),
        1 => (Warning, "A manager is unreachable", repair),
        _ => (Warning, "Several managers are unreachable", repair),
    };

    let count =
        format!("{reachable} of {total} managers can be reached, and {needed} are needed to change the cluster.");
    Some(Finding {
        kind: AlertKind::Quorum,
        severity,
        target: Target::Quorum,
        title: title.into(),
        notes: vec![count, advice],
    })
}

/// Reports a node that is down, has a condition, or reports an error.
pub fn node<'a>(snapshot: &Snapshot, node: &'a Node) -> Option<Finding<'a>> {
    let conditions = snapshot.conditions(node);
    let mut notes = Vec::from_iter(ProxyFailure::of(node).map(|it| format!("Its proxy has failed: {}.", it.reason)));
    if snapshot.local_node == Some(node.id) && !snapshot.local_error.is_empty() {
        notes.push(format!("Its daemon reports: {}.", snapshot.local_error));
    }

    let (severity, what) = match node.state {
        NodeState::Down if node.spec.availability == Availability::Drain => (Info, "is drained and down"),
        NodeState::Down => (Critical, "is down"),
        _ if conditions.stopping => (Info, "is shutting down"),
        _ if conditions.safe_mode => (Critical, "is in safe mode"),
        _ if conditions.assignments_failed => (Critical, "cannot apply its assignments"),
        _ if conditions.mesh_unreachable => (Critical, "cannot reach the other nodes"),
        _ if node.missing_volume_plugins().next().is_some() => (Critical, "has a volume driver that does not respond"),
        _ if conditions.peer_unreachable => (Warning, "cannot reach another node"),
        _ if conditions.cloned => (Warning, "has a clone"),
        _ if conditions.memory_pressure => (Warning, "is low on memory"),
        _ if !notes.is_empty() => (Warning, "reports an error"),
        _ if is_draining(snapshot, node) => (Info, "is draining"),
        _ => return None,
    };

    let kind = if node.state == NodeState::Down { AlertKind::Node } else { AlertKind::Condition };
    Some(Finding { kind, severity, target: Target::Node(node), title: format!("Node {} {what}", node.name()), notes })
}

/// Reports a node whose disk is filling, is full or has failed.
pub fn disk<'a>(snapshot: &Snapshot, node: &'a Node) -> Option<Finding<'a>> {
    let (severity, what) = match snapshot.conditions(node) {
        conditions if conditions.disk_failed => (Critical, "cannot write to its disk"),
        conditions if conditions.raft_stalled => (Critical, "has a full disk"),
        conditions if conditions.disk_pressure => (Warning, "is low on disk space"),
        _ => return None,
    };

    let title = format!("Node {} {what}", node.name());
    Some(Finding { kind: AlertKind::Disk, severity, target: Target::Node(node), title, notes: Vec::new() })
}

/// Reports a service whose tasks, update, last run or ports need attention.
pub fn service<'a>(snapshot: &Snapshot, service: &'a Service) -> Option<Finding<'a>> {
    let name = &service.spec.name;
    let ServiceHealth { status, health, .. } = ServiceHealth::new(snapshot, service);
    let severity = if health == Health::Failing { Critical } else { Warning };
    let is_paused = service.update.as_ref().is_some_and(|it| it.state.is_paused()) && !awaits_promotion(service);
    let (kind, severity, title) = match health {
        _ if service.quarantine.is_some() => (AlertKind::Service, Critical, format!("Service {name} is quarantined")),
        Health::Stopped => return None,
        _ if is_job_of_failed_release(service) => {
            (AlertKind::Release, Warning, format!("Job {name} is paused, because its release failed"))
        }
        _ if is_paused => (AlertKind::Release, severity, format!("The rollout of {name} is paused")),
        _ if service.is_scheduled() && service.runs.is_blocked() => {
            (AlertKind::Job, severity, format!("The last run of {name} was skipped: an earlier one has not ended"))
        }
        _ if has_failed_run(service) => (AlertKind::Job, severity, format!("The last run of {name} failed")),
        Health::Degraded | Health::Failing => (AlertKind::Service, severity, format!("Service {name} is {status}")),
        _ if awaits_promotion(service) => {
            (AlertKind::Release, Info, format!("The canary of {name} is waiting for promotion"))
        }
        _ if !service.spec.ports.is_empty() && !port_conflicts(service, snapshot.nodes()).is_empty() => {
            (AlertKind::Service, Warning, format!("Service {name} cannot publish a port"))
        }
        _ => return None,
    };
    Some(Finding { kind, severity, target: Target::Service(service), title, notes: Vec::new() })
}

/// Reports an update that was rolled back. It is separate from [`service`], so that neither problem hides the other.
pub fn rollback<'a>(snapshot: &Snapshot, service: &'a Service) -> Option<Finding<'a>> {
    let update = service.update.as_ref().filter(|update| update.reason.is_some() && !service.removing)?;
    let name = &service.spec.name;
    let title = if update.state.is_rollback() {
        format!("The update of {name} failed and was rolled back")
    } else if is_left_by_failed_release(snapshot, service) {
        format!("The new service {name} failed and was rolled back")
    } else {
        return None;
    };

    let is_recent = snapshot.now.since(update.started_at) < ROLLBACK_WARNING;
    (is_recent && !was_changed_by_user(snapshot, service, update.started_at)).then(|| Finding {
        kind: AlertKind::Release,
        severity: Warning,
        target: Target::Service(service),
        title,
        notes: Vec::new(),
    })
}

/// Returns whether a user has changed the service, or another one of its stack, after the time `since`.
fn was_changed_by_user(snapshot: &Snapshot, service: &Service, since: Timestamp) -> bool {
    let stack = service.spec.owning_stack().into_iter().flat_map(|stack| snapshot.services_of_stack(stack));
    let ids = BTreeSet::from_iter(stack.chain([service]).map(|it| it.id.to_string()));
    snapshot.events().any(|event| event.at > since.0 && !event.actor.is_empty() && ids.contains(&event.id))
}

/// Reports a tag that could not be checked, or whose newer image was not deployed.
pub fn image(service: &Service) -> Option<Finding<'_>> {
    let check = service.current_image_check()?;
    let name = &service.spec.name;
    let title = match (check.available.as_str(), check.error.as_str()) {
        ("", "") => return None,
        ("", _) => format!("The image of service {name} could not be checked"),
        (_, "") => format!("Service {name} has a newer image"),
        _ => format!("Service {name} could not be updated to its newer image"),
    };
    Some(Finding {
        kind: AlertKind::Image,
        severity: Warning,
        target: Target::Service(service),
        title,
        notes: Vec::new(),
    })
}

/// Reports a service in maintenance. Users are not served, but that is deliberate, so it is never critical.
pub fn maintenance(service: &Service) -> Option<Finding<'_>> {
    let name = &service.spec.name;
    let effect = describe_maintenance(service)?;

    Some(Finding {
        kind: AlertKind::Service,
        severity: Warning,
        target: Target::Maintenance(service),
        title: format!("Service {name} is in maintenance"),
        notes: vec![effect, format!("End it with `orca route maintenance off {name}`.")],
    })
}

/// Reports the certificate of a route if it is missing, expires soon or cannot be renewed.
pub fn certificate<'a>(host: &'a str, status: &CertificateStatus, now: Timestamp) -> Option<Finding<'a>> {
    let exists = status.expires_at.is_set();
    let has_failed = !status.error.is_empty();
    let (severity, what) = match (exists, has_failed) {
        (false, true) => (Critical, "is missing".into()),
        (false, false) => (Info, "is being issued".into()),
        _ if status.expires_at <= now => (Critical, expiry(status.expires_at, now)),
        (true, true) => (Warning, format!("was not renewed and {}", expiry(status.expires_at, now))),
        _ if status.next_attempt > now || status.expires_at.since(now) > EXPIRY_WARNING => return None,
        _ => (Warning, expiry(status.expires_at, now)),
    };

    let mut notes = Vec::from_iter(has_failed.then(|| format!("Error: {}.", status.error)));
    if status.expires_at <= now {
        notes.push("HTTPS fails until the host has a valid certificate.".into());
    }

    if status.source == CertificateSource::Secrets {
        notes.push("Orca does not renew a certificate from secrets. Replace the secrets and deploy again.".into());
    } else if status.next_attempt > now {
        let wait = human::duration(status.next_attempt.since(now)).to_lowercase();
        notes.push(format!("The next attempt is in {wait}. To try now, run `orca route renew {host}`."));
    }

    Some(Finding {
        kind: AlertKind::Certificate,
        severity,
        target: Target::Certificate(host),
        title: format!("The certificate for {host} {what}"),
        notes,
    })
}

/// Reports the cluster's root CA if it expires soon.
pub fn root_ca(snapshot: &Snapshot) -> Option<Finding<'static>> {
    let root = api::identity::certificate(&snapshot.cluster.as_ref()?.identity.as_ref()?.ca).ok()?;
    let expires_at = api::identity::not_after(&root).filter(|at| at.since(snapshot.now) <= EXPIRY_WARNING)?;
    let title = format!("The cluster's root certificate {}", expiry(expires_at, snapshot.now));
    let notes = vec!["It signs the certificates of all nodes. Replace it with `orca swarm ca --rotate`.".into()];
    Some(Finding { kind: AlertKind::Certificate, severity: Critical, target: Target::RootCa, title, notes })
}

fn expiry(at: Timestamp, now: Timestamp) -> String {
    if at <= now {
        "has expired".into()
    } else {
        format!("expires in {}", human::duration(at.since(now)).to_lowercase())
    }
}
