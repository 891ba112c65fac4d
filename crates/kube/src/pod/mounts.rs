//! Converts a container's `volumeMounts`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Pod;
use super::environment::Environment;
use super::files::{Tree, clean};
use crate::document::{escape_braces, push, set};
use crate::object::Field;
use crate::quantity::Quantity;
use crate::workload::Workload;

/// The size of `/dev/shm`, which is 64 MiB.
const SHM_SIZE: Quantity = Quantity(1000 << 26);

/// What a mount shows.
enum Mounted {
    /// An entry of `volumes`, without its target.
    Volume(Value),
    Files(Tree),
}

impl<'a> Pod<'a> {
    /// Adds the service's `volumes`, `configs` and `secrets`.
    pub(super) fn mount_all(&mut self, container: &Field<'a>, environment: &Environment, service: &mut Value) {
        for device in container.get("volumeDevices").items() {
            device.error("Orca has no block volumes: use volumeMounts");
        }

        let mut files = Tree::new();
        for (target, mount) in by_target(container) {
            // Parents come first, and each mount hides their files.
            files.retain(|path, _| below(path, &target).is_none());
            let subpath = subpath(&mount, environment);
            let is_read_only = mount.get("readOnly").is_true();

            match self.mounted(&mount, &subpath, container) {
                Some(Mounted::Volume(mut entry)) => {
                    set(&mut entry, "target", target);
                    set(&mut entry, "read_only", is_read_only);
                    push(service, "volumes", entry);
                }
                Some(Mounted::Files(tree)) => {
                    if !tree.contains_key(&subpath) {
                        push(service, "volumes", empty_directory(&target));
                    }
                    for (path, file) in tree {
                        files.extend(below(&path, &subpath).map(|rest| (join(&target, rest), file)));
                    }
                }
                None => {}
            }
        }
        self.share_memory(container, service);
        self.mount_files(files, service);
    }

    /// Mounts the `/dev/shm` of a pod with several containers. Unlike an IPC namespace, it outlasts each of them.
    fn share_memory(&mut self, container: &Field, service: &mut Value) {
        if self.workload.containers().len() < 2 || self.workload.pod.get("hostIPC").is_true() {
            return;
        }

        let mounts = service["volumes"].as_array().map(Vec::as_slice).unwrap_or_default();
        let is_replaced = mounts.iter().any(|mount| mount["target"] == "/dev/shm" || mount["target"] == "/dev");
        let mut volumes = mounts.iter().filter_map(|mount| self.document.volumes.get(mount["source"].as_str()?));
        let has_memory_volume = volumes.any(|volume| volume["x-orca-scratch"].is_object());
        // A deployer's volumes in memory must together fit into the container's limit.
        let limit = Quantity::read(&container.get("resources.limits.memory"));
        if is_replaced || limit.is_some_and(|limit| limit < SHM_SIZE || has_memory_volume) {
            return;
        }

        let definition = json!({ "x-orca-scratch": { "memory": true, "size": SHM_SIZE.size() } });
        let mut entry = named_volume(&self.own_volume("dev_shm", definition), "");
        set(&mut entry, "target", "/dev/shm");
        push(service, "volumes", entry);
    }

    fn mount_files(&mut self, files: Tree, service: &mut Value) {
        let group = self.workload.pod.get("securityContext.fsGroup").number();
        for (target, (file, mode)) in files {
            let section = file.section.key();
            let mode = if group.is_some() { mode | 0o440 } else { mode };

            let mut entry = json!({ "source": self.document.declare(file), "target": target });
            set(&mut entry, "mode", format!("{mode:04o}"));
            set(&mut entry, "gid", group.map(|group| group.to_string()));
            // Each target is new, so there is no need to search the list as `push` does.
            match &mut service[section] {
                Value::Array(entries) => entries.push(entry),
                absent => *absent = json!([entry]),
            }
        }
    }

