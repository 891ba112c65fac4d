//! Integration tests of a complete manager, accessed over a Unix socket as clients and agents do.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use api::control::control_client::ControlClient;
use api::control::{
    ApplyStackRequest, ControlTasksRequest, GetClusterRequest, IntentAction, ListTasksRequest, RemoveStackRequest,
    WatchStackRequest,
};
use api::dispatcher::agent_message::Message as FromAgent;
use api::dispatcher::dispatcher_client::DispatcherClient;
use api::dispatcher::manager_message::Message as ToAgent;
use api::dispatcher::{Acknowledge, AgentMessage, Heartbeat, Hello, ManagerMessage, Statuses, TaskReport, TunnelData};
use manager::raft::PeerConfig;
use manager::{Manager, ManagerConfig};
use model::{
    Assignments, Attachment, AttachmentSpec, ContainerId, ContainerPhase, ContainerSpec, ContainerStatus, Health,
    NetworkMode, NetworkSpec, NodeDescription, NodeId, PortSpec, Protocol, PublishMode, ServiceMode, ServiceSpec,
    Stack, StackMember, Task, TaskState, TaskStatus, Timestamp,
};
use tokio::net::UnixListener;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tonic::transport::{Channel, Server};
use tonic::{Code, Streaming};

/// A manager that serves a Unix socket in a temporary directory.
struct TestManager {
    dir: tempfile::TempDir,
    manager: Manager,
    channel: Channel,
    stop: Option<oneshot::Sender<()>>,
    server: tokio::task::JoinHandle<()>,
}

impl TestManager {
    async fn build(dir: tempfile::TempDir) -> Self {
        let config = ManagerConfig {
            data_dir: dir.path().join("data"),
            node: node(),
            peers: PeerConfig::standalone(),
            joins: None,
            backups: Some(Default::default()),
            unlock: None,
            signers: None,
            acme: None,
            safe_mode: false,
        };

        let manager = Manager::start(config).await.unwrap();
        let socket: PathBuf = dir.path().join("orca.sock");
        // Remove the socket left by a previous manager.
        let _ = std::fs::remove_file(&socket);
        let listener = UnixListener::bind(&socket).unwrap();
        let control = manager.control_service();
        let dispatcher = manager.dispatcher_service();
        let (stop, stopped) = oneshot::channel::<()>();
        let server = tokio::spawn(async move {
            let router = Server::builder().add_service(control).add_service(dispatcher);
            let stopped = async { drop(stopped.await) };
            router.serve_with_incoming_shutdown(UnixListenerStream::new(listener), stopped).await.unwrap();
        });

        let channel = api::client::connect_unix(&socket).await.unwrap();
        Self { dir, manager, channel, stop: Some(stop), server }
    }

    async fn new() -> Self {
        Self::build(tempfile::tempdir().unwrap()).await
    }

    fn control(&self) -> ControlClient<api::client::PolicyChannel> {
        api::client::control_client(self.channel.clone(), Default::default())
    }

    /// Shuts down the manager and then the server. The server's streams must end without being forced.
    async fn close(mut self) -> tempfile::TempDir {
        self.manager.shutdown().await;
        let _ = self.stop.take().unwrap().send(());
        drop(self.channel);
        tokio::time::timeout(Duration::from_secs(10), self.server).await.expect("streams are still open").unwrap();
        self.dir
    }

    async fn tasks(&self) -> Vec<Task> {
        let reply = self.control().list_tasks(ListTasksRequest::default()).await.unwrap().into_inner();
        reply.tasks.into_iter().map(|task| task.try_into().unwrap()).collect()
    }
}

fn node() -> NodeId {
    NodeId::from_random(11)
}

/// A fake agent that stores its assignments and sends whatever the test specifies.
struct FakeAgent {
    tx: mpsc::Sender<AgentMessage>,
    rx: Streaming<ManagerMessage>,
    assignments: Assignments,
    receiver: api::tables::AssignmentReceiver,
    sequence: u64,
}

