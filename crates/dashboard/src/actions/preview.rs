//! Combines a proposal and its dry run into the content of the confirmation dialog. Pure.

use std::collections::{BTreeMap, BTreeSet};

use api::control::{PlanAction, PlanKind, PlanResponse, ServicePlan, TaskPlan};
use model::{ServiceSpec, VolumeMove};
use serde::Serialize;

use super::operation::Operation;
use super::proposal::Proposal;
use crate::error::Result;
use crate::spec::{self, ObjectDiff};

/// The maximum number of tasks that a preview lists.
pub const MAX_TASKS: usize = 100;

/// What an action would change.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Preview {
    /// The value that the confirmation must repeat.
    pub revision: String,
    /// The equivalent command, quoted for a POSIX shell.
    pub command: String,
    pub notes: Vec<String>,
    /// A sentence that says which version will run. The notification repeats it.
    pub outcome: Option<String>,
    pub warnings: Vec<String>,
    /// The services that would have no running task at some point.
    pub interrupted: BTreeSet<String>,
    pub diffs: Vec<ObjectDiff>,
    /// Up to [`MAX_TASKS`] of the affected tasks, pending ones first.
    pub tasks: Vec<TaskChange>,
    /// The number of tasks with each effect, including those that are not listed.
    pub counts: BTreeMap<Effect, usize>,
}

/// What would happen to a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Effect {
    Pending,
    Start,
    Restart,
    Replace,
    Move,
    Stop,
}

/// One affected task, with the names of its old and new nodes.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct TaskChange {
    pub name: String,
    pub effect: Effect,
    pub from: Option<String>,
    pub to: Option<String>,
    /// Why the task would stay pending.
    pub reason: Option<String>,
}

impl Preview {
    /// Builds the preview. `flags` select the daemon in the command, and `node_name` maps a node's ID to its name.
    /// Sensitive values are masked unless `reveal` is set.
    pub fn new(
        proposal: Proposal,
        plan: PlanResponse,
        flags: &[String],
        node_name: &dyn Fn(&str) -> String,
        reveal: bool,
    ) -> Result<Self> {
        let Proposal { revision, operation, command, mut notes, outcome, mut warnings, before, mut after, .. } =
            proposal;
        notes.extend(side_effects(&plan)?);
        warnings.extend(plan.warnings.iter().map(|warning| format!("{warning}.")));
        for spec in plan.specs {
            after.push(spec.try_into()?);
        }

        let restarted = plan.services.iter().filter(|it| restarts_all(it)).map(|it| it.name.clone());
        let interrupted = restarted.chain(plan.interrupted).collect();
        // The dry run also completes the rollouts that are in progress on other nodes.
        let is_relevant = |task: &&TaskPlan| match &operation {
            Operation::UpdateNode(request) => task.from == request.node || task.to == request.node,
            _ => true,
        };
        let tasks = plan.services.iter().flat_map(|service| &service.tasks).filter(is_relevant);
        let mut tasks: Vec<_> = tasks.map(|task| task_change(task, node_name)).collect();
        let mut counts = BTreeMap::new();
        tasks.iter().for_each(|task| *counts.entry(task.effect).or_default() += 1);
        tasks.sort_by_key(|task| task.effect != Effect::Pending);
        tasks.truncate(MAX_TASKS);

        let command =
            flags.iter().chain(&command).fold("orca".to_owned(), |line, word| format!("{line} {}", quote(word)));
        let diffs = diffs(&before, &after, reveal);
        Ok(Self { revision, command, notes, outcome, warnings, interrupted, diffs, tasks, counts })
    }
}

/// Describes the objects that change although the user has not named them.
fn side_effects(plan: &PlanResponse) -> Result<Vec<String>> {
    let networks = plan.steps.iter().filter(|step| step.kind() == PlanKind::Network);
    let mut notes = Vec::from_iter(
        networks
            .cloned()
            .map(compose::DryRunStep::from)
            .map(|step| format!("Network {} is {}.", step.name, step.action.to_lowercase())),
    );

    let moved = plan.volume_move.clone().map(VolumeMove::try_from).transpose()?.filter(|it| it.volumes.len() > 1);
    notes.extend(
        moved.map(|it| format!("These volumes move together, because the same tasks use them: {}.", it.names())),
    );
    Ok(notes)
}

fn restarts_all(service: &ServicePlan) -> bool {
    service.kept == 0 && service.tasks.iter().any(|task| task.action() == PlanAction::Restarted)
}

fn task_change(task: &TaskPlan, node_name: &dyn Fn(&str) -> String) -> TaskChange {
    let effect = match task.action() {
        _ if task.pending_reason.is_some() => Effect::Pending,
        PlanAction::Stopped => Effect::Stop,
        PlanAction::Restarted => Effect::Restart,
        PlanAction::Replaced => Effect::Replace,
        PlanAction::Moved if !task.from.is_empty() => Effect::Move,
        _ => Effect::Start,
    };
    let [from, to] = [&task.from, &task.to].map(|id| (!id.is_empty()).then(|| node_name(id)));
    TaskChange { name: task.name.clone(), effect, from, to, reason: task.pending_reason.clone() }
}

fn diffs(before: &[ServiceSpec], after: &[ServiceSpec], reveal: bool) -> Vec<ObjectDiff> {
    let diff = |name: &String| {
        let (action, changes) = match [before, after].map(|specs| specs.iter().find(|spec| spec.name == *name)) {
            [None, new] => (spec::Action::Added, spec::diff(None, new, reveal)),
            [_, None] => (spec::Action::Removed, Vec::new()),
            [old, new] => (spec::Action::Changed, Some(spec::diff(old, new, reveal)).filter(|it| !it.is_empty())?),
        };
        Some(ObjectDiff { kind: "service", name: name.clone(), action, changes })
    };
    BTreeSet::from_iter(before.iter().chain(after).map(|spec| &spec.name)).into_iter().filter_map(diff).collect()
}

/// Quotes a word for a POSIX shell. Replaces control characters, on which a terminal would act even inside quotes.
pub fn quote(word: &str) -> String {
    model::shell::quote(&word.replace(char::is_control, "?"))
}
