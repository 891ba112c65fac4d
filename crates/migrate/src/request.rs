//! Converts Docker's inspected objects to the requests that create them in Orca. Pure.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use model::compose_label::CONFIG_HASH;
use model::{MacAddress, clean_container_path};
use serde_json::{Value, json};

use crate::document::{
    Container, Inventory, MIGRATED, NAMESPACE_MODES, fields, has_own_files, items, name, select, text,
};

pub const BRIDGE_NAME: &str = "com.docker.network.bridge.name";

const ANONYMOUS: &str = "com.docker.volume.anonymous";

/// Orca mounts its own socket in place of this path.
const API_SOCKET: &str = "/var/run/docker.sock";

/// Returns the labels of a volume or network. With Docker Compose's hash, `orca up` would want to recreate it.
fn labels(object: &Value) -> Value {
    let mut labels = select(&object["Labels"], |key| key != CONFIG_HASH);
    labels[MIGRATED] = json!("docker");
    labels
}

pub fn volume(volume: &Value, docker: &Inventory, orca: &Inventory) -> Value {
    let mut options = select(&volume["Options"], |_| !has_own_files(volume));
    if let Some(device) = volume["Options"]["device"].as_str().filter(|_| volume["Driver"] == "local") {
        options["device"] = json!(bind_source(device, docker, orca));
    }

    // Docker 26 omits this label for the anonymous volumes of Compose.
    let title = name(volume);
    let mut labels = labels(volume);
    if title.len() == 64 && title.bytes().all(|it| it.is_ascii_hexdigit()) {
        labels[ANONYMOUS] = json!("");
    }
    json!({ "Name": title, "Driver": volume["Driver"], "Labels": labels, "DriverOpts": options })
}

/// Returns the request for a network with the same addresses.
pub fn network(network: &Value) -> Value {
    let has_own_settings = text(&network["ConfigFrom"]["Network"]).is_empty();
    let mut body = select(network, |key| has_own_settings || matches!(key, "Name" | "Driver" | "ConfigFrom"));
    body["Labels"] = labels(network);
    body
}

/// Returns the request for a bridge network that can exist next to Docker's.
pub fn relocated_network(original: &Value) -> Value {
    let mut body = select(original, |key| !matches!(key, "IPAM" | "ConfigFrom"));
    body["Labels"] = labels(original);
    body["Options"] = select(&original["Options"], |key| key != BRIDGE_NAME);
    body
}

/// Returns the settings of an endpoint without those that the daemon has assigned.
pub fn endpoint(endpoint: &Value) -> Value {
    let generated = text(&endpoint["IPAddress"]).parse::<IpAddr>().ok().map(MacAddress::from_ip);
    select(endpoint, |key| match key {
        "MacAddress" => text(&endpoint[key]).parse::<MacAddress>().ok() != generated,
        _ => matches!(key, "IPAMConfig" | "Links" | "Aliases" | "DriverOpts" | "GwPriority"),
    })
}

/// Returns the request for a container. It gets its static addresses on bridge networks later, with their subnets.
pub fn container(container: &Container, docker: &Inventory, orca: &Inventory) -> Value {
    let config = &container.0["Config"];
    let mode = text(&container.host()["NetworkMode"]);
    let is_guest = mode.starts_with("container:");

    // Programs such as RabbitMQ name their data after the host. Clients of the API take the name for their own ID.
    let is_client = container.mounts().any(|mount| is_socket(text(&mount["Source"]), docker));
    let needs_new_id = is_client && container.id().get(..12) == config["Hostname"].as_str();
    let mut body = select(config, |key| match key {
        "Hostname" | "Domainname" => !(is_guest || needs_new_id || container.host()["UTSMode"] == "host"),
        "ExposedPorts" => !is_guest,
        _ => !matches!(key, "Volumes" | "OnBuild" | "Shell"),
    });

    let mut endpoints = json!({});
    for (network, settings) in fields(container.endpoints()).filter(|_| !is_guest && !matches!(mode, "host" | "none")) {
        let is_bridge = docker.networks.iter().any(|it| name(it) == network && it["Driver"] == "bridge");
        endpoints[network] = select(&endpoint(settings), |key| !is_bridge || key != "IPAMConfig");
    }

    body["Labels"] = select(&config["Labels"], |_| true);
    body["Labels"][MIGRATED] = json!("docker");
    body["HostConfig"] = host_config(container, docker, orca);
    body["NetworkingConfig"] = json!({ "EndpointsConfig": endpoints });
    body
}

