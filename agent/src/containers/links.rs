//! Links on the default bridge (`--link`), which has no DNS names.
//!
//! When a container starts, each of its links adds a line to its `/etc/hosts` and variables to its environment. On
//! other networks, a link is only a DNS alias. Source: `Link.ToEnv` in moby.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{ContainerId, HostAddress, HostEntry, NetworkMode, Protocol};
use oci::manifest::RunConfig;

use super::entry::Entry;
use super::state::State;
use super::{ContainerManager, ContainerManagerInner};
use crate::mounts::etc_files;
use crate::network::BRIDGE;
use crate::offload::blocking;
use crate::record::ContainerRecord;
use crate::task::ContainerState;
use crate::{Error, Result};

/// The number of consecutive ports from which the variables also describe them as a range.
const MIN_RANGE_PORTS: usize = 3;

/// Replaces the container names in links on the default bridge with IDs, so that those links survive a rename.
///
/// # Errors
/// Returns [`Error::NoSuchContainer`] or [`Error::AmbiguousContainer`]. As in Docker, also rejects network aliases on
/// the default bridge, where they would never resolve.
pub(super) fn resolve_links(state: &State, mut network: NetworkMode) -> Result<NetworkMode> {
    let NetworkMode::Networks(specs) = &mut network else { return Ok(network) };
    for spec in specs.iter_mut().filter(|spec| spec.network == BRIDGE) {
        if !spec.aliases.is_empty() {
            let reason = "aliases are supported only on user-defined networks: use `orca network create NAME`".into();
            return Err(Error::Network { name: BRIDGE.into(), reason });
        }
        for name in spec.links.values_mut() {
            *name = state.resolve(name)?.short();
        }
    }
    Ok(network)
}

fn is_running(entry: &Entry) -> bool {
    matches!(entry.machine.state(), ContainerState::Running { .. })
}

/// A link through which the container `parent` knows `target` as `alias`.
pub(super) struct Link<'a> {
    parent: ContainerId,
    alias: &'a str,
    pub target: ContainerId,
}

impl State {
    /// Returns the link named `CONTAINER/ALIAS`. In Docker, this is also a name of the link's target.
    pub(super) fn find_link<'a>(&self, name: &'a str) -> Option<Link<'a>> {
        let (parent, alias) = name.strip_prefix('/').unwrap_or(name).split_once('/')?;
        let parent = &self.entries.get(&self.by_name(parent)?)?.record;
        let (_, target) = self.link_targets(parent).find(|(known, _)| *known == alias)?;
        Some(Link { parent: parent.id, alias, target: target.record.id })
    }

    /// Returns the alias and target of each link that `record` has on the default bridge. As in Docker, removing a
    /// container removes the links to it.
    fn link_targets<'a>(&'a self, record: &'a ContainerRecord) -> impl Iterator<Item = (&'a String, &'a Entry)> {
        let on_bridge = record.network.attachments().iter().filter(|spec| spec.network == BRIDGE);
        on_bridge.flat_map(|spec| &spec.links).filter_map(move |(alias, name)| {
            let replicas = self.service_containers(record, name).filter(|entry| !entry.record.is_one_off());
            let replica = replicas.min_by_key(|entry| (!is_running(entry), entry.record.task.map(|task| task.slot)));
            let target = replica.or_else(|| self.entries.get(&self.resolve(name).ok()?))?;
            let owner = self.network_owners(&target.record).ok().and_then(|owners| owners.first().copied());
            Some((alias, owner.unwrap_or(target)))
        })
    }
}

impl ContainerManager {
    /// Removes the link named `CONTAINER/ALIAS`. A running container keeps its hosts entry until it restarts.
    ///
    /// # Errors
    /// Fails if there is no such link, or if the change cannot be saved.
    pub async fn remove_link(&self, name: &str) -> Result<()> {
        {
            let mut state = self.shared.state.lock();
            let link = state.find_link(name).ok_or_else(|| Error::Network {
                name: BRIDGE.into(),
                reason: format!("no such link {name:?}: --link expects CONTAINER/ALIAS"),
            })?;
            let record = &mut state.get_mut(link.parent)?.record;

            if let NetworkMode::Networks(specs) = &mut record.network {
                for spec in specs.iter_mut().filter(|spec| spec.network == BRIDGE) {
                    spec.links.remove(link.alias);
                }
            }
            self.shared.db.save_container(record);
        }
        self.shared.db.flush().await
    }
}

