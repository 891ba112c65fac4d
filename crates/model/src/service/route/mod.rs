//! The HTTP routes of a service (`x-orca-routes`).

mod backend_ca;
mod certificate;
mod edge;
mod options;
mod parse;
mod requests;
pub mod route_lookup;
mod state;
#[cfg(test)]
mod tests;
mod validate;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{EndpointMode, IpSubnet, ProbeKind, Protocol, ServiceSpec, string_enum};
pub use backend_ca::BackendCa;
pub use certificate::*;
pub use edge::{EdgeSettings, ProxyPorts};
pub use options::{AuthCheck, ForwardAuth, RequestRate, RouteOptions};
pub use requests::*;
pub use state::{Maintenance, RouteState, TlsChecks, TlsTarget};
pub use validate::MAX_CLUSTER_ROUTES;
pub(crate) use validate::is_dns_name;

/// The Compose attribute that holds a service's routes.
pub const ROUTES_ATTRIBUTE: &str = "x-orca-routes";

/// An invalid setting of a route.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct RouteError {
    /// The key of the long form that is invalid. Empty if the error concerns the whole route.
    pub key: &'static str,
    pub reason: String,
}

impl RouteError {
    fn new(key: &'static str, reason: impl ToString) -> Self {
        Self { key, reason: reason.to_string() }
    }

    fn expected(key: &'static str, value: &str, what: &str) -> Self {
        Self::new(key, format!("invalid {key} {value:?}: expected {what}"))
    }
}

/// A rule that sends the HTTP requests for a host and path prefix to a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSpec {
    /// A lowercase DNS name without a trailing dot. A leading `*.` matches exactly one label, as in a certificate.
    pub host: String,
    /// A prefix of whole path segments, such as `/api`, without a trailing slash. Empty matches every path.
    /// With [`EXACT_SUFFIX`](Self::EXACT_SUFFIX), only the path before that suffix matches.
    pub path: String,
    /// Whether `path` is removed from the request before it is forwarded.
    pub strip_path: bool,
    /// The container port. 0 if the route is a redirect.
    pub target: u16,
    pub protocol: BackendProtocol,
    /// A URL to which the proxy redirects with status 308, after appending the request's path and query.
    pub redirect: Option<String>,
    pub tls: RouteTls,
    /// Whether a route with TLS also serves plain HTTP. Otherwise, plain requests are redirected to HTTPS.
    pub allow_http: bool,
    /// The name of a secret that holds an htpasswd file with bcrypt hashes.
    pub basic_auth: Option<String>,
    /// The source ranges that may use the route. Empty allows every client.
    pub allow: Vec<IpSubnet>,
    /// The name of a cookie that keeps a client on one task.
    pub sticky_cookie: Option<String>,
    /// How long a connection to a task may take. `None` uses the proxy's default.
    pub connect_timeout: Option<Duration>,
    /// How long a task may take to send the response header. `None` uses the proxy's default, and zero has no limit.
    pub response_timeout: Option<Duration>,
    /// The largest request body in bytes. `None` has no limit.
    pub max_body_size: Option<u64>,
    #[serde(skip_serializing_if = "RouteOptions::is_empty")]
    pub options: RouteOptions,
}

/// The protocol between the proxy and a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BackendProtocol {
    /// HTTP/1.1, except that gRPC requests use HTTP/2.
    #[default]
    Http,
    /// HTTP/2 without TLS for every request.
    H2c,
    /// TLS, with HTTP/2 or HTTP/1.1 as the task selects by ALPN.
    Https,
}

/// The source of a route's certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RouteTls {
    /// ACME, or the local CA for a name that no public CA certifies, such as `shop.localhost`.
    #[default]
    Auto,
    /// The local CA.
    Local,
    /// The route serves only plain HTTP.
    Off,
    /// The names of the secrets that hold the PEM certificate chain and private key.
    Secrets { certificate: String, key: String },
}

string_enum!(BackendProtocol, "http, h2c or https", Http = "http", H2c = "h2c", Https = "https");

impl RouteTls {
    /// Returns whether the setting selects the certificate for all stacks that share the host.
    pub const fn names_certificate(&self) -> bool {
        matches!(self, Self::Local | Self::Secrets { .. })
    }

