//! What a manager sends to an agent: everything that node needs to know, and the difference between two such sets.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    AddressClaim, Attached, Attachment, Balancing, ConfigId, ContainerPhase, EndpointMode, Firewall, IpSubnet, MeshEnd,
    NetworkId, NodeId, PortSpec, SecretData, SecretId, ServiceId, StackMember, Task, TaskId, TaskState,
};

/// Everything that one node has to carry out or to know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assignments {
    /// Tasks of this node whose containers it must run, end or remove.
    pub tasks: BTreeMap<TaskId, Arc<Task>>,
    /// Networks that it serves.
    pub networks: BTreeMap<NetworkId, NetworkAssignment>,
    /// Services reachable from those networks, or published.
    pub endpoints: BTreeMap<ServiceId, ServiceEndpoint>,
    /// Contents that its tasks refer to.
    pub secrets: BTreeMap<SecretId, SecretData>,
    /// Contents that its tasks refer to.
    pub configs: BTreeMap<ConfigId, Vec<u8>>,
    /// The other nodes' ends of the mesh.
    pub peers: BTreeMap<NodeId, MeshEnd>,
    /// Where this node is to listen for them, UDP; `None` where no other node can come.
    pub data_path_port: Option<u16>,
    /// Who may reach published ports at this node.
    pub firewall: Firewall,
    /// Standalone containers of other nodes on the networks that this one serves.
    pub neighbours: BTreeMap<NodeId, Vec<Attached>>,
}

/// A network as a node needs to know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAssignment {
    /// Which network.
    pub id: NetworkId,
    /// Its name.
    pub name: String,
    /// Its subnets.
    pub subnets: Vec<IpSubnet>,
    /// The parts whose addresses this node may give out.
    pub blocks: Vec<IpSubnet>,
    /// No way out.
    pub internal: bool,
    /// Standalone containers may join.
    pub attachable: bool,
    /// Addresses that services claim for themselves, or that nodes were granted: nobody else is given one.
    pub fixed: Vec<IpAddr>,
    /// What carries it, as in its spec.
    pub driver: String,
    /// Options of the driver.
    pub options: BTreeMap<String, String>,
    /// The node's own addresses in it, where they were asked for.
    pub gateways: Vec<IpAddr>,
    /// Addresses that nobody is given.
    pub reserved: Vec<IpAddr>,
    /// The parts whose addresses other nodes may give out, and single ones that their containers have besides.
    #[serde(default)]
    pub foreign: BTreeMap<NodeId, Vec<IpSubnet>>,
    /// This node's claims, and those of others that stand.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<AddressClaim>,
}

/// A service as seen from a network: its names, addresses and the tasks behind them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEndpoint {
    /// Which service.
    pub service: ServiceId,
    /// Its full name.
    pub name: String,
    /// Its labels, for templates in what its tasks are made from.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Its stack and key there, which is its short name.
    pub stack: Option<StackMember>,
    /// What its name means.
    pub mode: EndpointMode,
    /// Its networks.
    pub networks: Vec<EndpointNetwork>,
    /// Its published ports.
    pub ports: Vec<PortSpec>,
    /// Its tasks that have a running container.
    pub backends: Vec<Backend>,
    /// Addresses of tasks that were given up with their nodes: until these are heard again, nobody answers there.
    #[serde(default)]
    pub lost: Vec<IpAddr>,
    /// Which of them a connection goes to.
    #[serde(default)]
    pub balancing: Balancing,
    /// The version of the state in which the service, or a task that it leads to, had changed last when this was told. Where clients
    /// are led to the same as before, a later one is not told.
    #[serde(default)]
    pub version: u64,
}

impl ServiceEndpoint {
    /// Whether both lead clients to the same, whatever states they are of.
    fn leads_as(&self, other: &Self) -> bool {
        let Self { service, name, labels, stack, mode, networks, ports, backends, lost, balancing, version: _ } = self;
        (*service, name, labels, stack, *mode) == (other.service, &other.name, &other.labels, &other.stack, other.mode)
            && (networks, ports, *balancing) == (&other.networks, &other.ports, other.balancing)
            && (backends, lost) == (&other.backends, &other.lost)
    }
}

/// A service on one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointNetwork {
    /// Which network.
    pub network: NetworkId,
    /// Its virtual addresses there; none with `dnsrr`.
    pub vips: Vec<IpAddr>,
    /// Further names that DNS answers there.
    pub aliases: Vec<String>,
    /// No way out: published ports lead to another one, if there is one.
    #[serde(default)]
    pub internal: bool,
    /// Its containers' packets do not come by the host: published ports lead to another one, or nowhere.
    #[serde(default)]
    pub elsewhere: bool,
}

/// A task behind a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// Which task.
    pub task: TaskId,
    /// Name of its container.
    pub name: String,
    /// On which node.
    pub node: NodeId,
    /// Its addresses.
    pub attachments: Vec<Attachment>,
    /// Whether traffic may go to it.
    pub serves: bool,
}

