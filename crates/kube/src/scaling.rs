//! Converts HorizontalPodAutoscalers and PodDisruptionBudgets.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::document::{Document, set};
use crate::manifests::Manifests;
use crate::object::Field;
use crate::quantity::{self, Quantity};
use crate::workload::{Kind, Workload, Workloads};

/// Applies each autoscaler and budget to its workloads.
pub fn apply(manifests: &Manifests, workloads: &Workloads, document: &mut Document) {
    let scaled = BTreeMap::from_iter(workloads.iter().filter_map(|it| Some((std::ptr::from_ref(it.autoscaler?), it))));
    for object in manifests.of_kind("HorizontalPodAutoscaler") {
        match scaled.get(&std::ptr::from_ref(object)) {
            Some(it) => set(document.service(&it.key), "deploy.x-orca-autoscale", autoscale(&object.get("spec"), it)),
            None => {
                object.root().no_effect("its target is not in the input, has 0 replicas, or has another autoscaler")
            }
        }
    }

    for object in manifests.of_kind("PodDisruptionBudget") {
        let selector = object.get("spec.selector");
        let mut selected = if selector.exists() { workloads.selected_by(&selector) } else { Vec::new() };
        selected.retain(|it| !it.is_job());
        match selected.len() {
            0 => object.root().no_effect("it selects no workload"),
            1 => {}
            _ => selector.warn("the budget applies to each selected workload separately"),
        }
        for workload in selected {
            budget(&object.get("spec"), workload, &mut document.service(&workload.key)["deploy"]);
        }
    }
}

fn autoscale(spec: &Field, workload: &Workload) -> Option<Value> {
    spec.get("scaleTargetRef").accept();
    let min = spec.get("minReplicas").number().unwrap_or(1);
    if min == 0 {
        spec.get("minReplicas").no_effect("CPU and memory cannot scale a service from zero");
    }
    let Some(max) = spec.get("maxReplicas").positive().filter(|max| *max >= min) else {
        return spec.get("maxReplicas").fail("must be at least 1, and at least minReplicas");
    };

    let metrics = spec.get("metrics").items();
    let mut targets = Vec::from_iter(metrics.iter().filter_map(|metric| target(metric, workload)));
    if metrics.is_empty() {
        targets.push(("cpu", format!("{}%", spec.get("targetCPUUtilizationPercentage").positive().unwrap_or(80))));
    }
    if targets.is_empty() {
        return None;
    }

    let mut autoscale = json!({ "min": min.max(1), "max": max });
    targets.into_iter().for_each(|(resource, target)| set(&mut autoscale, resource, target));
    Some(autoscale)
}

fn target<'a>(metric: &Field<'a>, workload: &Workload) -> Option<(&'a str, String)> {
    let Some(resource @ ("cpu" | "memory")) = metric.get("resource.name").text() else {
        metric.no_effect("only the CPU and memory of whole pods can be targets");
        return None;
    };

    metric.accept();
    let target = metric.get("resource.target");
    let format = if resource == "cpu" { Quantity::cpus } else { Quantity::size };
    let percentage = target.get("averageUtilization").positive().map(|percent| format!("{percent}%"));
    let has_memory = |container: &Field| quantity::requested(&container.get("resources"), "memory").is_some();
    if resource == "memory" && percentage.is_some() && !workload.pod.get("containers").items().iter().all(has_memory) {
        metric.no_effect("a percentage needs a memory request in every container");
        return None;
    }

    let value = percentage.or_else(|| Quantity::read(&target.get("averageValue")).map(format));
    Some((resource, value.or_else(|| target.fail("averageUtilization or averageValue is required"))?))
}

fn budget(spec: &Field, workload: &Workload, deploy: &mut Value) {
    let replicas = workload.replicas();
    let read = |key| quantity::replicas(&spec.get(key), replicas).map(|count| count.ceil() as u64);
    let parallelism = deploy["update_config"]["parallelism"].as_u64().unwrap_or(1);
    if parallelism == 0 {
        return spec.no_effect("the Recreate strategy stops all replicas together");
    }

    // Orca's default budget is the parallelism, which stays right when the replica count changes.
    if let Some(unavailable) = read("maxUnavailable") {
        set(deploy, "update_config.parallelism", unavailable.clamp(1, parallelism));
        if unavailable == 0 {
            spec.get("maxUnavailable").warn("one replica may be unavailable, so that updates can proceed");
        }
    }

    let Some(wanted) = read("minAvailable") else { return };
    let highest = match workload.kind {
        Kind::DaemonSet => return spec.no_effect("the number of tasks depends on the nodes: use maxUnavailable"),
        _ if deploy["update_config"]["order"] == "start-first" => replicas,
        _ => replicas.saturating_sub(1),
    };
    if wanted > highest {
        spec.get("minAvailable").warn(format!("lowered to {highest}, so that updates can proceed"));
    }
    set(deploy, "x-orca-min-available", Some(wanted.min(highest)).filter(|minimum| *minimum > 0));
}