    /// Returns the name used in output.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Local => "local",
            Self::Off => "off",
            Self::Secrets { .. } => "secrets",
        }
    }
}

impl RouteSpec {
    /// The last segment of a path that matches exactly. Such a route is named like a child of the prefix route, so no
    /// rule that compares names takes it to cover another path.
    pub const EXACT_SUFFIX: &'static str = "/=";

    /// Returns the path as it appears in requests, without [`EXACT_SUFFIX`](Self::EXACT_SUFFIX).
    pub fn request_path(&self) -> &str {
        self.path.strip_suffix(Self::EXACT_SUFFIX).unwrap_or(&self.path)
    }

    /// Returns whether the route redirects plain HTTP requests to HTTPS.
    pub fn requires_https(&self) -> bool {
        self.tls != RouteTls::Off && !self.allow_http
    }

    /// Returns whether the route admits only some clients.
    pub fn is_protected(&self) -> bool {
        self.basic_auth.is_some() || !self.allow.is_empty() || self.options.forward_auth.is_some()
    }

    /// Applies each kind of access rule that `new` has, and keeps the other kinds.
    pub fn add_protection(&mut self, new: &Self) {
        if !new.allow.is_empty() {
            self.allow.clone_from(&new.allow);
        }
        if new.basic_auth.is_some() {
            self.basic_auth.clone_from(&new.basic_auth);
        }
        if new.options.forward_auth.is_some() {
            self.options.forward_auth.clone_from(&new.options.forward_auth);
        }
        self.options.forward_auth_headers.extend(new.options.forward_auth_headers.iter().cloned());
    }

    /// Returns whether both routes connect to tasks in the same way.
    pub fn has_same_target(&self, other: &Self) -> bool {
        self.target == other.target
            && self.protocol == other.protocol
            && self.options.backend_ca == other.options.backend_ca
            && self.options.backend_name == other.options.backend_name
    }

    /// Returns how the route connects to tasks, if it has `protocol: https`.
    pub fn tls_target(&self) -> Option<TlsTarget> {
        (self.protocol == BackendProtocol::Https).then(|| TlsTarget {
            port: self.target,
            name: self.options.backend_name.clone(),
            ca: self.options.backend_ca.clone(),
        })
    }

    /// Makes the route connect to tasks as `other` does.
    pub fn copy_target(&mut self, other: &Self) {
        self.target = other.target;
        self.protocol = other.protocol;
        self.options.backend_ca.clone_from(&other.options.backend_ca);
        self.options.backend_name.clone_from(&other.options.backend_name);
        self.options.backend_insecure = other.options.backend_insecure;
    }

    /// Returns this route with the target of `other`. It allows only the unspecified address, which the proxy never
    /// admits.
    pub fn for_nobody(mut self, other: &Self) -> Self {
        self.copy_target(other);
        self.allow.extend(IpSubnet::new(Ipv4Addr::UNSPECIFIED.into(), 32));
        self
    }

    /// Returns whether the route admits no client. Such a route does not reserve the host for its service.
    pub fn is_closed(&self) -> bool {
        self.allow.iter().copied().eq(IpSubnet::new(Ipv4Addr::UNSPECIFIED.into(), 32))
    }

    /// Returns a route that denies the requests for `name`, which this route would otherwise get.
    pub fn closed(&self, name: &str) -> Self {
        Self { tls: self.tls.clone(), redirect: self.redirect.clone(), ..Self::named(name) }.for_nobody(self)
    }

    /// Returns whether both routes have the same host and path.
    pub fn has_same_name(&self, other: &Self) -> bool {
        self.host == other.host && self.path == other.path
    }

    /// Returns whether the route forwards requests to this container port.
    pub fn leads_to(&self, port: u16) -> bool {
        self.redirect.is_none() && self.target == port
    }

    /// Returns the port and path of a route with `answers_forward_auth`.
    pub fn auth_check(&self) -> Option<AuthCheck> {
        Some(AuthCheck { port: self.target, path: self.options.answers_forward_auth.clone()? })
    }

    /// Returns `HOST[/PATH]`, which identifies the route in the cluster.
    pub fn name(&self) -> String {
        format!("{}{}", self.host, self.path)
    }

