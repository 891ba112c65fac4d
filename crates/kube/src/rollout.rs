//! Converts a workload's mode, replica count, restarts, update strategy and schedule.

use model::{SHARED_VOLUME_LABEL, SINGLE_COPY_LABEL, Schedule};
use serde_json::{Value, json};

use crate::document::{Document, set};
use crate::object::Field;
use crate::quantity;
use crate::workload::{Kind, Workload};

/// Adds the workload's settings to `deploy`. Its pod and placement must have been converted.
pub fn apply(workload: &Workload, document: &mut Document) {
    let is_singleton = document.singletons.contains(&workload.key);
    set(document.service(&workload.key), "x-orca-singleton", is_singleton);

    // As with `kubectl apply`, a manifest without a count keeps a manual scale.
    let is_scalable = matches!(workload.kind, Kind::Deployment | Kind::StatefulSet) && !is_singleton;
    if is_scalable && workload.autoscaler.is_none() && workload.spec.get("replicas").number().is_none() {
        set(document.service(&workload.key), "x-orca-replicas", "keep");
    }

    let can_overlap = !is_singleton && can_overlap(workload, document);
    let deploy = &mut document.service(&workload.key)["deploy"];
    match workload.kind {
        Kind::Pod => pod(workload, deploy),
        Kind::Job => job(workload, deploy),
        Kind::CronJob => {
            job(workload, deploy);
            schedule(&workload.object.get("spec"), deploy);
        }
        Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet => {
            server(workload, deploy);
            deploy["update_config"] = update_config(workload, can_overlap);
        }
    }

    set(deploy, "update_config.x-orca-tolerate-restarts", !workload.is_job());
}

/// Gives rollbacks the final settings of updates. In Kubernetes, a rollback is an update like any other.
pub fn configure_rollback(workload: &Workload, document: &mut Document) {
    let service = document.service(&workload.key);
    let config = service["deploy"]["update_config"].clone();
    set(service, "deploy.rollback_config", config);
}

/// Returns whether a task can start before its predecessor has stopped.
fn can_overlap(workload: &Workload, document: &Document) -> bool {
    let service = &document.services[&workload.key];
    let mode = format!("service:{}", workload.key);
    let group = document.services.values().filter(|member| member["network_mode"] == mode).chain([service]);
    let mut mounts = group.filter_map(|member| member["volumes"].as_array()).flatten();
    let is_exclusive = |mount: &Value| {
        let labels = &mount["volume"]["labels"];
        mount["read_only"].is_null() && labels[SINGLE_COPY_LABEL] == "true" && labels[SHARED_VOLUME_LABEL].is_null()
    };

    !workload.has_host_network() && service["ports"].is_null() && !mounts.any(is_exclusive)
}

fn pod(workload: &Workload, deploy: &mut Value) {
    let condition = match workload.pod.get("restartPolicy").choice(&["Always", "OnFailure", "Never"]) {
        "Never" => "none",
        "Always" if !workload.is_job() => "any",
        _ => "on-failure",
    };
    set(deploy, "mode", workload.is_job().then_some("replicated-job"));
    set(deploy, "restart_policy.condition", condition);
    set(deploy, "update_config.order", (!workload.is_job()).then_some("stop-first"));
}

fn server(workload: &Workload, deploy: &mut Value) {
    match workload.kind {
        Kind::DaemonSet => set(deploy, "mode", "global"),
        _ => set(deploy, "replicas", workload.replicas()),
    }
    workload.pod.get("restartPolicy").choice(&["Always"]);
    set(deploy, "restart_policy.condition", "any");

    let policy = workload.spec.get("podManagementPolicy").choice(&["OrderedReady", "Parallel"]);
    set(deploy, "x-orca-ordered", workload.kind == Kind::StatefulSet && policy == "OrderedReady");
    let start = workload.spec.get("ordinals.start");
    if start.positive().is_some() {
        start.error("replicas are numbered from 0: remove this field");
    }
}

