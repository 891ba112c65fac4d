//! This node's certificates. The first is issued in exchange for a join token, and each renewal is authenticated by the
//! previous certificate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::identity::NodeKey;
use api::remote::ClientConfig;
use api::swarm::membership_client::MembershipClient;
use api::swarm::{IssueNodeCertificateRequest, IssueNodeCertificateResponse, JoinRaftRequest, LeaveClusterRequest};
use model::{Availability, JoinToken, NodeRole, RaftMember, Timestamp};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::state_file::{AgentCertificate, MembershipState};
use super::{ClusterNode, Components};
use crate::error::internal;

/// The timeout for connecting to a manager.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for one call to a manager. Long enough to outlast a leader election.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Tries each manager address in order, and returns the result from the first manager that is available.
async fn call_manager<R, F: Future<Output = Result<tonic::Response<R>, Status>>>(
    addresses: &[SocketAddr],
    tls: &Arc<ClientConfig>,
    call: impl Fn(MembershipClient<Channel>) -> F,
) -> Result<R, Status> {
    let mut last = Status::unavailable("no manager address is known");
    for address in addresses {
        let channel = match api::remote::connect_manager(*address, tls.clone(), CONNECT_TIMEOUT).await {
            Ok(channel) => channel,
            Err(error) => {
                last = Status::unavailable(error.to_string());
                continue;
            }
        };

        match tokio::time::timeout(CALL_TIMEOUT, call(MembershipClient::new(channel))).await {
            Ok(Ok(reply)) => return Ok(reply.into_inner()),
            Ok(Err(status)) if status.code() == Code::Unavailable => last = status,
            Ok(Err(status)) => return Err(status),
            Err(_) => last = Status::unavailable(format!("the manager at {address} did not respond within 15 s")),
        }
    }
    Err(last)
}

/// Returns the start and end of a new certificate's validity period, measured by this machine's clock. Only the length
/// of the period is taken from the manager's response.
fn local_validity(reply: &IssueNodeCertificateResponse) -> (Timestamp, Timestamp) {
    let now = agent::clock::wall();
    let lifetime = Timestamp(reply.expires_at).since(Timestamp(reply.issued_at));
    (now, now.plus(lifetime))
}

fn apply_issue_reply(
    mut membership: MembershipState,
    reply: IssueNodeCertificateResponse,
) -> Result<MembershipState, Status> {
    let role = api::types::NodeRole::try_from(reply.role);
    membership.role =
        role.map(NodeRole::from).map_err(|_| Status::internal("the managers returned an unknown role"))?;
    membership.cluster =
        reply.cluster.parse().map_err(|_| Status::internal("the managers returned an invalid cluster ID"))?;
    (membership.issued_at, membership.expires_at) = local_validity(&reply);
    (membership.ca, membership.certificate, membership.authority) = (reply.ca, reply.certificate, reply.issuer_digest);
    membership.registered_address = Some(membership.address.ip());
    if !reply.managers.is_empty() {
        membership.managers = reply.managers;
    }
    Ok(membership)
}

/// Joins the cluster that issued `token`. Returns the new membership, which the caller must save.
pub async fn join_with_token(
    token: &JoinToken,
    managers: &[SocketAddr],
    key: &NodeKey,
    (membership, availability): (MembershipState, Availability),
) -> Result<MembershipState, Status> {
    let tls = api::tls::pinned_client(token.digest).map_err(|error| Status::internal(error.to_string()))?;
    let request = IssueNodeCertificateRequest {
        secret: token.secret.reveal().to_vec(),
        node: String::new(),
        public_key: key.public.clone(),
        address: membership.address.ip().to_string(),
        availability: api::types::Availability::from(availability).into(),
        for_agent: false,
        certificate_request: key.csr().map_err(internal)?,
        feature_level: api::feature_level::LEVEL,
    };

    let call = |mut client: MembershipClient<Channel>| {
        let request = request.clone();
        async move { client.issue_node_certificate(request).await }
    };
    let reply = call_manager(managers, &Arc::new(tls), call).await;
    let reply = reply.map_err(|error| Status::new(error.code(), api::remote::with_port_advice(error.message())))?;

    let assigned = api::identity::certificate(&reply.certificate).ok().and_then(|own| api::identity::peer(&own));
    let assigned = assigned.ok_or_else(|| Status::internal("the managers issued a certificate without a node ID"))?;
    let mut membership = membership;
    membership.node = Some(assigned.node);
    membership.managers = managers.iter().map(ToString::to_string).collect();
    apply_issue_reply(membership, reply)
}

impl ClusterNode {
    fn client(&self) -> Result<Arc<ClientConfig>, Status> {
        let tls = self.tls.borrow().clone();
        tls.ok_or_else(|| Status::failed_precondition("this node is not part of a cluster"))
    }

