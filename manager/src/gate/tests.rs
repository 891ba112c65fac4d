//! Tests of the middleware in front of a real manager, including lost responses.

use std::sync::atomic::{AtomicBool, Ordering};

use api::control::control_client::ControlClient;
use api::control::control_server::ControlServer;
use api::control::{
    ApplyStackRequest, CreateSecretRequest, ReadJournalRequest, RollbackStackRequest, UpdateClusterRequest,
};
use api::identity::{NodeKey, certificate};
use model::{Availability, ClusterSpec, ManagerMember, NodeId, NodeRole, SecretSpec};
use tonic::server::NamedService;

use super::*;
use crate::ca;
use crate::control::ControlApi;
use crate::raft::Peers;
use crate::state::{Command, OpenCluster};
use crate::world::{STACK, rolling, secret, stack};
use crate::{Manager, ManagerConfig};

/// A leader that can fail after applying a request but before responding.
#[derive(Clone)]
struct Leader {
    control: ControlServer<ControlApi>,
    goes: Arc<AtomicBool>,
}

impl NamedService for Leader {
    const NAME: &'static str = <ControlServer<ControlApi> as NamedService>::NAME;
}

impl Service<Request<Body>> for Leader {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Answer {
        let Self { mut control, goes } = self.clone();
        Box::pin(async move {
            let answer = control.call(request).await?;
            Ok(if goes.swap(false, Ordering::SeqCst) {
                Status::unavailable("simulated leader failure").into_http()
            } else {
                answer
            })
        })
    }
}

async fn start(dir: &std::path::Path) -> Manager {
    let node = NodeId::from_random(1);
    let (data_dir, peers) = (dir.to_owned(), Peers::none());
    let config = ManagerConfig { data_dir, node, peers, joins: None, unlock: None, signers: None };
    Manager::start(config).await.unwrap()
}

#[tokio::test]
async fn what_was_done_before_the_answer_got_lost_is_done_once() {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(dir.path()).await;
    let (store, goes) = (manager.store().clone(), Arc::new(AtomicBool::new(false)));
    let leader = Leader { control: manager.control_service(), goes: goes.clone() };
    let reach = Arc::new(Reach::new(store.clone()));
    let mut control = ControlClient::new(Gate::new(Routes::new(leader), store.clone(), reach, Peers::none().tls()));
    let spec = SecretSpec { stack: None, ..secret("key", "tiger") };
    goes.store(true, Ordering::SeqCst);
    control.create_secret(CreateSecretRequest { spec: Some(spec.into()) }).await.unwrap();
    for image in ["good", "bad"] {
        let mut web = rolling("web", |_| ());
        web.container.image = image.into();
        let request = ApplyStackRequest { stack: Some(stack([web]).into()), ..ApplyStackRequest::default() };
        control.apply_stack(request).await.unwrap();
    }
    // Applying the rollback twice would undo it.
    goes.store(true, Ordering::SeqCst);
    let back = control.rollback_stack(RollbackStackRequest { stack: STACK.into(), release: 0 }).await.unwrap();
    assert_eq!(back.into_inner().release, 1);
    assert_eq!(store.snapshot().service_of_stack(STACK, "web").unwrap().spec.container.image, "good");
    assert!(!goes.load(Ordering::SeqCst));
    manager.shutdown().await;
}

#[tokio::test]
async fn settings_that_are_changed_at_once_are_all_changed() {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(dir.path()).await;
    let mut one = ControlClient::new(manager.gate());
    let mut other = one.clone();
    let (history, rebalance) = tokio::join!(
        one.update_cluster(UpdateClusterRequest { task_history: Some(9), ..UpdateClusterRequest::default() }),
        other.update_cluster(UpdateClusterRequest { rebalance: Some(true), ..UpdateClusterRequest::default() })
    );
    history.and(rebalance).unwrap();
    let spec = manager.store().snapshot().cluster.as_ref().unwrap().spec;
    assert_eq!((spec.task_history, spec.rebalance), (9, true));
    manager.shutdown().await;
}

#[tokio::test]
async fn who_is_removed_hears_no_more_of_what_it_follows() {
    journal_stream_ends_after(|node| Command::NodeLeft { node: node.id }).await;
}

#[tokio::test]
async fn a_demoted_manager_loses_its_open_streams() {
    let spec = model::NodeSpec { role: NodeRole::Worker, ..model::NodeSpec::default() };
    journal_stream_ends_after(|node| Command::UpdateNode { node: node.id, spec, seen: node.meta.version }).await;
}

async fn journal_stream_ends_after(change: impl FnOnce(&model::Node) -> Command) {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(dir.path()).await;
    let (store, own, other) = (manager.store(), NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
    let (identity, issued) = manager.prepare(ClusterSpec::default(), &own.public).unwrap();
    let (node, role, availability) = (NodeId::from_random(2), NodeRole::Manager, Availability::Active);
    let wanted =
        ca::Request { node, role, cluster: store.cluster(), public_key: &other.public, validity: ca::EXPIRY_MIN };
    let shown = ca::issue(&identity, wanted, crate::store::now()).unwrap();
    let open = OpenCluster {
        identity,
        spec: ClusterSpec::default(),
        address_pools: Vec::new(),
        node: NodeId::from_random(1),
        key: issued.key,
        manager: ManagerMember { raft: store.raft().id(), address: "10.0.0.1:2377".into() },
        address: "10.0.0.1".into(),
        availability,
        data_path_port: 2378,
    };
    manager.open(open).await.unwrap();
    let admit = Command::AdmitNode { node, key: shown.key, role, address: "10.0.0.2".into(), availability };
    store.propose(vec![admit]).await.unwrap();
    let mut request = tonic::Request::new(ReadJournalRequest { since: Some(0), after: 0, follow: true });
    let certificate = Some(certificate(&shown.chain).unwrap());
    request.extensions_mut().insert(Connected { address: "10.0.0.2:9".parse().unwrap(), certificate });
    let mut notes = ControlClient::new(manager.gate()).read_journal(request).await.unwrap().into_inner();
    notes.message().await.unwrap().unwrap();
    let change = change(&store.snapshot().nodes[&node]);
    store.propose(vec![change]).await.unwrap();
    let read_on = async {
        while notes.message().await?.is_some() {}
        Ok::<(), Status>(())
    };
    let end = tokio::time::timeout(Duration::from_secs(10), read_on).await.expect("the stream should have ended");
    assert_eq!(end.unwrap_err().code(), Code::PermissionDenied);
    manager.shutdown().await;
}