/// Returns the field that keeps an update from replacing some or all replicas.
pub fn hold<'a>(workload: &Workload<'a>) -> Option<Field<'a>> {
    let kind = workload.spec.get("updateStrategy.type");
    if kind.text() == Some("OnDelete") {
        return Some(kind);
    }

    let partition = workload.spec.get("updateStrategy.rollingUpdate.partition");
    partition.positive().is_some().then_some(partition)
}

fn update_config(workload: &Workload, can_overlap: bool) -> Value {
    let is_deployment = workload.kind == Kind::Deployment;
    let strategy = workload.spec.get(if is_deployment { "strategy" } else { "updateStrategy" });
    let name = strategy.get("type").choice(&["RollingUpdate", if is_deployment { "Recreate" } else { "OnDelete" }]);
    if let Some(field) = hold(workload) {
        field.warn("Orca cannot hold back replicas, so `kube deploy` refuses an update that replaces them");
    }

    let replicas = workload.replicas();
    let default = if is_deployment { replicas.max(1) as f64 / 4.0 } else { 0.0 };
    let limit = |key| quantity::replicas(&strategy.get("rollingUpdate").get(key), replicas).unwrap_or(default);
    let surge = limit("maxSurge").ceil() as u64;
    let unavailable = limit("maxUnavailable") as u64;
    if surge > 0 && !can_overlap {
        strategy.get("rollingUpdate.maxSurge").no_effect("the old task must first release its volume or host port");
    }

    let (order, parallelism) = match name {
        "Recreate" => ("stop-first", 0),
        _ if surge > 0 && can_overlap => ("start-first", surge),
        _ => ("stop-first", unavailable.max(1)),
    };

    let mut config = json!({ "order": order, "parallelism": parallelism });
    set(&mut config, "delay", workload.spec.get("minReadySeconds").seconds());
    set(&mut config, "x-orca-progress-deadline", workload.spec.get("progressDeadlineSeconds").seconds());
    config
}

fn job(workload: &Workload, deploy: &mut Value) {
    let spec = &workload.spec;
    let parallelism = spec.get("parallelism").number().unwrap_or(1);
    let completions = spec.get("completions").number().unwrap_or(parallelism);

    let is_suspended = spec.get("suspend").is_true() || parallelism == 0;
    set(deploy, "mode", "replicated-job");
    set(deploy, "replicas", if is_suspended { 0 } else { completions });
    set(deploy, "x-orca-max-concurrent", (1..completions).contains(&parallelism).then_some(parallelism));

    workload.pod.get("restartPolicy").choice(&["Never", "OnFailure"]);
    deploy["restart_policy"] = match spec.get("backoffLimit").number().unwrap_or(6) {
        0 => json!({ "condition": "none" }),
        retries => json!({ "condition": "on-failure", "max_attempts": retries, "delay": "10s" }),
    };
}

fn schedule(spec: &Field, deploy: &mut Value) {
    let cron = spec.get("schedule").required().replace('?', "*");
    let cron = cron.replace("@midnight", "@daily").replace("@annually", "@yearly");
    if let Err(error) = Schedule::new(&cron).validate() {
        spec.get("schedule").error(error.reason);
    }

    let policy = spec.get("concurrencyPolicy");
    let overlap = match policy.choice(&["Allow", "Forbid", "Replace"]) {
        "Forbid" => "skip",
        "Replace" => "replace",
        _ => {
            policy.no_effect("a run waits until the previous one has ended");
            "queue"
        }
    };
    let history = spec.get("successfulJobsHistoryLimit").number().unwrap_or(3)
        + spec.get("failedJobsHistoryLimit").number().unwrap_or(1);

    let mut schedule = json!({ "cron": cron, "overlap": overlap, "history": history.clamp(1, 100) });
    set(&mut schedule, "timezone", spec.get("timeZone").text());
    set(&mut schedule, "deadline", spec.get("startingDeadlineSeconds").seconds());
    set(&mut schedule, "timeout", spec.get("jobTemplate.spec.activeDeadlineSeconds").seconds());
    spec.get("jobTemplate.metadata").accept();

    set(deploy, "x-orca-schedule", schedule);
    set(deploy, "replicas", spec.get("suspend").is_true().then_some(0));
}
