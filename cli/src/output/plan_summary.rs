//! Summarizes the planned changes to each service on one line, for the commands that plan, deploy and list releases.

use std::collections::BTreeSet;
use std::fmt::Write;

use api::control::{FieldDiff, PlanAction, PlanKind, ServicePlan, TaskPlan};
use compose::Plan;

use super::human::display_name;
use super::options::{self, Style};
use super::table::printable;
use super::{format, progress};
use crate::error::Result;

/// Prints the new networks, secrets and configs, and a one-line summary of the pending changes for each service.
pub fn print(plan: &Plan) -> Result<()> {
    for step in plan.reply.steps.iter().filter(|step| step.action() == PlanAction::Created) {
        let is_listed = matches!(step.kind(), PlanKind::Network | PlanKind::Secret | PlanKind::Config);
        if is_listed && !matches!(options::style(), Style::Json) {
            format::write(&format!("Creating {} {}\n", kind_name(step.kind()), step.name))?;
        }
    }

    for service in &plan.reply.services {
        match options::style() {
            Style::Json => progress::report("Service", &service.name, &changes(plan, service), false),
            _ => format::write(&progress_line(plan, service))?,
        }
    }
    Ok(())
}

/// Prints only the lines of the services that the plan removes.
pub fn print_removals(plan: &Plan) -> Result<()> {
    let mut removed = plan.reply.services.iter().filter(|service| service.action() == PlanAction::Removed);
    removed.try_for_each(|service| format::write(&progress_line(plan, service)))
}

/// Returns the word for a kind of object.
pub fn kind_name(kind: PlanKind) -> &'static str {
    match kind {
        PlanKind::Network => "network",
        PlanKind::Secret => "secret",
        PlanKind::Config => "config",
        PlanKind::Route => "route",
        PlanKind::Container => "container",
    }
}

/// Returns the verb for an action, as used in both text and JSON.
pub fn action_name(action: PlanAction) -> &'static str {
    match action {
        PlanAction::Unchanged => "keep",
        PlanAction::Created => "create",
        PlanAction::Updated => "update",
        PlanAction::Removed => "remove",
        PlanAction::Started => "start",
        PlanAction::Stopped => "stop",
        PlanAction::Restarted => "restart",
        PlanAction::Replaced => "replace",
        PlanAction::Moved => "move",
        PlanAction::Healthy => "wait for health",
        PlanAction::Exited => "wait for exit",
    }
}

/// Returns the line that is printed when a service's changes are applied, in Docker's wording (`Updating service …`).
pub fn progress_line(plan: &Plan, service: &ServicePlan) -> String {
    let verb = match service.action() {
        PlanAction::Created => "Creating",
        PlanAction::Removed => "Removing",
        _ => "Updating",
    };
    format!("{verb} service {}{}\n", service.name, changes(plan, service))
}

/// Describes the changes to a service, such as ` (image a:1 -> a:2): replace 2 tasks on host1, host2`.
pub fn changes(plan: &Plan, service: &ServicePlan) -> String {
    let mut text = String::new();
    if !service.differences.is_empty() {
        let differences: Vec<String> = service.differences.iter().map(difference).collect();
        let _ = write!(text, " ({})", differences.join(", "));
    }

    // Group tasks with the same action, in order of first appearance.
    let mut groups: Vec<(String, usize, BTreeSet<String>)> = Vec::new();
    for task in &service.tasks {
        let (action_text, node_name) = describe_task_change(plan, task);
        match groups.iter_mut().find(|(known, _, _)| *known == action_text) {
            Some((_, count, node_names)) => {
                *count += 1;
                node_names.extend(node_name);
            }
            None => groups.push((action_text, 1, node_name.into_iter().collect())),
        }
    }

    for (index, (action_text, count, node_names)) in groups.into_iter().enumerate() {
        let tasks = if count == 1 { "1 task".to_owned() } else { format!("{count} tasks") };
        let node_names = node_names.into_iter().collect::<Vec<_>>().join(", ");
        let _ = write!(
            text,
            "{} {}",
            if index == 0 { ":" } else { ";" },
            action_text.replace('#', &tasks).replace('@', &node_names)
        );
    }
    printable(&text)
}

/// Returns a template that describes the change to a task, and the name of the affected node. In the template, `#`
/// stands for the number of tasks and `@` for the list of nodes.
fn describe_task_change(plan: &Plan, task: &TaskPlan) -> (String, Option<String>) {
    let from = plan.node_name(&task.from).to_owned();
    let to = plan.node_name(&task.to).to_owned();
    match (task.action(), &task.pending_reason) {
        (_, Some(reason)) => (format!("# will wait: {}", reason.replace(['#', '@'], "")), None),
        (PlanAction::Moved, _) if !from.is_empty() => (format!("move # from {from} to {to}"), None),
        (action, _) => {
            let node_name = if task.to.is_empty() { from } else { to };
            let action_text = action_name(action);
            if node_name.is_empty() {
                (format!("{action_text} #"), None)
            } else {
                (format!("{action_text} # on @"), Some(node_name))
            }
        }
    }
}

fn difference(difference: &FieldDiff) -> String {
    match (&difference.before, &difference.after) {
        (Some(before), Some(after)) if display_name(before) == display_name(after) => {
            format!("{} with a different digest", difference.key)
        }
        (Some(before), Some(after)) => {
            format!("{} {} -> {}", difference.key, display_name(before), display_name(after))
        }
        _ => difference.key.clone(),
    }
}