    /// Returns the URL at which clients reach the route. A default port is omitted.
    pub fn url(&self, ports: ProxyPorts) -> String {
        let (scheme, port, default) = match self.tls {
            RouteTls::Off => ("http", ports.http, 80),
            _ => ("https", ports.https, 443),
        };
        let port = if port == default { String::new() } else { format!(":{port}") };
        format!("{scheme}://{}{port}{}", self.host, self.path)
    }

    /// Returns the names of the secrets that the proxy needs for the route.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        let pair = match &self.tls {
            RouteTls::Secrets { certificate, key } => Some([certificate, key]),
            _ => None,
        };
        pair.into_iter().flatten().chain(&self.basic_auth).chain(self.options.public_files())
    }
}

/// Returns whether `name` is `host`, or a wildcard that matches it.
pub fn host_covers(name: &str, host: &str) -> bool {
    name == host || host.split_once('.').is_some_and(|(_, parent)| name.strip_prefix("*.") == Some(parent))
}

/// Returns the container ports to which `routes` forward requests.
pub(crate) fn targets(routes: &[RouteSpec]) -> BTreeSet<u16> {
    routes.iter().filter(|route| route.redirect.is_none()).map(|route| route.target).collect()
}

impl ServiceSpec {
    /// Returns where the service answers the checks of `forward_auth`. Its routes agree on that.
    pub fn auth_check(&self) -> Option<AuthCheck> {
        self.routes.iter().find_map(RouteSpec::auth_check)
    }

    /// Returns the TCP ports on which a task must listen before it serves: the targets of the routes. A
    /// container of a Compose project has none, because no earlier revision serves in its place.
    ///
    /// As in Kubernetes, a readiness probe alone decides for the targets of endpoints. It cannot test a `backend_ca`.
    pub fn required_ports(&self) -> BTreeSet<u16> {
        if self.endpoint_mode == EndpointMode::Container {
            return BTreeSet::new();
        }

        let mut ports = targets(&self.routes);
        if self.container.probes.contains_key(&ProbeKind::Readiness) {
            ports.retain(|port| !self.endpoint_targets().any(|target| target == (*port, Protocol::Tcp)));
            ports.extend(self.routes.iter().filter(|it| it.options.backend_ca.is_some()).map(|it| it.target));
        }
        ports
    }

    /// Returns how the routes with `protocol: https` connect to the [required ports](Self::required_ports).
    pub fn tls_targets(&self) -> BTreeSet<TlsTarget> {
        let ports = self.required_ports();
        self.routes.iter().filter_map(RouteSpec::tls_target).filter(|it| ports.contains(&it.port)).collect()
    }

    /// Returns whether an update must test `after`: it requires a port, which could otherwise fail a later restart,
    /// expects TLS on a port that had none, or verifies certificates in a new way.
    pub fn has_untested_target(&self, after: &Self) -> bool {
        let ports = self.required_ports();
        let tested = self.tls_targets();
        let was_plain = |port: u16| ports.contains(&port) && tested.iter().all(|target| target.port != port);

        after.required_ports().difference(&ports).any(|port| !self.serves_only_on(*port))
            || after.tls_targets().difference(&tested).any(|target| target.ca.is_some() || was_plain(target.port))
            || self.narrowed_backend_ca(after).is_some()
    }

    /// Returns whether endpoints lead to this TCP port, and nothing leads to another. A task that does not listen on it
    /// already serves no client.
    fn serves_only_on(&self, port: u16) -> bool {
        let published = self.ports.iter().map(|it| (it.target, it.protocol));
        let routed = targets(&self.routes).into_iter().map(|target| (target, Protocol::Tcp));
        let forwards_all = self.endpoints.iter().any(|it| it.external.is_none() && it.ports.is_empty());

        !forwards_all
            && self.endpoint_targets().next().is_some()
            && self.endpoint_targets().chain(published).chain(routed).all(|target| target == (port, Protocol::Tcp))
    }

    fn endpoint_targets(&self) -> impl Iterator<Item = (u16, Protocol)> {
        self.endpoints.iter().flat_map(|endpoint| &endpoint.ports).map(|port| (port.target, port.protocol))
    }

    /// Returns the names of the secrets that the routes use. A route always uses the current secret of that name.
    pub fn route_secrets(&self) -> impl Iterator<Item = &String> {
        self.routes.iter().flat_map(RouteSpec::secrets)
    }
}
