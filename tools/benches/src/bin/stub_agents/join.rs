//! Joins a cluster with the same request as `orca swarm join`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::managers::ManagerEndpoints;
use api::identity::NodeKey;
use api::swarm::membership_client::MembershipClient;
use api::swarm::{IssueNodeCertificateRequest, IssueNodeCertificateResponse};
use api::tls::Identity;
use model::{Availability, JoinToken, MeshKey, NodeDescription, NodeId, WireGuardEndpoint};
use tonic::Status;

use crate::BoxError;

/// The number of CPUs that each node reports.
pub const CPUS: u32 = 16;
/// The memory that each node reports, in bytes.
pub const MEMORY: u64 = 64 << 30;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long to retry while the managers are unavailable or limit the rate of joins.
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);

/// A node that has joined the cluster.
pub struct Member {
    pub node: NodeId,
    pub description: NodeDescription,
    pub managers: ManagerEndpoints,
}

/// Joins as a worker. `number` determines the node's hostname and address.
pub async fn join(manager: SocketAddr, token: &JoinToken, number: u16) -> Result<Member, BoxError> {
    // RFC 2544 reserves this range for benchmarks. Nothing listens on the address.
    let [high, low] = number.to_be_bytes();
    let address = IpAddr::from([198, 18, high, low]);
    let key = NodeKey::generate()?;
    let request = IssueNodeCertificateRequest {
        secret: token.secret.reveal().to_vec(),
        public_key: key.public.clone(),
        address: address.to_string(),
        availability: api::types::Availability::from(Availability::Active).into(),
        certificate_request: key.csr()?,
        ..Default::default()
    };

    let issued = request_certificate(manager, token, &request).await?;
    let certificate = api::identity::certificate(&issued.certificate)?;
    let node = api::identity::peer(&certificate).ok_or("the certificate has no node ID")?.node;
    let identity = Identity { ca: issued.ca, cert: issued.certificate, key: key.pem.clone() };
    let managers = ManagerEndpoints {
        node: Some(node),
        socket: None,
        addresses: parse_addresses(&issued.managers)?,
        tls: Some(Arc::new(identity.client()?)),
        ..ManagerEndpoints::local(Default::default())
    };
    Ok(Member { node, description: describe(number, address, issued.issuer_digest)?, managers })
}

/// Parses the managers' `IP:PORT` addresses.
pub fn parse_addresses(addresses: &[String]) -> Result<Vec<SocketAddr>, std::net::AddrParseError> {
    addresses.iter().map(|address| address.parse()).collect()
}

async fn request_certificate(
    manager: SocketAddr,
    token: &JoinToken,
    request: &IssueNodeCertificateRequest,
) -> Result<IssueNodeCertificateResponse, BoxError> {
    let tls = Arc::new(api::tls::pinned_client(token.digest)?);
    let start = Instant::now();
    loop {
        let response = match api::remote::connect_manager(manager, tls.clone(), CONNECT_TIMEOUT).await {
            Ok(channel) => MembershipClient::new(channel).issue_node_certificate(request.clone()).await,
            Err(error) => Err(Status::unavailable(error.to_string())),
        };
        match response {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) if api::client::retry::is_transient(&status) && start.elapsed() < JOIN_TIMEOUT => {}
            Err(status) => return Err(status.message().into()),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn describe(number: u16, address: IpAddr, authority: Vec<u8>) -> Result<NodeDescription, BoxError> {
    let key = MeshKey::new(agent::random::bits256()?);
    let images = Some(SocketAddr::new(address, 2377));
    Ok(NodeDescription {
        hostname: format!("stub-{number:04}"),
        architecture: std::env::consts::ARCH.into(),
        os: "linux".into(),
        engine_version: env!("CARGO_PKG_VERSION").into(),
        nano_cpus: u64::from(CPUS) * 1_000_000_000,
        memory: MEMORY,
        mesh: Some(WireGuardEndpoint {
            key,
            address,
            port: model::MESH_PORT,
            images,
            mtu: None,
            stale_since: None,
            terminates_tls: false,
        }),
        authority,
        ..NodeDescription::default()
    })
}
