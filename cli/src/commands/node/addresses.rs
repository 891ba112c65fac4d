//! The addresses at which this client reaches the nodes of a cluster, and their record in its context.

use std::collections::BTreeMap;

use model::{Node, NodeId, NodeRole};

use crate::client::{Client, DaemonTarget};
use crate::context::DEFAULT;
use crate::context::store::{Context, Store};
use crate::error::{Error, Result};

/// The node behind each address that the client knows.
pub struct Addresses {
    host: DaemonTarget,
    nodes: BTreeMap<String, NodeId>,
}

async fn open(host: &DaemonTarget, address: &str) -> Result<(Client, NodeId)> {
    let target = DaemonTarget { address: address.to_owned(), explicit: true, cluster: None, ..host.clone() };
    let mut client = Box::pin(Client::connect_if_running(&target)).await?;
    let node = node_of(&mut client).await?;
    Ok((client, node))
}

/// Connects through the context or, if its servers are dead, through one of the `given` addresses.
///
/// # Errors
/// Returns the context's error if none of them answers.
pub async fn connect_to_manager(host: &DaemonTarget, given: &[String]) -> Result<Client> {
    let error = match Client::connect(host).await {
        Ok(client) => return Ok(client),
        Err(error) => error,
    };

    for address in given {
        if let Ok((client, _)) = open(host, address).await {
            return Ok(client);
        }
    }
    if host.context == DEFAULT || !given.is_empty() {
        return Err(error);
    }
    Err(Error::CheckFailed(format!("{error}\nIf that server is dead, name a remaining manager with --address.")))
}

async fn node_of(client: &mut Client) -> Result<NodeId> {
    client.local_node().await?.parse().map_err(|_| Error::Protocol("the daemon reported an invalid node ID".into()))
}

impl Addresses {
    /// Combines the addresses of the context with the `given` ones, and asks each daemon whose node is not recorded.
    ///
    /// # Errors
    /// Fails if one of the `given` addresses does not answer.
    pub async fn collect(host: &DaemonTarget, client: &mut Client, given: &[String]) -> Result<Self> {
        let cluster = host.cluster.clone().unwrap_or_default();
        let recorded = cluster.nodes.into_iter().filter_map(|(address, id)| Some((address, id.parse().ok()?)));
        let mut nodes = BTreeMap::from_iter(recorded);
        nodes.insert(client.address().to_owned(), node_of(client).await?);

        for address in given {
            let (_, node) = open(host, address).await?;
            nodes.retain(|known, id| *id != node || known == client.address() || *known == host.address);
            nodes.insert(address.clone(), node);
        }

        for address in cluster.managers.iter().chain([&host.address]) {
            if !nodes.contains_key(address)
                && let Ok((_, node)) = open(host, address).await
            {
                nodes.insert(address.clone(), node);
            }
        }
        Ok(Self { host: host.clone(), nodes })
    }

    /// Returns the nodes that have an address.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.values().copied()
    }

    /// Connects to `node`, or reuses `current` if that leads there.
    ///
    /// # Errors
    /// Fails if the node has no address, or if another daemon or none answers there.
    pub async fn connect(&self, current: &Client, node: NodeId) -> Result<Client> {
        if self.nodes.get(current.address()) == Some(&node) {
            return Ok(current.clone());
        }

        let found = self.nodes.iter().find(|(_, id)| **id == node);
        let (address, _) = found.ok_or_else(|| Error::NotFound { kind: "address of node", name: node.to_string() })?;
        let (client, answering) = open(&self.host, address).await?;
        if answering != node {
            return Err(Error::Precondition(format!("{address} is no longer node {node}")));
        }
        Ok(client)
    }

    /// Makes the context use only the managers among `members`, except the `retiring` one. `contact` is the address of
    /// such a manager.
    pub fn save(&self, store: &Store, members: &[Node], retiring: Option<NodeId>, contact: &str) -> Result<()> {
        let name = &self.host.context;
        if name == DEFAULT {
            return Ok(());
        }

        let before = store.get(name)?;
        let after = updated(before.clone(), &self.nodes, members, retiring, contact);
        if after != before {
            store.update(&after)?;
        }
        if after.host != before.host {
            eprintln!("The context {name} now connects to {}", after.host);
        }
        Ok(())
    }
}

fn updated(
    mut context: Context,
    known: &BTreeMap<String, NodeId>,
    members: &[Node],
    retiring: Option<NodeId>,
    contact: &str,
) -> Context {
    let member = |address: &String| members.iter().find(|node| known.get(address) == Some(&node.id));
    let is_manager = |address: &String| {
        member(address).is_some_and(|node| node.spec.role == NodeRole::Manager && Some(node.id) != retiring)
    };

    let mut previous = None;
    if !is_manager(&context.host) {
        previous = Some(std::mem::replace(&mut context.host, contact.to_owned()));
    }

    if let Some(cluster) = &mut context.cluster {
        // An address that has never answered may be that of a manager which is down.
        let unknown = cluster.managers.iter().chain(&previous).filter(|address| !known.contains_key(*address));
        let managers = known.keys().filter(|address| is_manager(address)).chain(unknown);
        cluster.managers = managers.filter(|address| **address != context.host).cloned().collect();

        let current = known.iter().filter(|(address, _)| member(address).is_some());
        cluster.nodes = current.map(|(address, id)| (address.clone(), id.to_string())).collect();
    }
    context
}