fn host_config(container: &Container, docker: &Inventory, orca: &Inventory) -> Value {
    let original = container.host();
    let mut host =
        select(original, |key| key != "Runtime" || !matches!(text(&original[key]), "runc" | "io.containerd.runc.v2"));

    // IDs change, and names do not.
    let by_name = |key: &str| docker.container(key).map_or(key, Container::name).to_owned();
    for key in NAMESPACE_MODES {
        if let Some(other) = text(&original[key]).strip_prefix("container:") {
            host[key] = json!(format!("container:{}", by_name(other)));
        }
    }
    host["VolumesFrom"] = items(&original["VolumesFrom"]).map(|entry| map_source(text(entry), by_name)).collect();

    let relocate = |source: &str| bind_source(source, docker, orca);
    let binds = items(&original["Binds"]).map(text).filter(|bind| bind.contains(':'));
    host["Binds"] = binds.map(|bind| map_source(bind, relocate)).collect();

    let mut mounts = named_mounts(container, docker);
    for mount in mounts.iter_mut().filter(|mount| mount["Type"] == "bind") {
        mount["Source"] = json!(relocate(text(&mount["Source"])));
    }
    host["Mounts"] = Value::Array(mounts);
    host
}

/// Replaces the part of `entry` before its first colon.
fn map_source(entry: &str, replace: impl Fn(&str) -> String) -> String {
    let (source, rest) = entry.split_at(entry.find(':').unwrap_or(entry.len()));
    replace(source) + rest
}

/// Returns `HostConfig.Mounts` with each anonymous volume mounted by its name, so that it keeps its data.
fn named_mounts(container: &Container, docker: &Inventory) -> Vec<Value> {
    let host = container.host();
    let mut mounts: Vec<Value> = items(&host["Mounts"]).map(|mount| select(mount, |_| true)).collect();
    let lenders = items(&host["VolumesFrom"]).filter_map(|entry| docker.container(text(entry).split(':').next()?));
    let lenders: Vec<&Container> = lenders.collect();

    for point in container.mounts().filter(|point| point["Type"] == "volume") {
        let target = clean_container_path(text(&point["Destination"]));
        let is_target = |path: &str| clean_container_path(path) == target;
        let is_covered = items(&host["Binds"]).any(|bind| text(bind).split(':').nth(1).is_some_and(is_target))
            || fields(&host["Tmpfs"]).any(|(path, _)| is_target(path))
            || lenders.iter().any(|lender| lender.has_volume(name(point)));

        if let Some(mount) = mounts.iter_mut().find(|mount| is_target(text(&mount["Target"]))) {
            mount["Source"] = json!(name(point));
        } else if !is_covered {
            let read_only = point["RW"] == false;
            mounts.push(json!({ "Type": "volume", "Source": name(point), "Target": target, "ReadOnly": read_only }));
        }
    }
    mounts
}

pub fn is_socket(source: &str, docker: &Inventory) -> bool {
    matches!(source, API_SOCKET | "/run/docker.sock") || docker.resolve(source) == docker.resolve(&docker.socket)
}

/// Returns Orca's counterpart of a path that belongs to Docker, and any other path unchanged.
pub fn bind_source(source: &str, docker: &Inventory, orca: &Inventory) -> String {
    if is_socket(source, docker) {
        return API_SOCKET.to_owned();
    }

    let inside = counterpart(&docker.resolve(source), docker).or_else(|| counterpart(Path::new(source), docker));
    inside.map_or_else(|| source.to_owned(), |inside| orca.root().join(inside).display().to_string())
}

/// Returns where a path that belongs to Docker is, relative to Orca's data directory.
fn counterpart(path: &Path, docker: &Inventory) -> Option<PathBuf> {
    if path == docker.resolve(docker.root()).join("containers") {
        return Some("containers".into());
    }

    // Each of these directories can be a link to another disk.
    let volumes = docker.volumes.iter().filter(|it| has_own_files(it));
    let volumes = volumes.map(|it| (docker.resolve(text(&it["Mountpoint"])), format!("volumes/{}/_data", name(it))));
    let store = (docker.resolve(docker.root().join("volumes")), "volumes".to_owned());
    volumes.chain([store]).filter(|(from, _)| from.is_absolute()).find_map(|(from, to)| {
        let rest = path.strip_prefix(from).ok()?;
        Some(Path::new(&to).iter().chain(rest).collect())
    })
}
