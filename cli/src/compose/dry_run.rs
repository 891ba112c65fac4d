//! `--dry-run`: prints what a command would do. The managers plan the changes to services, and the client determines
//! the rest.
//!
//! This module is not what prevents changes: a dry-run connection rejects every mutating call.

use std::collections::BTreeSet;
use std::fmt;

use api::control::{PlanAction, PlanKind, PlanRequest, PlanStep, plan_request::Change};
use api::node::ListVolumesRequest;
use model::{MountSource, Stack};

use crate::client::Client;
use crate::error::Result;
use crate::output::table::printable;
use crate::plan::version_skew;

/// An action that a command would perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DryRunStep {
    kind: &'static str,
    name: String,
    action: &'static str,
}

impl DryRunStep {
    /// Creates a step in Compose's wording, such as kind `Container` and action `Started`.
    pub fn new(kind: &'static str, name: impl Into<String>, action: &'static str) -> Self {
        Self { kind, name: name.into(), action }
    }

    /// Formats the step without the dry-run prefix, such as `Image busybox Pulled`.
    pub fn summary(&self) -> String {
        format!("{} {} {}", self.kind, self.name, self.action)
    }

    /// Returns whether the step stops a container.
    pub fn is_stop(&self) -> bool {
        self.action == "Stopped"
    }
}

impl From<PlanStep> for DryRunStep {
    fn from(step: PlanStep) -> Self {
        let kind = match step.kind() {
            PlanKind::Network => "Network",
            PlanKind::Secret => "Secret",
            PlanKind::Config => "Config",
            PlanKind::Container => "Container",
        };
        let action = match step.action() {
            PlanAction::Unchanged => "Running",
            PlanAction::Created => "Created",
            PlanAction::Updated => "Updated",
            PlanAction::Started => "Started",
            PlanAction::Restarted => "Restarted",
            PlanAction::Healthy => "Healthy",
            PlanAction::Exited => "Exited",
            PlanAction::Stopped => "Stopped",
            PlanAction::Removed => "Removed",
            PlanAction::Replaced | PlanAction::Moved => "Recreated",
        };
        Self { kind, name: step.name, action }
    }
}

impl fmt::Display for DryRunStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, " DRY-RUN MODE -  {} {}  {}", self.kind, printable(&self.name), self.action)
    }
}

/// Prints steps to standard error, one per line.
pub fn print(steps: impl IntoIterator<Item = DryRunStep>) {
    steps.into_iter().for_each(|step| eprintln!("{step}"));
}

/// Requests from the managers the steps that a change would cause.
pub async fn plan(client: &mut Client, change: Change) -> Result<Vec<DryRunStep>> {
    if let Change::ApplyStack(request) = &change {
        version_skew::warn_for_stack(client, request).await?;
    }
    let reply = client.control.plan(PlanRequest { change: Some(change), save: false }).await?.into_inner();
    Ok(reply.steps.into_iter().map(DryRunStep::from).collect())
}

/// Returns a step for each named volume of the stack that does not exist yet. The node that runs the containers would
/// create it.
pub async fn new_volumes(client: &mut Client, stack: &Stack) -> Result<Vec<DryRunStep>> {
    let mounts = stack.services.iter().flat_map(|service| &service.container.mounts);
    let named = mounts.filter_map(|mount| match &mount.source {
        MountSource::Volume { name: Some(name), .. } => Some(name.clone()),
        _ => None,
    });
    let mut names: BTreeSet<String> = named.collect();
    let request = ListVolumesRequest { labels: Default::default(), size: false };
    for volume in client.node.list_volumes(request).await?.into_inner().volumes {
        names.remove(&volume.name);
    }
    Ok(names.into_iter().map(|name| DryRunStep::new("Volume", name, "Created")).collect())
}
