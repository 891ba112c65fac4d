//! Describes what would survive of some data, and what is wrong. Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::{BackupRepository, Node, NodeState, Standby};

use super::data::{self, Data, Selection};
use super::survival::{Loss, Survivor};
use super::{lost, standbys};
use crate::finding::{Finding, Target};
use crate::names::list;
use crate::snapshot::Snapshot;

/// The protection of the selected data.
pub struct Report<'a> {
    pub rows: Vec<Row>,
    /// The findings that concern the rows, the most urgent first.
    pub gaps: Vec<Finding<'a>>,
    /// Sentences about the risks that need no alert.
    pub notes: Vec<String>,
}

/// One volume or host path on one node.
#[derive(Debug)]
pub struct Row {
    /// Such as `volume shop_data`.
    pub name: String,
    pub node: String,
    pub stack: Option<String>,
    /// What is left after each of [`Loss::ALL`].
    pub survivors: [Survivor; 3],
}

impl<'a> Report<'a> {
    /// Judges the selected data.
    pub fn new(snapshot: &'a Snapshot, selection: Selection<'_>) -> Self {
        let mut data = data::find(snapshot, selection);
        let mut gaps = super::gaps(snapshot, &data);
        if let Selection::Volume(name) = selection {
            data.retain(|it| it.volume() == Some(name));
        }

        if !matches!(selection, Selection::All) {
            gaps.retain(|gap| data.iter().any(|it| concerns(gap.target, it)));
        }
        gaps.sort_by_key(|gap| gap.severity);

        let row = |data: &Data<'_>| Row {
            name: data.name(),
            node: snapshot.node(data.node).map_or_else(|| data.node.to_string(), Node::name),
            stack: data.stack.clone(),
            survivors: Loss::ALL.map(|loss| Survivor::find(snapshot, data, loss)),
        };
        let mut notes = lost_volumes(snapshot, selection, &data);
        notes.extend(missing_backups(snapshot, &data, &gaps));
        notes.extend(nearby_targets(snapshot, &data));
        notes.extend(standby_notes(snapshot, &data, &gaps));
        Self { rows: data.iter().map(row).collect(), gaps, notes }
    }
}

fn concerns(target: Target<'_>, data: &Data<'_>) -> bool {
    let mut repositories = data.repositories.iter();
    match target {
        Target::Repository(it) | Target::Replacement(it) | Target::Schedule(it) => {
            repositories.any(|own| own.id == it.id)
        }
        Target::Storage(name) | Target::Hold(name) | Target::OldVersions(name) => {
            repositories.any(|it| it.target == name)
        }
        Target::BackupLimit => data.has_schedule && data.repositories.is_empty(),
        Target::ClusterState => data.has_schedule,
        Target::Uncovered(service) => data.paths.contains_key(&service.spec.name),
        Target::Standby(it) | Target::Failover(it) => data.paths.keys().any(|name| it.services.contains(name)),
        _ => false,
    }
}

/// Gives the advice for a volume on a lost node. For a service, its tasks do that.
fn lost_volumes(snapshot: &Snapshot, selection: Selection<'_>, data: &[Data<'_>]) -> Vec<String> {
    let describe = |data: &Data<'_>| {
        let node = snapshot.node(data.node).filter(|node| node.state == NodeState::Down)?;
        let advice = lost::describe_volume(snapshot, data.volume()?, node, snapshot.now);
        Some(format!("Node {} is down, and volume {advice}.", node.name()))
    };
    let is_wanted = matches!(selection, Selection::Stack(_) | Selection::Volume(_));
    data.iter().filter(|_| is_wanted).filter_map(describe).collect()
}

/// Names the data without a backup, unless a gap does.
fn missing_backups(snapshot: &Snapshot, data: &[Data<'_>], gaps: &[Finding<'_>]) -> Vec<String> {
    let has_gap = |data: &Data<'_>| {
        let is_about_it = |gap: &Finding<'_>| matches!(gap.target, Target::Uncovered(_)) && concerns(gap.target, data);
        data.ended_schedule().is_some() || data.standby.is_none() && gaps.iter().any(is_about_it)
    };
    let is_new = |it: &&BackupRepository| it.backups.is_empty() && it.failures.is_empty();
    let unscheduled = BTreeSet::from_iter(data.iter().filter(|it| it.lacks_schedule() && !has_gap(it)).map(Data::name));
    let awaited = data.iter().filter(|it| it.has_schedule && it.repositories.iter().all(is_new));
    let awaited = BTreeSet::from_iter(awaited.map(Data::name));

    let mut notes = Vec::new();
    if !unscheduled.is_empty() {
        let first =
            if snapshot.backup_targets.is_empty() { "run `orca backup target create NAME URL`, and " } else { "" };
        notes.push(format!(
            "No backup is scheduled for {}. For data that you need, {first}use a named volume with x-orca-backup.",
            list(unscheduled)
        ));
    }
    if !awaited.is_empty() {
        notes.push(format!("The first backup of {} has yet to be made.", list(awaited)));
    }
    notes
}

/// Names the targets that would be lost together with data that has no backup elsewhere.
fn nearby_targets(snapshot: &Snapshot, data: &[Data<'_>]) -> BTreeSet<String> {
    let mut notes = BTreeSet::new();
    for data in data {
        let targets = Vec::from_iter(data.repositories.iter().filter_map(|it| snapshot.backup_targets.get(&it.target)));
        if targets.iter().any(|it| Loss::Node.spares(it, data.node)) {
            continue;
        }

        for target in targets {
            let place = if Loss::Disk.spares(target, data.node) {
                "on the same node as the volumes. Unless it is a network mount, it is lost with that node"
            } else {
                "on the same disk as the volumes. It protects against mistakes, but is lost with that disk"
            };
            let name = &target.name;
            notes.insert(format!(
                "Target {name} is {place}. Add one elsewhere with `orca backup target create NAME URL`."
            ));
        }
    }
    notes
}

fn standby_notes(snapshot: &Snapshot, data: &[Data<'_>], gaps: &[Finding<'_>]) -> BTreeSet<String> {
    let all = BTreeMap::from_iter(data.iter().filter_map(|it| it.standby).map(|it| (it.id, it)));
    let is_recent =
        |standby: &Standby| gaps.iter().any(|it| matches!(it.target, Target::Failover(own) if own.id == standby.id));

    let quorum = all.values().filter_map(|it| standbys::describe_quorum(snapshot, it));
    let failovers = all.values().filter(|it| !is_recent(it)).filter_map(|it| standbys::describe_failover(it));
    quorum.chain(failovers).collect()
}
