//! `orca network doctor`: checks every hop of the network path between containers, from each node.

use std::collections::{BTreeMap, BTreeSet};

use api::control::{GetClusterRequest, ListTasksRequest};
use api::network::{Behind, ExamineReply, ExamineRequest, Finding};
use api::swarm::GetSwarmRequest;
use futures::future::join_all;
use model::{Backend, Node, NodeState, Service, Task};
use serde_json::json;
use template::Value;

use crate::client::{Client, Host};
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};
use crate::{node, service};

/// Arguments of `orca network doctor`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only show failed checks
    #[arg(short, long)]
    quiet: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Check only this node, or only this service on all nodes (default: check everything)
    #[arg(value_name = "NODE|SERVICE")]
    name: Option<String>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.findingContext",
    columns: "{{.State}}\t{{.Node}}\t{{.Hop}}\t{{.Of}}\t{{.Finding}}",
    headers: &[],
};

/// The IDs of the tasks that should receive traffic, by service ID.
type Serving = BTreeMap<String, BTreeSet<String>>;

/// The cluster state as reported by the managers.
struct Known {
    nodes: Vec<Node>,
    services: Vec<Service>,
    serving: Serving,
}

impl Known {
    async fn ask(client: &mut Client) -> Result<Self> {
        let nodes = client.control.get_cluster(GetClusterRequest {}).await?.into_inner().nodes;
        Ok(Self {
            nodes: nodes.into_iter().map(Node::try_from).collect::<Result<_, _>>()?,
            services: service::all(client, None).await?,
            serving: serving(client).await?,
        })
    }

    fn name_of(&self, id: &str) -> String {
        let node = self.nodes.iter().find(|node| node.id.to_string() == id);
        node.map(|node| node.description.hostname.clone()).filter(|name| !name.is_empty()).unwrap_or_else(|| id.into())
    }

    /// Returns a finding for each node that advertises the same address as another node.
    fn twins(&self) -> Vec<(String, Finding)> {
        let twin = |node: &Node| {
            let (other, at) = node::twin(&self.nodes, node)?;
            let finding = Finding {
                hop: "mesh".into(),
                of: known_as(other),
                what: format!("both nodes advertise the address {at}"),
                advice: node::TWINS.into(),
            };
            Some((known_as(node), finding))
        };
        self.nodes.iter().filter_map(twin).collect()
    }

    /// Returns a finding for each service whose backends on a node (`has`) differ from the serving tasks. `now` is the
    /// managers' view after the node was queried. Services that changed in the meantime are skipped.
    fn behind(&self, now: &Serving, has: &[Behind]) -> Vec<Finding> {
        let finding = |has: &Behind| {
            let service = self.services.iter().find(|service| service.id.to_string() == has.service)?;
            let wanted = self.serving.get(&has.service);
            let has = Some(BTreeSet::from_iter(has.tasks.iter().cloned())).filter(|tasks| !tasks.is_empty());
            let is_behind = wanted == now.get(&service.id.to_string()) && wanted != has.as_ref();
            is_behind.then(|| Finding {
                hop: "endpoint".into(),
                of: service.spec.name.clone(),
                what: "the node does not route traffic to the tasks that currently serve this service".into(),
                advice:
                    "check the node's daemon log for a session with a manager: the node catches up as soon as it has one"
                        .into(),
            })
        };
        has.iter().filter_map(finding).collect()
    }
}

/// Fetches the tasks that should receive traffic from the managers.
async fn serving(client: &mut Client) -> Result<Serving> {
    let mut serving = Serving::new();
    for task in client.control.list_tasks(ListTasksRequest::default()).await?.into_inner().tasks {
        let task = Task::try_from(task)?;
        if Backend::of(&task).is_some_and(|backend| backend.serves) {
            serving.entry(task.service.to_string()).or_default().insert(task.id.to_string());
        }
    }
    Ok(serving)
}

/// Runs the network checks on the selected nodes and prints the findings. Fails if any check failed.
pub async fn doctor(host: &Host, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let swarm = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner();
    let (own, is_worker) = (swarm.node, swarm.role == i32::from(api::types::NodeRole::Worker));
    let known = match Known::ask(&mut client).await {
        Ok(known) => known,
        Err(_) if is_worker => return of_this_node(&mut client, args, None).await,
        Err(error) => return of_this_node(&mut client, args, Some(error)).await,
    };
    let (nodes, services) = chosen(&known, args.name.as_deref(), &own)?;
    let asked = nodes.into_iter().map(|node| {
        let (client, services) = (client.clone(), services.clone());
        let is_own = node.id.to_string() == own;
        async move { (known_as(node), examine(client, node, is_own, services).await) }
    });
    let mut findings = known.twins();
    let replies = join_all(asked).await;
    let now = serving(&mut client).await?;
    for (node, reply) in replies {
        let behind = known.behind(&now, &reply.services);
        let found = reply.findings.into_iter().chain(behind);
        let found = found.map(|finding| Finding { of: known.name_of(&finding.of), ..finding });
        findings.extend(found.map(|finding| (node.clone(), finding)));
    }
    print(&args, findings)
}

