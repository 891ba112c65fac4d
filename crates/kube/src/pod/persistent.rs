//! Converts PersistentVolumes to driver options. Unlike a bind mount, such a volume keeps its tasks with their data.

use model::CREATE_DEVICE_LABEL;
use serde_json::{Value, json};

use super::Pod;
use super::binding::template_claims;
use super::files::clean;
use super::mounts::nfs;
use crate::document::escape_braces;
use crate::object::{Field, Object};
use crate::placement::volume_constraints;

impl Pod<'_> {
    /// Returns the definition of a volume and keeps the pod on its nodes, if Orca can mount its type.
    pub(super) fn persistent_volume(&mut self, volume: &Object) -> Option<Value> {
        let spec = volume.get("spec");
        spec.get("volumeMode").choice(&["Filesystem"]);
        let policy = spec.get("persistentVolumeReclaimPolicy");
        if policy.text() != Some("Retain") {
            policy.no_effect("Orca never deletes the files");
        }

        let definition = if spec.get("nfs").exists() {
            nfs(&spec.get("nfs"), spec.get("mountOptions").texts())
        } else {
            directory(&spec)?
        };
        self.document
            .volume_constraints
            .entry(self.workload.key.clone())
            .or_default()
            .extend(volume_constraints(&spec));
        Some(definition)
    }

    /// Returns one definition for the volumes of all replicas, if claims of the template bind to PersistentVolumes.
    pub(super) fn persistent_template(&mut self, template: &Field, name: &str) -> Option<Value> {
        let bindings = &self.shared.bindings;
        let namespace = &template.object.namespace;
        let claims = template_claims(template.object, name);
        let volumes = Vec::from_iter(claims.iter().filter_map(|claim| bindings.volume(namespace, claim)));
        if volumes.is_empty() && claims.iter().all(|claim| bindings.volume_name(namespace, claim).is_none()) {
            return None;
        }

        let definitions = Vec::from_iter(volumes.iter().filter_map(|volume| self.persistent_volume(volume)));
        let mut nodes = Vec::from_iter(volumes.iter().map(|volume| volume_constraints(&volume.get("spec"))));
        nodes.dedup();

        let is_uniform = definitions.len() == claims.len() && nodes.len() == 1 && self.workload.autoscaler.is_none();
        if is_uniform && let [only] = definitions.as_slice() {
            // A limit per node would let a second replica start while the first one stops.
            self.document.singletons.insert(self.workload.key.clone());
            template.warn(
                "with one PersistentVolume, the service is a singleton: it scales only through the manifests, and \
                 stops while the cluster has no leader",
            );
            return Some(only.clone());
        }

        numbered(&definitions).filter(|_| is_uniform).or_else(|| {
            template.fail(format!(
                "each replica needs a PersistentVolume, and they may differ only by its number in the path; or remove \
                 them, and create each volume on its node: `orca volume create -o type=none -o o=bind -o device=PATH \
                 STACK_{}-INDEX`",
                template.object.qualify(&format!("{name}-{}", template.object.name))
            ))
        })
    }
}

fn directory(spec: &Field) -> Option<Value> {
    let source = [spec.get("hostPath"), spec.get("local")].into_iter().find(Field::exists)?;
    let kind = source.get("type").choice(&["DirectoryOrCreate", "Directory"]);
    for option in spec.get("mountOptions").items() {
        if matches!(option.text(), Some("ro" | "noexec" | "nosuid" | "nodev")) {
            option.error("cannot restrict a directory: mount its file system with this option, and remove it here");
        } else {
            option.no_effect("the directory keeps the options of its file system");
        }
    }

    let path = source.get("path");
    if !spec.get("nodeAffinity").exists() {
        path.warn("with several nodes, add a nodeAffinity for the one that has the data");
    }

    let device = escape_braces(&format!("/{}", clean(&path, path.required())));
    let mut definition = json!({ "driver_opts": { "type": "none", "o": "bind", "device": device } });
    if spec.get("hostPath").exists() && kind == "DirectoryOrCreate" {
        definition["labels"][CREATE_DEVICE_LABEL] = "true".into();
    }
    Some(definition)
}

/// Returns a template for definitions whose paths count up from 0 or 1.
fn numbered(definitions: &[Value]) -> Option<Value> {
    let first = definitions.first()?;
    let device = first["driver_opts"]["device"].as_str()?;

    device.match_indices(['0', '1']).find_map(|(at, digit)| {
        let with = |number: &str| {
            let mut definition = first.clone();
            definition["driver_opts"]["device"] = [&device[..at], number, &device[at + 1..]].concat().into();
            definition
        };

        let (start, template) = if digit == "0" { (0u32, "{{.Task.Index}}") } else { (1, "{{.Task.Slot}}") };
        let counts_up = definitions.iter().zip(start..).all(|(it, number)| *it == with(&number.to_string()));
        counts_up.then(|| with(template))
    })
}
