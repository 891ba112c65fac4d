//! Finds the workloads that need the Kubernetes API server.

use std::collections::BTreeMap;

use crate::manifests::Manifests;
use crate::object::{Field, Object};
use crate::options::Options;
use crate::workload::Workload;

const FLAG: &str = "--ignore-api-access";

/// Reports each workload that has both a token and permissions, or that asks for a token in a volume.
pub fn check(manifests: &Manifests, workloads: &[Workload], options: &Options) {
    let bindings = manifests.all().filter(|object| object.kind.ends_with("RoleBinding"));
    let bindings = Vec::from_iter(bindings.filter(|binding| grants_access(binding, manifests)));
    let mut first_binding = BTreeMap::new();
    for (position, binding) in bindings.iter().enumerate() {
        for subject in binding.get("subjects").items() {
            first_binding.entry(principal(&subject)).or_insert(position);
        }
    }

    for workload in workloads {
        if has_token(workload, manifests)
            && let Some(position) = principals(workload).iter().filter_map(|it| first_binding.get(it)).min()
        {
            let reason = format!(
                "it lets {}/{} use the Kubernetes API server, which Orca does not have",
                workload.object.kind, workload.object.name
            );
            bindings[*position].root().error_unless(options.ignore_api_access, FLAG, &reason);
        }

        let volumes = workload.pod.get("volumes").items();
        let sources = volumes.iter().flat_map(|volume| volume.get("projected.sources").items());
        for token in sources.map(|source| source.get("serviceAccountToken")).filter(Field::exists) {
            let reason = "a token needs the Kubernetes API server, which Orca does not have";
            token.error_unless(options.ignore_api_access, FLAG, reason);
        }
    }

    manifests.all().filter(|object| object.kind.contains("Role")).for_each(|object| object.root().accept());
    manifests.of_kind("ServiceAccount").for_each(|account| account.get("automountServiceAccountToken").accept());
}

fn has_token(workload: &Workload, manifests: &Manifests) -> bool {
    let account = manifests.find("ServiceAccount", &workload.object.namespace, workload.service_account());
    let own = workload.pod.get("automountServiceAccountToken").boolean();
    own.or_else(|| account?.get("automountServiceAccountToken").boolean()).unwrap_or(true)
}

fn grants_access(binding: &Object, manifests: &Manifests) -> bool {
    let kind = binding.get("roleRef.kind").required();
    let namespace = if kind == "Role" { binding.namespace.as_str() } else { "" };

    // The verb `use` only admits a pod under a security policy.
    manifests.find(kind, namespace, binding.get("roleRef.name").required()).is_none_or(|role| {
        role.get("aggregationRule").exists()
            || role.get("rules").items().iter().any(|it| it.get("verbs").texts() != ["use"])
    })
}

/// Whom a binding gives access.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Principal {
    User(String),
    Group(String),
}

fn principal(subject: &Field) -> Principal {
    let name = subject.get("name").required();
    match subject.get("kind").required() {
        "ServiceAccount" => account(subject.get("namespace").text().unwrap_or(&subject.object.namespace), name),
        "Group" => Principal::Group(name.to_owned()),
        _ => Principal::User(name.to_owned()),
    }
}

/// Returns the user and the groups of a workload's token.
fn principals(workload: &Workload) -> [Principal; 3] {
    let namespace = &workload.object.namespace;
    [
        account(namespace, workload.service_account()),
        Principal::Group("system:serviceaccounts".to_owned()),
        Principal::Group(format!("system:serviceaccounts:{namespace}")),
    ]
}

fn account(namespace: &str, name: &str) -> Principal {
    Principal::User(format!("system:serviceaccount:{namespace}:{name}"))
}
