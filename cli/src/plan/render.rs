//! Renders a plan as text, with one line per service, and as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use api::control::{FieldDiff, PlanAction, PlanKind, PlanResponse, PlanStep, ServicePlan, TaskPlan};
use serde_json::{Value, json};

use super::Plan;
use super::images::MissingImage;
use crate::compose::DryRunStep;
use crate::output::human;
use crate::output::table::printable;
use crate::registry::display_name;

/// Returns the planned changes to networks, secrets and configs.
pub fn object_changes(reply: &PlanResponse) -> impl Iterator<Item = &PlanStep> {
    reply.steps.iter().filter(|step| step.kind() != PlanKind::Container)
}

/// Renders the plan as human-readable text. `before` lists the steps that must run first.
pub fn text(plan: &Plan, images: &[MissingImage], before: &[DryRunStep]) -> String {
    let mut text = String::new();
    for step in before {
        let _ = writeln!(text, "First: {}", printable(&step.summary()));
    }
    for step in object_changes(&plan.reply) {
        let _ = writeln!(text, "{} {} {}", verb(step.action()), kind(step.kind()), printable(&step.name));
    }
    for service in &plan.reply.services {
        let _ = writeln!(text, "{} service {}{}", verb(service.action()), service.name, changes(plan, service));
    }
    if text.is_empty() {
        return format!("Nothing would change in {}\n", plan.name);
    }
    let mut nodes: BTreeMap<&str, u64> = BTreeMap::new();
    for missing in images {
        match &missing.bytes {
            Ok(bytes) => *nodes.entry(&missing.node).or_default() += bytes,
            Err(error) => {
                let (node, image) = (&missing.node, display_name(&missing.image));
                let _ =
                    writeln!(text, "Node {node} cannot determine the download size of {image}: {}", printable(error));
            }
        }
    }
    for (node, bytes) in nodes {
        let _ = writeln!(text, "Node {node} would download {} of images", human::size(bytes));
    }
    text
}

fn verb(action: PlanAction) -> &'static str {
    match action {
        PlanAction::Created => "Create",
        PlanAction::Removed => "Remove",
        _ => "Update",
    }
}

fn kind(kind: PlanKind) -> &'static str {
    match kind {
        PlanKind::Network => "network",
        PlanKind::Secret => "secret",
        PlanKind::Config => "config",
        PlanKind::Container => "container",
    }
}

fn action_name(action: PlanAction) -> &'static str {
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

/// Returns the line that announces a service's changes while they are applied, in Docker's wording (`Updating service
/// …`).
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

/// Returns a template that describes the change to a task, and the node that it happens on. In the template, `#` stands
/// for the number of tasks and `@` for the list of nodes.
fn describe_task_change(plan: &Plan, task: &TaskPlan) -> (String, Option<String>) {
    let (from, to) = (plan.node_name(&task.from).to_owned(), plan.node_name(&task.to).to_owned());
    match (task.action(), &task.pending_reason) {
        (_, Some(reason)) => (format!("# will wait: {}", reason.replace(['#', '@'], "")), None),
        (PlanAction::Moved, _) => (format!("move # from {from} to {to}"), None),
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

/// Renders the plan as JSON.
pub fn json(plan: &Plan, images: &[MissingImage], before: &[DryRunStep]) -> Value {
    let task = |task: &TaskPlan| {
        let node = |id: &str| (!id.is_empty()).then(|| plan.node_name(id).to_owned());
        json!({
            "name": task.name, "action": action_name(task.action()), "from": node(&task.from), "to": node(&task.to),
            "waits": task.pending_reason,
        })
    };
    let service = |service: &ServicePlan| {
        let difference = |difference: &FieldDiff| json!({ "key": difference.key, "before": difference.before, "after": difference.after });
        json!({
            "name": service.name,
            "action": action_name(service.action()),
            "image": service.image,
            "differences": service.differences.iter().map(difference).collect::<Vec<_>>(),
            "tasks": service.tasks.iter().map(task).collect::<Vec<_>>(),
            "kept": service.kept,
        })
    };
    let object =
        |step: &PlanStep| json!({ "kind": kind(step.kind()), "name": step.name, "action": action_name(step.action()) });
    let image = |missing: &MissingImage| {
        json!({
            "node": missing.node, "image": missing.image, "bytes": missing.bytes.as_ref().ok(),
            "error": missing.bytes.as_ref().err(),
        })
    };
    json!({
        "name": plan.name,
        "version": plan.reply.version,
        "before": before.iter().map(DryRunStep::summary).collect::<Vec<_>>(),
        "objects": object_changes(&plan.reply).map(object).collect::<Vec<_>>(),
        "services": plan.reply.services.iter().map(service).collect::<Vec<_>>(),
        "images": images.iter().map(image).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(action: PlanAction, from: &str, to: &str) -> TaskPlan {
        TaskPlan { name: "web.1".into(), action: action.into(), from: from.into(), to: to.into(), pending_reason: None }
    }

    #[test]
    fn renders_service_changes_on_one_line() {
        let plan = Plan { name: "shop".into(), reply: PlanResponse::default(), nodes: Vec::new() };
        let difference = |key: &str, before: &str, after: &str| FieldDiff {
            key: key.into(),
            before: Some(before.into()),
            after: Some(after.into()),
        };
        let service = ServicePlan {
            name: "shop_web".into(),
            action: PlanAction::Updated.into(),
            differences: vec![
                difference("image", "web:1@sha256:a", "web:2@sha256:b"),
                FieldDiff { key: "environment".into(), ..FieldDiff::default() },
            ],
            tasks: vec![
                task(PlanAction::Replaced, "a", "a"),
                task(PlanAction::Replaced, "b", "b"),
                task(PlanAction::Moved, "a", "c"),
                TaskPlan { pending_reason: Some("no node fits".into()), ..task(PlanAction::Started, "", "") },
            ],
            ..ServicePlan::default()
        };
        assert_eq!(
            progress_line(&plan, &service),
            "Updating service shop_web (image web:1 -> web:2, environment): replace 2 tasks on a, b; move 1 task \
             from a to c; 1 task will wait: no node fits\n"
        );
        let reply = PlanResponse { services: vec![service], ..PlanResponse::default() };
        let plan = Plan { reply, ..plan };
        assert_eq!(json(&plan, &[], &[])["services"][0]["tasks"][2]["to"], "c");
        let empty = Plan { name: "shop".into(), reply: PlanResponse::default(), nodes: Vec::new() };
        assert_eq!(text(&empty, &[], &[]), "Nothing would change in shop\n");
    }
}
