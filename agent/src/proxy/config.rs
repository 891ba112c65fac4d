//! Derives the proxy's configuration from the node's assignments. Pure.

use model::Assignments;
use model::proxy::ProxyConfig;

/// Returns the configuration of this node's proxy. Assignments do not carry routes yet.
pub fn proxy_config(_: &Assignments) -> ProxyConfig {
    ProxyConfig::default()
}
