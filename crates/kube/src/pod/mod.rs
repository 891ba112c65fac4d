//! Converts a pod to a service and the members of its group.

mod binding;
mod claims;
mod container;
mod downward;
mod environment;
mod files;
mod mounts;
mod persistent;
mod security;
mod service_links;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use self::binding::Bindings;
use self::service_links::ServiceLinks;
use crate::document::{COMPLETED, Document, STARTED, depend, free_name, push, set};
use crate::manifests::{INVALID_NAME, Manifests, is_name};
use crate::object::Field;
use crate::workload::{Kind, Phase, Workload, protocol};

/// The kernel's limit for a domain name, in bytes.
const DOMAIN_NAME_MAX: usize = 64;

/// What all pods need to know about other objects.
pub struct Shared<'a> {
    bindings: Bindings<'a>,
    links: ServiceLinks<'a>,
}

impl<'a> Shared<'a> {
    pub fn new(manifests: &'a Manifests, workloads: &[Workload]) -> Self {
        let has_claims = |workload: &Workload| {
            let volumes = workload.pod.get("volumes").items();
            workload.spec.get("volumeClaimTemplates").exists()
                || volumes.iter().filter_map(Field::peek).any(|volume| volume.get("persistentVolumeClaim").is_some())
        };

        let bindings = if workloads.iter().any(has_claims) { Bindings::new(manifests) } else { Bindings::default() };
        Self { bindings, links: ServiceLinks::new(manifests) }
    }
}

/// What the conversion of a container reads and writes.
struct Pod<'a> {
    workload: &'a Workload<'a>,
    manifests: &'a Manifests,
    shared: &'a Shared<'a>,
    document: &'a mut Document,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    InitStep,
    Sidecar,
    CompletingSidecar,
    Main,
}

/// Adds a service for each container of the workload.
pub fn convert(workload: &Workload, manifests: &Manifests, shared: &Shared, document: &mut Document) {
    check_names(&workload.containers());
    check_names(&workload.pod.get("volumes").items());
    check_names_of_templates(workload);

    let mut pod = Pod { workload, manifests, shared, document };
    let mut previous: Option<(String, Role)> = None;
    let mut pid_mode = workload.pod.get("hostPID").is_true().then(|| "host".to_owned());
    if workload.pod.get("shareProcessNamespace").is_true() && pid_mode.is_none() {
        let key = add_pause_container(workload, pod.document);
        pid_mode = Some(format!("service:{key}"));
        previous = Some((key, Role::Sidecar));
    }

    let containers = start_order(workload);
    let has_sidecars = containers.iter().any(|(_, role)| matches!(role, Role::Sidecar | Role::CompletingSidecar));
    for (container, role) in containers {
        if manifests.check_size().is_err() {
            return;
        }

        let mut service = pod.container(&container);
        let mut key = workload.key.clone();
        if role == Role::Main {
            identity(workload, &mut service);
            network(workload, &mut service);
            set(&mut service, "x-orca-stop-together", has_sidecars);
        } else {
            set(&mut service, "network_mode", format!("service:{key}"));
            set(&mut service, "x-orca-init-step", role == Role::InitStep);
            set(&mut service, "x-orca-completes", role == Role::CompletingSidecar);
            let name = format!("{key}-{:.40}", container.get("name").required());
            key = free_name(&name, |key| !pod.document.services.contains_key(key));
        }

        set(&mut service, "pid", pid_mode.clone());
        if let Some((earlier, role)) = previous.replace((key.clone(), role)) {
            depend(&mut service, &earlier, if role == Role::InitStep { COMPLETED } else { STARTED });
        }
        pod.document.origins.insert(format!("services.{key}"), workload.object.origin());
        pod.document.services.insert(key, service);
    }
    mounts::report_unmounted(workload);
}

/// Adds a sidecar that only holds the pod's PID namespace, so that no container's exit kills the others. It runs Orca's
/// init binary in an image that the pod needs anyway. Returns its key.
fn add_pause_container(workload: &Workload, document: &mut Document) -> String {
    let mut service = json!({
        "network_mode": format!("service:{}", workload.key),
        "init": true,
        "entrypoint": ["/sbin/docker-init", "--pause"],
        "working_dir": "/",
        "user": "65534:65534",
        "cap_drop": ["ALL"],
        "healthcheck": { "disable": true },
        "stop_signal": "SIGKILL",
    });
    set(&mut service, "runtime", workload.pod.get("runtimeClassName").text());
    if let Some(first) = workload.pod.get("containers").items().first() {
        set(&mut service, "image", first.get("image").text());
        set(&mut service, "pull_policy", (first.get("imagePullPolicy").text() == Some("Never")).then_some("never"));
    }

    let key = free_name(&format!("{}-pause", workload.key), |key| !document.services.contains_key(key));
    document.origins.insert(format!("services.{key}"), workload.object.origin());
    document.services.insert(key.clone(), service);
    key
}

fn check_names(items: &[Field]) {
    let mut seen = BTreeSet::new();
    for name in items.iter().map(|item| item.get("name")) {
        if !name.text().is_some_and(is_name) {
            name.error(INVALID_NAME);
        } else if !seen.insert(name.text()) {
            name.error("the name is used twice");
        }
    }
}

