//! `Membership.IssueNodeCertificate`: issues the first certificate of a new node, and renews certificates.

use api::identity::is_signed_by;
use api::swarm::{IssueNodeCertificateRequest, IssueNodeCertificateResponse};
use model::{Availability, NodeId, NodeRole, RootCa};
use ring::digest::{SHA256, digest};
use tonic::Status;

use super::MembershipApi;
use crate::error::Error;
use crate::error::status::to_status;
use crate::leader::can_apply_log;
use crate::nodes::ca;
use crate::nodes::worker_input::{Account, Join, assign_id, validate_address, validate_move};
use crate::raft::store::{id_source, now};
use crate::state::Command;
use crate::users::authz::Caller;

/// The certificate to issue, and the state change that accompanies it.
struct Grant {
    node: NodeId,
    role: NodeRole,
    change: Option<Command>,
}

impl MembershipApi {
    /// Issues a certificate to a node, or to the holder of a join token.
    pub(super) async fn issue_certificate(
        &self,
        caller: Caller,
        request: &IssueNodeCertificateRequest,
    ) -> Result<IssueNodeCertificateResponse, Status> {
        let key = ca::public_key_info(&request.public_key).map_err(|error| to_status(&error))?;
        let (cluster, identity) = self.require_swarm()?;
        let is_join = !matches!(caller, Caller::Node { .. }) && !request.secret.is_empty();
        let Grant { node, role, change } = match caller {
            _ if is_join => self.join(verify_join_token(&identity, &request.secret)?, request, key)?,
            Caller::Node { node, role } => self.renew((node, role), request, key)?,
            Caller::Local | Caller::Anonymous => self.renew_expired(request, &key)?,
        };

        let issued_at = now();
        let (cluster, validity) = (cluster.id, cluster.spec.certificate_expiry);
        let wanted = ca::Request { node, role, cluster, public_key: &request.public_key, validity };
        let issued =
            ca::external::issue(&self.signers, &identity, wanted, &request.certificate_request, issued_at).await;
        let issued = issued.map_err(|error| to_status(&error))?;

        // Change the state only after issuing, so that a failure of an external CA leaves no node behind.
        if let Some(change) = change {
            self.propose(change).await?;
        }
        if is_join {
            tracing::info!(%node, %role, "a node has joined the cluster");
        }

        Ok(IssueNodeCertificateResponse {
            cluster: cluster.to_string(),
            certificate: issued.chain,
            ca: identity.trust_bundle(),
            issuer_digest: ca::issuer_digest(&identity).map_err(|error| to_status(&error))?,
            role: api::types::NodeRole::from(role).into(),
            issued_at: issued_at.0,
            expires_at: issued.expires_at.0,
            managers: self.store.snapshot().manager_addresses(),
        })
    }

    /// Prepares the admission of a joining node under a random id. `request.node` is ignored.
    fn join(&self, role: NodeRole, request: &IssueNodeCertificateRequest, key: Vec<u8>) -> Result<Grant, Status> {
        if role == NodeRole::Worker && self.throttle.try_spend(Account::Joins, 0).is_err() {
            // The middleware and the joining node retry on this code.
            return Err(Status::unavailable("too many nodes are joining at the same time: try again"));
        }
        if role == NodeRole::Manager && !can_apply_log(&self.store.snapshot(), request.feature_level) {
            return Err(to_status(&Error::OutdatedNode));
        }

        let availability = api::types::Availability::try_from(request.availability).map(Availability::from);
        let availability = availability.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let address = validate_address(&request.address)?;
        let is_signed = is_signed_by(&request.certificate_request, &request.public_key);
        let fresh = NodeId::from_random(id_source().map_err(|error| to_status(&error))?.next_id());
        let node = assign_id(&self.store.snapshot(), Join { role, key: &key, is_signed }, fresh)?;
        Ok(Grant { node, role, change: Some(Command::AdmitNode { node, key, role, address, availability }) })
    }

    /// Renews the certificate of the node that is calling, and records its new address.
    fn renew(
        &self,
        (node, caller): (NodeId, NodeRole),
        request: &IssueNodeCertificateRequest,
        key: Vec<u8>,
    ) -> Result<Grant, Status> {
        if requested_node(request)? != node {
            return Err(Status::permission_denied("a node can only request certificates for itself"));
        }
        if caller == NodeRole::Worker {
            self.throttle.admit_request(node, 0)?;
        }

        let state = self.store.snapshot();
        let known = state.nodes.get(&node);
        let known = known.ok_or_else(|| Status::permission_denied("the node was removed from the cluster"))?;
        if request.for_agent && caller == NodeRole::Manager {
            return Ok(Grant { node, role: NodeRole::Worker, change: Some(Command::SetAgentKey { node, key }) });
        }
        if known.agent_key == key {
            return Ok(Grant { node, role: NodeRole::Worker, change: None });
        }
        if known.key != key {
            return Err(Status::permission_denied("a node must keep the same key when it renews its certificate"));
        }

        let role = known.spec.role;
        let availability = known.spec.availability;
        let moved = validate_move(&state, known, &request.address)?;
        let change = moved.map(|address| Command::AdmitNode { node, key, role, address, availability });
        Ok(Grant { node, role, change })
    }

    /// Renews an expired certificate. The node proves possession of its key instead of presenting a certificate. The
    /// state is not changed.
    fn renew_expired(&self, request: &IssueNodeCertificateRequest, key: &[u8]) -> Result<Grant, Status> {
        let node = requested_node(request)?;
        let is_signed = is_signed_by(&request.certificate_request, &request.public_key);
        let state = self.store.snapshot();
        let known = state.nodes.get(&node).filter(|known| is_signed && (known.key == key || known.agent_key == key));
        let known = known.ok_or_else(|| {
            Status::permission_denied(
                "this node's certificate has expired and the node is no longer a cluster member: run `orca swarm leave --force` on it, then join again",
            )
        })?;

        self.throttle.admit_request(node, 0)?;
        let role = if known.agent_key == key { NodeRole::Worker } else { known.spec.role };
        Ok(Grant { node, role, change: None })
    }
}

fn requested_node(request: &IssueNodeCertificateRequest) -> Result<NodeId, Status> {
    request.node.parse().map_err(|error: model::ParseIdError| Status::invalid_argument(error.to_string()))
}

fn verify_join_token(identity: &RootCa, secret: &[u8]) -> Result<NodeRole, Status> {
    // Compare digests, so that timing reveals nothing about the secret.
    let hash = |secret: &[u8]| digest(&SHA256, secret).as_ref().to_vec();
    let is = |role| hash(identity.secret(role).reveal()) == hash(secret);
    match (is(NodeRole::Manager), is(NodeRole::Worker)) {
        (true, _) => Ok(NodeRole::Manager),
        (_, true) => Ok(NodeRole::Worker),
        _ => Err(Status::permission_denied(
            "the join token is not valid: was it rotated? Run `orca swarm join-token worker` on a manager to print the current token",
        )),
    }
}
