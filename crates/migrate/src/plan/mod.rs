//! Decides what moves, in which order, and what prevents a migration. Pure.

mod conflicts;
mod selection;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use docker_types::convert::human::size;
use model::{IpSubnet, Protocol};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::conflicts::taken_subnets;
use self::selection::Selection;
use crate::document::{Container, Disks, Inventory, fields, has_own_files, is_migrated, items, name, overlap, text};
use crate::request;

/// What a migration will do.
#[derive(Default)]
pub struct Plan {
    /// The kind and the name of each object, and what happens to it.
    pub rows: Vec<[String; 3]>,
    /// What will be different afterwards.
    pub notes: Vec<String>,
    /// What the user must resolve first.
    pub blockers: Vec<String>,
    /// Whether Orca's daemon must first restart, to choose another subnet for its default network.
    pub needs_restart: bool,
    /// The keys of `daemon.json` that restrict access to Docker's default network, and that Orca's daemon lacks. They
    /// may come from flags. Without them, the migration must not run.
    pub missing_settings: BTreeMap<&'static str, Value>,
    /// The ports that the running containers publish. Docker's bypass the host's firewall, and Orca's do not.
    pub ports: Vec<PublishedPort>,
    /// The subnets of running containers that get other addresses in Orca.
    pub replaced_subnets: Vec<IpSubnet>,
    pub(crate) images: Vec<ImageMove>,
    pub(crate) volumes: Vec<VolumeMove>,
    /// The requests that create the networks.
    pub(crate) networks: Vec<Value>,
    pub(crate) handovers: Vec<Handover>,
    /// Sorted by level.
    pub(crate) containers: Vec<ContainerMove>,
    /// The contents of the stack files and their configs, by file name.
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    /// An estimate of the space that the copies need.
    bytes: u64,
}

/// A port of the host that leads to a container.
#[derive(Debug, PartialEq, Eq)]
pub struct PublishedPort {
    pub container: String,
    pub protocol: Protocol,
    pub address: SocketAddr,
}

fn published_ports(container: &Container) -> impl Iterator<Item = PublishedPort> {
    fields(&container.0["NetworkSettings"]["Ports"]).flat_map(move |(target, bindings)| {
        items(bindings).filter_map(move |binding| {
            let address =
                SocketAddr::new(text(&binding["HostIp"]).parse().ok()?, text(&binding["HostPort"]).parse().ok()?);
            let (_, protocol) = model::port::parse_single(target)?;
            Some(PublishedPort { container: container.name().into(), protocol, address })
        })
    })
}

pub struct ImageMove {
    pub id: String,
    pub title: String,
    pub tags: Vec<String>,
    /// Orca's ID, if it already has the image.
    pub copy: Option<String>,
}

#[derive(PartialEq)]
pub struct VolumeMove {
    pub request: Value,
    /// The directory to copy. `None` if both daemons mount the same files.
    pub source: Option<PathBuf>,
    /// Whether a running container can write to the directory.
    pub is_live: bool,
}

pub struct ContainerMove {
    pub member: Member,
    pub request: Value,
    /// Docker's ID of the image.
    pub image: String,
    pub layer: Option<PathBuf>,
}

/// What is needed to stop a container in one daemon and start it in the other.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// Docker's ID.
    pub id: String,
    pub name: String,
    pub project: Option<String>,
    pub state: State,
    pub restart_policy: Value,
    /// Lower levels start earlier and stop later.
    pub level: usize,
    /// Whether another container starts only once this one is healthy.
    pub is_awaited: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub enum State {
    Running,
    Paused,
    /// The time shows whether the container has run again since.
    Stopped {
        finished_at: String,
    },
}

impl Member {
    pub fn is_up(&self) -> bool {
        matches!(self.state, State::Running | State::Paused)
    }
}

/// A bridge network that keeps its subnets, and can therefore exist in only one daemon at a time.
#[derive(Clone, Serialize, Deserialize)]
pub struct Handover {
    /// Docker's description of the network.
    pub network: Value,
    /// The settings of the endpoints, by container name.
    pub endpoints: BTreeMap<String, Value>,
}

