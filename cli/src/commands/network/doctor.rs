//! `orca network doctor`: checks every hop of the network path between containers, from each node.

use std::collections::{BTreeMap, BTreeSet};

use api::control::ListTasksRequest;
use api::network::{DiagnoseRequest, DiagnoseResponse, Finding, ServiceBackends};
use api::swarm::GetSwarmRequest;
use futures::StreamExt;
use model::{Backend, Node, NodeState, Service};

use crate::client::{Client, DaemonTarget, services};
use crate::error::{Error, Result};
use crate::output::findings::{self, Row};
use crate::output::format::{self, Format, Listing};

/// The number of nodes that are checked at the same time. Each needs one of the manager's tunnels.
const CONCURRENT_NODES: usize = api::tunnel::MAX_TUNNELS / 4;

/// Arguments of `orca network doctor`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only show failed checks
    #[arg(short, long)]
    quiet: bool,
    /// Also show the checks that passed, as --format does
    #[arg(short, long, conflicts_with = "quiet")]
    verbose: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Check only this node, or only this service on all nodes (default: check everything)
    #[arg(value_name = "NODE|SERVICE")]
    pub(super) name: Option<String>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.findingContext",
    columns: "{{.State}}\t{{.Node}}\t{{.Hop}}\t{{.Of}}\t{{.Finding}}",
    headers: &[],
};

/// The IDs of the tasks that should receive traffic, by service ID.
type ServingTasks = BTreeMap<String, BTreeSet<String>>;

/// The cluster state as reported by the managers.
struct ClusterView {
    /// Ordered by ID.
    nodes: Vec<Node>,
    services: Vec<Service>,
    serving: ServingTasks,
}

impl ClusterView {
    async fn fetch(client: &mut Client) -> Result<Self> {
        Ok(Self {
            nodes: client.control.nodes().await?,
            services: services::list_all(client, None).await?,
            serving: serving_tasks(client).await?,
        })
    }

    fn name_of(&self, id: &str) -> String {
        let node =
            id.parse().ok().and_then(|id| self.nodes.get(self.nodes.binary_search_by_key(&id, |it| it.id).ok()?));
        node.map(|node| node.description.hostname.clone()).filter(|name| !name.is_empty()).unwrap_or_else(|| id.into())
    }

    /// Returns a finding for each node that advertises the same address as another node.
    fn duplicate_addresses(&self) -> Vec<(String, Finding)> {
        let suspects = explain::nodes_sharing_an_address(&self.nodes);
        let check = |node: &Node| {
            let (other, at) = explain::find_duplicate_address(suspects.iter().copied(), node)?;
            let finding = Finding {
                hop: "mesh".into(),
                subject: other.name(),
                message: format!("both nodes advertise the address {at}"),
                advice: explain::DUPLICATE_ADDRESS_HINT.into(),
            };
            Some((node.name(), finding))
        };
        self.nodes.iter().filter_map(check).collect()
    }

    /// Returns a finding for each service that a node load-balances to the wrong tasks.
    ///
    /// `has` lists the backends that the node reported. `now` lists the serving tasks according to the managers,
    /// fetched after the node was queried. Services whose tasks changed during the check are skipped.
    fn stale_backends(&self, now: &ServingTasks, has: &[ServiceBackends]) -> Vec<Finding> {
        // Nodes then skip some backends on purpose, and the mesh check or `node ls` reports the cause.
        let mut conditions = self.nodes.iter().map(|node| node.description.conditions);
        if conditions.any(|it| it.mesh_unreachable || it.peer_unreachable || it.disk_failed) {
            return Vec::new();
        }

        let finding = |has: &ServiceBackends| {
            let id: model::ServiceId = has.service.parse().ok()?;
            let service = self.services.iter().find(|service| service.id == id)?;
            let expected = self.serving.get(&has.service);
            let has = Some(BTreeSet::from_iter(has.tasks.iter().cloned())).filter(|tasks| !tasks.is_empty());
            let is_stale = expected == now.get(&service.id.to_string()) && expected != has.as_ref();

            is_stale.then(|| Finding {
                hop: "endpoint".into(),
                subject: service.spec.name.clone(),
                message: "the node does not route traffic to the tasks that currently serve this service".into(),
                advice:
                    "check the node's daemon log for a session with a manager: the node updates its routing as soon as it is connected to one"
                        .into(),
            })
        };
        has.iter().filter_map(finding).collect()
    }
}

/// Queries the managers for the tasks that should receive traffic.
async fn serving_tasks(client: &mut Client) -> Result<ServingTasks> {
    let mut serving = ServingTasks::new();
    for task in client.control.tasks(ListTasksRequest::default()).await?.tasks {
        if !task.is_canary() && Backend::from_task(&task).is_some_and(|backend| backend.is_serving) {
            serving.entry(task.service.to_string()).or_default().insert(task.id.to_string());
        }
    }
    Ok(serving)
}

