//! Renders a plan as text, with one line per service, and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write;

use api::control::{FieldDiff, PlanAction, PlanKind, PlanResponse, PlanStep, ServicePlan, TaskPlan};
use compose::{DryRunStep, Plan};
use serde_json::{Value, json};

use super::images::MissingImage;
use crate::output::human::{self, display_name};
use crate::output::plan_summary::{action_name, changes, kind_name};
use crate::output::table::printable;

/// Returns the planned changes to networks, secrets, configs and routes.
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
        let _ = writeln!(text, "{} {} {}", verb(step.action()), kind_name(step.kind()), printable(&step.name));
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
                let node = &missing.node;
                let image = display_name(&missing.image);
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

    let object = |step: &PlanStep| {
        let action = action_name(step.action());
        json!({ "kind": kind_name(step.kind()), "name": step.name, "action": action })
    };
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
    use crate::output::plan_summary::progress_line;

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
