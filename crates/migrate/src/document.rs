//! The objects of a daemon. They stay JSON, so that settings which this crate does not know are passed on. Pure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::compose_label::{CONFIG_HASH, DEPENDS_ON, PROJECT, SERVICE};
use serde_json::Value;

/// The label of the containers, volumes and networks that a migration has created, and may therefore replace.
pub const MIGRATED: &str = "orca.migrated-from";

/// The keys of `HostConfig` that can have the value `container:NAME`.
pub const NAMESPACE_MODES: [&str; 3] = ["NetworkMode", "PidMode", "IpcMode"];

/// Returns a string, or an empty one for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the items of an array, or none for any other value.
pub fn items(value: &Value) -> std::slice::Iter<'_, Value> {
    value.as_array().map(Vec::as_slice).unwrap_or_default().iter()
}

/// Returns the fields of an object, or none for any other value.
pub fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Returns an object with the fields of `value` that `keep` accepts. Assigning to a key of the result cannot panic.
pub fn select(value: &Value, keep: impl Fn(&str) -> bool) -> Value {
    let kept = fields(value).filter(|(key, _)| keep(key.as_str()));
    Value::Object(kept.map(|(key, field)| (key.clone(), field.clone())).collect())
}

/// Returns the name of an object.
pub fn name(object: &Value) -> &str {
    text(&object["Name"]).trim_start_matches('/')
}

/// Returns whether a migration has created the object that has these `Labels`.
pub fn is_migrated(object: &Value) -> bool {
    object["Labels"][MIGRATED].is_string()
}

/// Returns whether the files of a volume are in its daemon's data directory.
pub fn has_own_files(volume: &Value) -> bool {
    volume["Driver"] == "local" && volume["Options"]["device"].is_null()
}

/// Returns whether one path contains the other.
pub fn overlap(a: &Path, b: &Path) -> bool {
    a.starts_with(b) || b.starts_with(a)
}

/// Everything that one daemon has.
#[derive(Default)]
pub struct Inventory {
    pub socket: PathBuf,
    pub info: Value,
    pub images: Vec<Value>,
    pub volumes: Vec<Value>,
    pub networks: Vec<Value>,
    pub containers: Vec<Container>,
    pub services: Vec<Value>,
    /// What the host paths in these objects lead to, without symbolic links.
    pub real_paths: BTreeMap<PathBuf, PathBuf>,
}

impl Inventory {
    /// Returns the data directory.
    pub fn root(&self) -> &Path {
        Path::new(text(&self.info["DockerRootDir"]))
    }

    /// Returns the form of a host path that can be compared.
    pub fn resolve(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.real_paths.get(path).cloned().unwrap_or_else(|| path.to_owned())
    }

    pub fn volume(&self, title: &str) -> Option<&Value> {
        self.volumes.iter().find(|it| name(it) == title)
    }

    /// Returns where the files of a mount are: a resolved host path, or a remote device such as `:/export`.
    fn location(&self, mount: &Value) -> Option<PathBuf> {
        let source = match self.volume(name(mount)).filter(|_| mount["Type"] == "volume") {
            Some(volume) if volume["Options"]["type"] == "tmpfs" => return None,
            Some(volume) => volume["Options"]["device"].as_str().unwrap_or(text(&volume["Mountpoint"])),
            None => text(&mount["Source"]),
        };
        (!source.is_empty()).then(|| self.resolve(source))
    }

    /// Returns the locations that a container can write to.
    pub fn written_by(&self, container: &Container) -> Vec<PathBuf> {
        container.mounts().filter(|it| it["RW"] == true).filter_map(|it| self.location(it)).collect()
    }

    /// Returns whether a container mounts a volume, by its name or through a host path.
    pub fn uses_volume(&self, container: &Container, title: &str) -> bool {
        let root = self.volume(title).map(|it| self.resolve(text(&it["Mountpoint"]))).filter(|it| it.is_absolute());
        let mut locations = container.mounts().filter_map(|it| self.location(it));
        container.has_volume(title) || root.is_some_and(|root| locations.any(|it| it.starts_with(&root)))
    }

    /// Finds a container by its name, or else by the start of its ID.
    pub fn container(&self, key: &str) -> Option<&Container> {
        let named = self.containers.iter().find(|it| it.name() == key.trim_start_matches('/'));
        named.or_else(|| self.containers.iter().find(|it| it.id().starts_with(key)))
    }
}