fn hello(protocol: u32) -> AgentMessage {
    let description =
        NodeDescription { hostname: "host".into(), nano_cpus: 2_000_000_000, memory: 1 << 30, ..Default::default() };
    let node = node().to_string();
    let description = Some(description.into());
    let hello = Hello { protocol, node, description, ..Hello::default() };
    AgentMessage { message: Some(FromAgent::Hello(hello)) }
}

async fn session(
    channel: &Channel,
    first: AgentMessage,
) -> Result<(mpsc::Sender<AgentMessage>, Streaming<ManagerMessage>), tonic::Status> {
    let mut client: DispatcherClient<Channel> = api::client::dispatcher_client(channel.clone());
    let (to, messages) = mpsc::channel(16);
    to.send(first).await.unwrap();
    let from = client.session(ReceiverStream::new(messages)).await?.into_inner();
    Ok((to, from))
}

impl FakeAgent {
    async fn join(channel: &Channel) -> Self {
        let (tx, mut rx) = session(channel, hello(1)).await.unwrap();
        let welcome = rx.message().await.unwrap().unwrap().message.unwrap();
        assert!(
            matches!(welcome, ToAgent::SessionAccepted(welcome) if welcome.protocol == 1 && welcome.heartbeat_period > 0)
        );
        Self { tx, rx, assignments: Assignments::default(), receiver: Default::default(), sequence: 0 }
    }

    async fn send(&self, message: FromAgent) {
        self.tx.send(AgentMessage { message: Some(message) }).await.unwrap();
    }

    async fn receive(&mut self) {
        let mut parts = api::diff_parts::DiffJoiner::default();
        let assignments = loop {
            let message = tokio::time::timeout(Duration::from_secs(10), self.rx.message()).await;
            match message.expect("no assignments").unwrap().unwrap().message {
                Some(ToAgent::Tables(tables)) => self.receiver.stage(tables).unwrap(),
                Some(ToAgent::DiffPart(part)) => parts.stage(part),
                Some(ToAgent::Assignments(assignments)) => break assignments,
                other => panic!("unexpected message: {other:?}"),
            }
        };
        assert_eq!(assignments.sequence, self.sequence + 1);
        assert_eq!(assignments.full, self.sequence == 0);

        self.sequence = assignments.sequence;
        let diff = parts.finish(assignments.diff.unwrap()).try_into().unwrap();
        self.assignments = Assignments::clone(&self.receiver.apply(node(), diff, assignments.full).unwrap());
        self.send(FromAgent::Acknowledge(Acknowledge { sequence: self.sequence })).await;
    }

    async fn wait_until(&mut self, done: impl Fn(&Assignments) -> bool) {
        while self.sequence == 0 || !done(&self.assignments) {
            self.receive().await;
        }
    }

    async fn report(&self, task: &Task, state: TaskState, revision: u64) {
        let networks = self.assignments.networks.values();
        let attachment = networks
            .map(|network| Attachment { network: network.id, addresses: vec![network.blocks[0].nth(5).unwrap()] });
        let container = ContainerStatus {
            id: ContainerId::from_random([3; 32]),
            phase: if state == TaskState::Running { ContainerPhase::Running } else { ContainerPhase::Exited },
            pid: Some(1),
            exit_code: None,
            oom_killed: false,
            health: Health::None,
            restart_count: 0,
            restarts_done: 0,
            started_at: Timestamp(1),
            finished_at: Timestamp::NEVER,
            attachments: attachment.collect(),
        };

        let status =
            TaskStatus { state, revision, at: Timestamp(1), container: Some(container), ..TaskStatus::default() };
        let report = TaskReport { task: task.id.to_string(), status: Some(status.into()) };
        self.send(FromAgent::Statuses(Statuses { reports: vec![report] })).await;
    }
}

