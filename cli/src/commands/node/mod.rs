//! `orca node add|ls|inspect|ps|promote|demote|drain|update|retire|rm`.

pub(super) mod add;
mod addresses;
mod drain;
pub mod inspect;
mod list;
pub mod ps;
mod remove;
mod retire;
mod role;
mod update;

use api::control::GetClusterResponse;
use clap::Subcommand;
use model::{Node, NodeRole};

use crate::client::{Client, DaemonTarget};
use crate::context::ConnectionOptions;
use crate::error::{Error, Result, combine_errors};

/// Subcommands of `orca node`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Install Orca on servers over SSH, and create a cluster or add them to the current one
    Add(add::Args),
    /// Turn managers into workers
    Demote(role::RoleArgs),
    /// Move all tasks off a node, and wait until they run elsewhere
    Drain(drain::Args),
    /// Show the details of nodes
    Inspect(inspect::Args),
    /// List nodes
    #[command(alias = "list")]
    Ls(list::Args),
    /// Turn workers into managers
    Promote(role::RoleArgs),
    /// List the tasks of nodes (default: this node)
    Ps(ps::Args),
    /// Move a server's tasks and volumes to other nodes, and take it out of the cluster and the context
    Retire(retire::Args),
    /// Remove nodes from the cluster
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Update a node
    Update(update::UpdateArgs),
}

/// Runs an `orca node` subcommand.
pub async fn run(choice: &ConnectionOptions, host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Add(args) => add::add(choice, args).await,
        Command::Demote(args) => role::set_roles(host, args, NodeRole::Worker).await,
        Command::Drain(args) => drain::drain(host, args).await,
        Command::Inspect(args) => inspect::inspect(host, args).await,
        Command::Ls(args) => list::list(host, args).await,
        Command::Promote(args) => role::set_roles(host, args, NodeRole::Manager).await,
        Command::Ps(args) => ps::list(host, args).await,
        Command::Retire(args) => retire::retire(choice, host, args).await,
        Command::Rm(args) => remove::remove(host, args).await,
        Command::Update(args) => update::update(host, args).await,
    }
}

/// The nodes of the cluster and their status, as reported by the leader.
struct ClusterNodes {
    nodes: Vec<Node>,
    root: model::RootCa,
    leader: String,
    unreachable: Vec<String>,
    /// The ID of the node that the CLI is connected to.
    self_id: String,
    /// The reason why tasks on down nodes have not been rescheduled yet. Empty if no tasks are waiting.
    reschedule_notice: String,
}

/// Finds a node by ID, ID prefix or hostname. The name `self` refers to the node with the ID `own`.
///
/// # Errors
/// Fails if no node or more than one node matches.
pub fn find<'a>(nodes: &'a [Node], own: &str, name: &str) -> Result<&'a Node> {
    Ok(docker_types::select::node(nodes, if name == "self" { own } else { name })?)
}

/// Reads the node with this ID, ID prefix or hostname, or `self`.
async fn fetch_one(client: &mut Client, name: &str) -> Result<Node> {
    ClusterNodes::fetch_named(client, &[name.to_owned()]).await?.find(name).cloned()
}

/// Finds a node by name and returns it with a client whose requests are routed to that node.
pub async fn connect_to(client: &mut Client, name: &str) -> Result<(Client, Node)> {
    let nodes = ClusterNodes::fetch_named(client, &[name.to_owned()]).await?;
    let node = nodes.find(name)?.clone();
    let id = node.id.to_string();
    Ok((if id == nodes.self_id { client.clone() } else { client.for_node(&id)? }, node))
}

impl ClusterNodes {
    async fn fetch(client: &mut Client) -> Result<Self> {
        let reply = client.control.cluster_with_all_nodes().await?;
        Self::new(reply, client.local_node().await?)
    }

    /// Fetches only the nodes that [`find`](Self::find) needs to resolve `names`.
    async fn fetch_named(client: &mut Client, names: &[String]) -> Result<Self> {
        let self_id = client.local_node().await?;
        let names = names.iter().map(|name| if name == "self" { &self_id } else { name }).cloned().collect();
        Self::new(client.control.cluster_with_nodes(names).await?, self_id)
    }

    fn new(reply: GetClusterResponse, self_id: String) -> Result<Self> {
        let GetClusterResponse { cluster, nodes, leader, unreachable, waiting: reschedule_notice, .. } = reply;
        let cluster = cluster.map(model::Cluster::try_from).transpose()?;
        let root = cluster.and_then(|cluster| cluster.identity).ok_or(Error::NotInCluster)?;
        let nodes: Result<Vec<Node>, api::Error> = nodes.into_iter().map(Node::try_from).collect();
        Ok(Self { nodes: nodes?, root, leader, unreachable, self_id, reschedule_notice })
    }

    /// Finds a node by ID, ID prefix, hostname or `self`.
    fn find(&self, name: &str) -> Result<&Node> {
        find(&self.nodes, &self.self_id, name)
    }

    /// Returns the value of Docker's MANAGER STATUS column, which is empty for a worker.
    fn manager_status(&self, node: &Node) -> &'static str {
        let id = node.id.to_string();
        match (&node.manager, self.unreachable.contains(&id)) {
            (None, _) => "",
            (Some(_), _) if id == self.leader => "Leader",
            (Some(_), true) => "Unreachable",
            (Some(_), false) => "Reachable",
        }
    }
}

/// Converts the first letter to upper case: `ready` becomes `Ready`.
fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().collect::<String>() + letters.as_str())
}

/// Warns that a node which is down does not know that its volumes were given up.
pub fn warn_of_stale_writers(node: &model::Node) {
    if node.state == model::NodeState::Down {
        crate::output::options::warn(&format!(
            "node {} is down, and its tasks may still write to the old data: keep clients away from it until it has reached a manager",
            node.name()
        ));
    }
}
