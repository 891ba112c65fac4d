//! Tests of the middleware in front of a real manager, including lost responses.

use std::sync::atomic::{AtomicBool, Ordering};

use api::control::control_client::ControlClient;
use api::control::control_server::ControlServer;
use api::control::{
    ApplyStackRequest, CreateSecretRequest, RollbackStackRequest, UpdateClusterRequest, WatchAuditLogRequest,
};
use api::identity::{NodeKey, certificate};
use model::{Availability, ClusterSpec, NodeId, NodeRole, RaftMember, SecretSpec};
use tonic::server::NamedService;

use super::*;
use crate::nodes::ca;
use crate::raft::PeerConfig;
use crate::server::control::ControlApi;
use crate::state::{Command, InitSwarm};
use crate::test_fixture::{STACK, rolling, secret, stack};
use crate::{Manager, ManagerConfig};

/// A leader that can fail after applying a request but before responding.
#[derive(Clone)]
struct FlakyLeader {
    control: ControlServer<ControlApi>,
    drop_response: Arc<AtomicBool>,
}

impl NamedService for FlakyLeader {
    const NAME: &'static str = <ControlServer<ControlApi> as NamedService>::NAME;
}

impl Service<Request<Body>> for FlakyLeader {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        let Self { mut control, drop_response } = self.clone();
        Box::pin(async move {
            let response = control.call(request).await?;
            Ok(if drop_response.swap(false, Ordering::SeqCst) {
                Status::unavailable("simulated leader failure").into_http()
            } else {
                response
            })
        })
    }
}

async fn start(dir: &std::path::Path) -> Manager {
    let node = NodeId::from_random(1);
    let data_dir = dir.to_owned();
    let peers = PeerConfig::standalone();
    let config = ManagerConfig {
        data_dir,
        node,
        peers,
        joins: None,
        backups: Some(Default::default()),
        unlock: None,
        signers: None,
        acme: None,
        safe_mode: false,
    };
    Manager::start(config).await.unwrap()
}

#[tokio::test]
async fn retry_after_lost_response_is_applied_once() {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(dir.path()).await;
    let store = manager.store().clone();
    let drop_response = Arc::new(AtomicBool::new(false));
    let leader = FlakyLeader { control: manager.control_service(), drop_response: drop_response.clone() };
    let node_proxy = Arc::new(NodeProxy::new(store.clone()));
    let mut control = ControlClient::new(AuthProxyLayer::new(
        Routes::new(leader),
        store.clone(),
        node_proxy,
        PeerConfig::standalone().tls(),
    ));

    let spec = SecretSpec { stack: None, ..secret("key", "tiger") };
    drop_response.store(true, Ordering::SeqCst);
    control.create_secret(CreateSecretRequest { spec: Some(spec.into()) }).await.unwrap();
    for image in ["good", "bad"] {
        let mut web = rolling("web", |_| ());
        // No agent runs here, and only a release that has succeeded is a default target.
        web.mode = crate::test_fixture::replicas(0);
        web.container.image = image.into();
        let request = ApplyStackRequest { stack: Some(stack([web]).into()), ..ApplyStackRequest::default() };
        let number = control.apply_stack(request).await.unwrap().into_inner().release;

        let release = control.wait_release(api::control::GetReleaseRequest { stack: STACK.into(), number }).await;
        assert_eq!(release.unwrap().into_inner().status(), api::types::ReleaseStatus::Succeeded);
    }

    // Applying the rollback twice would undo it.
    drop_response.store(true, Ordering::SeqCst);
    let back =
        control.rollback_stack(RollbackStackRequest { stack: STACK.into(), ..Default::default() }).await.unwrap();
    assert_eq!(back.into_inner().release, 1);
    assert_eq!(store.snapshot().service_of_stack(STACK, "web").unwrap().spec.container.image, "good");
    assert!(!drop_response.load(Ordering::SeqCst));
    manager.shutdown().await;
}

/// A leader that responds with these errors, in order.
#[derive(Clone)]
struct FailingLeader(Arc<Mutex<Vec<Status>>>);

impl NamedService for FailingLeader {
    const NAME: &'static str = FlakyLeader::NAME;
}

impl Service<Request<Body>> for FailingLeader {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<Body>) -> ResponseFuture {
        Box::pin(std::future::ready(Ok(self.0.lock().remove(0).into_http())))
    }
}

