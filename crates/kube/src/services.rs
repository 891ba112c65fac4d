//! Converts Services to endpoints and published ports.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::document::{Document, push, set};
use crate::manifests::Manifests;
use crate::object::{Field, Object};
use crate::workload::{Kind, POD_NAME_LABEL, Workload, Workloads, protocol, resolve_port};

/// The label with which a Service selects the pods of StatefulSets that have one index.
const POD_INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// Published ports with their protocols.
type Ports = BTreeSet<(u16, Option<String>)>;

/// Applies each Service to the workloads that it selects. The routes must have been added.
pub fn apply(manifests: &Manifests, workloads: &Workloads, document: &mut Document) {
    let has_routes = document.services.values().any(|service| !service["x-orca-routes"].is_null());
    let mut taken = if has_routes { Ports::from([(80, None), (443, None)]) } else { Ports::new() };
    let container_ports = workloads.iter().flat_map(Workload::ports);
    taken.extend(container_ports.filter_map(|port| Some((port.get("hostPort").port()?, protocol(&port)))));

    let mut counts = BTreeMap::<&str, usize>::new();
    manifests.of_kind("Service").for_each(|object| *counts.entry(&object.name).or_default() += 1);

    for object in manifests.of_kind("Service") {
        let names = names(object, counts[object.name.as_str()] == 1);
        if is_external(object) {
            add_alias(object, &names, workloads, document);
            continue;
        }

        let backends = backends(object, workloads);
        if backends.is_empty() {
            object.root().no_effect("it selects no workload that has its ports on the stack's network");
            continue;
        }

        for workload in &backends {
            add_endpoint(object, &names, workload, document.service(&workload.key));
        }
        for port in object.get("spec.ports").items() {
            publish(&port, &backends, &mut taken, document);
        }
    }
}

/// Returns the workloads that get a Service's traffic.
pub fn backends<'a>(service: &Object, workloads: &'a Workloads<'a>) -> Vec<&'a Workload<'a>> {
    let selector = service.get("spec.selector").strings();
    let ports = service.get("spec.ports").items();
    if selector.is_empty() || is_external(service) {
        return Vec::new();
    }

    // A job often has the labels of the server that it sets up, and would refuse its share of the connections.
    let serves = |it: &Workload| !it.is_job() || !it.ports().is_empty() || it.pod.get("subdomain").exists();
    let mut shared_labels = selector.clone();
    shared_labels.retain(|key, _| !matches!(*key, POD_NAME_LABEL | POD_INDEX_LABEL));

    workloads.select(service, &shared_labels, |it| {
        it.object.namespace == service.namespace
            && selector.iter().all(|(key, value)| has_label(it, key, value))
            && !it.has_host_network()
            && serves(it)
            && (is_headless(service) || ports.iter().any(|port| target(port, it).is_some()))
    })
}

/// Returns the slot of the StatefulSet's replica that has this label, if Kubernetes gives it to only one.
fn slot_with_label(workload: &Workload, key: &str, value: &str) -> Option<u32> {
    let index = match (workload.kind, key) {
        (Kind::StatefulSet, POD_NAME_LABEL) => value.strip_prefix(workload.object.name.as_str())?.strip_prefix('-')?,
        (Kind::StatefulSet, POD_INDEX_LABEL) => value,
        _ => return None,
    };
    index.parse::<u32>().ok()?.checked_add(1)
}

fn has_label(workload: &Workload, key: &str, value: &str) -> bool {
    slot_with_label(workload, key, value).is_some() || workload.labels.get(key) == Some(&value)
}

/// Returns the slot, if the Service selects only one replica.
fn selected_slot(service: &Object, workload: &Workload) -> Option<u32> {
    let selector = service.get("spec.selector");
    let labels = selector.strings().into_iter();
    let slots = BTreeSet::from_iter(labels.filter_map(|(key, value)| slot_with_label(workload, key, value)));
    if slots.len() > 1 {
        selector.error("the labels name different replicas: remove one of them");
    }
    slots.first().copied()
}

/// Returns whether the Service selects every replica, also after scaling. Published ports and routes cannot select
/// fewer.
pub fn selects_all(service: &Object, workload: &Workload) -> bool {
    selected_slot(service, workload).is_none()
}

fn is_external(service: &Object) -> bool {
    service.get("spec.type").text() == Some("ExternalName")
}

fn is_headless(service: &Object) -> bool {
    service.get("spec.clusterIP").text() == Some("None")
}

/// Returns the container port to which a Service's port leads.
pub fn target(port: &Field, workload: &Workload) -> Option<u16> {
    let number = port.get("port").port();
    if port.get("port").scalar().is_none_or(|text| text == "0") {
        port.get("port").error("a port is required");
    }

    let target = port.get("targetPort");
    resolve_port(&target, &workload.ports()).or(number.filter(|_| target.text().is_none()))
}

/// Returns every form of a Service's name, because some resolvers ignore search domains. The first one identifies it.
fn names(service: &Object, is_name_unique: bool) -> Vec<String> {
    let Object { name, namespace, .. } = service;
    let mut names = [".svc.cluster.local", ".svc", ""].map(|suffix| format!("{name}.{namespace}{suffix}")).to_vec();
    if is_name_unique {
        names.push(name.clone());
    }
    names
}

/// Converts an ExternalName. Any service on the stack's network can declare it.
fn add_alias(object: &Object, names: &[String], workloads: &[Workload], document: &mut Document) {
    let Some(host) = workloads.iter().filter(|it| !it.has_host_network()).min_by_key(|it| it.is_job()) else {
        return object.root().no_effect("no workload is on the stack's network");
    };

    let endpoint = json!({ "names": names, "external": object.get("spec.externalName").required() });
    push(document.service(&host.key), "x-orca-endpoints", endpoint);
    // These have no effect in Kubernetes either.
    for path in ["spec.ports", "spec.selector", "spec.sessionAffinity"] {
        object.get(path).accept();
    }
}

