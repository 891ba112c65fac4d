//! Limits the reads of a user to its stacks.
//!
//! Only the manager or node that serves a request knows who owns an object, so the request carries the stacks there.

use http::Request;
use model::access::{Principal, ReadScope};
use tonic::Status;

use self::Reads::{Change, Denied, ImageLookup, OwnImages, Public, Redacted, Scoped};

/// How an RPC keeps the objects of other stacks from a user that reads only its own.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reads {
    /// The handler applies [`api::read_scope::of`] before it resolves a name.
    Scoped,
    /// [`super::redact`] removes the objects.
    Redacted,
    /// The response describes a change that the leader has limited to the deployer's stacks.
    Change,
    /// The response describes an image that the deployer names in order to run it.
    ImageLookup,
    /// The handler checks each name with [`agent::server::ImageAccess`].
    OwnImages,
    /// The response describes only the node or the cluster.
    Public,
    /// The response depends on all stacks, and cannot be limited.
    Denied,
}

/// Adds the client's scope to a gRPC request, or denies an RPC that is not known to respect it.
pub fn limit<B>(principal: &Principal, request: &mut Request<B>) -> Result<(), Status> {
    let path = request.uri().path();
    if principal.reads != ReadScope::All && !READS.iter().any(|(rpc, reads)| *rpc == path && *reads != Denied) {
        return Err(Status::permission_denied(format!(
            "permission denied: {path} describes all stacks, and {} reads only its own; ask an admin to run it",
            principal.name
        )));
    }
    api::read_scope::set(request.headers_mut(), &principal.reads)
}