#[tokio::test]
async fn client_sees_a_refusal_only_if_no_earlier_attempt_can_commit() {
    use api::overload::{is_refusal, refusal};
    let dir = tempfile::tempdir().unwrap();
    let manager = start(dir.path()).await;
    let errors = vec![refusal(), Status::unavailable("no response"), refusal(), Status::already_exists("key")];
    let leader = Routes::new(FailingLeader(Arc::new(Mutex::new(errors))));
    let store = manager.store().clone();
    let node_proxy = Arc::new(NodeProxy::new(store.clone()));
    let mut control =
        ControlClient::new(AuthProxyLayer::new(leader, store, node_proxy, PeerConfig::standalone().tls()));
    assert!(is_refusal(&control.create_secret(CreateSecretRequest::default()).await.unwrap_err()));
    assert!(!is_refusal(&control.create_secret(CreateSecretRequest::default()).await.unwrap_err()));
    manager.shutdown().await;
}

#[tokio::test]
async fn concurrent_settings_updates_are_all_applied() {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(dir.path()).await;
    let mut one = ControlClient::new(manager.authorized_services());
    let mut other = one.clone();
    let (history, rebalance) = tokio::join!(
        one.update_cluster(UpdateClusterRequest { task_history: Some(9), ..UpdateClusterRequest::default() }),
        other.update_cluster(UpdateClusterRequest { rebalance: Some(true), ..UpdateClusterRequest::default() })
    );
    history.and(rebalance).unwrap();

    let spec = manager.store().snapshot().cluster.as_ref().unwrap().spec.clone();
    assert_eq!((spec.task_history, spec.rebalance), (9, true));
    manager.shutdown().await;
}

#[tokio::test]
async fn open_streams_end_when_node_leaves_cluster() {
    audit_stream_ends_after(|node| Command::NodeLeft { node: node.id }).await;
}

#[tokio::test]
async fn open_streams_end_when_manager_is_demoted() {
    let spec = model::NodeSpec { role: NodeRole::Worker, ..model::NodeSpec::default() };
    audit_stream_ends_after(|node| Command::UpdateNode { node: node.id, spec, expected_version: node.meta.version })
        .await;
}

async fn audit_stream_ends_after(change: impl FnOnce(&model::Node) -> Command) {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(dir.path()).await;
    let store = manager.store();
    let own = NodeKey::generate().unwrap();
    let other = NodeKey::generate().unwrap();
    let (identity, issued) = manager.prepare_swarm(&ClusterSpec::default(), &own.public).unwrap();
    let node = NodeId::from_random(2);
    let role = NodeRole::Manager;
    let availability = Availability::Active;
    let wanted =
        ca::Request { node, role, cluster: store.cluster(), public_key: &other.public, validity: ca::EXPIRY_MIN };
    let other_cert = ca::issue(&identity, wanted, crate::raft::store::now()).unwrap();
    let open = InitSwarm {
        identity,
        spec: ClusterSpec::default(),
        address_pools: Vec::new(),
        node: NodeId::from_random(1),
        key: issued.key,
        manager: RaftMember { raft: store.raft().id(), address: "10.0.0.1:2377".into() },
        address: "10.0.0.1".into(),
        availability,
        data_path_port: 2378,
    };

    manager.init_swarm(open).await.unwrap();
    let admit = Command::AdmitNode { node, key: other_cert.key, role, address: "10.0.0.2".into(), availability };
    store.propose(vec![admit]).await.unwrap();
    let mut request = tonic::Request::new(WatchAuditLogRequest { since: Some(0), after: 0, follow: true });
    let certificate = Some(certificate(&other_cert.chain).unwrap());
    request.extensions_mut().insert(Connected { address: "10.0.0.2:9".parse().unwrap(), certificate });

    let mut events =
        ControlClient::new(manager.authorized_services()).watch_audit_log(request).await.unwrap().into_inner();
    events.message().await.unwrap().unwrap();
    let change = change(&store.snapshot().nodes[&node]);
    store.propose(vec![change]).await.unwrap();

    let drain = async {
        while events.message().await?.is_some() {}
        Ok::<(), Status>(())
    };
    let end = tokio::time::timeout(Duration::from_secs(10), drain).await.expect("the stream should have ended");
    assert_eq!(end.unwrap_err().code(), Code::PermissionDenied);
    manager.shutdown().await;
}
