//! The public facts about the TLS certificate of a route.

use crate::model::cluster::string_enum;
use crate::model::{RouteSpec, RouteTls};

/// Domains that no public CA certifies: those of RFC 6761, 6762 and 8375, and customary private ones.
const LOCAL_DOMAINS: [&str; 11] =
    ["localhost", "test", "example", "invalid", "local", "home.arpa", "internal", "lan", "home", "corp", "localdomain"];

/// Returns whether `host`, a lowercase name or wildcard, is a single label or is in a private domain.
pub fn is_local_name(host: &str) -> bool {
    !host.contains('.') || LOCAL_DOMAINS.iter().any(|domain| is_in_domain(host, domain))
}

/// Returns whether `name` is `domain` or below it. Both are lowercase.
pub fn is_in_domain(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Where a host's certificate comes from.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum CertificateSource {
    #[default]
    Acme,
    Local,
    Secrets,
}

string_enum!(CertificateSource, "acme, local or secrets", Acme = "acme", Local = "local", Secrets = "secrets");

impl CertificateSource {
    /// Returns the source that `route` selects, or `None` if it has no TLS.
    pub fn of(route: &RouteSpec) -> Option<Self> {
        match route.tls {
            RouteTls::Auto if !is_local_name(&route.host) => Some(Self::Acme),
            RouteTls::Auto | RouteTls::Local => Some(Self::Local),
            RouteTls::Secrets { .. } => Some(Self::Secrets),
            RouteTls::Off => None,
        }
    }
}