/// The inputs of a plan.
pub struct Facts<'a> {
    pub docker: &'a Inventory,
    pub orca: &'a Inventory,
    pub disks: &'a Disks,
    /// Orca's IDs of the images that an earlier attempt has copied, by Docker's ID.
    pub copied: &'a BTreeMap<String, String>,
}

impl Plan {
    pub(crate) fn new(facts: &Facts<'_>) -> Self {
        let mut plan = Self::default();
        let selection = Selection::new(facts);

        facts.docker.images.iter().for_each(|image| plan.add_image(facts, image));
        selection.volumes.iter().for_each(|volume| plan.add_volume(facts, volume));
        // A device can be a directory in another volume.
        plan.volumes.sort_by_key(|volume| volume.source.is_none());
        selection.networks.iter().for_each(|network| plan.add_network(facts.docker, network));
        plan.networks.sort_by_key(|network| network["ConfigOnly"] != true);

        for (level, container) in selection.levels(facts.docker) {
            plan.add_container(facts, container, level);
            plan.note_differences(facts, container);
        }
        for (kind, name, reason) in &selection.left {
            plan.row(kind, name, format!("stays in Docker: {reason}"));
        }

        plan.needs_restart = conflicts::is_default_subnet_taken(facts, &selection, &plan);
        if plan.needs_restart {
            plan.row("Network", "bridge", "restart Orca's daemon, to choose a subnet that Docker does not use".into());
        }

        plan.missing_settings = missing_settings(facts);
        plan.blockers = conflicts::find(facts, &selection, &plan);
        plan.blockers.extend(selection.blockers);
        plan
    }

    /// Applies the daemon-wide `init` of Docker, which its containers do not report.
    pub fn use_init_by_default(&mut self) {
        for host in self.containers.iter_mut().map(|it| &mut it.request["HostConfig"]) {
            if host["Init"].is_null() && text(&host["PidMode"]).is_empty() {
                host["Init"] = Value::Bool(true);
            }
        }
    }

