//! The downward API: facts about a pod, for its variables and files.

use super::text::Text;
use crate::object::Field;
use crate::quantity::{Quantity, requested};
use crate::workload::{Kind, POD_NAME_LABEL, Workload};

/// Returns the value that the `fieldRef` or `resourceFieldRef` of `source` selects.
pub fn value(source: &Field, workload: &Workload, container: &Field) -> Option<Text> {
    if source.get("resourceFieldRef").exists() {
        return resource(&source.get("resourceFieldRef"), workload, container);
    }
    if !source.get("fieldRef").exists() {
        return source.fail("expected a reference to a field, a resource, a ConfigMap or a Secret");
    }

    source.get("fieldRef.apiVersion").choice(&["v1"]);
    let path = source.get("fieldRef.fieldPath");
    Some(match path.required() {
        "metadata.name" => Text::template(workload.pod_name()),
        "metadata.namespace" => Text::literal(&workload.object.namespace),
        "metadata.uid" => Text::template("{{.Task.ID}}"),
        "metadata.labels" => listing(&workload.metadata.get("labels")),
        "metadata.annotations" => listing(&workload.metadata.get("annotations")),
        "spec.nodeName" => Text::template("{{.Node.Hostname}}"),
        "spec.serviceAccountName" => Text::literal(workload.service_account()),
        "status.podIP" | "status.podIPs" if !workload.has_host_network() => Text::template("{{.Task.IP}}"),
        "status.podIP" | "status.podIPs" | "status.hostIP" | "status.hostIPs" => Text::template("{{.Node.IP}}"),
        other => return metadata_entry(other, workload).or_else(|| path.fail("the downward API has no such field")),
    })
}

fn listing(map: &Field) -> Text {
    Text::literal(Vec::from_iter(map.strings().iter().map(|(key, value)| format!("{key}={value:?}"))).join("\n"))
}

/// Resolves a path such as `metadata.labels['app']`, including the labels that controllers add.
fn metadata_entry(path: &str, workload: &Workload) -> Option<Text> {
    let (map, key) = path.strip_prefix("metadata.")?.strip_suffix("']")?.split_once("['")?;
    matches!(map, "labels" | "annotations").then(|| match key {
        "apps.kubernetes.io/pod-index" | "batch.kubernetes.io/job-completion-index" if workload.is_indexed() => {
            Text::template("{{.Task.Index}}")
        }
        POD_NAME_LABEL if workload.kind == Kind::StatefulSet => Text::template(workload.pod_name()),
        "job-name" | "batch.kubernetes.io/job-name" if workload.is_job() => Text::literal(&workload.object.name),
        _ => Text::literal(workload.metadata.get(map).child(key).text().unwrap_or_default()),
    })
}

fn resource(reference: &Field, workload: &Workload, own: &Field) -> Option<Text> {
    let name = reference.get("containerName").text().or(own.get("name").text());
    let Some(container) = workload.containers().into_iter().find(|it| it.get("name").text() == name) else {
        return reference.get("containerName").fail("the pod has no such container");
    };

    let resources = container.get("resources");
    let amount = match reference.get("resource").required().split_once('.') {
        Some(("requests", name)) => requested(&resources, name).or(Some(Quantity(0))),
        Some(("limits", name)) => Quantity::read(&resources.get("limits").child(name)),
        _ => return reference.get("resource").fail("expected a resource such as limits.cpu or requests.memory"),
    };
    if amount.is_none() {
        reference.no_effect("the container has no such limit, and the capacity of its node is unknown");
    }

    let divisor = Quantity::read(&reference.get("divisor")).unwrap_or(Quantity(1000));
    Some(Text::literal(amount?.0.div_ceil(divisor.0).to_string()))
}