impl ContainerManagerInner {
    /// Returns the record for one run, with the hosts entries and variables of its links. It must not be stored.
    ///
    /// # Errors
    /// Fails if a target is not running on the default bridge.
    pub(super) async fn with_links(&self, mut record: ContainerRecord) -> Result<ContainerRecord> {
        let snapshot = |(alias, target): (&String, &Entry)| (alias.clone(), target.record.clone(), is_running(target));
        let targets: Vec<_> = self.state.lock().link_targets(&record).map(snapshot).collect();
        if targets.is_empty() {
            return Ok(record);
        }

        let own = environment(&record, &self.executor.image(&record.image_id).await?.config.config);
        for (alias, target, is_running) in targets {
            let fail = |reason| Error::Network { name: BRIDGE.into(), reason };
            let name = &target.name;
            if !is_running {
                return Err(fail(format!("cannot link to a non running container: start {name} first")));
            }

            let addresses = self.bridge_addresses(&target);
            let Some(&address) = addresses.first() else {
                return Err(fail(format!(
                    "cannot link to {name}, which is not on this network: connect both containers to the same network"
                )));
            };

            let host = host_names(&alias, &target);
            let entry = |address: &IpAddr| HostEntry { host: host.clone(), address: HostAddress::Ip(*address) };
            record.spec.extra_hosts.extend(addresses.iter().map(entry));
            let image = self.executor.image(&target.image_id).await?;
            let mut variables = port_variables(address, &exposed_ports(&target, &image.config.config));
            variables.push(("NAME".into(), format!("/{}/{alias}", record.name)));

            let inherited = environment(&target, &image.config.config).into_iter();
            let inherited = inherited.filter(|(key, _)| key != "HOME" && key != "PATH");
            variables.extend(inherited.map(|(key, value)| (format!("ENV_{key}"), value)));
            let prefix = alias.to_uppercase().replace('-', "_");
            let variables = variables.into_iter().map(|(key, value)| (format!("{prefix}_{key}"), value));
            record.spec.env.extend(variables.filter(|(key, _)| !own.contains_key(key)));
        }
        Ok(record)
    }

    /// Writes the addresses of a restarted container into the hosts files of the running containers that link to it.
    pub(super) async fn update_links_to(&self, target: &ContainerRecord) {
        let mut links: Vec<(ContainerId, String)> = Vec::new();
        {
            let state = self.state.lock();
            for entry in state.entries.values().filter(|entry| is_running(entry)) {
                let to_target = state.link_targets(&entry.record).filter(|(_, other)| other.record.id == target.id);
                links.extend(to_target.map(|(alias, _)| (entry.record.id, alias.clone())));
            }
        }

        for (id, alias) in links {
            let paths = self.executor.paths().clone();
            let addresses = self.bridge_addresses(target);
            let update = move || etc_files::update_link(&paths, id, &alias, &addresses);
            if let Err(error) = blocking("updating a container's hosts file", update).await {
                tracing::warn!(container = %id.short(), %error, "failed to update the address of a link");
            }
        }
    }

    fn bridge_addresses(&self, record: &ContainerRecord) -> Vec<IpAddr> {
        let bridge = self.executor.networks().get_by_name(BRIDGE, true).map(|bridge| bridge.id);
        let on_bridge = record.attachments.iter().filter(|attachment| Some(attachment.network) == bridge);
        on_bridge.flat_map(|attachment| attachment.addresses.iter().copied()).collect()
    }
}

/// Returns the names in a link's hosts entry: the alias, and the target's hostname and name.
fn host_names(alias: &str, target: &ContainerRecord) -> String {
    let hostname = target.spec.hostname.clone().unwrap_or_else(|| target.id.short());
    if alias == target.name { format!("{alias} {hostname}") } else { format!("{alias} {hostname} {}", target.name) }
}

/// Returns the variables that a container's image and spec set.
fn environment(record: &ContainerRecord, image: &RunConfig) -> BTreeMap<String, String> {
    let of_image = image.env.iter().filter_map(|entry| entry.split_once('='));
    let of_image = of_image.filter(|(key, _)| !record.spec.unset_env.iter().any(|unset| unset == key));
    of_image.map(|(key, value)| (key.to_owned(), value.to_owned())).chain(record.spec.env.clone()).collect()
}

fn exposed_ports(record: &ContainerRecord, image: &RunConfig) -> BTreeSet<(Protocol, u16)> {
    let texts = record.spec.exposed.iter().chain(image.exposed_ports.keys());
    let exposed = texts.filter_map(|text| model::port::parse_single(&with_protocol(text)));
    let published = record.ports.iter().map(|port| (port.target, port.protocol));
    exposed.chain(published).map(|(number, protocol)| (protocol, number)).collect()
}

/// Returns the variables that describe a target's ports, without the prefix of the link's alias.
fn port_variables(address: IpAddr, ports: &BTreeSet<(Protocol, u16)>) -> Vec<(String, String)> {
    let ports: Vec<_> = ports.iter().copied().collect();
    let url = |(protocol, number): (Protocol, u16)| format!("{protocol}://{address}:{number}");
    let key =
        |(protocol, number): (Protocol, u16), suffix: &str| format!("PORT_{number}_{protocol}{suffix}").to_uppercase();
    let lowest = ports.iter().min_by_key(|(protocol, number)| (*number, *protocol));
    let mut variables: Vec<_> = lowest.map(|port| ("PORT".to_owned(), url(*port))).into_iter().collect();
    for &port in &ports {
        let values = [
            ("", url(port)),
            ("_ADDR", address.to_string()),
            ("_PORT", port.1.to_string()),
            ("_PROTO", port.0.to_string()),
        ];
        variables.extend(values.map(|(suffix, value)| (key(port, suffix), value)));
    }

    let ranges = ports.chunk_by(|one, next| one.0 == next.0 && one.1.checked_add(1) == Some(next.1));
    for range in ranges.filter(|range| range.len() >= MIN_RANGE_PORTS) {
        let &[first, .., last] = range else { continue };
        let values = [
            ("_START", url(first)),
            ("_PORT_START", first.1.to_string()),
            ("_END", url(last)),
            ("_PORT_END", last.1.to_string()),
        ];
        variables.extend(values.map(|(suffix, value)| (key(first, suffix), value)));
    }
    variables
}

/// Appends `/tcp` to a port that has no protocol.
pub(super) fn with_protocol(port: &str) -> String {
    if port.contains('/') { port.to_owned() } else { format!("{port}/tcp") }
}
