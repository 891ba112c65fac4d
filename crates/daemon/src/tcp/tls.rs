//! The TLS configuration of the TCP listener, which follows the cluster's user CA.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::identity::{is_from_user_ca, is_server_name, peer};
use api::tls::{CertificateDer, ClientAuth, Identity, ServerConfig};
use manager::state::UserCa;
use model::Timestamp;
use parking_lot::Mutex;

use crate::error::{Result, failed};

/// The interval at which a server certificate from the cluster is replaced, in seconds.
const RENEWAL_SECONDS: u64 = 24 * 3600;
/// The maximum number of cached configurations. There is one for each local address that clients connect to.
const CACHED_MAX: usize = 32;

/// Provides the configuration for each handshake.
pub struct ListenerTls {
    operator: Option<Identity>,
    cache: Mutex<BTreeMap<IpAddr, Cached>>,
}

struct Cached {
    ca: Option<Arc<UserCa>>,
    created_at: Timestamp,
    config: Option<Arc<ServerConfig>>,
}

impl ListenerTls {
    pub fn new(operator: Option<Identity>) -> Self {
        Self { operator, cache: Mutex::default() }
    }

    /// Returns the configuration for a connection to the address `local`, or `None` if there is no server certificate.
    pub fn config(&self, ca: Option<Arc<UserCa>>, local: IpAddr) -> Option<Arc<ServerConfig>> {
        let (mut cache, now) = (self.cache.lock(), agent::clock::wall());
        let is_recent = |at: Timestamp| at.unix_seconds().abs_diff(now.unix_seconds()) < RENEWAL_SECONDS;
        if let Some(cached) = cache.get(&local).filter(|cached| cached.ca == ca && is_recent(cached.created_at)) {
            return cached.config.clone();
        }

        let config = self.build(ca.as_deref(), local, now);
        let config = config.inspect_err(|error| tracing::warn!(%error, "refusing remote clients")).ok().map(Arc::new);
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }

        cache.insert(local, Cached { ca, created_at: now, config: config.clone() });
        config
    }

    fn build(&self, ca: Option<&UserCa>, local: IpAddr, now: Timestamp) -> Result<ServerConfig> {
        const ACTION: &str = "issue its server certificate";
        let identity = match (self.operator.clone(), ca) {
            (Some(own), None) => own,
            (Some(own), Some(ca)) => Identity { ca: format!("{}\n{}", own.ca, ca.certificate), ..own },
            (None, Some(ca)) => {
                let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
                let names = [hostname, "localhost".into(), local.to_canonical().to_string()];
                let names = names.into_iter().filter(|name| is_server_name(name)).collect();
                manager::nodes::ca::users::issue_server(ca, &names, now).map_err(failed(ACTION))?
            }
            (None, None) => return Err(failed(ACTION)("no user exists yet, or this node is not an unlocked manager")),
        };

        let mut config = identity.server(ClientAuth::Required)?;
        // Prefer HTTP/1.1, because curl also offers h2 for Engine API requests. gRPC clients offer only h2.
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec(), b"h2".to_vec()];
        Ok(config)
    }

    /// Returns whether the operator's CA vouches for a client. The handshake only shows that one of the CAs does. The
    /// certificates of users and nodes never qualify, even if `--tlscacert` includes their CA.
    pub fn is_operator(&self, chain: &[CertificateDer<'_>]) -> bool {
        chain.iter().all(|certificate| !is_from_user_ca(certificate) && peer(certificate).is_none())
            && self.operator.as_ref().is_some_and(|operator| api::tls::is_client_of(&operator.ca, chain))
    }
}

#[cfg(test)]
mod tests {
    use api::identity::{NodeKey, certificate};
    use api::tls::is_client_of;
    use manager::nodes::ca::{self, EXPIRY_MIN, users};
    use model::{ClusterId, NodeId, NodeRole};

    use super::*;

    #[test]
    fn certificates_of_users_nodes_and_servers_are_not_interchangeable() {
        let now = agent::clock::wall();
        let key = NodeKey::generate().unwrap();
        let cluster = ClusterId::from_random(1);
        let node = NodeId::from_random(2);
        let role = NodeRole::Manager;
        let user_ca = users::new_ca(now).unwrap();
        let node_ca = ca::new_identity(cluster, now).unwrap();
        let request = ca::Request { node, role, cluster, public_key: &key.public, validity: EXPIRY_MIN };
        let [user, node, server] = [
            users::issue_client(&user_ca, "ann", &key.public, now, EXPIRY_MIN).unwrap(),
            ca::issue(&node_ca, request, now).unwrap().chain,
            users::issue_server(&user_ca, &["m1".into()].into(), now).unwrap().cert,
        ]
        .map(|pem| [certificate(&pem).unwrap()]);
        assert!(!is_client_of(&node_ca.ca, &user));
        assert!(!is_client_of(&user_ca.certificate, &node));
        assert!(!is_client_of(&user_ca.certificate, &server));
        assert!(!is_server_name("manager.ORCA"));

        let both = format!("{}{}", user_ca.certificate, node_ca.ca);
        let tls = ListenerTls::new(Some(Identity { ca: both.clone(), cert: String::new(), key: String::new() }));
        for chain in [user, node] {
            assert!(is_client_of(&both, &chain));
            assert!(!tls.is_operator(&chain));
        }
    }
}
