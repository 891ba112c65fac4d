//! Tests for a real worker in a cluster that outgrows the timeouts of small clusters.

use std::net::SocketAddr;

use api::dispatcher::dispatcher_client::DispatcherClient;
use api::dispatcher::{AgentMessage, Hello, agent_message};
use api::identity::NodeKey;
use api::swarm::IssueNodeCertificateRequest;
use api::swarm::membership_client::MembershipClient;
use api::tls::Identity;
use futures::{StreamExt, stream};
use model::{Availability, JoinToken, NodeDescription};
use testkit::TIMEOUT;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::cluster::{start, with_busybox};

/// The size of the largest cluster that has no reconnect window.
const SMALL_CLUSTER: usize = 250;

/// Joins as a drained worker. Returns the worker's client and its hello message.
async fn join(manager: SocketAddr, token: &JoinToken) -> (DispatcherClient<Channel>, AgentMessage) {
    let key = NodeKey::generate().unwrap();
    let tls = api::tls::pinned_client(token.digest).unwrap().into();
    let request = IssueNodeCertificateRequest {
        secret: token.secret.reveal().to_vec(),
        certificate_request: key.csr().unwrap(),
        public_key: key.public.clone(),
        availability: api::types::Availability::from(Availability::Drain).into(),
        ..IssueNodeCertificateRequest::default()
    };

    let mut client = MembershipClient::new(api::remote::connect_manager(manager, tls, TIMEOUT).await.unwrap());
    let issued = client.issue_node_certificate(request).await.unwrap().into_inner();
    let node = api::identity::peer(&api::identity::certificate(&issued.certificate).unwrap()).unwrap().node;
    let tls = Identity { ca: issued.ca, cert: issued.certificate, key: key.pem.clone() }.client().unwrap().into();
    let description = Some(NodeDescription::default().into());
    let hello = Hello { protocol: 1, node: node.to_string(), description, ..Hello::default() };
    let channel = api::remote::connect_manager(manager, tls, TIMEOUT).await.unwrap();
    (DispatcherClient::new(channel), AgentMessage { message: Some(agent_message::Message::Hello(hello)) })
}

/// Adds a node that opens one session with the timeouts of a small cluster, and then disappears.
async fn add_node(manager: SocketAddr, token: &JoinToken) -> Result<(), Status> {
    let (mut client, hello) = join(manager, token).await;
    let mut request = Request::new(stream::iter([hello]).chain(stream::pending()));
    api::reconnect::set_window(request.metadata_mut(), std::time::Duration::ZERO);
    client.session(request).await.map(drop)
}

#[test]
fn worker_keeps_and_receives_tasks_after_cluster_exceeds_250_nodes() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let manager = cluster.host(1);
    let worker = cluster.host(2);
    // A busy test machine must not cause the worker to be marked down.
    manager.ok(&["swarm", "update", "--dispatcher-heartbeat", "600s"]);
    let create = |name: &str| {
        let flags = "--constraint node.hostname==host2 --stop-grace-period 0s";
        manager
            .ok(&format!("service create -d --name {name} {flags} busybox sleep 600").split(' ').collect::<Vec<_>>());
        cluster.wait_for("the task is running", || worker.ok(&["ps", "--format", "{{.Names}}"]).contains(name));
        worker.ok(&["ps", "-q"])
    };
    let before = create("before");

    let token: JoinToken = manager.ok(&["swarm", "join-token", "-q", "worker"]).trim().parse().unwrap();
    let address: SocketAddr = format!("{}:2377", manager.address()).parse().unwrap();
    worker.in_netns(|| {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            for _ in cluster.hosts.len()..=SMALL_CLUSTER {
                add_node(address, &token).await.unwrap();
            }
            let refusal = add_node(address, &token).await.unwrap_err();
            assert!(api::reconnect::window(refusal.metadata()).is_some_and(|window| !window.is_zero()), "{refusal}");
        });
    });

    assert!(create("after").contains(&before));
}