/// What was measured on the disks.
#[derive(Default)]
pub struct Disks {
    /// The writable layers that can be copied, by container ID.
    pub layers: BTreeMap<String, PathBuf>,
    /// The bytes that the directory of each volume and layer takes.
    pub sizes: BTreeMap<PathBuf, u64>,
    /// The bytes that are available in Orca's data directory.
    pub free: u64,
}

impl Disks {
    pub fn size(&self, directory: &Path) -> u64 {
        self.sizes.get(directory).copied().unwrap_or(0)
    }
}

/// A port on the host.
pub struct Port<'a> {
    pub address: &'a str,
    pub number: u16,
    pub protocol: &'a str,
}

impl<'a> Port<'a> {
    /// Reads a map of bindings, without those that leave the choice of the port to the daemon.
    pub fn list(map: &'a Value) -> Vec<Self> {
        let mut ports = Vec::new();
        for (port, bindings) in fields(map) {
            let protocol = port.split_once('/').map_or("tcp", |it| it.1);
            for binding in items(bindings) {
                if let Ok(number @ 1..) = text(&binding["HostPort"]).parse::<u16>() {
                    ports.push(Self { address: text(&binding["HostIp"]), number, protocol });
                }
            }
        }
        ports
    }

    pub fn overlaps(&self, other: &Port<'_>) -> bool {
        let has_wildcard = [self.address, other.address].iter().any(|it| matches!(*it, "" | "0.0.0.0" | "::"));
        self.number == other.number
            && self.protocol == other.protocol
            && (has_wildcard || self.address == other.address)
    }
}

/// An inspected container.
pub struct Container(pub Value);

impl Container {
    pub fn id(&self) -> &str {
        text(&self.0["Id"])
    }

    pub fn name(&self) -> &str {
        name(&self.0)
    }

    pub fn started_at(&self) -> &str {
        text(&self.0["State"]["StartedAt"])
    }

    /// Returns the ports that are published now.
    pub fn ports(&self) -> Vec<Port<'_>> {
        Port::list(&self.0["NetworkSettings"]["Ports"])
    }

    pub fn host(&self) -> &Value {
        &self.0["HostConfig"]
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.0["Config"]["Labels"][key].as_str()
    }

    /// Returns the Compose project. The project label alone may come from the image.
    pub fn project(&self) -> Option<&str> {
        self.label(CONFIG_HASH).and(self.label(PROJECT))
    }

    /// Returns whether the container is running, paused or restarting.
    pub fn is_up(&self) -> bool {
        self.0["State"]["Running"] == true
    }

    /// Returns whether the container is up, or will be after a restart of its daemon.
    pub fn is_active(&self) -> bool {
        self.is_up() || self.host()["RestartPolicy"]["Name"] == "always"
    }

    pub fn mounts(&self) -> std::slice::Iter<'_, Value> {
        items(&self.0["Mounts"])
    }

    pub fn has_volume(&self, volume: &str) -> bool {
        self.mounts().any(|mount| mount["Type"] == "volume" && name(mount) == volume)
    }

    /// Returns an object with the endpoint on each network.
    pub fn endpoints(&self) -> &Value {
        &self.0["NetworkSettings"]["Networks"]
    }

    pub fn is_on(&self, network: &str) -> bool {
        self.endpoints()[network].is_object()
    }

    /// Returns the names or IDs of the containers without which this one cannot be created.
    pub fn references(&self) -> Vec<&str> {
        let host = self.host();
        let shared = NAMESPACE_MODES.into_iter().filter_map(|key| text(&host[key]).strip_prefix("container:"));
        let listed = items(&host["VolumesFrom"]).chain(items(&host["Links"]));
        shared.chain(listed.filter_map(|entry| text(entry).split(':').next())).collect()
    }

    /// Returns the condition under which this container's service depends on that of `other`, if it does.
    pub fn condition_on(&self, other: &Self) -> Option<&str> {
        let service = other.label(SERVICE).filter(|_| self.project() == other.project())?;
        self.label(DEPENDS_ON)?.split(',').find_map(|entry| {
            let mut parts = entry.split(':');
            (parts.next() == Some(service)).then(|| parts.next().unwrap_or_default())
        })
    }
}
