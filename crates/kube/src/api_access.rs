//! Finds the workloads that need the Kubernetes API server.

use crate::manifests::Manifests;
use crate::object::{Field, Object};
use crate::options::Options;
use crate::workload::Workload;

const FLAG: &str = "--ignore-api-access";

/// Reports each workload that has both a token and permissions, or that asks for a token in a volume.
pub fn check(manifests: &Manifests, workloads: &[Workload], options: &Options) {
    let bindings = manifests.all().filter(|object| object.kind.ends_with("RoleBinding"));
    let bindings = Vec::from_iter(bindings.filter(|binding| grants_access(binding, manifests)));

    for workload in workloads {
        let is_bound = |binding: &&&Object| binding.get("subjects").items().iter().any(|it| includes(it, workload));
        if has_token(workload, manifests)
            && let Some(binding) = bindings.iter().find(is_bound)
        {
            let reason = format!(
                "it lets {}/{} use the Kubernetes API server, which Orca does not have",
                workload.object.kind, workload.object.name
            );
            binding.root().error_unless(options.ignore_api_access, FLAG, &reason);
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

fn includes(subject: &Field, workload: &Workload) -> bool {
    let namespace = workload.object.namespace.as_str();
    let name = subject.get("name").required();
    match subject.get("kind").required() {
        "ServiceAccount" => {
            name == workload.service_account()
                && subject.get("namespace").text().unwrap_or(&subject.object.namespace) == namespace
        }
        "Group" => name == "system:serviceaccounts" || name == format!("system:serviceaccounts:{namespace}"),
        _ => name == format!("system:serviceaccount:{namespace}:{}", workload.service_account()),
    }
}
