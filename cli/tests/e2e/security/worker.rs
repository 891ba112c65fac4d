//! Tests with a malicious worker that uses the real protocol and a real node's certificate.

use std::net::SocketAddr;

use api::dispatcher::agent_message::Message as ToManager;
use api::dispatcher::dispatcher_client::DispatcherClient;
use api::dispatcher::manager_message::Message as FromManager;
use api::dispatcher::{AgentMessage, Hello, ManagerMessage, Statuses, TaskReport, TunnelData};
use api::identity::NodeKey;
use api::swarm::IssueNodeCertificateRequest;
use api::swarm::membership_client::MembershipClient;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use model::{
    AssignmentsDiff, MeshKey, NodeDescription, NodeId, Task, TaskId, TaskState, TaskStatus, WireGuardEndpoint,
};
use testkit::{Cluster, Host, TIMEOUT};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::cluster::{start, with_busybox};
use crate::cluster_identity::read_cluster_state;
use crate::cluster_managers::identity;

/// Returns the node ID that a host currently uses. `.Swarm.NodeID` is empty outside a cluster.
fn node_id(host: &Host) -> NodeId {
    host.ok(&["info", "--format", "{{or .Swarm.NodeID .ID}}"]).trim().parse().unwrap()
}

fn run(host: &Host, command: &str) -> String {
    host.ok(&command.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_rejected<T>(result: Result<T, Status>, code: Code, reason: &str) {
    let Err(status) = result else { panic!("the request was not rejected: {reason}") };
    assert!(status.code() == code, "{status}");
    assert!(status.message().contains(reason), "{status}");
}

struct Session {
    outgoing: UnboundedSender<AgentMessage>,
    incoming: Streaming<ManagerMessage>,
}

impl Session {
    async fn open(channel: &Channel, node: NodeId, description: NodeDescription) -> Result<Self, Status> {
        let (outgoing, messages) = unbounded();
        let hello =
            Hello { protocol: 1, node: node.to_string(), description: Some(description.into()), ..Hello::default() };
        outgoing.unbounded_send(AgentMessage { message: Some(ToManager::Hello(hello)) }).unwrap();
        let incoming = DispatcherClient::new(channel.clone()).session(messages).await?.into_inner();
        Ok(Self { outgoing, incoming })
    }

    fn report(&self, task: TaskId, status: TaskStatus) {
        let reports = vec![TaskReport { task: task.to_string(), status: Some(status.into()) }];
        self.outgoing
            .unbounded_send(AgentMessage { message: Some(ToManager::Statuses(Statuses { reports })) })
            .unwrap();
    }

    async fn assignments(&mut self) -> Result<AssignmentsDiff, Status> {
        loop {
            let message = tokio::time::timeout(TIMEOUT, self.incoming.message()).await.unwrap()?;
            if let Some(FromManager::Assignments(assignments)) = message.unwrap().message {
                return Ok(assignments.diff.unwrap().try_into().unwrap());
            }
        }
    }
}

#[test]
fn worker_credentials_give_access_only_to_own_tasks() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.form(1, 1);
    // The attacker sends no heartbeats.
    run(cluster.host(1), "swarm update --dispatcher-heartbeat 600s");
    let token = run(cluster.host(1), "swarm join-token -q worker").trim().to_owned();
    let attacker = check_rejoin_creates_new_node(&mut cluster, &token);

    let manager = cluster.host(1);
    let victim = node_id(cluster.host(2));
    run(manager, "network create -d overlay front");
    for (name, node) in [("bank", victim), ("web", attacker)] {
        assert!(manager.orca_with(&["secret", "create", name, "-"], name).status.success());
        let flags = format!("--network front --secret {name} --constraint node.id=={node} --stop-grace-period 0s");
        run(manager, &format!("service create -q --name {name} {flags} busybox sleep 600"));
    }
    cluster.kill_daemon(3);
    cluster.host(3).in_netns(|| {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let address: SocketAddr = format!("{}:2377", cluster.host(1).address()).parse().unwrap();
            check_manager_assigns_node_id(&token, address, victim).await;
            let tls = identity(cluster.host(3)).client().unwrap().into();
            let channel = api::remote::connect_manager(address, tls, TIMEOUT).await.unwrap();
            check_requests_are_bounded(&cluster, &channel, attacker, victim).await;
            let mut session = check_false_reports_are_ignored(&cluster, &channel, attacker).await;
            run(cluster.host(1), &format!("node rm --force {attacker}"));
            while session.assignments().await.is_ok() {}
            let next = Session::open(&channel, attacker, NodeDescription::default()).await;
            assert_rejected(next, Code::PermissionDenied, "was removed");
        });
    });
}

/// Makes host 3 join, leave and join again while a standalone container keeps running. Returns the host's final node
/// ID.
fn check_rejoin_creates_new_node(cluster: &mut Cluster, token: &str) -> NodeId {
    let manager = cluster.host(1);
    let host = cluster.host(3);
    run(host, "run -d --name before busybox sleep 600");
    let network = || run(host, "exec before ip -o -4 addr show eth0");
    let local = node_id(host);
    let before = network();
    let join = format!("swarm join --token {token} {}", manager.address());
    run(host, &join);

    let first = node_id(host);
    run(manager, &format!("node update --label-add zone=vault {first}"));
    run(host, "swarm leave");
    assert_eq!(node_id(host), local);

    run(host, &join);
    let second = node_id(host);
    assert!(first != local);
    assert!(second != local);
    assert!(second != first);

    let nodes = read_cluster_state(manager).nodes;
    assert!(nodes[&second].spec.labels.is_empty());
    assert!(!nodes[&first].spec.labels.is_empty());
    assert_eq!(network(), before);

    cluster.kill_daemon(3);
    cluster.start_daemon(3);
    assert_eq!(node_id(cluster.host(3)), second);
    second
}