impl Backend {
    /// A task whose container runs; it serves unless it is paused, about to end, or its health check says otherwise.
    pub fn of(task: &Task) -> Option<Self> {
        let container = task.status.container.as_ref().filter(|_| task.status.state == TaskState::Running)?;
        let ending = task.desired > TaskState::Running || task.intent.stopped;
        if !matches!(container.phase, ContainerPhase::Running | ContainerPhase::Paused) {
            return None;
        }
        Some(Self {
            task: task.id,
            name: task.name.clone(),
            node: task.node?,
            attachments: container.attachments.clone(),
            serves: task.status.serves() && !ending,
        })
    }
}

/// What turns one set of assignments into the next.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AssignmentsDiff {
    /// New or changed.
    pub upserts: Assignments,
    /// Gone.
    pub removed_tasks: Vec<TaskId>,
    /// Gone.
    pub removed_networks: Vec<NetworkId>,
    /// Gone.
    pub removed_endpoints: Vec<ServiceId>,
    /// Gone.
    pub removed_secrets: Vec<SecretId>,
    /// Gone.
    pub removed_configs: Vec<ConfigId>,
    /// Gone.
    pub removed_peers: Vec<NodeId>,
    /// Gone.
    pub removed_neighbours: Vec<NodeId>,
    /// Another one, or none any more.
    pub data_path_port: Option<Option<u16>>,
    /// Others.
    pub firewall: Option<Firewall>,
}

impl Assignments {
    /// What turns `self` into `next`.
    pub fn diff(&self, next: &Self) -> AssignmentsDiff {
        let Self { tasks, networks, endpoints, secrets, configs, peers, data_path_port, firewall, neighbours } = self;
        AssignmentsDiff {
            upserts: Self {
                tasks: upserts(tasks, &next.tasks),
                networks: upserts(networks, &next.networks),
                endpoints: changed(endpoints, &next.endpoints, ServiceEndpoint::leads_as),
                secrets: upserts(secrets, &next.secrets),
                configs: upserts(configs, &next.configs),
                peers: upserts(peers, &next.peers),
                data_path_port: None,
                firewall: Firewall::default(),
                neighbours: upserts(neighbours, &next.neighbours),
            },
            removed_tasks: removed(tasks, &next.tasks),
            removed_networks: removed(networks, &next.networks),
            removed_endpoints: removed(endpoints, &next.endpoints),
            removed_secrets: removed(secrets, &next.secrets),
            removed_configs: removed(configs, &next.configs),
            removed_peers: removed(peers, &next.peers),
            removed_neighbours: removed(neighbours, &next.neighbours),
            data_path_port: (data_path_port != &next.data_path_port).then_some(next.data_path_port),
            firewall: (firewall != &next.firewall).then(|| next.firewall.clone()),
        }
    }

    /// Applies a difference.
    pub fn apply(&mut self, diff: AssignmentsDiff) {
        let AssignmentsDiff {
            upserts,
            removed_tasks,
            removed_networks,
            removed_endpoints,
            removed_secrets,
            removed_configs,
            removed_peers,
            removed_neighbours,
            data_path_port,
            firewall,
        } = diff;
        change(&mut self.tasks, upserts.tasks, &removed_tasks);
        change(&mut self.networks, upserts.networks, &removed_networks);
        change(&mut self.endpoints, upserts.endpoints, &removed_endpoints);
        change(&mut self.secrets, upserts.secrets, &removed_secrets);
        change(&mut self.configs, upserts.configs, &removed_configs);
        change(&mut self.peers, upserts.peers, &removed_peers);
        change(&mut self.neighbours, upserts.neighbours, &removed_neighbours);
        self.data_path_port = data_path_port.unwrap_or(self.data_path_port);
        if let Some(firewall) = firewall {
            self.firewall = firewall;
        }
    }
}

impl AssignmentsDiff {
    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn upserts<K: Ord + Copy, V: PartialEq + Clone>(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> BTreeMap<K, V> {
    changed(old, new, V::eq)
}

fn changed<K: Ord + Copy, V: Clone>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
    is_same: impl Fn(&V, &V) -> bool,
) -> BTreeMap<K, V> {
    let is_new = |(key, value): &(&K, &V)| !old.get(key).is_some_and(|old| is_same(old, value));
    new.iter().filter(is_new).map(|(key, value)| (*key, value.clone())).collect()
}

fn removed<K: Ord + Copy, V>(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> Vec<K> {
    old.keys().filter(|key| !new.contains_key(key)).copied().collect()
}

fn change<K: Ord, V>(map: &mut BTreeMap<K, V>, upserts: BTreeMap<K, V>, removed: &[K]) {
    for key in removed {
        map.remove(key);
    }
    map.extend(upserts);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn set((configs, data_path_port): (BTreeMap<u8, u8>, Option<u16>)) -> Assignments {
        let configs = configs.into_iter().map(|(id, byte)| (ConfigId::from_random(id.into()), vec![byte]));
        Assignments { configs: configs.collect(), data_path_port, ..Assignments::default() }
    }

    proptest! {
        #[test]
        fn a_difference_leads_to_the_next_set(old: (BTreeMap<u8, u8>, Option<u16>), new: (BTreeMap<u8, u8>, Option<u16>)) {
            let (mut old, new) = (set(old), set(new));
            let diff = old.diff(&new);
            prop_assert_eq!(diff.is_empty(), old == new);
            old.apply(diff);
            prop_assert_eq!(old, new);
        }
    }
}
