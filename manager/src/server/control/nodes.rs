//! Handlers for cluster settings and nodes.

use std::time::{Duration, Instant};

use api::control::{
    GetClusterRequest, GetClusterResponse, JoinTokenRequest, JoinTokenResponse, RemoveNodeRequest, RemoveNodeResponse,
    RotateCaRequest, RotateCaResponse, SetFirewallRuleRequest, SetFirewallRuleResponse, UpdateClusterRequest,
    UpdateClusterResponse, UpdateNodeRequest, UpdateNodeResponse,
};
use model::{
    Cluster, ClusterSpec, FirewallAction, FirewallRule, JoinToken, NodeId, NodeRole, NodeSpec, RootCa, RootRotation,
    SecretData,
};
use tonic::Status;

use super::{ControlApi, lists, parse, to_status};
use crate::error::Error;
use crate::leader;
use crate::nodes::ca;
use crate::raft::store::Store;
use crate::rules::apply::apply;
use crate::state::{ApplyError, Command, Entry, NodeVolumes, State};
use crate::volumes::warnings;

/// How long a forced removal waits for the node's singletons to stop.
const FENCING_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum heartbeat timeout. Busy machines would miss a shorter one.
const HEARTBEAT_MIN: Duration = Duration::from_millis(500);
/// How long to wait for all live managers to respond to a new leader.
const MANAGER_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to check whether the managers have responded to a new leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the cluster object without the CA keys, join secrets and unlock key.
pub fn public_cluster(state: &State) -> Option<api::types::Cluster> {
    let hidden = || SecretData::new(Vec::new());
    let public = |identity: RootCa| RootCa {
        ca: identity.ca,
        ca_key: hidden(),
        signer: identity.signer,
        worker_secret: hidden(),
        manager_secret: hidden(),
        unlock_key: hidden(),
        next: identity.next.map(|next| RootRotation { ca_key: hidden(), ..next }),
    };

    let cluster = state.cluster.as_deref().cloned();
    cluster.map(|cluster| Cluster { identity: cluster.identity.clone().map(public), ..cluster }.into())
}

/// Returns the cluster and its nodes, without secrets.
pub fn cluster(api: &ControlApi, state: &State, request: &GetClusterRequest) -> Result<GetClusterResponse, Status> {
    let (nodes, next_page_token) = lists::nodes(state, request)?;
    let leader = api.store.is_leader().then(|| api.store.node().to_string());
    Ok(GetClusterResponse {
        cluster: public_cluster(state),
        nodes,
        next_page_token,
        version: state.version,
        leader: leader.unwrap_or_default(),
        unreachable: outside_quorum(api, state),
        waiting: reschedule_delay_message(api, state),
        autolock: state.cluster.as_ref().and_then(|cluster| cluster.identity.as_ref()?.unlock_key()).is_some(),
    })
}

/// Returns the IDs of the managers that the quorum cannot count on: those that do not respond, and those that are still
/// catching up and do not vote yet.
fn outside_quorum(api: &ControlApi, state: &State) -> Vec<String> {
    let members = api.store.raft().members();
    let is_outside = |node: &&model::Node| {
        let member = members.iter().find(|it| node.manager.as_ref().is_some_and(|own| own.raft == it.raft_id));
        member.map_or(node.spec.role == NodeRole::Manager, |it| !it.is_voter || !it.is_reachable)
    };
    state.nodes.raft_members().filter(is_outside).map(|node| node.id.to_string()).collect()
}

/// Describes why tasks on down nodes have not been rescheduled yet, using the longest remaining wait.
fn reschedule_delay_message(api: &ControlApi, state: &State) -> String {
    let waiting = api.nodes.orphan_delays(state);
    let longest = waiting.into_values().max_by_key(|wait| wait.remaining);
    longest.map_or_else(String::new, |wait| format!("Tasks on down nodes are not rescheduled yet: {wait}"))
}

fn role(number: i32) -> Result<NodeRole, Status> {
    let role = api::types::NodeRole::try_from(number);
    role.map(NodeRole::from).map_err(|_| Status::invalid_argument(format!("invalid role {number}")))
}

pub async fn join_token(api: &ControlApi, request: JoinTokenRequest) -> Result<JoinTokenResponse, Status> {
    let role = role(request.role)?;
    if request.rotate {
        let secret = ca::new_secret().map_err(|error| to_status(&error))?;
        api.propose(Command::RotateToken { role, secret }).await?;
    }
    let identity = api.store.snapshot().cluster.as_ref().and_then(|cluster| cluster.identity.clone());
    let identity = identity.ok_or_else(|| to_status(&Error::Rejected(crate::state::ApplyError::NotInSwarm)))?;
    Ok(JoinTokenResponse { token: token(&identity, role).map_err(|error| to_status(&error))?.to_string() })
}