    /// Returns whether both plans move the same data, from containers in the same states.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        let theirs = other.containers.iter().map(|it| &it.member);
        self.volumes == other.volumes && self.containers.iter().map(|it| &it.member).eq(theirs)
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        self.containers.iter().map(|it| it.member.clone()).collect()
    }

    pub(crate) fn row(&mut self, kind: &str, name: &str, action: String) {
        self.rows.push([kind.to_owned(), name.to_owned(), action]);
    }

    fn add_image(&mut self, facts: &Facts<'_>, image: &Value) {
        let id = text(&image["Id"]);
        let tags: Vec<&str> = items(&image["RepoTags"]).map(text).filter(|tag| !tag.starts_with('<')).collect();
        if tags.is_empty() && !facts.docker.containers.iter().any(|it| it.0["Image"] == id) {
            return;
        }

        let own_id = facts.copied.get(id).map_or(id, String::as_str);
        let copy = facts.orca.images.iter().any(|it| it["Id"] == own_id).then(|| own_id.to_owned());
        let title = tags.first().map_or_else(|| format!("{id:.19}"), |tag| (*tag).to_owned());
        let bytes = image["Size"].as_u64().unwrap_or(0);
        if copy.is_none() {
            // Orca stores a layer both packed and unpacked. Shared layers are left out, so this is a lower bound.
            self.bytes += 2 * bytes.saturating_sub(image["SharedSize"].as_u64().unwrap_or(0));
        }
        self.row(
            "Image",
            &title,
            if copy.is_some() { "already in Orca".into() } else { format!("copy {}", size(bytes)) },
        );

        let is_unrelated = |other: &str| other != own_id && !facts.copied.values().any(|copy| copy == other);
        let mut free = Vec::new();
        for tag in tags {
            let holder = facts.orca.images.iter().find(|it| items(&it["RepoTags"]).any(|other| text(other) == tag));
            if holder.is_some_and(|it| is_unrelated(text(&it["Id"]))) {
                self.notes.push(format!("Orca keeps its own image {tag}. Moved containers use Docker's, by its ID."));
            } else {
                free.push(tag.to_owned());
            }
        }
        self.images.push(ImageMove { id: id.to_owned(), title, tags: free, copy });
    }

    fn add_volume(&mut self, facts: &Facts<'_>, volume: &Value) {
        let request = request::volume(volume, facts.docker, facts.orca);
        let title = name(volume);
        if !has_own_files(volume) {
            let device = &request["DriverOpts"]["device"];
            let what = if *device == volume["Options"]["device"] { "with the same options" } else { text(device) };
            self.row("Volume", title, format!("mount {what}; nothing is copied"));
            self.volumes.push(VolumeMove { request, source: None, is_live: false });
            return;
        }

        let source = Path::new(text(&volume["Mountpoint"]));
        let bytes = facts.disks.size(source);
        let earlier = facts.orca.volumes.iter().find(|it| name(it) == title && is_migrated(it));
        let present = earlier.map_or(0, |it| facts.disks.size(Path::new(text(&it["Mountpoint"]))));
        self.bytes += bytes.saturating_sub(present);

        let warning = if earlier.is_some() { ", updating Orca's earlier copy" } else { "" };
        self.row("Volume", title, format!("copy {}{warning}", size(bytes)));
        if volume["Options"]["size"].is_string() {
            self.notes.push(format!("Volume {title} loses its size limit."));
        }

        let real = facts.docker.resolve(source);
        let running = facts.docker.containers.iter().filter(|it| it.is_up());
        let is_live = running.flat_map(|it| facts.docker.written_by(it)).any(|path| overlap(&path, &real));
        self.volumes.push(VolumeMove { request, source: Some(source.into()), is_live });
    }

    fn add_network(&mut self, docker: &Inventory, network: &Value) {
        let title = name(network);
        if network["Driver"] != "bridge" {
            self.row("Network", title, "create with the same settings".into());
            self.networks.push(request::network(network));
            return;
        }

        let attached = docker.containers.iter().filter(|it| it.is_on(title));
        let endpoints = attached.map(|it| (it.name().to_owned(), request::endpoint(&it.endpoints()[title]))).collect();
        let handover = Handover { network: network.clone(), endpoints };
        self.networks.push(request::relocated_network(network));

        if has_chosen_addresses(docker, &handover) {
            self.row("Network", title, "take over with its subnet, and remove from Docker".into());
            self.handovers.push(handover);
        } else {
            self.row("Network", title, "create with a new subnet".into());
        }
    }

    fn add_container(&mut self, facts: &Facts<'_>, container: &Container, level: usize) {
        let status = &container.0["State"];
        let (state, action) = match container.is_up() {
            true if status["Paused"] == true => (State::Paused, "stop, then start and pause in Orca"),
            true => (State::Running, "stop, then start in Orca"),
            false => (State::Stopped { finished_at: text(&status["FinishedAt"]).into() }, "create without starting"),
        };
        let project = container.project().map(|project| format!(" (project {project})")).unwrap_or_default();
        self.row("Container", container.name(), format!("{action}{project}"));

        let awaits = |other: &Container| other.is_up() && other.condition_on(container) == Some("service_healthy");
        let member = Member {
            id: container.id().into(),
            name: container.name().into(),
            project: container.project().map(str::to_owned),
            state,
            restart_policy: container.host()["RestartPolicy"].clone(),
            level,
            is_awaited: facts.docker.containers.iter().any(awaits),
        };

        self.ports.extend(published_ports(container));
        let is_kept = |network: &Value| self.handovers.iter().any(|handover| handover.network == *network);
        let bridges = facts.docker.networks.iter().filter(|it| it["Driver"] == "bridge" && container.is_on(name(it)));
        let replaced: Vec<_> = bridges.filter(|it| container.is_up() && !is_kept(it)).flat_map(subnets).collect();
        self.replaced_subnets.extend(replaced);

        let layer = facts.disks.layers.get(container.id()).cloned();
        self.bytes += layer.as_deref().map_or(0, |layer| facts.disks.size(layer));
        let request = request::container(container, facts.docker, facts.orca);
        self.containers.push(ContainerMove { member, request, image: text(&container.0["Image"]).into(), layer });
    }

    fn note_differences(&mut self, facts: &Facts<'_>, container: &Container) {
        let mut notes: Vec<String> = Vec::new();
        if !facts.disks.layers.contains_key(container.id()) {
            notes.push(
                "LOSES the files that it wrote outside its mounts; copy them with the `cp` commands of Docker and Orca"
                    .into(),
            );
        }

        let bindings = fields(&container.host()["PortBindings"]).flat_map(|(_, bindings)| items(bindings));
        let is_random = bindings.map(|it| text(&it["HostPort"])).any(|it| matches!(it, "" | "0") || it.contains('-'));
        if is_random || container.host()["PublishAllPorts"] == true {
            notes.push("gets new random host ports; `orca port CONTAINER` shows them".into());
        }

        for source in container.mounts().filter(|it| it["Type"] == "bind").map(|it| text(&it["Source"])) {
            let new = request::bind_source(source, facts.docker, facts.orca);
            if request::is_socket(source, facts.docker) {
                notes.push("gets Orca's socket in place of Docker's".into());
            } else if new != source {
                notes.push(format!("mounts {new} in place of {source}; change your files to match"));
            } else if facts.docker.resolve(source).starts_with(facts.docker.resolve(facts.docker.root())) {
                notes.push(format!("mounts {source}, which is in Docker's data directory and is not copied"));
            }
        }
        self.notes.extend(notes.iter().map(|note| format!("Container {} {note}.", container.name())));
    }
}

