//! Descriptions of planned changes.

use api::control::{PlanAction, PlanKind, PlanResponse, PlanStep};
use api::types::Node;

/// The changes that deploying a stack or project would make.
pub struct Plan {
    /// The name of the stack or project.
    pub name: String,
    /// The result of the managers' dry run.
    pub reply: PlanResponse,
    /// The cluster's nodes, used to show hostnames.
    pub nodes: Vec<Node>,
}

impl Plan {
    /// Returns the hostname of a node, or its ID if the hostname is unknown.
    pub fn node_name<'a>(&'a self, id: &'a str) -> &'a str {
        let node = self.nodes.iter().find(|node| node.id == id);
        let name = node.and_then(|node| node.description.as_ref()).map(|description| description.hostname.as_str());
        name.filter(|name| !name.is_empty()).unwrap_or(id)
    }
}

/// An action that a command would perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DryRunStep {
    /// The kind of object, such as `Container`.
    pub kind: &'static str,
    pub name: String,
    /// The action as a past participle, such as `Started`.
    pub action: &'static str,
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
}

impl From<PlanStep> for DryRunStep {
    fn from(step: PlanStep) -> Self {
        let kind = match step.kind() {
            PlanKind::Network => "Network",
            PlanKind::Secret => "Secret",
            PlanKind::Config => "Config",
            PlanKind::Route => "Route",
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
