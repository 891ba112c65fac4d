//! Renders a plan as text, with one line per service, and as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use api::control::{Difference, PlanAction, PlanKind, PlanReply, PlanStep, ServicePlan, TaskPlan};
use serde_json::{Value, json};

use super::Planned;
use super::images::Missing;
use crate::compose::Step;
use crate::output::human;
use crate::output::table::printable;
use crate::registry::shown;

/// Returns the planned changes to networks, secrets and configs.
pub fn objects(reply: &PlanReply) -> impl Iterator<Item = &PlanStep> {
    reply.steps.iter().filter(|step| step.kind() != PlanKind::Container)
}

/// Renders the plan as human-readable text. `before` lists the steps that must run first.
pub fn text(planned: &Planned, images: &[Missing], before: &[Step]) -> String {
    let mut text = String::new();
    for step in before {
        let _ = writeln!(text, "First: {}", printable(&step.words()));
    }
    for step in objects(&planned.reply) {
        let _ = writeln!(text, "{} {} {}", verb(step.action()), kind(step.kind()), printable(&step.name));
    }
    for service in &planned.reply.services {
        let _ = writeln!(text, "{} service {}{}", verb(service.action()), service.name, changes(planned, service));
    }
    if text.is_empty() {
        return format!("Nothing would change in {}\n", planned.name);
    }
    let mut nodes: BTreeMap<&str, u64> = BTreeMap::new();
    for missing in images {
        match &missing.bytes {
            Ok(bytes) => *nodes.entry(&missing.node).or_default() += bytes,
            Err(error) => {
                let (node, image) = (&missing.node, shown(&missing.image));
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

fn word(action: PlanAction) -> &'static str {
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
pub fn sentence(planned: &Planned, service: &ServicePlan) -> String {
    let verb = match service.action() {
        PlanAction::Created => "Creating",
        PlanAction::Removed => "Removing",
        _ => "Updating",
    };
    format!("{verb} service {}{}\n", service.name, changes(planned, service))
}

/// Describes the changes to a service, such as ` (image a:1 -> a:2): replace 2 tasks on host1, host2`.
pub fn changes(planned: &Planned, service: &ServicePlan) -> String {
    let mut text = String::new();
    if !service.differences.is_empty() {
        let differences: Vec<String> = service.differences.iter().map(difference).collect();
        let _ = write!(text, " ({})", differences.join(", "));
    }
    // Group tasks with the same action, in order of first appearance.
    let mut groups: Vec<(String, usize, BTreeSet<String>)> = Vec::new();
    for task in &service.tasks {
        let (what, place) = turn(planned, task);
        match groups.iter_mut().find(|(known, _, _)| *known == what) {
            Some((_, count, places)) => {
                *count += 1;
                places.extend(place);
            }
            None => groups.push((what, 1, place.into_iter().collect())),
        }
    }
    for (index, (what, count, places)) in groups.into_iter().enumerate() {
        let tasks = if count == 1 { "1 task".to_owned() } else { format!("{count} tasks") };
        let places = places.into_iter().collect::<Vec<_>>().join(", ");
        let _ =
            write!(text, "{} {}", if index == 0 { ":" } else { ";" }, what.replace('#', &tasks).replace('@', &places));
    }
    printable(&text)
}

/// Returns a template that describes the change to a task, and the node that it happens on. In the template, `#` stands
/// for the number of tasks and `@` for the list of nodes.
fn turn(planned: &Planned, task: &TaskPlan) -> (String, Option<String>) {
    let (from, to) = (planned.node(&task.from).to_owned(), planned.node(&task.to).to_owned());
    match (task.action(), &task.waits) {
        (_, Some(reason)) => (format!("# will wait: {}", reason.replace(['#', '@'], "")), None),
        (PlanAction::Moved, _) => (format!("move # from {from} to {to}"), None),
        (action, _) => {
            let place = if task.to.is_empty() { from } else { to };
            let what = word(action);
            if place.is_empty() { (format!("{what} #"), None) } else { (format!("{what} # on @"), Some(place)) }
        }
    }
}

fn difference(difference: &Difference) -> String {
    match (&difference.before, &difference.after) {
        (Some(before), Some(after)) if shown(before) == shown(after) => {
            format!("{} with a different digest", difference.key)
        }
        (Some(before), Some(after)) => format!("{} {} -> {}", difference.key, shown(before), shown(after)),
        _ => difference.key.clone(),
    }
}

/// Renders the plan as JSON.
pub fn json(planned: &Planned, images: &[Missing], before: &[Step]) -> Value {
    let task = |task: &TaskPlan| {
        let node = |id: &str| (!id.is_empty()).then(|| planned.node(id).to_owned());
        json!({
            "name": task.name, "action": word(task.action()), "from": node(&task.from), "to": node(&task.to),
            "waits": task.waits,
        })
    };
    let service = |service: &ServicePlan| {
        let difference = |difference: &Difference| json!({ "key": difference.key, "before": difference.before, "after": difference.after });
        json!({
            "name": service.name,
            "action": word(service.action()),
            "image": service.image,
            "differences": service.differences.iter().map(difference).collect::<Vec<_>>(),
            "tasks": service.tasks.iter().map(task).collect::<Vec<_>>(),
            "kept": service.kept,
        })
    };
    let object =
        |step: &PlanStep| json!({ "kind": kind(step.kind()), "name": step.name, "action": word(step.action()) });
    let image = |missing: &Missing| {
        json!({
            "node": missing.node, "image": missing.image, "bytes": missing.bytes.as_ref().ok(),
            "error": missing.bytes.as_ref().err(),
        })
    };
    json!({
        "name": planned.name,
        "version": planned.reply.version,
        "before": before.iter().map(Step::words).collect::<Vec<_>>(),
        "objects": objects(&planned.reply).map(object).collect::<Vec<_>>(),
        "services": planned.reply.services.iter().map(service).collect::<Vec<_>>(),
        "images": images.iter().map(image).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(action: PlanAction, from: &str, to: &str) -> TaskPlan {
        TaskPlan { name: "web.1".into(), action: action.into(), from: from.into(), to: to.into(), waits: None }
    }

    #[test]
    fn a_service_is_a_line() {
        let planned = Planned { name: "shop".into(), reply: PlanReply::default(), nodes: Vec::new() };
        let difference = |key: &str, before: &str, after: &str| Difference {
            key: key.into(),
            before: Some(before.into()),
            after: Some(after.into()),
        };
        let service = ServicePlan {
            name: "shop_web".into(),
            action: PlanAction::Updated.into(),
            differences: vec![
                difference("image", "web:1@sha256:a", "web:2@sha256:b"),
                Difference { key: "environment".into(), ..Difference::default() },
            ],
            tasks: vec![
                task(PlanAction::Replaced, "a", "a"),
                task(PlanAction::Replaced, "b", "b"),
                task(PlanAction::Moved, "a", "c"),
                TaskPlan { waits: Some("no node fits".into()), ..task(PlanAction::Started, "", "") },
            ],
            ..ServicePlan::default()
        };
        assert_eq!(
            sentence(&planned, &service),
            "Updating service shop_web (image web:1 -> web:2, environment): replace 2 tasks on a, b; move 1 task \
             from a to c; 1 task will wait: no node fits\n"
        );
        let reply = PlanReply { services: vec![service], ..PlanReply::default() };
        let planned = Planned { reply, ..planned };
        assert_eq!(json(&planned, &[], &[])["services"][0]["tasks"][2]["to"], "c");
        let empty = Planned { name: "shop".into(), reply: PlanReply::default(), nodes: Vec::new() };
        assert_eq!(text(&empty, &[], &[]), "Nothing would change in shop\n");
    }
}
