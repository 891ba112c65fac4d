//! Authorization rules for requests to a manager. Pure. [`crate::server::middleware`] enforces them on every request.

use api::identity::Peer;
use model::{Cluster, ClusterId, NodeId, NodeRole};

use crate::state::State;

/// The reason why a request is denied. The messages are written for the operator of the calling node. `path` is the
/// RPC's gRPC path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    #[error("{path} cannot be proxied to another node: run the command on that node")]
    NotProxied { path: String },
    #[error("only managers can send requests to other nodes")]
    ProxyRequiresManager,
    #[error("node {node} belongs to another cluster ({cluster})")]
    OtherCluster { node: NodeId, cluster: ClusterId },
    #[error("{}", api::removal::message(*node))]
    Removed { node: NodeId },
    #[error("node {node} has left the cluster: it must join again")]
    Left { node: NodeId },
    #[error("node {node} is registered with another key: was its data directory copied?")]
    OtherKey { node: NodeId },
    #[error("{path} requires a certificate issued by this cluster")]
    CertificateRequired { path: String },
    #[error("{path} can only be called by other managers")]
    NotLocal { path: String },
    #[error("{path} cannot be called by a {role}")]
    WrongRole { path: String, role: NodeRole },
}

/// The authenticated identity behind a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// The root user on this machine, connected through a daemon socket.
    Local,
    /// A network client without a certificate.
    Anonymous,
    /// A member of the cluster.
    Node {
        node: NodeId,
        /// The role that the request is authorized with.
        role: NodeRole,
    },
}

const ISSUE_CERTIFICATE: &str = "/orca.swarm.v1.Membership/IssueNodeCertificate";
const JOIN_RAFT: &str = "/orca.swarm.v1.Membership/JoinRaft";
const LEAVE_CLUSTER: &str = "/orca.swarm.v1.Membership/LeaveCluster";
const SESSION: &str = "/orca.dispatcher.v1.Dispatcher/Session";
const TUNNEL: &str = "/orca.dispatcher.v1.Dispatcher/Tunnel";
const BACKUPS: &str = "/orca.backup.v1.Backups/";
const RAFT: &str = "/orca.swarm.v1.Raft/";
const CONTROL: &str = "/orca.control.v1.Control/";
const AUDIT_LOG: &str = "/orca.control.v1.Control/WatchAuditLog";
const WATCH: &str = "/orca.control.v1.Control/WatchStack";
const WATCH_CLUSTER: &str = "/orca.control.v1.Control/WatchCluster";

/// Returns whether only the leader serves the RPC at `path`. Other managers forward such requests.
pub fn requires_leader(path: &str) -> bool {
    !path.starts_with(RAFT)
}

/// Returns whether the RPC's response depends only on the log entry that it proposes. A deposed leader cannot give a
/// stale response to such an RPC, because it cannot commit the entry.
pub fn only_proposes(path: &str) -> bool {
    matches!(path.strip_prefix(CONTROL), Some("CreateSecret" | "CreateConfig" | "RemoveSecret" | "RemoveConfig"))
}

/// Returns whether the RPC has a streaming request, which cannot be retried.
pub fn is_client_streaming(path: &str) -> bool {
    path == SESSION || path == TUNNEL
}

/// Returns whether the RPC is forwarded over a dedicated connection, so that a slow reader does not block other
/// streams.
pub fn needs_dedicated_connection(path: &str) -> bool {
    path == TUNNEL
}

/// Returns whether the RPC's response stream may stay open for days.
pub fn is_long_lived(path: &str) -> bool {
    path == AUDIT_LOG || path == WATCH || path == WATCH_CLUSTER
}

/// Returns whether the RPC streams its response, which a client may leave unread.
pub fn streams_response(path: &str) -> bool {
    is_long_lived(path) || path.strip_prefix(BACKUPS).is_some_and(|method| method.contains("Backup"))
}

/// Returns the largest request body that `caller` may send to the unary call `path`, in bytes.
pub fn request_max(caller: Caller) -> usize {
    match caller {
        Caller::Local | Caller::Node { role: NodeRole::Manager, .. } => api::client::MESSAGE_MAX,
        Caller::Node { .. } | Caller::Anonymous => 64 << 10,
    }
}

/// Returns how many requests to `path` one worker may have in progress at a manager.
pub fn concurrency_max(path: &str) -> usize {
    match path {
        // One tunnel for each call that the leader may have open to the node.
        TUNNEL => 64,
        _ => 8,
    }
}