/// Runs the network checks on the selected nodes and prints the findings. Fails if any check failed.
pub async fn doctor(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let swarm = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner();
    let own = swarm.node;
    let is_worker = swarm.role == i32::from(api::types::NodeRole::Worker);
    let cluster = match ClusterView::fetch(&mut client).await {
        Ok(cluster) => cluster,
        Err(_) if is_worker => return diagnose_local_node(&mut client, args, None).await,
        Err(error) => return diagnose_local_node(&mut client, args, Some(error)).await,
    };

    let (nodes, services) = select_targets(&cluster, args.name.as_deref(), &own)?;
    let requests = nodes.into_iter().map(|node| {
        let client = client.clone();
        let services = services.clone();
        let is_local = node.id.to_string() == own;
        async move { (node.name(), diagnose_node(client, node, is_local, services).await) }
    });

    let mut findings = cluster.duplicate_addresses();
    let replies: Vec<_> = futures::stream::iter(requests).buffered(CONCURRENT_NODES).collect().await;
    let now = serving_tasks(&mut client).await?;
    for (node, reply) in replies {
        let reply = reply?;
        let stale = cluster.stale_backends(&now, &reply.services);
        let found = reply.findings.into_iter().chain(stale);
        let found = found.map(|finding| Finding { subject: cluster.name_of(&finding.subject), ..finding });
        findings.extend(found.map(|finding| (node.clone(), finding)));
    }
    print(&args, findings)
}

/// Runs the checks on this node only. This is the fallback on a worker, and on a manager that cannot query the cluster.
/// `manager_error` is the error of that query, and is reported as an additional finding.
async fn diagnose_local_node(client: &mut Client, args: Args, manager_error: Option<Error>) -> Result<()> {
    if let Some(name) = args.name.filter(|name| name != "self") {
        let instead =
            "run the command on a manager of a cluster that has a leader, or omit the name to check only this node"
                .into();
        return Err(Error::Unsupported { what: format!("checking {name:?} from this node"), instead });
    }

    let reply = client.networks.diagnose(DiagnoseRequest::default()).await?.into_inner();
    let manager_error = manager_error.map(|error| Finding {
        hop: "managers".into(),
        subject: String::new(),
        message: error.to_string(),
        advice: "start the managers that are down and check that they can reach each other on the manager port (2377 by default); only this node was checked".into(),
    });

    let findings = manager_error.into_iter().chain(reply.findings);
    print(&Args { name: None, ..args }, findings.map(|finding| ("self".to_owned(), finding)).collect())
}

/// Returns the nodes to query and the IDs of the services to check. An empty service list means all services.
fn select_targets<'a>(cluster: &'a ClusterView, name: Option<&str>, own: &str) -> Result<(Vec<&'a Node>, Vec<String>)> {
    let members: Vec<&Node> =
        cluster.nodes.iter().filter(|node| !node.key.is_empty() || node.id.to_string() == own).collect();
    let Some(name) = name else { return Ok((members, Vec::new())) };
    let name = if name == "self" { own } else { name };
    let is_named = |node: &&&Node| node.id.to_string() == name || node.description.hostname == name;
    let named: Vec<&Node> = members.iter().filter(is_named).copied().collect();
    if !named.is_empty() {
        return Ok((named, Vec::new()));
    }

    match services::find(&cluster.services, name) {
        Ok(service) => Ok((members, vec![service.id.to_string()])),
        Err(Error::NotFound { name, .. }) => Err(Error::NotFound { kind: "node or service", name }),
        Err(error) => Err(error),
    }
}

/// Runs the checks on one node. An unreachable node is reported as a finding, and a denied request as an error.
async fn diagnose_node(client: Client, node: &Node, is_local: bool, services: Vec<String>) -> Result<DiagnoseResponse> {
    let unreachable = |message: String| {
        let advice = "check that the machine is up, that its daemon is running, and that it can reach a manager".into();
        DiagnoseResponse {
            findings: vec![Finding { hop: "node".into(), message, advice, ..Finding::default() }],
            ..DiagnoseResponse::default()
        }
    };
    if node.state == NodeState::Down && !is_local {
        return Ok(unreachable("the node is down: no heartbeat received".into()));
    }

    let mut client = if is_local { client } else { client.for_node(&node.id.to_string())? };
    match client.networks.diagnose(DiagnoseRequest { services }).await {
        Ok(reply) => Ok(reply.into_inner()),
        Err(status) if is_local && status.code() == tonic::Code::PermissionDenied => Err(status.into()),
        Err(status) => Ok(unreachable(Error::from(status).to_string())),
    }
}

/// Prints the failed checks, or one line if there are none. Other formats than the default have all checks.
fn print(args: &Args, found: Vec<(String, Finding)>) -> Result<()> {
    let is_brief = args.format == Format::Table && !args.verbose;
    if is_brief && !args.quiet && found.iter().all(|(_, finding)| finding.advice.is_empty()) {
        let nodes = match BTreeSet::from_iter(found.iter().map(|(node, _)| node)).len() {
            1 => "1 node".to_owned(),
            count => format!("{count} nodes"),
        };
        return format::write(&format!("All checks passed on {nodes}. Add --verbose to list them.\n"));
    }

    let rows = found.into_iter().map(|(node, finding)| Row {
        state: if finding.advice.is_empty() { "ok" } else { "BROKEN" },
        has_failed: !finding.advice.is_empty(),
        node: Some(node),
        finding,
    });
    findings::report(&LISTING, &args.format, args.quiet || is_brief, &rows.collect::<Vec<_>>())
}
