//! Variables such as `DB_SERVICE_HOST`. A pod gets only those that it or a ConfigMap mentions, because otherwise each
//! new Service would replace all tasks.

use std::collections::{BTreeMap, BTreeSet};

use compose_spec::node::{Node, Value};

use crate::manifests::Manifests;
use crate::object::Object;
use crate::workload::Workload;

type Variables = BTreeMap<String, String>;

/// The variables of the Services, by namespace.
pub struct ServiceLinks<'a>(BTreeMap<&'a str, Namespace<'a>>);

#[derive(Default)]
struct Namespace<'a> {
    variables: Variables,
    /// The names in `variables` that a ConfigMap mentions.
    mentioned: BTreeSet<&'a str>,
}

impl<'a> ServiceLinks<'a> {
    pub fn new(manifests: &'a Manifests) -> Self {
        let mut namespaces = BTreeMap::<&str, Namespace>::new();
        for service in manifests.of_kind("Service") {
            namespaces.entry(&service.namespace).or_default().variables.extend(of_service(service));
            service.reset_usage();
        }

        for map in manifests.of_kind("ConfigMap") {
            let Some(namespace) = namespaces.get_mut(map.namespace.as_str()) else { continue };
            let mut mentioned = BTreeSet::new();
            map.root().peek().inspect(|node| find_mentions(node, &mut mentioned));
            namespace.mentioned.extend(mentioned.into_iter().filter(|name| namespace.variables.contains_key(*name)));
        }
        Self(namespaces)
    }

    /// Returns the mentioned variables of the Services in the workload's namespace.
    pub fn variables(&self, workload: &Workload) -> Vec<(&String, &String)> {
        let Some(namespace) = self.0.get(workload.object.namespace.as_str()) else { return Vec::new() };
        let mut mentioned = namespace.mentioned.clone();
        workload.pod.peek().inspect(|node| find_mentions(node, &mut mentioned));
        if mentioned.is_empty() || workload.pod.get("enableServiceLinks").boolean() == Some(false) {
            return Vec::new();
        }

        mentioned.into_iter().filter_map(|name| namespace.variables.get_key_value(name)).collect()
    }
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