fn check_names_of_templates(workload: &Workload) {
    let templates = workload.spec.get("volumeClaimTemplates").items();
    check_names(&Vec::from_iter(templates.iter().map(|template| template.get("metadata"))));
}

/// Returns the containers in the order in which they start.
fn start_order<'a>(workload: &Workload<'a>) -> Vec<(Field<'a>, Role)> {
    let mut order = Vec::new();
    for container in workload.pod.get("initContainers").items() {
        let is_sidecar = container.get("restartPolicy").text() == Some("Always");
        order.push((container, if is_sidecar { Role::Sidecar } else { Role::InitStep }));
    }

    let list = workload.pod.get("containers");
    if list.items().is_empty() {
        list.error("a container is required");
    }

    let others = if workload.is_job() { Role::CompletingSidecar } else { Role::Sidecar };
    let roles = (0..).map(|index| if index == 0 && !workload.is_job() { Role::Main } else { others });
    let mut regular = Vec::from_iter(list.items().into_iter().zip(roles));
    if let Some((_, role)) = regular.last_mut().filter(|_| workload.is_job()) {
        *role = Role::Main;
    }
    [order, regular].concat()
}

/// Sets the pod's names and labels.
fn identity(workload: &Workload, service: &mut Value) {
    workload.metadata.entries().iter().filter(|(key, _)| *key != "annotations").for_each(|(_, field)| field.accept());
    // A changed label, such as the chart's version, would repeat a job. That is right only for a hook.
    if !workload.is_job() || workload.phase != Phase::Main {
        let mut labels = workload.labels.clone();
        labels.retain(|key, _| !key.starts_with("io.orca.") && !key.starts_with("com.docker."));
        set(service, "labels", json!(labels));
    }

    if let Some(ports) = workload.metadata.get("annotations").child(model::PUBLIC_PORTS_LABEL).text() {
        service["deploy"]["labels"][model::PUBLIC_PORTS_LABEL] = ports.into();
    }

    if workload.has_host_network() {
        return;
    }
    let (hostname, subdomain) = match workload.kind {
        Kind::StatefulSet => (None, workload.spec.get("serviceName")),
        _ => (workload.pod.get("hostname").text(), workload.pod.get("subdomain")),
    };
    if hostname.is_some_and(|name| !is_name(name)) {
        workload.pod.get("hostname").error(INVALID_NAME);
    }
    set(service, "hostname", hostname.map_or_else(|| workload.hostname(), str::to_owned));

    let Some(name) = subdomain.text() else { return };
    let mut domain = format!("{name}.{}.svc.cluster.local", workload.object.namespace);
    if domain.len() > DOMAIN_NAME_MAX {
        subdomain
            .warn(format!("the full domain exceeds {DOMAIN_NAME_MAX} bytes, so `hostname -d` prints only this name"));
        domain = name.to_owned();
    }
    set(service, "domainname", domain);
}

/// Converts the settings of the network namespace, which the group shares.
fn network(workload: &Workload, service: &mut Value) {
    let pod = &workload.pod;
    set(service, "network_mode", workload.has_host_network().then_some("host"));
    resolver(workload, service);

    for alias in pod.get("hostAliases").items() {
        for name in alias.get("hostnames").texts() {
            push(service, "extra_hosts", format!("{name}={}", alias.get("ip").required()));
        }
    }
    for sysctl in pod.get("securityContext.sysctls").items() {
        service["sysctls"][sysctl.get("name").required()] = sysctl.get("value").required().into();
    }

    for port in workload.ports() {
        port.accept();
        let Some(published) = port.get("hostPort").port().filter(|_| !workload.has_host_network()) else { continue };
        let target = port.get("containerPort").port();
        let mut entry = json!({ "target": target, "published": published.to_string(), "mode": "host" });
        set(&mut entry, "protocol", protocol(&port));
        set(&mut entry, "host_ip", port.get("hostIP").text());
        push(service, "ports", entry);
    }
}

/// Sets the contents of `/etc/resolv.conf`.
fn resolver(workload: &Workload, service: &mut Value) {
    let field = workload.pod.get("dnsPolicy");
    let policy = field.choice(&["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"]);
    if policy == "ClusterFirstWithHostNet" && workload.has_host_network() {
        field.no_effect("the names of Services do not resolve on the host's network");
    }

    let mut options = BTreeMap::new();
    if policy.starts_with("ClusterFirst") && !workload.has_host_network() {
        let own = format!("{}.svc.cluster.local", workload.object.namespace);
        set(service, "dns_search", [own.as_str(), "svc.cluster.local", "cluster.local"]);
        options.insert("ndots", Some("5"));
    }

    let config = workload.pod.get("dnsConfig");
    set(service, "dns", config.get("nameservers").texts());
    config.get("searches").texts().into_iter().for_each(|domain| push(service, "dns_search", domain));
    options.extend(config.get("options").items().iter().map(|it| (it.get("name").required(), it.get("value").text())));
    for (name, value) in options {
        push(service, "dns_opt", value.map_or_else(|| name.to_owned(), |value| format!("{name}:{value}")));
    }
}
