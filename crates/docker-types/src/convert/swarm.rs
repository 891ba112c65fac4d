//! Converts the cluster to Docker's swarm object.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::{Cluster, Node, RootCa};

use super::fields::{meta, nanos, non_empty};
use crate::types::{
    CaConfig, ClusterInfo, DispatcherConfig, EncryptionConfig, ExternalCa, OrchestrationConfig, RaftConfig, SwarmSpec,
    TlsInfo,
};

/// Describes a swarm, without its join tokens.
pub fn cluster_info(cluster: &Cluster, autolock: bool) -> ClusterInfo {
    let identity = cluster.identity.as_ref();
    ClusterInfo {
        id: cluster.id.to_string(),
        meta: meta(&cluster.meta),
        spec: spec(cluster, autolock),
        tls_info: identity.map(|root| tls_info(root, issuer(root).0)).unwrap_or_default(),
        root_rotation_in_progress: identity.is_some_and(|root| root.next.is_some()),
        default_addr_pool: cluster.address_pools.iter().map(|pool| pool.base.to_string()).collect(),
        subnet_size: cluster.address_pools.first().map_or(0, |pool| pool.prefix),
        data_path_port: cluster.data_path_port,
    }
}

/// Describes the CA that issued a node's certificate. `docker swarm ca --rotate` compares it with that of the swarm.
pub fn node_tls_info(root: &RootCa, node: &Node) -> TlsInfo {
    let has_issued = |ca: &&String| api::identity::digest_of_pem(ca).is_ok_and(|it| node.description.authority == it);
    tls_info(root, root.next.as_ref().map(|next| &next.ca).filter(has_issued).unwrap_or(&root.ca))
}

/// Returns the certificate of the CA that issues new certificates, and its URL if it is external.
fn issuer(root: &RootCa) -> (&String, &String) {
    root.next.as_ref().map_or((&root.ca, &root.signer), |next| (&next.ca, &next.signer))
}

fn tls_info(root: &RootCa, issuer: &str) -> TlsInfo {
    let certificate = api::identity::certificate(issuer).ok();
    let (subject, key) = certificate.and_then(|der| api::identity::subject_and_public_key(&der)).unwrap_or_default();
    TlsInfo {
        trust_root: root.ca.clone(),
        cert_issuer_subject: STANDARD.encode(subject),
        cert_issuer_public_key: STANDARD.encode(key),
    }
}

fn spec(Cluster { spec, identity, .. }: &Cluster, autolock: bool) -> SwarmSpec {
    let external = identity.iter().map(issuer).filter(|(_, url)| !url.is_empty());
    let external = external.map(|(ca, url)| ExternalCa {
        protocol: "cfssl".into(),
        url: url.clone(),
        ca_cert: ca.clone(),
        ..ExternalCa::default()
    });

    let history = if spec.task_history == u32::MAX { -1 } else { i64::from(spec.task_history) };
    SwarmSpec {
        name: "default".into(),
        labels: spec.recorded.labels.clone(),
        orchestration: OrchestrationConfig { task_history_retention_limit: Some(history) },
        // The numbers are SwarmKit's defaults.
        raft: RaftConfig {
            snapshot_interval: non_empty(spec.recorded.snapshot_interval).unwrap_or(10_000),
            keep_old_snapshots: Some(spec.recorded.keep_old_snapshots),
            log_entries_for_slow_followers: non_empty(spec.recorded.log_entries_for_slow_followers).unwrap_or(500),
            election_tick: non_empty(spec.recorded.election_tick).unwrap_or(10),
            heartbeat_tick: non_empty(spec.recorded.heartbeat_tick).unwrap_or(1),
        },
        dispatcher: DispatcherConfig { heartbeat_period: nanos(spec.heartbeat) },
        ca_config: CaConfig {
            node_cert_expiry: nanos(spec.certificate_expiry),
            external_cas: external.collect(),
            force_rotate: spec.recorded.force_rotate,
            ..CaConfig::default()
        },
        encryption_config: EncryptionConfig { auto_lock_managers: autolock },
        ..SwarmSpec::default()
    }
}