/// Returns whether the RPC counts toward [`concurrency_max`] until its response stream ends. Other RPCs count only
/// until their response starts.
pub fn counts_until_closed(path: &str) -> bool {
    path == SESSION
}

/// Checks whether `caller` is allowed to send the RPC at `path` to another node through this manager.
///
/// # Errors
/// Fails if the caller is neither local nor a manager, or if the RPC cannot be proxied.
pub fn check_node_proxy(path: &str, caller: Caller) -> Result<(), Denial> {
    let is_trusted = matches!(caller, Caller::Local | Caller::Node { role: NodeRole::Manager, .. });
    match (is_trusted, api::tunnel::is_proxied(path)) {
        (true, true) => Ok(()),
        (true, false) => Err(Denial::NotProxied { path: path.to_owned() }),
        (false, _) => Err(Denial::ProxyRequiresManager),
    }
}

/// Resolves a peer certificate to a caller. The cluster state takes precedence, so a certificate does not keep its
/// rights after the node is removed, demoted or given a new key.
///
/// # Errors
/// Returns the reason for the rejection, worded for the node's operator.
pub fn identify(state: &State, peer: &Peer, path: &str) -> Result<Caller, Denial> {
    let Peer { node, role, cluster, key } = peer;
    let known = state.cluster.as_ref();
    if known.is_some_and(|known| known.id != *cluster) {
        return Err(Denial::OtherCluster { node: *node, cluster: *cluster });
    }

    let is_initialized = known.is_some_and(|known| known.identity.is_some());
    let removed_error = || Denial::Removed { node: *node };
    match state.nodes.get(node) {
        Some(known) if known.key == *key => {
            // The manager role requires both the state and the certificate to agree. The exception is Raft: a demoted
            // manager takes part in it until it has been removed from the Raft group.
            let in_raft = path.starts_with(RAFT) && known.manager.is_some();
            let role = if in_raft { *role } else { known.spec.role.min(*role) };
            Ok(Caller::Node { node: *node, role })
        }
        Some(known) if !key.is_empty() && known.agent_key == *key => {
            Ok(Caller::Node { node: *node, role: NodeRole::Worker })
        }
        // This manager's state is from before `swarm init`, so no node has a key yet. It must accept Raft calls to
        // catch up.
        Some(_) if path.starts_with(RAFT) && *role == NodeRole::Manager && !is_initialized => {
            Ok(Caller::Node { node: *node, role: *role })
        }
        // A removed manager stays listed while a task waits for its copy of a volume.
        Some(_) if known.is_some_and(|cluster| cluster.removed.contains_key(node)) => Err(removed_error()),
        Some(known) if known.key.is_empty() => Err(Denial::Left { node: *node }),
        Some(_) => Err(Denial::OtherKey { node: *node }),
        // A manager whose state is behind may not have a record of the current leader yet, and must still accept log
        // entries from it.
        None if path.starts_with(RAFT) && *role == NodeRole::Manager => {
            match known.is_some_and(|known| known.removed.contains_key(node)) {
                true => Err(removed_error()),
                false => Ok(Caller::Node { node: *node, role: *role }),
            }
        }
        None => Err(removed_error()),
    }
}

/// Returns whether the request is leader traffic (log entries, a heartbeat or a snapshot) from a manager that is in
/// `state`.
pub fn is_from_known_leader(state: &State, peer: &Peer, path: &str) -> bool {
    let is_member = state.nodes.get(&peer.node).is_some_and(|known| known.key == peer.key && known.manager.is_some());
    is_member && matches!(path.strip_prefix(RAFT), Some("Append" | "AppendStream" | "Snapshot"))
}

/// Returns whether `peer` may have become a manager, by promotion or by rejoining, in log entries that this manager has
/// not applied yet. A manager without leader contact must accept such peers, or it would never catch up.
pub fn may_be_new_manager(state: &State, peer: &Peer, path: &str) -> bool {
    let is_agent = state.nodes.get(&peer.node).is_some_and(|known| known.agent_key == peer.key);
    let is_not_removed = |cluster: &Cluster| cluster.id == peer.cluster && !cluster.removed.contains_key(&peer.node);
    path.starts_with(RAFT)
        && peer.role == NodeRole::Manager
        && !is_agent
        && state.cluster.as_deref().is_some_and(is_not_removed)
}

