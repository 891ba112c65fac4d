//! Converts PersistentVolumeClaims and claim templates to named volumes.

use model::{SHARED_VOLUME_LABEL, SINGLE_COPY_LABEL};
use serde_json::{Value, json};

use super::Pod;
use super::mounts::named_volume;
use crate::manifests::{INVALID_NAME, is_name};
use crate::object::Field;
use crate::workload::Kind;

impl Pod<'_> {
    /// Declares the volume of each replica, if the workload has a claim template `name`. Returns its key.
    pub(super) fn claim_template(&mut self, name: &str) -> Option<String> {
        let templates = self.workload.spec.get("volumeClaimTemplates").items();
        let template = templates.iter().find(|template| template.get("metadata.name").text() == Some(name))?;
        for key in ["apiVersion", "kind", "metadata", "status"] {
            template.get(key).accept();
        }
        check_spec(&template.get("spec"));

        let object = self.workload.object;
        let prefix = object.qualify(&format!("{name}-{}", object.name));
        let key = format!("{prefix}-N");
        self.document.origins.insert(format!("volumes.{key}"), object.origin());

        let mut definition = self.persistent_template(template, name).unwrap_or_default();
        definition["name"] = format!("{prefix}-{{{{.Task.Index}}}}").into();
        self.document.volumes.insert(key.clone(), definition);
        Some(key)
    }

    /// Declares the volume of the claim that `reference` names, and returns a mount of it.
    pub(super) fn claim(&mut self, reference: &Field, subpath: &str) -> Value {
        let name = reference.text().unwrap_or_default();
        if !is_name(name) {
            reference.error(INVALID_NAME);
        }

        let key = reference.object.qualify(name);
        let spec =
            self.manifests.find("PersistentVolumeClaim", &reference.object.namespace, name).map(|it| it.get("spec"));
        spec.iter().for_each(check_spec);

        let namespace = &reference.object.namespace;
        let bindings = &self.shared.bindings;
        let definition = match (bindings.volume(namespace, name), bindings.volume_name(namespace, name)) {
            (Some(volume), _) => {
                self.persistent_volume(volume).unwrap_or_else(|| external(&volume.get("spec"), &volume.name))
            }
            (None, Some(wanted)) => external(&wanted, wanted.required()),
            (None, None) if spec.is_some() || self.is_from_template(name) => json!({}),
            (None, None) => external(reference, &key),
        };
        self.check_sharing(reference, &definition);
        self.document.origins.insert(format!("volumes.{key}"), reference.object.origin());
        self.document.volumes.insert(key.clone(), definition);

        // An external volume cannot have labels, but its mounts can.
        let mut mount = named_volume(&key, subpath);
        mount["volume"]["labels"][SINGLE_COPY_LABEL] = "true".into();
        if spec.is_some_and(|spec| spec.get("accessModes").texts().contains(&"ReadWriteMany")) {
            mount["volume"]["labels"][SHARED_VOLUME_LABEL] = "true".into();
        }
        mount
    }

    fn check_sharing(&self, reference: &Field, definition: &Value) {
        match self.workload.kind {
            _ if definition["driver_opts"]["type"] == "nfs" => {}
            Kind::DaemonSet if definition["external"].is_null() && definition["driver_opts"].is_null() => {
                reference.error("each node would get a separate copy: use an nfs or hostPath volume");
            }
            Kind::DaemonSet => reference.warn("each node has a separate copy, unless it is a network volume"),
            _ if self.workload.replicas() > 1 || self.workload.autoscaler.is_some() => {
                reference.warn("all replicas run on the node that has this volume");
            }
            _ => {}
        }
    }

    /// Returns whether a StatefulSet creates the claim `name` for one of its replicas.
    fn is_from_template(&self, name: &str) -> bool {
        let Some((prefix, _)) = name.rsplit_once('-').filter(|(_, index)| index.parse::<u32>().is_ok()) else {
            return false;
        };

        let sets = self.manifests.of_kind("StatefulSet").filter(|set| set.namespace == self.workload.object.namespace);
        let mut templates = sets.flat_map(|set| set.get("spec.volumeClaimTemplates").items());
        templates.any(|it| prefix == format!("{}-{}", it.get("metadata.name").required(), it.object.name))
    }
}

fn external(reference: &Field, name: &str) -> Value {
    reference.warn(format!("the stack does not create this volume: `orca volume create {}`", name.escape_debug()));
    json!({ "name": name, "external": true })
}

fn check_spec(spec: &Field) {
    spec.get("volumeMode").choice(&["Filesystem"]);
    spec.get("resources.requests.storage").no_effect("Orca neither reserves nor limits disk space");
    for mode in spec.get("accessModes").items() {
        if mode.choice(&["ReadWriteOnce", "ReadWriteMany", "ReadOnlyMany", "ReadWriteOncePod"]) == "ReadWriteOncePod" {
            mode.no_effect("all tasks on the volume's node can mount it");
        }
    }

    for source in [spec.get("dataSource"), spec.get("dataSourceRef")].iter().filter(|it| it.get("name").exists()) {
        source.error(
            "the volume would start empty: fill it with `orca volume import VOLUME FILE`, and remove this field",
        );
    }
}