fn add_endpoint(object: &Object, names: &[String], workload: &Workload, service: &mut Value) {
    let spec = object.get("spec");
    let is_sticky = spec.get("sessionAffinity").choice(&["None", "ClientIP"]) == "ClientIP";

    let mut endpoint = json!({ "names": names });
    set(&mut endpoint, "headless", is_headless(object));
    set(&mut endpoint, "include_unready", spec.get("publishNotReadyAddresses").is_true());
    set(&mut endpoint, "affinity", is_sticky);
    set(&mut endpoint, "slot", selected_slot(object, workload));
    if spec.get("clusterIP").text().is_some() && !is_headless(object) {
        spec.get("clusterIP").no_effect("Orca chooses the address");
    }

    for port in spec.get("ports").items() {
        let Some(target) = target(&port, workload) else { continue };
        let mut entry = json!({});
        set(&mut entry, "name", port.get("name").text());
        set(&mut entry, "port", port.get("port").port());
        set(&mut entry, "target", target);
        set(&mut entry, "protocol", protocol(&port));
        push(&mut endpoint, "ports", entry);
    }
    push(service, "x-orca-endpoints", endpoint);

    let is_published = matches!(spec.get("type").text(), Some("NodePort" | "LoadBalancer"));
    set(service, "deploy.x-orca-affinity", (is_sticky && is_published).then_some("client"));
}

/// Returns the workload and container port for traffic from outside, which can go to only one service. It is
/// the one with the most replicas, and a canary loses a tie.
pub fn single_backend<'a>(port: &Field, backends: &[&'a Workload<'a>]) -> Option<(&'a Workload<'a>, u16)> {
    let mut targets = backends.iter().filter_map(|workload| Some((*workload, target(port, workload)?)));
    let mut all = Vec::from_iter(targets.clone().filter(|(workload, _)| workload.replicas() > 0));
    let is_canary = |it: &Workload| it.key.contains("canary") || it.labels.values().any(|value| *value == "canary");
    all.sort_by_key(|(workload, _)| (Reverse(workload.replicas()), is_canary(workload)));

    if let [(first, _), _, ..] = all.as_slice() {
        port.warn(format!("of the selected workloads, only {} gets traffic from outside the stack", first.key));
    }
    all.first().copied().or_else(|| targets.next())
}

fn publish<'a>(port: &Field, backends: &[&'a Workload<'a>], taken: &mut Ports, document: &mut Document) {
    let kind = port.object.get("spec.type").choice(&["ClusterIP", "NodePort", "LoadBalancer", "ExternalName"]);
    if backends.iter().all(|workload| target(port, workload).is_none()) {
        return port.no_effect("no container has a port with the name in targetPort");
    }

    let numbers = match kind {
        "NodePort" => vec![port.get("nodePort").port()],
        "LoadBalancer" => ["port", "nodePort"].iter().map(|key| port.get(key).port()).filter(Option::is_some).collect(),
        _ => return,
    };
    if let Some(restriction) = restriction(port.object) {
        return restriction.error(
            "Orca would publish the ports to all clients: use the type ClusterIP, or restrict them with \
             `orca firewall allow SUBNET --port PORT` and remove this field",
        );
    }

    if let Some(certificate) = certificate(port.object) {
        return certificate
            .error("a published port does not terminate TLS: use the type ClusterIP, and an Ingress with `tls`");
    }

    let Some((workload, target)) = single_backend(port, backends) else { return };
    if !selects_all(port.object, workload) {
        return port
            .warn("the port is not published, because it would lead to all replicas: select all, or use a hostPort");
    }

    for number in numbers {
        if let Some(number) = number.filter(|number| !taken.insert((*number, protocol(port)))) {
            port.warn(format!("port {number} is not published, because an Ingress, a Service or a hostPort uses it"));
            continue;
        }

        let mut entry = json!({ "target": target });
        set(&mut entry, "published", number.map(|number| number.to_string()));
        set(&mut entry, "protocol", protocol(port));
        set(&mut entry, "x-orca-public", port.object.is_public());
        document.append(&workload.key, "ports", entry, port.object.origin());
    }
}

/// Returns the field that limits the clients of a load balancer.
fn restriction(service: &Object) -> Option<Field<'_>> {
    let ranges = service.get("spec.loadBalancerSourceRanges");
    if !ranges.texts().is_empty() && !ranges.texts().contains(&"0.0.0.0/0") {
        return Some(ranges);
    }

    let mut settings = service.get("metadata.annotations").entries();
    settings.retain(|(key, _)| key.replace('-', "").contains("loadbalancer"));
    settings.push(("", service.get("spec.loadBalancerClass")));
    settings.into_iter().find_map(|(key, field)| {
        let value = field.peek()?.as_str().filter(|value| *value != "false")?.to_lowercase();
        let words = ["internal", "source-ranges", "security-groups", "disable-public", "firewall", "tailscale"];
        words.iter().any(|word| key.contains(word) || value == *word).then_some(field)
    })
}

/// Returns the annotation with which a load balancer terminates TLS.
fn certificate(service: &Object) -> Option<Field<'_>> {
    service.get("metadata.annotations").entries().into_iter().find_map(|(key, field)| {
        let is_set = field.peek()?.as_str().is_some_and(|value| !value.is_empty());
        let name = key.replace('-', "");
        let is_tls = ["cert", "sslports", "tlsports", "tlssecret"].iter().any(|word| name.contains(word));
        (is_set && is_tls && name.contains("loadbalancer")).then_some(field)
    })
}
