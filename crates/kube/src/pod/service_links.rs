//! Variables such as `DB_SERVICE_HOST`. A pod gets only those that it or a ConfigMap mentions, because otherwise each
//! new Service would replace all tasks.

use std::collections::{BTreeMap, BTreeSet};

use compose_spec::node::{Node, Value};

use crate::manifests::Manifests;
use crate::object::Object;
use crate::workload::Workload;

/// Returns the mentioned variables of the Services in the workload's namespace.
pub fn variables(workload: &Workload, manifests: &Manifests) -> BTreeMap<String, String> {
    let is_near = |object: &&Object| object.namespace == workload.object.namespace;
    let maps = manifests.of_kind("ConfigMap").filter(is_near).filter_map(|map| map.root().peek());
    let mut mentioned = BTreeSet::new();
    maps.chain(workload.pod.peek()).for_each(|node| find_mentions(node, &mut mentioned));
    if mentioned.is_empty() || workload.pod.get("enableServiceLinks").boolean() == Some(false) {
        return BTreeMap::new();
    }

    let all = manifests.of_kind("Service").filter(is_near).flat_map(of_service);
    all.filter(|(name, _)| mentioned.contains(name.as_str())).collect()
}

fn find_mentions<'a>(node: &'a Node, found: &mut BTreeSet<&'a str>) {
    match &node.value {
        Value::String(text) if text.contains("_SERVICE_") => {
            let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            found.extend(words.filter(|word| word.contains("_SERVICE_")));
        }
        Value::List(items) => items.iter().for_each(|item| find_mentions(item, found)),
        Value::Map(map) => map.values().for_each(|item| find_mentions(item, found)),
        _ => {}
    }
}

/// The host is a name, because the address is not known yet.
fn of_service(service: &Object) -> Vec<(String, String)> {
    let spec = service.get("spec");
    if spec.get("clusterIP").text() == Some("None") || spec.get("type").text() == Some("ExternalName") {
        return Vec::new();
    }

    let variable = |suffix: &str| format!("{}_SERVICE_{suffix}", service.name).replace('-', "_").to_uppercase();
    let mut variables = vec![(variable("HOST"), format!("{}.{}.svc.cluster.local", service.name, service.namespace))];
    for (index, port) in spec.get("ports").items().iter().enumerate() {
        let Some(number) = port.get("port").port() else { continue };
        variables.extend((index == 0).then(|| (variable("PORT"), number.to_string())));
        variables.extend(port.get("name").text().map(|name| (variable(&format!("PORT_{name}")), number.to_string())));
    }
    variables
}
