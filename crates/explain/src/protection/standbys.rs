//! Judges standby copies. Pure.

use std::time::Duration;

use model::{AlertKind, Node, Standby};

use crate::finding::Severity::{Critical, Warning};
use crate::finding::{Finding, Target};
use crate::snapshot::Snapshot;
use crate::text::{ago, utc};

/// How long a failover is reported.
pub(super) const FAILOVER_WARNING: Duration = Duration::from_secs(24 * 3600);

/// Returns the findings about all standbys.
pub fn findings(snapshot: &Snapshot) -> Vec<Finding<'_>> {
    snapshot.standbys().flat_map(|it| [fault(snapshot, it), failover(snapshot, it)]).flatten().collect()
}

/// Reports a failover that waits, and a standby copy that is stale or could not be promoted.
pub fn fault<'a>(snapshot: &Snapshot, standby: &'a Standby) -> Option<Finding<'a>> {
    let names = standby.names();
    let (severity, title) = if !standby.waiting.is_empty() {
        (Critical, format!("The failover of volume {names} is waiting"))
    } else if standby.is_stale(snapshot.now) {
        let state = if standby.newest().is_some() { "stale" } else { "incomplete" };
        (Warning, format!("The standby copy of volume {names} is {state}"))
    } else {
        (Warning, standby.error().map(|_| format!("The standby of volume {names} needs attention"))?)
    };

    let mut notes = vec![describe_copy(snapshot, standby)];
    notes.extend(standby.error().map(|error| format!("The standby needs attention: {error}.")));
    Some(Finding { kind: AlertKind::Standby, severity, target: Target::Standby(standby), title, notes })
}

pub(super) fn failover<'a>(snapshot: &Snapshot, standby: &'a Standby) -> Option<Finding<'a>> {
    let last = standby.last_failover.as_ref().filter(|it| snapshot.now.since(it.at) < FAILOVER_WARNING)?;
    let end = if last.lost_at.is_set() { last.lost_at } else { last.at };
    // Times are shown in whole seconds, and the end is an upper bound.
    let end = end.plus(Duration::from_nanos(999_999_999));
    let seconds = end.unix_seconds().saturating_sub(last.as_of.unix_seconds()).max(0);

    let mut notes =
        vec![format!("The volume lacks the writes between {} and {} ({seconds} s).", utc(last.as_of), utc(end))];
    notes.extend(describe_failover(standby));
    Some(Finding {
        kind: AlertKind::Standby,
        severity: Warning,
        target: Target::Failover(standby),
        title: format!("Volume {} failed over to {}", standby.names(), last.to),
        notes,
    })
}

/// Describes the last failover, however long ago it was.
pub(super) fn describe_failover(standby: &Standby) -> Option<String> {
    let last = standby.last_failover.as_ref()?;
    let how = if last.is_automatic { "failed over" } else { "was promoted" };
    let [at, as_of] = [last.at, last.as_of].map(utc);
    Some(format!(
        "Volume {} {how} from {} to {} at {at}, with the data of {as_of}.",
        standby.names(),
        last.from,
        last.to
    ))
}

fn describe_copy(snapshot: &Snapshot, standby: &Standby) -> String {
    let names = standby.names();
    let node = standby.standby_node().map(|id| snapshot.node(id).map_or_else(|| id.to_string(), Node::name));
    match (node, standby.newest().map(|copy| copy.report.as_of)) {
        (None, _) => format!("Volume {names} has no standby copy."),
        (Some(node), None) => format!("Volume {names} has no complete standby copy on {node} yet."),
        (Some(node), Some(at)) => {
            format!("Volume {names} has a standby copy on {node} from {} ({}).", ago(at, snapshot.now), utc(at))
        }
    }
}

/// Says how to use the copy if the loss of its source would also end the quorum, without which nothing is promoted.
pub(super) fn describe_quorum(snapshot: &Snapshot, standby: &Standby) -> Option<String> {
    let source = snapshot.node(standby.source).filter(|node| node.manager.is_some())?.name();
    let (role, runbook) = match snapshot.nodes().filter(|node| node.manager.is_some()).count() {
        1 => ("the only manager", "docs/runbooks/two-servers.md"),
        2 => ("one of two managers", "docs/runbooks/quorum-lost.md"),
        _ => return None,
    };
    Some(format!(
        "Node {source} is {role}, so nothing fails over if it is lost. To use the standby then, follow {runbook}."
    ))
}
