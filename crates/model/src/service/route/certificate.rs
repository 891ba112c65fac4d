//! The public facts about the TLS certificate of a route.

use crate::{RouteSpec, RouteTls, Timestamp, string_enum};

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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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

/// The state of a host's certificate. It contains no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CertificateStatus {
    pub source: CertificateSource,
    /// The name of the CA that signed the certificate in service.
    pub issuer: String,
    /// [`Timestamp::NEVER`] if the host has no certificate.
    pub expires_at: Timestamp,
    /// Why the last order failed, or why the secrets are unusable. Empty if there is no problem.
    pub error: String,
    /// The time of the next retry or renewal. [`Timestamp::NEVER`] if none is scheduled.
    pub next_attempt: Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_private_domains_and_single_labels_are_local() {
        for host in ["localhost", "nas", "shop.localhost", "*.shop.test", "home.arpa", "a.home.arpa"] {
            assert!(is_local_name(host), "{host}");
        }
        for host in ["example.com", "*.com", "localhost.example.com", "a.contest", "myhome.arpa", "*.arpa"] {
            assert!(!is_local_name(host), "{host}");
        }
    }
}
