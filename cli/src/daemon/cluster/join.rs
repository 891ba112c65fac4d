//! This node's certificates. The first is issued in exchange for a join token, and each renewal is authenticated by the
//! previous certificate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::MESSAGE_MAX;
use api::identity::NodeKey;
use api::remote::ClientConfig;
use api::swarm::membership_client::MembershipClient;
use api::swarm::{DepartRequest, EnlistRequest, ImportRequest, IssueReply, IssueRequest};
use model::{Availability, JoinToken, ManagerMember, NodeRole, Projects, Timestamp};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::change::internal;
use super::file::{Certificate, Document};
use super::{Cluster, Running};

/// The timeout for connecting to a manager.
const CONNECT: Duration = Duration::from_secs(5);
/// The timeout for one call to a manager. Long enough to outlast a leader election.
const CALL: Duration = Duration::from_secs(15);

/// The time that a manager may lag behind the manager that admitted this node.
const BEHIND: Duration = Duration::from_secs(5);

/// Tries each manager address in order, and returns the result from the first manager that is available.
async fn with_manager<R, F: Future<Output = Result<tonic::Response<R>, Status>>>(
    addresses: &[SocketAddr],
    tls: &Arc<ClientConfig>,
    call: impl Fn(MembershipClient<Channel>) -> F,
) -> Result<R, Status> {
    let mut last = Status::unavailable("no manager address is known");
    for address in addresses {
        let channel = match api::remote::connect_manager(*address, tls.clone(), CONNECT).await {
            Ok(channel) => channel,
            Err(error) => {
                last = Status::unavailable(error.to_string());
                continue;
            }
        };
        match tokio::time::timeout(CALL, call(MembershipClient::new(channel))).await {
            Ok(Ok(reply)) => return Ok(reply.into_inner()),
            Ok(Err(status)) if status.code() == Code::Unavailable => last = status,
            Ok(Err(status)) => return Err(status),
            Err(_) => last = Status::unavailable(format!("the manager at {address} did not respond within 15 s")),
        }
    }
    Err(last)
}

/// Returns the validity period of a newly received certificate by this machine's clock, regardless of the manager's
/// clock.
fn dates(reply: &IssueReply) -> (Timestamp, Timestamp) {
    let (now, life) = (crate::clock::now(), Timestamp(reply.expires_at).since(Timestamp(reply.issued_at)));
    (now, now.plus(life))
}

fn filled(mut document: Document, reply: IssueReply) -> Result<Document, Status> {
    let role = api::types::NodeRole::try_from(reply.role);
    document.role = role.map(NodeRole::from).map_err(|_| Status::internal("the managers returned an unknown role"))?;
    document.cluster =
        reply.cluster.parse().map_err(|_| Status::internal("the managers returned an invalid cluster ID"))?;
    (document.issued_at, document.expires_at) = dates(&reply);
    (document.ca, document.certificate, document.authority) = (reply.ca, reply.certificate, reply.authority);
    document.told = Some(document.address.ip());
    if !reply.managers.is_empty() {
        document.managers = reply.managers;
    }
    Ok(document)
}

/// Joins the cluster that issued `token`. Returns the new membership, which the caller must save.
pub async fn by_token(
    token: &JoinToken,
    managers: &[SocketAddr],
    key: &NodeKey,
    (document, availability): (Document, Availability),
) -> Result<Document, Status> {
    let tls = api::tls::stranger(token.digest).map_err(|error| Status::internal(error.to_string()))?;
    let request = IssueRequest {
        secret: token.secret.reveal().to_vec(),
        node: String::new(),
        public_key: key.public.clone(),
        address: document.address.ip().to_string(),
        availability: api::types::Availability::from(availability).into(),
        for_agent: false,
        certificate_request: key.request().map_err(internal)?,
    };
    let call = |mut client: MembershipClient<Channel>| {
        let request = request.clone();
        async move { client.issue(request).await }
    };
    let reply = with_manager(managers, &Arc::new(tls), call).await?;
    let assigned = api::identity::certificate(&reply.certificate).ok().and_then(|own| api::identity::peer(&own));
    let assigned = assigned.ok_or_else(|| Status::internal("the managers issued a certificate without a node ID"))?;
    let mut document = document;
    document.node = Some(assigned.node);
    document.managers = managers.iter().map(ToString::to_string).collect();
    filled(document, reply)
}

/// Imports this node's standalone state into the cluster. If the import fails, the node leaves the cluster again.
pub async fn bring(document: &Document, key: &NodeKey, projects: Projects) -> Result<(), Status> {
    let tls = document.identity(key).client().map_err(|error| Status::internal(error.to_string()))?;
    let (tls, managers) = (Arc::new(tls), document.addresses());
    let request = ImportRequest { projects: Some(projects.into()) };
    let call = |client: MembershipClient<Channel>| {
        let (request, mut client) = (request.clone(), client.max_encoding_message_size(MESSAGE_MAX));
        async move { client.import(request).await }
    };
    let begin = Instant::now();
    let refused = loop {
        match with_manager(&managers, &tls, &call).await {
            Ok(_) => return Ok(()),
            // A lagging manager may not know yet that this node was admitted.
            Err(status) if status.code() == Code::PermissionDenied && begin.elapsed() < BEHIND => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(status) => break status,
        }
    };
    let leave = |mut client: MembershipClient<Channel>| async move { client.depart(DepartRequest::default()).await };
    if let Err(error) = with_manager(&managers, &tls, leave).await {
        tracing::warn!(reason = error.message(), "failed to notify the managers that the join was canceled");
    }
    let reason = refused.message();
    Err(Status::new(refused.code(), format!("this node has not joined, and keeps its projects: {reason}")))
}