fn missing_settings(facts: &Facts<'_>) -> BTreeMap<&'static str, Value> {
    let own = restrictions(facts.orca);
    restrictions(facts.docker).into_iter().filter(|setting| !own.contains(setting)).collect()
}

/// Returns the settings that restrict access to a daemon's default network, as keys of `daemon.json`.
fn restrictions(daemon: &Inventory) -> Vec<(&'static str, Value)> {
    let Some(bridge) = daemon.networks.iter().find(|it| name(it) == "bridge") else { return Vec::new() };
    let address = text(&bridge["Options"]["com.docker.network.bridge.host_binding_ipv4"]);
    let is_isolated = bridge["Options"]["com.docker.network.bridge.enable_icc"] == "false";

    let ip = (!matches!(address, "" | "0.0.0.0" | "::")).then(|| ("ip", address.into()));
    ip.into_iter().chain(is_isolated.then_some(("icc", Value::Bool(false)))).collect()
}

fn subnets(network: &Value) -> Vec<IpSubnet> {
    items(&network["IPAM"]["Config"]).filter_map(|pool| text(&pool["Subnet"]).parse().ok()).collect()
}

/// Returns whether the user chose a network's addresses or its bridge. Docker does not report that, so this looks for
/// anything that Docker would not have chosen.
fn has_chosen_addresses(docker: &Inventory, handover: &Handover) -> bool {
    let configured = items(&docker.info["DefaultAddressPools"]);
    let configured = configured.filter_map(|it| text(&it["Base"]).parse::<IpSubnet>().ok().zip(it["Size"].as_u64()));
    let defaults = model::ipam::default_pools().into_iter().map(|pool| (pool.base, u64::from(pool.prefix)));
    let pools: Vec<(IpSubnet, u64)> = configured.chain(defaults).collect();
    let is_pooled =
        |it: &IpSubnet| pools.iter().any(|(base, bits)| base.overlaps(it) && *bits == u64::from(it.prefix()));

    let network = &handover.network;
    network["Options"][request::BRIDGE_NAME].is_string()
        || handover.endpoints.values().any(|endpoint| fields(&endpoint["IPAMConfig"]).next().is_some())
        || items(&network["IPAM"]["Config"])
            .any(|it| text(&it["Gateway"]).is_empty() || !text(&it["IPRange"]).is_empty())
        || !subnets(network).iter().all(is_pooled)
}