/// Checks that `caller` may call the RPC at `path`. The handler validates the request's contents.
///
/// # Errors
/// Returns the reason for the denial.
pub fn check(path: &str, caller: Caller) -> Result<(), Denial> {
    let allowed = match caller {
        Caller::Local => !path.starts_with(RAFT),
        Caller::Anonymous => path == ISSUE_CERTIFICATE,
        Caller::Node { role: NodeRole::Worker, .. } => {
            [ISSUE_CERTIFICATE, LEAVE_CLUSTER, SESSION, TUNNEL].contains(&path)
        }
        Caller::Node { role: NodeRole::Manager, .. } => {
            [ISSUE_CERTIFICATE, LEAVE_CLUSTER, SESSION, TUNNEL, JOIN_RAFT].contains(&path)
                || path.starts_with(BACKUPS)
                || path.starts_with(RAFT)
                || path.starts_with(CONTROL)
        }
    };

    match (allowed, caller) {
        (true, _) => Ok(()),
        (false, Caller::Anonymous) => Err(Denial::CertificateRequired { path: path.to_owned() }),
        (false, Caller::Local) => Err(Denial::NotLocal { path: path.to_owned() }),
        (false, Caller::Node { role, .. }) => Err(Denial::WrongRole { path: path.to_owned(), role }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Meta, Node, NodeDescription, NodeState, Timestamp};

    const NODE: NodeId = NodeId::from_random(1);

    fn peer(role: NodeRole) -> Peer {
        Peer { node: NODE, role, cluster: ClusterId::from_random(9), key: vec![1] }
    }

    fn state(role: NodeRole) -> State {
        let stored = Cluster::new(ClusterId::from_random(9), Meta::default(), Vec::new());
        let mut state = State { cluster: Some(stored.into()), ..State::default() };
        let mut node = Node::new(NODE, Meta::default(), NodeDescription::default(), NodeState::Ready);
        (node.key, node.spec.role) = (vec![1], role);
        state.nodes.insert(NODE, node);
        state
    }

    #[test]
    fn cluster_state_overrides_role_and_key_in_certificate() {
        use NodeRole::{Manager, Worker};
        let role = |known, certificate_role| identify(&state(known), &peer(certificate_role), SESSION);
        let node = |role| Ok(Caller::Node { node: NODE, role });
        assert_eq!(role(Manager, Manager), node(Manager));
        assert_eq!(role(Worker, Manager), node(Worker), "demoted");
        assert_eq!(role(Manager, Worker), node(Worker), "promoted, without its new certificate");

        let other = Peer { key: vec![2], ..peer(Worker) };
        assert!(identify(&state(Worker), &other, SESSION).unwrap_err().to_string().contains("another key"));
        let stranger = Peer { cluster: ClusterId::from_random(8), ..peer(Worker) };
        assert!(identify(&state(Worker), &stranger, SESSION).unwrap_err().to_string().contains("another cluster"));

        // Anyone with access to a locked manager's disk has its agent key.
        let mut locked = state(Manager);
        locked.nodes.modify(NODE, |it| it.agent_key = vec![2]);
        let second = Peer { key: vec![2], ..peer(Manager) };
        assert_eq!(identify(&locked, &second, "/orca.swarm.v1.Raft/Append"), node(Worker));

        let mut left = state(Worker);
        left.nodes.modify(NODE, |it| it.key.clear());
        assert!(identify(&left, &peer(Worker), SESSION).unwrap_err().to_string().contains("has left"));
    }

    #[test]
    fn removed_nodes_are_rejected_and_unknown_managers_only_use_raft() {
        let mut state = state(NodeRole::Manager);
        state.nodes.remove(&NODE);
        assert!(identify(&state, &peer(NodeRole::Manager), SESSION).is_err());
        assert!(identify(&state, &peer(NodeRole::Worker), "/orca.swarm.v1.Raft/Append").is_err());
        assert!(identify(&state, &peer(NodeRole::Manager), "/orca.swarm.v1.Raft/Append").is_ok());
        state.cluster_mut().removed.insert(NODE, Timestamp(1));
        assert!(identify(&state, &peer(NodeRole::Manager), "/orca.swarm.v1.Raft/Append").is_err());
    }

    /// A new manager applies the log one entry at a time. If it rejected the leader while its state was incomplete, it
    /// would never catch up.
    #[test]
    fn new_manager_accepts_leader_while_state_predates_swarm_init() {
        let append = "/orca.swarm.v1.Raft/Append";
        let mut early = state(NodeRole::Manager);
        early.nodes.modify(NODE, |it| it.key.clear());
        assert!(identify(&early, &peer(NodeRole::Manager), append).is_ok());
        assert!(identify(&early, &peer(NodeRole::Worker), append).is_err());
        assert!(identify(&early, &peer(NodeRole::Manager), SESSION).is_err());

        let none = || model::SecretData::new(Vec::new());
        early.cluster_mut().identity = Some(model::RootCa {
            ca: String::new(),
            ca_key: none(),
            signer: String::new(),
            worker_secret: none(),
            manager_secret: none(),
            unlock_key: none(),
            next: None,
        });
        assert!(identify(&early, &peer(NodeRole::Manager), append).unwrap_err().to_string().contains("has left"));
    }

    #[test]
    fn promoted_worker_may_use_raft_unless_removed() {
        let append = "/orca.swarm.v1.Raft/Append";
        let manager = peer(NodeRole::Manager);
        let mut state = state(NodeRole::Worker);
        assert!(may_be_new_manager(&state, &manager, append));
        assert!(!is_from_known_leader(&state, &manager, append));
        assert!(!may_be_new_manager(&state, &manager, JOIN_RAFT));
        assert!(!may_be_new_manager(&state, &peer(NodeRole::Worker), append));
        assert!(!may_be_new_manager(&state, &Peer { cluster: ClusterId::from_random(8), ..manager.clone() }, append));

        state.nodes.modify(NODE, |it| it.manager = Some(model::RaftMember { raft: 1, address: String::new() }));
        assert!(is_from_known_leader(&state, &manager, append));
        assert!(is_from_known_leader(&state, &manager, "/orca.swarm.v1.Raft/AppendStream"));
        assert!(!is_from_known_leader(&state, &manager, "/orca.swarm.v1.Raft/PreVote"), "a candidate is not a leader");

        state.cluster_mut().removed.insert(NODE, Timestamp(1));
        assert!(!may_be_new_manager(&state, &manager, append));
    }

    #[test]
    fn rpcs_are_authorized_by_role() {
        let node = |role| Caller::Node { node: NODE, role };
        let may = |path: &str, caller| check(path, caller).is_ok();
        for path in [
            ISSUE_CERTIFICATE,
            JOIN_RAFT,
            LEAVE_CLUSTER,
            SESSION,
            "/orca.control.v1.Control/GetCluster",
            "/orca.swarm.v1.Raft/Vote",
        ] {
            assert_eq!(may(path, Caller::Anonymous), path == ISSUE_CERTIFICATE, "{path}");
            assert_eq!(
                may(path, node(NodeRole::Worker)),
                [ISSUE_CERTIFICATE, LEAVE_CLUSTER, SESSION].contains(&path),
                "{path}"
            );
            assert!(may(path, node(NodeRole::Manager)), "{path}");
        }

        for path in ["/orca.node.v1.Node/ListContainers", "/orca.swarm.v1.Swarm/Leave", "/x"] {
            assert!(!may(path, node(NodeRole::Manager)), "{path}");
            assert!(!may(path, Caller::Anonymous), "{path}");
        }

        assert!(!may("/orca.swarm.v1.Raft/Vote", Caller::Local));
        assert!(may(TUNNEL, node(NodeRole::Worker)));
        assert!(!may(TUNNEL, Caller::Anonymous));
    }

    #[test]
    fn node_proxy_is_limited_to_managers_and_allowed_rpcs() {
        let exec = "/orca.node.v1.Node/Exec";
        let node = |role| Caller::Node { node: NODE, role };
        assert!(check_node_proxy(exec, Caller::Local).is_ok());
        assert!(check_node_proxy(exec, node(NodeRole::Manager)).is_ok());
        assert!(check_node_proxy(exec, node(NodeRole::Worker)).is_err());
        assert!(check_node_proxy(exec, Caller::Anonymous).is_err());
        for path in [
            "/orca.node.v1.Node/Reset",
            "/orca.swarm.v1.Swarm/Leave",
            "/orca.backup.v1.NodeBackups/ServeDirectory",
            ISSUE_CERTIFICATE,
        ] {
            assert!(check_node_proxy(path, Caller::Local).is_err(), "{path}");
        }
    }
}
