//! Finds the NetworkPolicies that forbid traffic which a stack's network allows.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::document::Document;
use crate::manifests::Manifests;
use crate::object::Field;
use crate::options::Options;
use crate::selector;
use crate::workload::{Workload, Workloads, protocol, resolve_port};

/// A container port, and its protocol unless that is TCP.
type Port = (u16, Option<String>);

/// Reports each policy that isolates a workload, unless the workload's policies together allow all of its traffic.
/// Incoming traffic counts only on the ports that the workload declares, if there are any.
pub fn check(manifests: &Manifests, workloads: &Workloads, document: &Document, options: &Options) {
    let policies = Vec::from_iter(manifests.of_kind("NetworkPolicy").map(|policy| policy.get("spec")));
    policies.iter().for_each(Field::accept);

    let mut by_workload = BTreeMap::<&str, Vec<&Field>>::new();
    for policy in &policies {
        for workload in workloads.selected_by(&policy.get("podSelector")) {
            by_workload.entry(&workload.key).or_default().push(policy);
        }
    }

    // Many workloads share one policy, whose peers need to be compared with the stack only once.
    let mut known = BTreeMap::new();
    let mut allows_stack = |peers: Vec<Field>| {
        let nodes = Vec::from_iter(peers.iter().filter_map(Field::peek).map(std::ptr::from_ref));
        let includes_all = || workloads.iter().all(|other| peers.iter().any(|peer| includes(peer, other)));
        *known.entry(nodes).or_insert_with(includes_all)
    };

    for workload in workloads.iter() {
        let Some(selecting) = by_workload.get(workload.key.as_str()) else { continue };
        let service = &document.services[&workload.key];
        let ports = declared_ports(workload, service);
        let is_exposed =
            options.network.is_some() || !service["ports"].is_null() || !service["x-orca-routes"].is_null();

        for (direction, rules, peers) in [("Ingress", "ingress", "from"), ("Egress", "egress", "to")] {
            let isolating = Vec::from_iter(selecting.iter().filter(|policy| isolates(policy, direction)));
            let rules = Vec::from_iter(isolating.iter().flat_map(|policy| policy.get(rules).items()));

            let mut is_open = |port: Option<&Port>| {
                let on_port = rules.iter().filter(|rule| covers(rule, port, workload));
                let peers = Vec::from_iter(on_port.map(|rule| rule.get(peers).items()));
                peers.iter().any(Vec::is_empty) || direction == "Ingress" && !is_exposed && allows_stack(peers.concat())
            };
            let has_ports = direction == "Ingress" && !ports.is_empty();
            if is_open(None) || has_ports && ports.iter().all(|port| is_open(Some(port))) {
                continue;
            }
            for policy in isolating {
                let reason = "the policy restricts more than the stack's network does, and Orca cannot enforce it";
                policy.error_unless(options.ignore_network_policies, "--ignore-network-policies", reason);
            }
        }
    }
}

/// Returns the ports of the workload's containers, and those to which its Services lead.
fn declared_ports(workload: &Workload, service: &Value) -> Vec<Port> {
    let mut ports = Vec::new();
    for port in workload.ports() {
        ports.extend(port.get("containerPort").port().map(|number| (number, protocol(&port))));
    }

    let endpoints = service["x-orca-endpoints"].as_array().into_iter().flatten();
    for port in endpoints.filter_map(|endpoint| endpoint["ports"].as_array()).flatten() {
        let number = port["target"].as_u64().and_then(|number| u16::try_from(number).ok());
        ports.extend(number.map(|number| (number, port["protocol"].as_str().map(str::to_owned))));
    }
    ports
}

/// Returns whether a rule applies to `port`, or to every port if that is `None`.
fn covers(rule: &Field, port: Option<&Port>, workload: &Workload) -> bool {
    let entries = rule.get("ports").items();
    let Some((number, wanted)) = port.filter(|_| !entries.is_empty()) else { return entries.is_empty() };

    entries.iter().filter(|entry| protocol(entry) == *wanted).any(|entry| {
        let range = resolve_port(&entry.get("port"), &workload.ports())
            .map(|first| first..=entry.get("endPort").port().unwrap_or(first));
        !entry.get("port").exists() || range.is_some_and(|range| range.contains(number))
    })
}

fn isolates(policy: &Field, direction: &str) -> bool {
    let types = policy.get("policyTypes").items();
    if types.is_empty() {
        return direction == "Ingress" || !policy.get("egress").items().is_empty();
    }
    types.iter().any(|it| it.choice(&["Ingress", "Egress"]) == direction)
}

fn includes(peer: &Field, workload: &Workload) -> bool {
    let pods = peer.get("podSelector");
    let namespaces = peer.get("namespaceSelector");
    if !namespaces.exists() {
        return pods.exists() && workload.is_selected_by(&pods);
    }
    selector::matches_namespace(&namespaces, &workload.object.namespace) && selector::matches(&pods, &workload.labels)
}