    /// Returns whether the node's current certificate is valid. Managers accept only valid certificates.
    pub(super) fn has_valid_certificate(&self) -> bool {
        self.managers.borrow().identity.as_ref().is_some_and(|identity| identity.is_valid())
    }

    /// Requests a new certificate, which carries the role that the managers currently assign to the node.
    pub(super) async fn renew(&self, membership: &MembershipState) -> Result<MembershipState, Status> {
        let is_certified = self.has_valid_certificate();
        let reply = self.issue(membership, self.key().map_err(internal)?, false).await?;
        let mut renewed = apply_issue_reply(membership.clone(), reply)?;
        if !is_certified {
            // Managers ignore the address reported by a node that presents no certificate.
            renewed.registered_address = membership.registered_address;
        }
        Ok(renewed)
    }

    /// Requests a new certificate for the agent key.
    pub(super) async fn renew_for_agent(&self, membership: &MembershipState) -> Result<MembershipState, Status> {
        let reply = self.issue(membership, self.files.agent_key().map_err(internal)?, true).await?;
        let (issued_at, expires_at) = local_validity(&reply);
        let for_agent = Some(AgentCertificate { chain: reply.certificate, issued_at, expires_at });
        let mut membership = membership.clone();
        (membership.for_agent, membership.ca, membership.authority) = (for_agent, reply.ca, reply.issuer_digest);
        Ok(membership)
    }

    /// Renews the node's certificate after an unlock, if necessary. The certificate or its CA may have expired while
    /// the key was locked.
    pub(super) async fn renew_after_unlock(&self, membership: MembershipState) -> MembershipState {
        let is_good = |key| membership.identity(&key).is_valid();
        if self.key().is_ok_and(is_good) {
            return membership;
        }
        self.renew(&membership).await.unwrap_or_else(|error| {
            tracing::warn!(reason = error.message(), "failed to renew this manager's certificate after unlocking");
            membership
        })
    }

    async fn issue(
        &self,
        membership: &MembershipState,
        key: NodeKey,
        for_agent: bool,
    ) -> Result<IssueNodeCertificateResponse, Status> {
        let node = self.node_id().to_string();
        let address = membership.address.ip().to_string();
        let certificate_request = key.csr().map_err(internal)?;
        let public_key = key.public;
        let request = IssueNodeCertificateRequest {
            node,
            public_key,
            address,
            for_agent,
            certificate_request,
            ..IssueNodeCertificateRequest::default()
        };

        let call = |mut client: MembershipClient<Channel>| {
            let request = request.clone();
            async move { client.issue_node_certificate(request).await }
        };
        let tls = match self.has_valid_certificate() {
            true => self.client()?,
            // Connect without a client certificate: the managers identify the node by its public key. Accept every CA
            // that the node trusts, because during a CA rotation either CA may have signed the managers' certificates.
            false => Arc::new(api::tls::anonymous_client(&membership.ca).map_err(internal)?),
        };
        call_manager(&membership.manager_addresses(), &tls, call).await
    }

    /// Notifies the managers that this node is leaving, and returns their warnings.
    pub(super) async fn notify_leave(&self, membership: &MembershipState) -> Result<Vec<String>, Status> {
        let call =
            |mut client: MembershipClient<Channel>| async move { client.leave_cluster(LeaveClusterRequest {}).await };
        call_manager(&membership.manager_addresses(), &self.client()?, call).await.map(|it| it.warnings)
    }

    /// Returns whether this node's manager is a Raft member whose address is up to date. If not, sends a request to
    /// join the Raft group.
    pub(super) async fn ensure_raft_member(
        &self,
        running: &Components,
        membership: &MembershipState,
    ) -> Result<bool, Status> {
        let Some(manager) = &running.manager else { return Ok(true) };
        let raft = manager.store().raft();
        let is_member = raft.members().iter().any(|member| member.raft_id == raft.id());
        let own = RaftMember { raft: raft.id(), address: membership.address.to_string() };
        let known = manager.store().snapshot().nodes.get(&self.node_id()).and_then(|node| node.manager.clone());
        if is_member && known.as_ref() == Some(&own) {
            return Ok(true);
        }

        let request = JoinRaftRequest { raft: own.raft, address: own.address };
        let call = |mut client: MembershipClient<Channel>| {
            let request = request.clone();
            async move { client.join_raft(request).await }
        };
        let own = membership.address;
        let mut managers: Vec<SocketAddr> =
            membership.manager_addresses().into_iter().filter(|address| *address != own).collect();

        // A manager that is not yet a member has no leader to forward the request to.
        managers.extend(is_member.then_some(own));
        call_manager(&managers, &self.client()?, call).await.map(|_| false)
    }
}