async fn check_manager_assigns_node_id(token: &str, manager: SocketAddr, victim: NodeId) {
    let token: model::JoinToken = token.parse().unwrap();
    let key = NodeKey::generate().unwrap();
    let tls = api::tls::pinned_client(token.digest).unwrap().into();
    let mut client = MembershipClient::new(api::remote::connect_manager(manager, tls, TIMEOUT).await.unwrap());
    let request = IssueNodeCertificateRequest {
        secret: token.secret.reveal().to_vec(),
        node: victim.to_string(),
        certificate_request: key.csr().unwrap(),
        public_key: key.public,
        ..IssueNodeCertificateRequest::default()
    };

    let escape = IssueNodeCertificateRequest { address: "\u{1b}[2J".into(), ..request.clone() };
    assert_rejected(client.issue_node_certificate(escape).await, Code::InvalidArgument, "is not an IP address");
    let mut join = async || {
        let chain = client.issue_node_certificate(request.clone()).await.unwrap().into_inner().certificate;
        api::identity::peer(&api::identity::certificate(&chain).unwrap()).unwrap().node
    };
    let assigned = join().await;
    assert_ne!(assigned, victim);
    assert_eq!(join().await, assigned, "a retry after a lost response creates no second node");
}

async fn check_requests_are_bounded(cluster: &Cluster, channel: &Channel, attacker: NodeId, victim: NodeId) {
    let open = |description| Session::open(channel, attacker, description);
    let named = |hostname: String| NodeDescription { hostname, ..NodeDescription::default() };
    assert_rejected(open(named("x".repeat(3 << 20))).await, Code::OutOfRange, "too large");
    assert_rejected(open(named(victim.to_string())).await, Code::InvalidArgument, "could be mistaken for the id");
    let endpoint = read_cluster_state(cluster.host(1)).nodes[&victim].description.mesh.unwrap();
    let in_mesh = |endpoint| NodeDescription { mesh: Some(endpoint), ..NodeDescription::default() };
    let same_endpoint = in_mesh(WireGuardEndpoint { key: MeshKey::new([1; 32]), ..endpoint });
    assert_rejected(open(same_endpoint).await, Code::FailedPrecondition, "is in use by node");
    let same_key = in_mesh(WireGuardEndpoint { address: [10, 77, 0, 3].into(), images: None, ..endpoint });
    assert_rejected(open(same_key).await, Code::AlreadyExists, "has the same WireGuard key as node");

    let huge = IssueNodeCertificateRequest { address: "x".repeat(100 << 10), ..IssueNodeCertificateRequest::default() };
    assert_rejected(
        MembershipClient::new(channel.clone()).issue_node_certificate(huge).await,
        Code::ResourceExhausted,
        "larger than",
    );
    let guess = tokio_stream::once(TunnelData { data: vec![0; api::tunnel::TICKET_LEN] });
    assert_rejected(
        DispatcherClient::new(channel.clone()).tunnel(guess).await,
        Code::NotFound,
        "unknown or expired tunnel ticket",
    );
    // Open streams that never send their ticket. The first response is for the stream that exceeds the limit.
    let silent = (0..65).map(|_| {
        let mut client = DispatcherClient::new(channel.clone());
        Box::pin(async move { client.tunnel(futures::stream::pending::<TunnelData>()).await })
    });
    assert_rejected(futures::future::select_all(silent).await.0, Code::ResourceExhausted, "in progress");
}

async fn check_false_reports_are_ignored(cluster: &Cluster, channel: &Channel, attacker: NodeId) -> Session {
    let manager = cluster.host(1);
    let task_of = |service: &str| {
        let state = read_cluster_state(manager);
        let task = state.tasks_of(state.service_named(service).unwrap().id).find(|task| task.is_live());
        Task::clone(task.unwrap())
    };
    let bank = task_of("bank");
    let web = task_of("web");
    let description = NodeDescription { hostname: "host2\u{1b}[2J".into(), ..NodeDescription::default() };
    let mut session = Session::open(channel, attacker, description).await.unwrap();
    let assigned = session.assignments().await.unwrap().upserts;
    assert_eq!(assigned.secrets.values().map(|secret| secret.reveal()).collect::<Vec<_>>(), [b"web"]);
    assert_eq!(read_cluster_state(manager).nodes[&attacker].description.hostname, "host2?[2J");

    let own = web.status.container.clone().unwrap();
    let other = bank.status.container.clone().unwrap();
    assert!(!own.attachments[0].addresses.is_empty(), "an honest worker's address is stored");
    let later = |steps: u64| TaskStatus {
        revision: web.status.revision.max(bank.status.revision) + steps,
        ..web.status.clone()
    };
    session.report(bank.id, TaskStatus { state: TaskState::Failed, ..later(9) });
    // If this report were stored, its revision would make the next report stale.
    session.report(web.id, TaskStatus { container: Some(other.clone()), ..later(9) });
    let container = Some(model::ContainerStatus { attachments: other.attachments, ..own.clone() });
    session.report(web.id, TaskStatus { container, error: Some("\u{1b}[2J".repeat(100_000).into()), ..later(1) });
    cluster.wait_for("the last report is stored", || task_of("web").status.error.is_some());

    let stored = task_of("web").status;
    let error = stored.error.unwrap();
    let container = stored.container.unwrap();
    assert!(error.starts_with("?[2J"));
    assert!(error.len() <= 8 << 10);
    assert!(container.id == own.id);
    assert!(container.attachments.iter().all(|on| on.addresses.is_empty()));
    assert_eq!(task_of("bank").status, bank.status);
    assert_eq!(run(manager, &format!("exec {} cat /run/secrets/bank", other.id)), "bank");
    session
}