/// Returns the join token for `role`.
///
/// # Errors
/// Returns [`Error::Ca`] if the CA certificate is invalid.
pub fn token(identity: &RootCa, role: NodeRole) -> Result<JoinToken, Error> {
    let digest = api::identity::digest_of_pem(&identity.ca);
    let digest = digest.map_err(|error| Error::Ca { reason: error.to_string() })?;
    Ok(JoinToken { digest, secret: identity.secret(role).clone() })
}

/// Validates cluster settings.
///
/// # Errors
/// Fails if the heartbeat or the certificate expiry is below its minimum, or a setting of the proxy is invalid.
pub fn validate_cluster_spec(spec: &ClusterSpec) -> Result<(), Status> {
    if spec.heartbeat < HEARTBEAT_MIN {
        return Err(Status::invalid_argument("the dispatcher heartbeat must be at least 500 ms"));
    }
    let model::proxy::ProxyPorts { http, https } = spec.proxy_ports;
    if http == 0 || https == 0 || http == https {
        return Err(Status::invalid_argument("the proxy needs two different ports from 1 to 65535 for HTTP and HTTPS"));
    }
    spec.edge.validate().map_err(|error| Status::invalid_argument(format!("invalid proxy settings: {error}")))?;
    if spec.certificate_expiry < ca::EXPIRY_MIN {
        return Err(Status::invalid_argument("the certificate expiry must be at least one hour"));
    }
    Ok(())
}

pub async fn update_cluster(api: &ControlApi, request: UpdateClusterRequest) -> Result<UpdateClusterResponse, Status> {
    let guard = api.settings_lock.clone().lock_owned().await;
    let before = api.store.snapshot().cluster.as_ref().map(|cluster| cluster.spec.clone());
    let spec = request.apply_to(before.unwrap_or_default())?;
    validate_cluster_spec(&spec)?;
    let api = api.clone();

    // Hold the lock until the proposal finishes, even if the client disconnects. Otherwise the next update could miss
    // this one.
    let change = tokio::spawn(async move {
        let _turn = guard;
        api.propose(Command::UpdateCluster { spec }).await
    });
    change.await.map_err(|error| Status::internal(error.to_string()))??;
    Ok(UpdateClusterResponse {})
}

pub async fn set_firewall_rule(
    api: &ControlApi,
    request: SetFirewallRuleRequest,
) -> Result<SetFirewallRuleResponse, Status> {
    let rule = request
        .rule
        .ok_or_else(|| Status::invalid_argument("cannot set the firewall rule: the request has no rule"))?;
    let FirewallRule { clients, access } = rule.try_into()?;
    let before = api.store.snapshot();
    let is_done = api.is_already_applied();

    let allows_all_ports = !request.remove && access == FirewallAction::Allow && clients.port.is_none();
    let is_exception = before.cluster.as_ref().is_some_and(|cluster| cluster.firewall.has_denial_around(clients));
    if let Some(source) = clients.source.filter(|_| allows_all_ports && !is_exception && !is_done) {
        return Err(Status::failed_precondition(format!(
            "allowing {source} would not close any port to other clients: add --port to restrict one port, or run \
             `orca firewall deny any` first to restrict all of them"
        )));
    }

    let applied =
        api.propose(Command::SetFirewallRule { clients, access: (!request.remove).then_some(access) }).await?;
    let rules = |state: &State| state.cluster.as_ref().map(|cluster| cluster.firewall.clone());
    Ok(SetFirewallRuleResponse { changed: is_done || rules(&before) != rules(&applied.after) })
}

/// Starts a CA rotation. Does nothing if a rotation to the same CA is in progress, and replaces a rotation to a
/// different CA.
pub async fn rotate_ca(api: &ControlApi, request: RotateCaRequest) -> Result<RotateCaResponse, Status> {
    let RotateCaRequest { signer, certificate } = request;
    let state = api.store.snapshot();
    let cluster = state.cluster.as_ref().and_then(|cluster| Some((cluster.id, cluster.identity.clone()?)));
    let (id, identity) = cluster.ok_or_else(|| to_status(&Error::Rejected(crate::state::ApplyError::NotInSwarm)))?;
    if let Some(next) = &identity.next {
        let digest = |pem: &str| api::identity::digest_of_pem(pem).ok();
        if next.signer == signer && (certificate.is_empty() || digest(&certificate) == digest(&next.ca)) {
            return Ok(RotateCaResponse {});
        }
    }

    if !signer.is_empty() && certificate.is_empty() && identity.signer.is_empty() {
        return Err(Status::invalid_argument("the external CA's certificate is required: specify it with cacert=FILE"));
    }

    let subject = (api.store.node(), id);
    let now = crate::raft::store::now();
    let next = ca::external::prepare_rotation(&api.signers, &identity, (&signer, &certificate), subject, now).await;
    api.propose(Command::RotateCa(next.map_err(|error| to_status(&error))?)).await?;
    Ok(RotateCaResponse {})
}

