//! Converts node selectors, affinities and spread constraints.

use serde_json::{Value, json};

use crate::document::{Document, push, set};
use crate::object::Field;
use crate::selector;
use crate::workload::{Kind, Workload, Workloads};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const HOSTNAME: &str = "node.hostname";
const ROLE: &str = "node.role";

/// Adds `deploy.placement` to the workload's service.
pub fn apply(workload: &Workload, workloads: &Workloads, document: &mut Document) {
    let mut placement = json!({});
    set(&mut placement, "constraints", constraints(&workload.pod));
    for constraint in document.volume_constraints.remove(&workload.key).unwrap_or_default() {
        push(&mut placement, "constraints", constraint);
    }

    for spread in workload.pod.get("topologySpreadConstraints").items() {
        // The scheduler spreads replicas over nodes by default.
        let attribute = attribute(spread.get("topologyKey").required());
        if !workload.is_selected_by(&spread.get("labelSelector")) {
            spread.no_effect("only a workload's own replicas are spread");
        } else if attribute != HOSTNAME {
            push(&mut placement, "preferences", json!({ "spread": attribute }));
        }
    }

    let rules = workload.pod.get("affinity.podAntiAffinity");
    for term in rules.get(REQUIRED).items() {
        anti_affinity(&term, true, workload, workloads, &mut placement);
    }
    for rule in rules.get(PREFERRED).items() {
        rule.get("weight").accept();
        anti_affinity(&rule.get("podAffinityTerm"), false, workload, workloads, &mut placement);
    }
    set(document.service(&workload.key), "deploy.placement", placement);
}

/// Returns the node attribute that corresponds to a label.
fn attribute(label: &str) -> String {
    match label.trim_start_matches("beta.") {
        "kubernetes.io/hostname" | "metadata.name" => HOSTNAME.into(),
        "kubernetes.io/os" => "node.platform.os".into(),
        "kubernetes.io/arch" => "node.platform.arch".into(),
        "node-role.kubernetes.io/control-plane" | "node-role.kubernetes.io/master" => ROLE.into(),
        _ => format!("node.labels.{label}"),
    }
}

fn constraints(pod: &Field) -> Vec<String> {
    let mut constraints = Vec::from_iter(pod.get("nodeName").text().map(|name| format!("{HOSTNAME}=={name}")));
    for (label, field) in pod.get("nodeSelector").entries().into_iter().filter(|(_, field)| field.exists()) {
        constraints.extend(compare(&field, label, "In", &[field.text().unwrap_or_default()]));
    }

    let terms = pod.get("affinity.nodeAffinity").get(REQUIRED).get("nodeSelectorTerms");
    let mut alternatives = Vec::from_iter(terms.items().iter().map(term_constraints));
    // Charts repeat a term with the older name of its label.
    alternatives.dedup();
    if alternatives.len() > 1 {
        terms.error("constraints have no alternatives: give the nodes a common label, and select that");
    }

    constraints.extend(alternatives.into_iter().flatten());
    constraints
}

fn term_constraints(term: &Field) -> Vec<String> {
    let mut constraints = Vec::new();
    for rule in [term.get("matchExpressions").items(), term.get("matchFields").items()].concat() {
        let values = rule.get("values").texts();
        constraints.extend(compare(&rule, rule.get("key").required(), rule.get("operator").required(), &values));
    }
    constraints
}

/// Converts the node affinity in a PersistentVolume's spec. No rule may be dropped, because other nodes lack the data.
pub fn volume_constraints(spec: &Field) -> Vec<String> {
    let terms = spec.get("nodeAffinity.required.nodeSelectorTerms").items();
    let rules =
        terms.iter().flat_map(|it| [it.get("matchExpressions").items(), it.get("matchFields").items()].concat());

    let mut constraints = Vec::new();
    for rule in rules {
        let operator = rule.get("operator").required();
        let values = rule.get("values").texts();
        let found = compare(&rule, rule.get("key").required(), operator, &values);
        if found.is_empty() || operator != "NotIn" && values.len() != 1 || terms.len() > 1 {
            rule.error("select the node that has the data, with one term and one value for each label");
        }
        constraints.extend(found);
    }
    constraints
}

fn compare(rule: &Field, label: &str, operator: &str, values: &[&str]) -> Vec<String> {
    let attribute = attribute(label);
    match (operator, values) {
        ("In" | "Exists", _) if attribute == ROLE => vec![format!("{ROLE}==manager")],
        ("NotIn" | "DoesNotExist", _) if attribute == ROLE => vec![format!("{ROLE}!=manager")],
        ("In", [value]) if !value.is_empty() => vec![format!("{attribute}=={value}")],
        ("In", [_, _, ..]) if !values.contains(&"") => vec![format!("{attribute} in ({})", values.join(", "))],
        // Labels that only mark a node have an empty value.
        ("Exists", _) | ("In", [""]) => vec![format!("{attribute} exists")],
        ("DoesNotExist", _) => vec![format!("{attribute} missing")],
        ("NotIn", _) if !values.contains(&"") => values.iter().map(|value| format!("{attribute}!={value}")).collect(),
        _ => {
            rule.error("constraints have no such comparison: give the nodes a label, and select that");
            Vec::new()
        }
    }
}

fn anti_affinity(term: &Field, is_required: bool, own: &Workload, workloads: &Workloads, placement: &mut Value) {
    let topology = attribute(term.get("topologyKey").required());
    let labels = term.get("labelSelector.matchLabels").strings();
    let avoided = workloads.select(term.object, &labels, |other| selects(term, other));
    if avoided.is_empty() {
        return term.no_effect("it selects no workload");
    }
    if own.kind == Kind::DaemonSet {
        return term.no_effect("a DaemonSet runs on every node that meets its constraints");
    }

    for other in avoided {
        // The scheduler spreads replicas over nodes by default. A hook is absent from other releases.
        let is_own = other.key == own.key;
        if is_own && !is_required && topology == HOSTNAME || !is_own && !other.object.hook_events().is_empty() {
            continue;
        }

        let mut rule = json!({ "service": other.key, "required": is_required });
        set(&mut rule, "topology", (topology != HOSTNAME).then_some(topology.as_str()));
        push(placement, "x-orca-anti-affinity", rule);
    }
}

fn selects(term: &Field, workload: &Workload) -> bool {
    let namespace = workload.object.namespace.as_str();
    let listed = term.get("namespaces").texts();
    let namespaces = term.get("namespaceSelector");
    let is_implied = if namespaces.exists() {
        selector::matches_namespace(&namespaces, namespace)
    } else {
        listed.is_empty() && namespace == term.object.namespace
    };

    let labels = term.get("labelSelector");
    (is_implied || listed.contains(&namespace)) && labels.exists() && selector::matches(&labels, &workload.labels)
}