    fn mounted(&mut self, mount: &Field<'a>, subpath: &str, container: &Field) -> Option<Mounted> {
        let name = mount.get("name").required();
        if let Some(key) = self.claim_template(name) {
            return Some(Mounted::Volume(named_volume(&key, subpath)));
        }

        let volumes = self.workload.pod.get("volumes").items();
        let Some(volume) = volumes.iter().find(|volume| volume.get("name").text() == Some(name)) else {
            return mount.get("name").fail("the pod has no such volume");
        };
        let mut sources = volume.entries().into_iter().filter(|(key, source)| *key != "name" && source.exists());
        let (kind, source) = sources.next().unwrap_or_else(|| ("emptyDir", volume.get("emptyDir")));
        if sources.next().is_some() {
            return volume.fail("a volume can have only one type");
        }

        let mut entry = match kind {
            "configMap" | "secret" | "downwardAPI" | "projected" => {
                return Some(Mounted::Files(self.files(volume, kind, subpath, container)));
            }
            "persistentVolumeClaim" => self.claim(&source.get("claimName"), subpath),
            "emptyDir" | "ephemeral" => named_volume(&self.own_volume(name, scratch(&source, self.workload)), subpath),
            "nfs" => {
                let mut definition = nfs(&source, Vec::new());
                // The managers let autoscaling add writers only to a shared volume.
                if self.workload.autoscaler.is_some() {
                    definition["labels"][model::SHARED_VOLUME_LABEL] = "true".into();
                }
                named_volume(&self.own_volume(name, definition), subpath)
            }
            "hostPath" => bind(&source, mount, subpath),
            "image" => image(&source, subpath),
            _ => return source.fail("Orca has no such type of volume: use a persistentVolumeClaim"),
        };
        set(&mut entry, "read_only", source.get("readOnly").is_true());
        Some(Mounted::Volume(entry))
    }

    /// Declares a volume of this workload. The key of a claim cannot contain two underscores.
    fn own_volume(&mut self, name: &str, definition: Value) -> String {
        let key = format!("{}__{name}", self.workload.key);
        self.document.volumes.insert(key.clone(), definition);
        key
    }
}

/// Warns about the volumes that no container mounts.
pub fn report_unmounted(workload: &Workload) {
    let mounts = workload.containers().into_iter().flat_map(|container| container.get("volumeMounts").items());
    let names = Vec::from_iter(mounts.map(|mount| mount.get("name").text()));

    for (list, name) in
        [(workload.pod.get("volumes"), "name"), (workload.spec.get("volumeClaimTemplates"), "metadata.name")]
    {
        for volume in list.items().iter().filter(|volume| !names.contains(&volume.get(name).text())) {
            volume.no_effect("no container mounts it");
        }
    }
}

fn by_target<'a>(container: &Field<'a>) -> BTreeMap<String, Field<'a>> {
    let mut mounts = BTreeMap::new();
    for mount in container.get("volumeMounts").items() {
        let path = mount.get("mountPath");
        if let Some(earlier) = mounts.insert(format!("/{}", clean(&path, path.required())), mount) {
            earlier.no_effect("a later mount has the same path");
        }
    }
    mounts
}

fn subpath(mount: &Field, environment: &Environment) -> String {
    let expression = mount.get("subPathExpr");
    if expression.text().is_none() {
        return clean(&mount.get("subPath"), mount.get("subPath").text().unwrap_or_default());
    }

    let path = environment.expand(&expression).as_literal().map(|path| clean(&expression, path));
    let reason = "the path must be the same for all replicas, and not secret: use subPath or volumeClaimTemplates";
    path.or_else(|| expression.fail(reason)).unwrap_or_default()
}

/// Returns `path` relative to `directory`, if it is that directory or is in it.
fn below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory)?;
    if rest.is_empty() || directory.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

fn join(directory: &str, path: &str) -> String {
    if path.is_empty() { directory.to_owned() } else { format!("{}/{path}", directory.trim_end_matches('/')) }
}