/// One row for each RPC of viewers and deployers. The Engine API's handlers call these RPCs.
const READS: &[(&str, Reads)] = &[
    ("/orca.control.v1.Control/GetCluster", Scoped),
    ("/orca.control.v1.Control/WatchAuditLog", Scoped),
    ("/orca.control.v1.Control/ListStacks", Scoped),
    ("/orca.control.v1.Control/ListReleases", Scoped),
    ("/orca.control.v1.Control/WaitRelease", Scoped),
    ("/orca.control.v1.Control/GetRelease", Scoped),
    ("/orca.control.v1.Control/ListSecrets", Scoped),
    ("/orca.control.v1.Control/ListConfigs", Scoped),
    ("/orca.control.v1.Control/ListServices", Scoped),
    ("/orca.control.v1.Control/ListTasks", Scoped),
    ("/orca.control.v1.Control/ListNetworks", Scoped),
    ("/orca.control.v1.Control/WatchStack", Scoped),
    ("/orca.control.v1.Control/WatchCluster", Scoped),
    ("/orca.control.v1.Control/LocateContainer", Scoped),
    ("/orca.control.v1.Control/ListRoutes", Scoped),
    ("/orca.control.v1.Control/ListAlerts", Scoped),
    ("/orca.control.v1.Control/ListGrants", Scoped),
    ("/orca.control.v1.Control/ListClusterVolumes", Scoped),
    ("/orca.control.v1.Control/ApplyStack", Change),
    ("/orca.control.v1.Control/RemoveStack", Change),
    ("/orca.control.v1.Control/ControlTasks", Change),
    ("/orca.control.v1.Control/Plan", Change),
    ("/orca.control.v1.Control/RollbackStack", Change),
    ("/orca.control.v1.Control/ApplyPlan", Change),
    ("/orca.control.v1.Control/CreateService", Change),
    ("/orca.control.v1.Control/UpdateService", Change),
    ("/orca.control.v1.Control/RunJob", Change),
    ("/orca.control.v1.Control/PauseSchedule", Change),
    ("/orca.control.v1.Control/RemoveService", Change),
    ("/orca.control.v1.Control/Rebalance", Scoped),
    ("/orca.control.v1.Control/SetMaintenance", Change),
    ("/orca.control.v1.Control/CreateSecret", Change),
    ("/orca.control.v1.Control/CreateConfig", Change),
    ("/orca.control.v1.Control/UpdateSecret", Change),
    ("/orca.control.v1.Control/UpdateConfig", Change),
    ("/orca.control.v1.Control/RemoveSecret", Change),
    ("/orca.control.v1.Control/RemoveConfig", Change),
    ("/orca.control.v1.Control/CreateNetwork", Change),
    ("/orca.control.v1.Control/RemoveNetwork", Change),
    ("/orca.control.v1.Control/GetCertificate", Scoped),
    ("/orca.control.v1.Control/GetLocalCa", Public),
    ("/orca.node.v1.Node/GetNode", Scoped),
    ("/orca.node.v1.Node/GetDiskUsage", Denied),
    ("/orca.node.v1.Node/TopContainer", Scoped),
    ("/orca.node.v1.Node/Stats", Scoped),
    ("/orca.node.v1.Node/ReadMetrics", Scoped),
    ("/orca.node.v1.Node/Events", Scoped),
    ("/orca.node.v1.Node/ListContainers", Scoped),
    ("/orca.node.v1.Node/InspectContainer", Scoped),
    ("/orca.node.v1.Node/WaitContainer", Scoped),
    ("/orca.node.v1.Node/SubscribeWait", Scoped),
    ("/orca.node.v1.Node/LogsBatched", Scoped),
    ("/orca.node.v1.Node/AccessLogs", Scoped),
    ("/orca.node.v1.Node/AttachOneOff", Scoped),
    ("/orca.node.v1.Node/PortForward", Scoped),
    ("/orca.node.v1.Node/ListImages", Scoped),
    ("/orca.node.v1.Node/InspectImage", Scoped),
    ("/orca.node.v1.Node/ListVolumes", Scoped),
    ("/orca.node.v1.Node/InspectVolume", Scoped),
    ("/orca.node.v1.Node/ListVolumeSnapshots", Scoped),
    ("/orca.backup.v1.Backups/ListTargets", Scoped),
    ("/orca.backup.v1.Backups/ListBackups", Scoped),
    ("/orca.backup.v1.Backups/CreateBackup", Change),
    ("/orca.backup.v1.Backups/RemoveBackup", Change),
    ("/orca.backup.v1.Backups/RestoreBackup", Change),
    ("/orca.backup.v1.Backups/VerifyBackups", Change),
    ("/orca.node.v1.Node/MissingImages", ImageLookup),
    ("/orca.node.v1.Node/RemoveImage", OwnImages),
    ("/orca.image.v1.Images/Tag", OwnImages),
    ("/orca.image.v1.Images/Distribute", OwnImages),
    ("/orca.image.v1.Images/Push", OwnImages),
    ("/orca.image.v1.Images/Login", Public),
    ("/orca.image.v1.Images/History", Scoped),
    ("/orca.image.v1.Images/ListPulls", Scoped),
    ("/orca.image.v1.Images/GetRegistries", Public),
    ("/orca.image.v1.Images/Pull", ImageLookup),
    ("/orca.image.v1.Images/Resolve", ImageLookup),
    ("/orca.image.v1.Images/Pin", ImageLookup),
    ("/orca.image.v1.Images/GetDeclaredVolumes", ImageLookup),
    ("/orca.image.v1.Images/InspectDistribution", ImageLookup),
    ("/orca.image.v1.Builder/Build", OwnImages),
    ("/orca.image.v1.Builder/ListBuildCache", Redacted),
    ("/orca.network.v1.Networks/ListNetworks", Scoped),
    ("/orca.network.v1.Networks/InspectNetwork", Scoped),
    ("/orca.network.v1.Networks/Diagnose", Scoped),
    ("/orca.swarm.v1.Swarm/GetSwarm", Public),
    ("/orca.daemon.v1.Daemon/GetDaemon", Public),
    ("/orca.daemon.v1.Daemon/GetState", Denied),
    ("/orca.daemon.v1.Daemon/GetMetrics", Denied),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use model::access::Role;

    use super::*;
    use crate::policy::table::TABLE;

    #[test]
    fn every_rpc_of_viewers_and_deployers_says_how_it_is_limited() {
        let open = TABLE.iter().filter(|(name, rule)| name.starts_with('/') && rule.role < Role::Admin);
        let open = BTreeSet::from_iter(open.map(|(name, _)| *name));
        let listed = BTreeSet::from_iter(READS.iter().map(|(name, _)| *name));
        assert!(open == listed, "missing rows: {:?}; stale rows: {:?}", &open - &listed, &listed - &open);
    }

    #[test]
    fn client_cannot_widen_its_scope_or_call_an_rpc_without_a_limit() {
        for stacks in [BTreeSet::new(), ["blog".to_owned(), "shop".to_owned()].into()] {
            let ann = Principal { reads: ReadScope::Stacks(stacks), ..Principal::new("ann", Role::Viewer) };
            let scope_of = |path: &str| {
                let mut request = Request::post(path).body(()).unwrap();
                api::read_scope::set(request.headers_mut(), &ReadScope::Stacks(["bank".into()].into())).unwrap();
                limit(&ann, &mut request).ok()?;
                Some(api::read_scope::of(&tonic::Request::from_http(request)))
            };

            assert_eq!(scope_of("/orca.node.v1.Node/Stats"), Some(ann.reads.clone()));
            assert_eq!(scope_of("/orca.daemon.v1.Daemon/GetState"), None);
            assert_eq!(scope_of("/orca.node.v1.Node/Future"), None);
        }
    }
}
