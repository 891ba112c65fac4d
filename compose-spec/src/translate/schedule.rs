//! Translates `deploy.x-orca-schedule`, which applies in stacks and under `up`.

use model::{DependencyCondition, Schedule, ServiceMode, ServiceSpec};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::Project;

const KEY: &str = "x-orca-schedule";

/// Applies the schedule, if there is one. A service without a mode becomes a replicated job.
pub fn apply(deploy: &Fields, replicas: u32, spec: &mut ServiceSpec, diagnostics: &mut Diagnostics) {
    let Some(node) = deploy.take(KEY) else { return };
    spec.schedule = Some(match (node.as_str(), node.as_map()) {
        (Some(cron), _) => {
            let schedule = Schedule::new(cron);
            schedule.validate().unwrap_or_else(|error| deploy.invalid(KEY, error.reason, diagnostics));
            schedule
        }
        (_, Some(_)) => long_form(Fields::new(node, deploy.path(KEY)), diagnostics),
        _ => return deploy.invalid(KEY, "expected a cron expression such as \"0 3 * * *\", or a mapping", diagnostics),
    });
    if !matches!(deploy.text("mode").as_deref(), None | Some("replicated-job" | "global-job")) {
        deploy.invalid("mode", format!("a service with {KEY} must be a replicated-job or a global-job"), diagnostics);
    }

    spec.mode = ServiceMode::Replicated { replicas }.to_job();
    spec.normalize_job_restart();
}

fn long_form(fields: Fields, diagnostics: &mut Diagnostics) -> Schedule {
    let mut schedule = Schedule::new("");
    for key in Schedule::KEYS {
        // A list or mapping becomes an empty string, which no key accepts.
        if let Some(node) = fields.take(key)
            && let Err(reason) = schedule.set(key, &node.scalar_text().unwrap_or_default())
        {
            fields.invalid(key, reason, diagnostics);
        }
    }

    schedule.validate().unwrap_or_else(|error| fields.invalid(error.key, error.reason, diagnostics));
    for key in fields.unread() {
        let hint = "the keys are cron, timezone, overlap, deadline, timeout and history";
        fields.unsupported(key, Some(hint), diagnostics);
    }
    schedule
}

/// Rejects conditions that would make a service wait for a run of a scheduled job.
pub fn check_dependencies(project: &Project, fields: &Fields, spec: &ServiceSpec, diagnostics: &mut Diagnostics) {
    for (key, _) in spec.depends_on.iter().filter(|(_, on)| on.condition != DependencyCondition::ServiceStarted) {
        let Some(deploy) = project.any_service(key).and_then(|other| other.node.get("deploy")) else { continue };
        let label = deploy.get_path(&["labels", model::setting_label::SCHEDULE]).filter(|_| spec.is_swarm());
        if label.or(deploy.get(KEY)).is_some_and(|node| !node.is_null()) {
            let reason = format!("{key} is a scheduled job, which does not run at startup: remove the condition");
            fields.invalid(&format!("depends_on.{key}"), reason, diagnostics);
        }
    }
}