pub async fn update_node(api: &ControlApi, request: UpdateNodeRequest) -> Result<UpdateNodeResponse, Status> {
    let UpdateNodeRequest { node, spec, expected_version } = request;
    let spec = spec.ok_or_else(|| Status::invalid_argument("the request has no node spec"))?;
    let node = parse(&node)?;
    let spec = NodeSpec::try_from(spec)?;
    let was_manager = api.store.snapshot().nodes.get(&node).is_some_and(|it| it.spec.role == NodeRole::Manager);
    if was_manager && spec.role == NodeRole::Worker {
        check_demotion(&api.store, node).await.map_err(|error| to_status(&error))?;
    }

    let is_outdated = |level| !leader::can_apply_log(&api.store.snapshot(), level);
    if !was_manager && spec.role == NodeRole::Manager && api.nodes.feature_level_of(node).is_some_and(is_outdated) {
        return Err(to_status(&Error::OutdatedNode));
    }

    let applied = api.propose(Command::UpdateNode { node, spec, expected_version }).await?;
    Ok(UpdateNodeResponse { warnings: warnings::of_nodes(&applied.before, &applied.after) })
}

/// Checks that demoting `node` leaves a quorum. Retries briefly, because a new leader may not have reached all managers
/// yet.
pub async fn check_demotion(store: &Store, node: NodeId) -> Result<(), Error> {
    let start = Instant::now();
    loop {
        match leader::check_demotion(&store.snapshot(), &store.raft().members(), node) {
            Err(_) if start.elapsed() < MANAGER_CONTACT_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

pub async fn remove_node(api: &ControlApi, request: RemoveNodeRequest) -> Result<RemoveNodeResponse, Status> {
    let RemoveNodeRequest { node, force, accept_data_loss, keep_volumes } = request;
    let node = parse(&node)?;
    let remove = Command::RemoveNode { node, force, volumes: NodeVolumes::from_flags(keep_volumes, accept_data_loss) };

    let before = api.store.snapshot();
    if force && awaits_only_lease(&before, &remove) {
        // The node is now down and cannot renew its lease, so its singletons are given up like those of any lost node.
        api.store.propose(vec![Command::NodeLeft { node }]).await.map_err(|error| to_status(&error))?;
        super::wait_until(api, FENCING_TIMEOUT, |state| state.leased_tasks_on(node).next().is_none()).await;
    }

    let applied = api.propose(remove).await?;
    Ok(RemoveNodeResponse { warnings: warnings::of_nodes(&before, &applied.after) })
}

/// Returns whether only a singleton that may still be running prevents the removal of a node.
fn awaits_only_lease(state: &State, remove: &Command) -> bool {
    let entry = Entry::new(crate::raft::store::now(), vec![remove.clone()]);
    matches!(apply(&mut state.clone(), &entry), Err(ApplyError::MayStillRun { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::{TestCluster, node, rolling, stack};

    #[test]
    fn forced_removal_waits_until_the_singletons_are_given_up() {
        let mut world = TestCluster::new(2);
        world.up(stack([model::ServiceSpec { singleton: true, ..rolling("web", |_| ()) }])).unwrap();
        world.finish();
        let node = world.task("web").node.unwrap();
        let remove = Command::RemoveNode { node, force: true, volumes: NodeVolumes::Protect };
        assert!(awaits_only_lease(&world.state, &remove));

        world.apply([Command::NodeLeft { node }]);
        assert!(awaits_only_lease(&world.state, &remove));

        world.reconcile();
        world.apply([remove]);
    }

    #[test]
    fn heartbeat_and_certificate_expiry_have_minimums() {
        let spec = ClusterSpec { heartbeat: HEARTBEAT_MIN, certificate_expiry: ca::EXPIRY_MIN, ..Default::default() };
        assert!(validate_cluster_spec(&spec).is_ok());
        assert!(validate_cluster_spec(&ClusterSpec { heartbeat: HEARTBEAT_MIN / 2, ..spec.clone() }).is_err());
        assert!(validate_cluster_spec(&ClusterSpec { certificate_expiry: ca::EXPIRY_MIN / 2, ..spec }).is_err());
    }

    #[test]
    fn stale_node_update_and_removal_of_a_manager_are_rejected() {
        let mut world = TestCluster::new(1);
        let node = node(1);
        let spec = model::NodeSpec { role: model::NodeRole::Manager, ..Default::default() };
        let promote = Command::UpdateNode { node, spec, expected_version: world.state.nodes[&node].meta.version };
        world.apply([promote.clone()]);
        assert!(matches!(world.try_apply([promote]), Err(ApplyError::Stale { .. })));
        let remove = Command::RemoveNode { node, force: true, volumes: NodeVolumes::Protect };
        assert_eq!(world.try_apply([remove]), Err(ApplyError::IsManager { node }));
    }
}
