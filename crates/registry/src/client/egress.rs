//! Decides which addresses a request may reach, depending on whom it is made for.

use std::collections::BTreeMap;
use std::sync::Arc;

use http_client::guard::{Guard, NodeNetwork};
use model::access::Scope;
use model::confinement::CONFINED_LABEL;
use url::Url;

use super::display::authority;
use super::endpoint::{self, Endpoint};

/// The party on whose behalf a request is made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Requester {
    /// An admin, or the user who runs this process.
    #[default]
    Operator,
    /// A deployer or a confined container. Its requests cannot reach what only the host can reach.
    Confined(Scope),
}

impl Requester {
    /// Returns the requester of an API call with these extensions.
    pub fn of_call(extensions: &http::Extensions) -> Requester {
        extensions.get::<Scope>().cloned().map_or(Requester::Operator, Requester::Confined)
    }

    /// Returns the requester for a container whose spec has these labels.
    pub fn of_container(labels: &BTreeMap<String, String>) -> Requester {
        match labels.get(CONFINED_LABEL) {
            Some(stack) => Requester::Confined(Scope([stack.clone()].into())),
            None => Requester::Operator,
        }
    }
}

/// The rules for all requests of one operation, such as a pull from one registry.
#[derive(Clone, Default)]
pub struct Egress {
    pub requester: Requester,
    pub network: Option<Arc<dyn NodeNetwork>>,
    /// The servers that a confined requester may use like the operator, each as `host[:port]`.
    pub allowed: Vec<String>,
}

impl Egress {
    /// Returns the rules for an operation on `registry`. `listed` has the registries that are allowed for deployers.
    ///
    /// The list applies only if the admin chose `registry` too. Any other registry could name a listed server as its
    /// token service, and would receive the token.
    pub fn for_registry(&self, registry: &Endpoint, listed: &[String]) -> Egress {
        let mut allowed = Vec::new();
        if registry.mirror || is_listed(&registry.base, listed) {
            allowed.extend_from_slice(listed);
            allowed.push(authority(&registry.base));
        }
        Egress { allowed, ..self.clone() }
    }

    /// Returns the rules for connections to the origin of `url`. `insecure` says whether the admin has exempted that
    /// server from verified TLS.
    pub fn guard(&self, url: &Url, insecure: bool) -> Guard {
        let is_operator = self.requester == Requester::Operator;
        Guard {
            network: self.network.clone(),
            // The owner of a name decides where it leads. `HttpClient::check_redirect` refuses the addresses that a
            // server supplies, so an address here is one that the operator wrote.
            allows_metadata: is_operator && endpoint::address(url).is_some(),
            is_confined: !is_operator && !is_listed(url, &self.allowed),
            is_unverified: url.scheme() == "http" && !insecure,
        }
    }
}

/// Returns whether `listed` has the `host[:port]` of `url`.
pub fn is_listed(url: &Url, listed: &[String]) -> bool {
    let host = url.host_str().unwrap_or_default();
    let port = url.port_or_known_default().unwrap_or_default();
    listed.contains(&authority(url)) || listed.contains(&format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::Uri;
    use http_client::Proxies;
    use http_client::connector::Connector;
    use http_client::dns::DnsResolver;
    use http_client::guard::Refusal;
    use tower_service::Service;

    use super::*;

    #[tokio::test]
    async fn proxy_gives_a_deployer_no_other_addresses() {
        let egress = Egress { requester: Requester::Confined(Default::default()), ..Egress::default() };
        for (url, expected) in [
            ("http://r.test/", Refusal::PlainProxy),
            ("https://169.254.169.254/", Refusal::Metadata),
            ("https://0.0.0.0/", Refusal::Internal),
        ] {
            let proxies = Proxies { http: "plain:3128".into(), https: "tls:8080".into(), ..Proxies::default() };
            let tls = http_client::tls::client_config(http_client::tls::Trust::Anyone, Vec::new()).unwrap();
            let mut connector = Connector::new(DnsResolver::default(), proxies, Duration::from_secs(1), tls);
            connector.guard = Some(egress.guard(&Url::parse(url).unwrap(), false));

            let error = connector.call(url.parse::<Uri>().unwrap()).await.err().unwrap();
            assert_eq!(error.to_string(), expected.to_string());
        }
    }
}
