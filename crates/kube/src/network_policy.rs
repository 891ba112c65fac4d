//! Finds the NetworkPolicies that forbid traffic which a stack's network allows.

use crate::document::Document;
use crate::manifests::Manifests;
use crate::object::Field;
use crate::options::Options;
use crate::selector;
use crate::workload::Workload;

/// Reports each policy that isolates a workload, unless the workload's policies together allow all of its traffic.
pub fn check(manifests: &Manifests, workloads: &[Workload], document: &Document, options: &Options) {
    let policies = Vec::from_iter(manifests.of_kind("NetworkPolicy").map(|policy| policy.get("spec")));
    policies.iter().for_each(Field::accept);

    for workload in workloads {
        let service = &document.services[&workload.key];
        let is_exposed =
            options.network.is_some() || !service["ports"].is_null() || !service["x-orca-routes"].is_null();

        for (direction, rules, peers) in [("Ingress", "ingress", "from"), ("Egress", "egress", "to")] {
            let applies = |it: &&Field| workload.is_selected_by(&it.get("podSelector")) && isolates(it, direction);
            let isolating = Vec::from_iter(policies.iter().filter(applies));
            let rules = isolating.iter().flat_map(|policy| policy.get(rules).items());
            let on_all_ports = rules.filter(|rule| rule.get("ports").items().is_empty());
            let peers = Vec::from_iter(on_all_ports.map(|rule| rule.get(peers).items()));

            let allows_stack = workloads.iter().all(|other| peers.iter().flatten().any(|peer| includes(peer, other)));
            if peers.iter().any(Vec::is_empty) || direction == "Ingress" && !is_exposed && allows_stack {
                continue;
            }
            for policy in isolating {
                let reason = "the policy restricts more than the stack's network does, and Orca cannot enforce it";
                policy.error_unless(options.ignore_network_policies, "--ignore-network-policies", reason);
            }
        }
    }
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