fn stack(replicas: u32) -> Stack {
    let web = ServiceSpec {
        name: "shop-web".into(),
        stack: Some(StackMember { stack: "shop".into(), key: "web".into() }),
        mode: ServiceMode::Replicated { replicas },
        container: ContainerSpec { image: "orca/demo".into(), ..ContainerSpec::default() },
        network: NetworkMode::Networks(vec![AttachmentSpec {
            network: "shop_default".into(),
            ..AttachmentSpec::default()
        }]),
        ports: vec![PortSpec {
            host_ip: None,
            published: Some(8080),
            target: 80,
            protocol: Protocol::Tcp,
            mode: PublishMode::Ingress,
            choose_from: None,
            name: None,
            snat: false,
        }],
        ..ServiceSpec::default()
    };

    let network = NetworkSpec { name: "shop_default".into(), stack: Some("shop".into()), ..NetworkSpec::default() };
    Stack { name: "shop".into(), services: vec![web], networks: vec![network], ..Stack::default() }
}

fn apply(replicas: u32) -> ApplyStackRequest {
    ApplyStackRequest { stack: Some(stack(replicas).into()), ..ApplyStackRequest::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn deployed_stack_runs_on_agent_and_is_removed() {
    let server = TestManager::new().await;
    let mut control = server.control();
    let reply = control.apply_stack(apply(2)).await.unwrap().into_inner();
    assert_eq!((reply.created, reply.updated.len()), (vec!["web".to_owned()], 0));
    let reply = control.apply_stack(apply(2)).await.unwrap().into_inner();
    assert_eq!(reply.unchanged, ["web"]);

    let mut agent = FakeAgent::join(&server.channel).await;
    agent
        .wait_until(|assigned| {
            assigned.tasks.len() == 2 && assigned.endpoints.values().any(|endpoint| !endpoint.networks.is_empty())
        })
        .await;
    let tasks: Vec<Task> = agent.assignments.tasks.values().map(|task| Task::clone(task)).collect();
    assert!(tasks.iter().all(|task| task.node == Some(node()) && task.desired == TaskState::Running));
    for task in &tasks {
        agent.report(task, TaskState::Running, 1).await;
    }
    agent
        .wait_until(|assigned| {
            assigned
                .endpoints
                .values()
                .any(|endpoint| endpoint.backends.iter().filter(|backend| backend.is_serving).count() == 2)
        })
        .await;
    let endpoint = agent.assignments.endpoints.values().find(|endpoint| endpoint.name == "shop-web").unwrap();
    assert_eq!(endpoint.networks[0].vips.len(), 1);
    assert_eq!(endpoint.ports[0].published, Some(8080));
    assert!(server.tasks().await.iter().all(|task| task.status.state == TaskState::Running));

    let reply = control
        .remove_stack(RemoveStackRequest { stack: "shop".into(), services: Vec::new() })
        .await
        .unwrap()
        .into_inner();
    assert_eq!(reply.removed, ["web"]);
    agent.wait_until(|assigned| assigned.tasks.values().all(|task| task.desired > TaskState::Running)).await;
    for task in &tasks {
        agent.report(task, TaskState::Shutdown, 2).await;
    }
    agent.wait_until(|assigned| assigned.tasks.is_empty() && assigned.endpoints.is_empty()).await;
    server.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_stack_reports_why_task_is_pending_until_it_runs() {
    let server = TestManager::new().await;
    let mut control = server.control();
    let watch = WatchStackRequest { stack: "shop".into(), ..Default::default() };
    let mut states = control.watch_stack(watch).await.unwrap().into_inner();
    assert!(states.message().await.unwrap().unwrap().services.is_empty());

    control.apply_stack(apply(1)).await.unwrap();
    let waiting = loop {
        let state = states.message().await.unwrap().unwrap();
        if let Some(reason) = state.waiting.into_values().next() {
            break reason;
        }
    };
    assert!(waiting.contains("no node"), "{waiting}");

    let mut agent = FakeAgent::join(&server.channel).await;
    agent.wait_until(|assigned| assigned.tasks.len() == 1).await;
    let task = agent.assignments.tasks.values().next().unwrap().clone();
    agent.report(&task, TaskState::Running, 1).await;
    loop {
        let state = states.message().await.unwrap().unwrap();
        if state
            .tasks
            .iter()
            .any(|task| task.status.as_ref().is_some_and(|status| status.state == TaskState::Running as u32))
        {
            assert!(state.waiting.is_empty());
            break;
        }
    }

    let stop = ControlTasksRequest { tasks: vec![task.id.to_string()], action: IntentAction::Stop.into() };
    control.control_tasks(stop).await.unwrap();
    agent.wait_until(|assigned| assigned.tasks[&task.id].intent.stopped).await;
    server.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_manager_sends_same_assignments() {
    let server = TestManager::new().await;
    server.control().apply_stack(apply(3)).await.unwrap();
    let mut agent = FakeAgent::join(&server.channel).await;
    agent.wait_until(|assigned| assigned.tasks.len() == 3).await;
    let before: BTreeMap<_, _> = agent.assignments.tasks.clone();
    let dir = server.close().await;
    let server = TestManager::build(dir).await;
    let mut agent = FakeAgent::join(&server.channel).await;
    agent.wait_until(|assigned| assigned.tasks.len() == 3).await;
    assert_eq!(agent.assignments.tasks, before);
    server.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_session_aborts_the_old_one() {
    let server = TestManager::new().await;
    let mut older = FakeAgent::join(&server.channel).await;
    older.receive().await;
    let mut newer = FakeAgent::join(&server.channel).await;
    newer.receive().await;

    let end = loop {
        match older.rx.message().await {
            Ok(Some(_)) => {}
            end => break end,
        }
    };
    assert!(end.is_err_and(|status| status.code() == Code::Aborted && status.message().contains("newer session")));

    newer.send(FromAgent::Heartbeat(Heartbeat { at: 0 })).await;
    server.control().apply_stack(apply(1)).await.unwrap();
    newer.wait_until(|assigned| assigned.tasks.len() == 1).await;
    server.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_return_specific_status_codes() {
    let server = TestManager::new().await;
    let error = session(&server.channel, hello(2)).await.err().unwrap();
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert!(error.message().contains("upgrade"), "{error}");
    let heartbeat = AgentMessage { message: Some(FromAgent::Heartbeat(Heartbeat { at: 0 })) };
    assert_eq!(session(&server.channel, heartbeat).await.err().unwrap().code(), Code::InvalidArgument);

    let mut control = server.control();
    let code =
        |result: Result<tonic::Response<api::control::ApplyStackResponse>, tonic::Status>| result.err().unwrap().code();
    assert_eq!(code(control.apply_stack(ApplyStackRequest::default()).await), Code::InvalidArgument);
    let bad_name = Stack { name: "Not A Name".into(), ..Stack::default() };
    let request = ApplyStackRequest { stack: Some(bad_name.into()), ..ApplyStackRequest::default() };
    assert_eq!(code(control.apply_stack(request).await), Code::InvalidArgument);
    let request = ApplyStackRequest { recreate: 9, ..apply(1) };
    assert_eq!(code(control.apply_stack(request).await), Code::InvalidArgument);
    let intent = ControlTasksRequest { tasks: vec!["nonsense".into()], action: 0 };
    assert_eq!(control.control_tasks(intent).await.err().unwrap().code(), Code::InvalidArgument);
    let cluster = control.get_cluster(GetClusterRequest::default()).await.unwrap().into_inner();
    assert!(cluster.cluster.is_some());
    server.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_agent_does_not_block_writes_and_gets_latest_state() {
    // One change can cause several diffs, and the stream buffers about 50 of them.
    const CHANGES: u32 = 99;
    let server = TestManager::new().await;
    let mut agent = FakeAgent::join(&server.channel).await;
    for change in 1..=CHANGES {
        // Together, the changes exceed what the stream to an agent can buffer.
        let mut stack = stack(1);
        stack.services[0].container.labels = [("change".to_owned(), change.to_string().repeat(200_000))].into();
        let request = ApplyStackRequest { stack: Some(stack.into()), ..ApplyStackRequest::default() };
        server.control().apply_stack(request).await.unwrap();

        if change == 1 {
            agent.wait_until(|assigned| assigned.tasks.len() == 1).await;
            let task = agent.assignments.tasks.values().next().unwrap().clone();
            agent.report(&task, TaskState::Running, 1).await;
        }

        // Stop the old task so that the new one can replace it.
        for task in server.tasks().await.iter().filter(|task| task.desired > TaskState::Running) {
            agent.report(task, TaskState::Shutdown, 9).await;
        }
    }

    let newest = |assigned: &Assignments| {
        let label = |task: &Task| task.spec.container.labels["change"].starts_with(&CHANGES.to_string());
        assigned.tasks.len() == 1 && assigned.tasks.values().all(|task| label(task))
    };
    loop {
        for task in server.tasks().await.iter().filter(|task| task.desired > TaskState::Running) {
            agent.report(task, TaskState::Shutdown, 9).await;
        }
        agent.receive().await;
        if newest(&agent.assignments) {
            break;
        }
    }

    assert!(agent.sequence < u64::from(CHANGES), "{} assignment diffs for {CHANGES} changes", agent.sequence);
    // The server cannot close a stream that still has unread messages.
    drop(agent);
    server.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn singleton_lease_is_renewed_on_each_heartbeat() {
    let server = TestManager::new().await;
    let mut agent = FakeAgent::join(&server.channel).await;
    let mut stack = stack(1);
    stack.services[0].singleton = true;
    let request = ApplyStackRequest { stack: Some(stack.into()), ..ApplyStackRequest::default() };
    server.control().apply_stack(request).await.unwrap();
    agent.wait_until(|assigned| assigned.tasks.values().any(|task| task.fencing_token.is_some())).await;

    for at in [77, 88] {
        agent.send(FromAgent::Heartbeat(Heartbeat { at })).await;
        let lease = loop {
            let message = tokio::time::timeout(Duration::from_secs(10), agent.rx.message()).await.expect("no lease");
            if let Some(ToAgent::Lease(lease)) = message.unwrap().unwrap().message {
                break lease;
            }
        };
        assert_eq!((lease.heartbeat, lease.duration), (at, 5_000_000_000));
    }
    server.close().await;
}

/// Waits for the next tunnel request and returns its ticket.
async fn next_ticket(agent: &mut FakeAgent) -> Vec<u8> {
    loop {
        let message = tokio::time::timeout(Duration::from_secs(10), agent.rx.message()).await.expect("no call");
        if let Some(ToAgent::DialRequest(call)) = message.unwrap().unwrap().message {
            return call.ticket;
        }
    }
}

/// Opens the tunnel for `ticket`. The tunnel stays open until the returned values are dropped.
async fn open_tunnel(
    channel: &Channel,
    ticket: Vec<u8>,
) -> Result<(mpsc::Sender<TunnelData>, tonic::Response<Streaming<TunnelData>>), tonic::Status> {
    let (chunks, outgoing) = mpsc::channel(1);
    chunks.send(TunnelData { data: ticket }).await.unwrap();
    let mut client: DispatcherClient<Channel> = api::client::dispatcher_client(channel.clone());
    client.tunnel(ReceiverStream::new(outgoing)).await.map(|opened| (chunks, opened))
}

/// An attacker who sees a ticket later must not be able to intercept traffic between the manager and the node.
#[tokio::test(flavor = "multi_thread")]
async fn tunnel_ticket_is_single_use() {
    let server = TestManager::new().await;
    let mut agent = FakeAgent::join(&server.channel).await;
    let mut client = api::node::node_client::NodeClient::new(server.manager.authorized_services());
    let mut request = tonic::Request::new(api::node::TopContainerRequest::default());
    request.metadata_mut().insert(api::tunnel::NODE_HEADER, node().to_string().parse().unwrap());

    let calls = tokio::spawn(async move { client.top_container(request).await });
    let ticket = next_ticket(&mut agent).await;
    assert_eq!(open_tunnel(&server.channel, vec![7; ticket.len()]).await.unwrap_err().code(), Code::NotFound);
    let opened = open_tunnel(&server.channel, ticket.clone()).await.unwrap();
    assert_eq!(open_tunnel(&server.channel, ticket).await.unwrap_err().code(), Code::NotFound);

    drop(opened);
    assert!(calls.await.unwrap().is_err(), "the call must fail when the tunnel closes without a response");
    server.close().await;
}

/// Following a service's logs makes one log-streaming RPC per task. These RPCs must share tunnels, because a node may
/// have more tasks than its tunnel limit.
#[tokio::test(flavor = "multi_thread")]
async fn log_streaming_rpcs_share_tunnels_to_a_node() {
    let server = TestManager::new().await;
    let mut agent = FakeAgent::join(&server.channel).await;
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..200 {
        let mut client = api::node::node_client::NodeClient::new(server.manager.authorized_services());
        let mut request = tonic::Request::new(api::node::LogsRequest::default());
        request.metadata_mut().insert(api::tunnel::NODE_HEADER, node().to_string().parse().unwrap());
        calls.spawn(async move { client.logs_batched(request).await.map(drop) });
    }

    let mut opened = Vec::new();
    while opened.len() < 13 {
        let ticket = next_ticket(&mut agent).await;
        opened.push(open_tunnel(&server.channel, ticket).await.unwrap());
    }

    drop(opened);
    while let Some(result) = calls.join_next().await {
        let error = result.unwrap().unwrap_err();
        assert_ne!(error.code(), Code::ResourceExhausted, "{error}");
    }
    server.close().await;
}

/// A small dedicated tmpfs that is unmounted on drop.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let flags = rustix::mount::MountFlags::NODEV | rustix::mount::MountFlags::NOSUID;
        rustix::mount::mount("orca-test", dir.path(), "tmpfs", flags, Some(c"size=24m")).unwrap();
        Self(dir)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(self.0.path(), rustix::mount::UnmountFlags::DETACH);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn known_node_can_open_session_while_disk_is_full() {
    let disk = SmallDisk::mount();
    let server = TestManager::build(tempfile::tempdir_in(disk.0.path()).unwrap()).await;
    FakeAgent::join(&server.channel).await.receive().await;
    let ballast = disk.0.path().join("ballast");
    let stat = rustix::fs::statvfs(disk.0.path()).unwrap();
    std::fs::write(&ballast, vec![0u8; (stat.f_bavail * stat.f_frsize) as usize - (1 << 20)]).unwrap();

    let mut agent = FakeAgent::join(&server.channel).await;
    agent.receive().await;
    let renamed = NodeDescription { hostname: "renamed".into(), ..Default::default() };
    agent.send(FromAgent::Description(renamed.into())).await;
    std::fs::remove_file(&ballast).unwrap();

    let is_written = async {
        loop {
            let reply = server.control().get_cluster(GetClusterRequest::default()).await.unwrap().into_inner();
            let names = reply.nodes.into_iter().map(|node| model::Node::try_from(node).unwrap().name());
            if names.collect::<Vec<_>>() == ["renamed"] {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };

    tokio::time::timeout(Duration::from_secs(30), is_written)
        .await
        .expect("the same session should store the description once there is space");
    server.close().await;
}