/// Returns a mount that hides the image's files. Configs and secrets are mounted on top of it.
fn empty_directory(target: &str) -> Value {
    json!({ "type": "tmpfs", "target": target, "read_only": true, "tmpfs": { "size": "1M", "mode": 0o755 } })
}

/// Returns a mount of a volume. Kubernetes never copies the image's files into one.
pub fn named_volume(key: &str, subpath: &str) -> Value {
    let mut entry = json!({ "type": "volume", "source": key, "target": null, "volume": { "nocopy": true } });
    if !subpath.is_empty() {
        set(&mut entry, "volume.subpath", subpath);
        set(&mut entry, "volume.x-orca-create-subpath", true);
    }
    entry
}

fn scratch(source: &Field, workload: &Workload) -> Value {
    if source.get("medium").text().is_none() {
        return json!({ "x-orca-scratch": true });
    }

    source.get("medium").choice(&["Memory"]);
    let mut settings = json!({ "memory": true });
    let size = Quantity::read(&source.get("sizeLimit")).or_else(|| default_size(source, workload));
    set(&mut settings, "size", size.map(Quantity::size));
    json!({ "x-orca-scratch": settings })
}

/// Returns the size of a volume in memory that has no `sizeLimit`. In Kubernetes, that is the pod's memory limit. Here
/// the volumes divide it, because those of a deployer must fit into it together.
fn default_size(source: &Field, workload: &Workload) -> Option<Quantity> {
    let mut left = 0u128;
    for container in workload.pod.get("containers").items() {
        left = left.saturating_add(Quantity::read(&container.get("resources.limits.memory"))?.0);
    }

    let mut shares = 0u128;
    for volume in workload.pod.get("volumes").items().iter().filter(|it| it.get("emptyDir.medium").text().is_some()) {
        match Quantity::read(&volume.get("emptyDir.sizeLimit")) {
            Some(size) => left = left.saturating_sub(size.0),
            None => shares += 1,
        }
    }

    let bytes = left.checked_div(shares * 1000).filter(|bytes| *bytes > 0)?;
    if shares > 1 {
        source.warn(format!("{shares} volumes get equal parts of the memory limit: set sizeLimit to change that"));
    }
    Some(Quantity(bytes * 1000))
}

/// Returns the definition of an NFS volume with these mount options.
pub fn nfs(source: &Field, mut options: Vec<&str>) -> Value {
    if !options.iter().any(|option| option.contains("vers=")) {
        options.push("nfsvers=4");
    }
    options.extend(source.get("readOnly").is_true().then_some("ro"));

    let text = |key| escape_braces(source.get(key).required());
    let options = format!("addr={},{}", text("server"), escape_braces(&options.join(",")));
    json!({ "driver_opts": { "type": "nfs", "o": options, "device": format!(":{}", text("path")) } })
}

fn image(source: &Field, subpath: &str) -> Value {
    let mut entry = json!({ "type": "image", "source": source.get("reference").required() });
    set(&mut entry, "image.subpath", Some(subpath).filter(|path| !path.is_empty()));
    entry
}

fn bind(source: &Field, mount: &Field, subpath: &str) -> Value {
    let path = format!("/{}", clean(&source.get("path"), source.get("path").required()));
    let kinds = ["DirectoryOrCreate", "Directory", "FileOrCreate", "File", "Socket", "CharDevice", "BlockDevice"];
    let kind = source.get("type").choice(&kinds);
    if kind == "FileOrCreate" {
        source.get("type").no_effect("the file must exist on the node");
    }

    let mut options = json!({ "create_host_path": kind == "DirectoryOrCreate" });
    match mount.get("mountPropagation").choice(&["None", "HostToContainer", "Bidirectional"]) {
        "HostToContainer" => set(&mut options, "propagation", "rslave"),
        "Bidirectional" => set(&mut options, "propagation", "rshared"),
        _ => {}
    }
    json!({ "type": "bind", "source": join(&path, subpath), "target": null, "bind": options })
}