/// Runs the checks on this node only. Used on a worker, and on a manager that cannot query the cluster. In the second
/// case, that error is reported as an additional finding.
async fn of_this_node(client: &mut Client, args: Args, silent: Option<Error>) -> Result<()> {
    if let Some(name) = args.name.filter(|name| name != "self") {
        let instead =
            "run the command on a manager of a cluster that has a leader, or omit the name to check only this node"
                .into();
        return Err(Error::Unsupported { what: format!("checking {name:?} from this node"), instead });
    }
    let reply = client.networks.examine(ExamineRequest::default()).await?.into_inner();
    let silent = silent.map(|error| Finding {
        hop: "managers".into(),
        of: String::new(),
        what: error.to_string(),
        advice: "start the managers that are down and check that they can reach each other on the manager port (2377 by default); only this node was checked".into(),
    });
    let findings = silent.into_iter().chain(reply.findings);
    print(&Args { name: None, ..args }, findings.map(|finding| ("self".to_owned(), finding)).collect())
}

fn known_as(node: &Node) -> String {
    match node.description.hostname.as_str() {
        "" => node.id.to_string(),
        name => name.to_owned(),
    }
}

/// Returns the nodes to query and the IDs of the services to check. An empty service list means all services.
fn chosen<'a>(known: &'a Known, name: Option<&str>, own: &str) -> Result<(Vec<&'a Node>, Vec<String>)> {
    let members: Vec<&Node> =
        known.nodes.iter().filter(|node| !node.key.is_empty() || node.id.to_string() == own).collect();
    let Some(name) = name else { return Ok((members, Vec::new())) };
    let name = if name == "self" { own } else { name };
    let is_named = |node: &&&Node| node.id.to_string() == name || node.description.hostname == name;
    let named: Vec<&Node> = members.iter().filter(is_named).copied().collect();
    if !named.is_empty() {
        return Ok((named, Vec::new()));
    }
    match service::find(&known.services, name) {
        Ok(service) => Ok((members, vec![service.id.to_string()])),
        Err(Error::NotFound { name, .. }) => Err(Error::NotFound { kind: "node or service", name }),
        Err(error) => Err(error),
    }
}

/// Runs the checks on one node. An unreachable node is reported as a finding.
async fn examine(client: Client, node: &Node, is_own: bool, services: Vec<String>) -> ExamineReply {
    let unreachable = |what: String| {
        let advice = "check that the machine is up, that its daemon is running, and that it can reach a manager".into();
        ExamineReply {
            findings: vec![Finding { hop: "node".into(), what, advice, ..Finding::default() }],
            ..ExamineReply::default()
        }
    };
    if node.state == NodeState::Down && !is_own {
        return unreachable("the node is down: no heartbeat received".into());
    }
    let client = if is_own { Ok(client) } else { client.at(&node.id.to_string()) };
    let asked = async { Ok::<_, Error>(client?.networks.examine(ExamineRequest { services }).await?.into_inner()) };
    asked.await.unwrap_or_else(|error| unreachable(error.to_string()))
}

fn print(args: &Args, findings: Vec<(String, Finding)>) -> Result<()> {
    let is_broken = |finding: &Finding| !finding.advice.is_empty();
    let broken: Vec<_> = findings.iter().filter(|(_, finding)| is_broken(finding)).collect();
    let row = |(node, finding): &(String, Finding)| {
        Value::row(
            &json!({
                "Advice": finding.advice,
                "Finding": finding.what,
                "Hop": finding.hop,
                "Node": node,
                "Of": finding.of,
                "State": if is_broken(finding) { "BROKEN" } else { "ok" },
            }),
            BTreeMap::new(),
        )
    };
    let shown = findings.iter().filter(|(_, finding)| !args.quiet || is_broken(finding));
    let rows: Vec<Value> = shown.map(row).collect();
    if !rows.is_empty() || !args.quiet {
        LISTING.print(&args.format, &rows)?;
    }
    if broken.is_empty() {
        return Ok(());
    }
    if args.format == Format::Table {
        let advice = |(node, finding): &&(String, Finding)| {
            let of = if finding.of.is_empty() { String::new() } else { format!(" {}", finding.of) };
            format!("\n{node}, {}{of}: {}\n  {}\n", finding.hop, finding.what, finding.advice)
        };
        format::write(&broken.iter().map(advice).collect::<String>())?;
    }
    Err(Error::NotConverged(format!("{} of {} checks failed", broken.len(), findings.len())))
}