impl Cluster {
    fn client(&self) -> Result<Arc<ClientConfig>, Status> {
        let tls = self.tls.borrow().clone();
        tls.ok_or_else(|| Status::failed_precondition("this node is not part of a cluster"))
    }

    /// Returns whether the node's current certificate is valid, so that managers accept it.
    pub(super) fn is_certified(&self) -> bool {
        self.managers.borrow().identity.as_ref().is_some_and(|shown| shown.is_accepted())
    }

    /// Requests a new certificate, which carries the role that the managers currently assign to the node.
    pub(super) async fn renew(&self, document: &Document) -> Result<Document, Status> {
        let is_certified = self.is_certified();
        let reply = self.issue(document, self.key().map_err(internal)?, false).await?;
        let mut renewed = filled(document.clone(), reply)?;
        if !is_certified {
            // Managers ignore the address reported by a node that presents no certificate.
            renewed.told = document.told;
        }
        Ok(renewed)
    }

    /// Requests a new certificate for the agent key.
    pub(super) async fn renew_for_agent(&self, document: &Document) -> Result<Document, Status> {
        let reply = self.issue(document, self.files.agent_key().map_err(internal)?, true).await?;
        let (issued_at, expires_at) = dates(&reply);
        let for_agent = Some(Certificate { chain: reply.certificate, issued_at, expires_at });
        let mut document = document.clone();
        (document.for_agent, document.ca, document.authority) = (for_agent, reply.ca, reply.authority);
        Ok(document)
    }

    /// Renews the node's certificate after an unlock, if necessary. The certificate or its CA may have expired while
    /// the key was locked.
    pub(super) async fn own_again(&self, document: Document) -> Document {
        let is_good = |key| document.identity(&key).is_accepted();
        if self.key().is_ok_and(is_good) {
            return document;
        }
        self.renew(&document).await.unwrap_or_else(|error| {
            tracing::warn!(reason = error.message(), "failed to renew this manager's certificate after unlocking");
            document
        })
    }

    async fn issue(&self, document: &Document, key: NodeKey, for_agent: bool) -> Result<IssueReply, Status> {
        let (node, address) = (self.node().to_string(), document.address.ip().to_string());
        let (certificate_request, public_key) = (key.request().map_err(internal)?, key.public);
        let request =
            IssueRequest { node, public_key, address, for_agent, certificate_request, ..IssueRequest::default() };
        let call = |mut client: MembershipClient<Channel>| {
            let request = request.clone();
            async move { client.issue(request).await }
        };
        let tls = match self.is_certified() {
            true => self.client()?,
            // Connect anonymously: the managers recognize the public key. If the node trusts two CAs, either may have
            // signed the managers' certificates by now.
            false => Arc::new(api::tls::nobody(&document.ca).map_err(internal)?),
        };
        with_manager(&document.addresses(), &tls, call).await
    }

    /// Notifies the managers that this node is leaving. Without `force`, the node stays if it has projects that run on
    /// no other node, and their names are returned.
    pub(super) async fn depart(&self, document: &Document, force: bool) -> Result<String, Status> {
        let call = |mut client: MembershipClient<Channel>| async move {
            client.depart(DepartRequest { keeps_projects: !force }).await
        };
        with_manager(&document.addresses(), &self.client()?, call).await.map(|reply| reply.projects)
    }

    /// Returns whether this node's manager is a Raft member whose address is up to date. If not, sends a request to
    /// join the Raft group.
    pub(super) async fn enlist(&self, running: &Running, document: &Document) -> Result<bool, Status> {
        let Some(manager) = &running.manager else { return Ok(true) };
        let raft = manager.store().raft();
        let is_member = raft.members().iter().any(|member| member.raft == raft.id());
        let own = ManagerMember { raft: raft.id(), address: document.address.to_string() };
        let known = manager.store().snapshot().nodes.get(&self.node()).and_then(|node| node.manager.clone());
        if is_member && known.as_ref() == Some(&own) {
            return Ok(true);
        }
        let request = EnlistRequest { raft: own.raft, address: own.address };
        let call = |mut client: MembershipClient<Channel>| {
            let request = request.clone();
            async move { client.enlist(request).await }
        };
        let own = document.address;
        let mut managers: Vec<SocketAddr> =
            document.addresses().into_iter().filter(|address| *address != own).collect();
        // A manager that is not yet a member has no leader to forward the request to.
        managers.extend(is_member.then_some(own));
        with_manager(&managers, &self.client()?, call).await.map(|_| false)
    }
}
