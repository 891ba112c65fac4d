//! The rules for routes that do not depend on other services.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::parse::parse_port;
use super::{RouteError, RouteSpec, RouteTls};
use crate::{AttachmentSpec, IpSubnet, NetworkMode, ServiceSpec, check_object_name, is_local_name};

/// The maximum number of routes in a cluster. Every node receives all of them.
pub const MAX_CLUSTER_ROUTES: usize = 5000;
const MAX_SERVICE_ROUTES: usize = 1000;
const MAX_RANGES: usize = 64;
const MAX_PATH_BYTES: usize = 255;
const MAX_URL_BYTES: usize = 1024;
const MAX_COOKIE_BYTES: usize = 64;
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

pub(super) fn require(is_met: bool, key: &'static str, reason: impl ToString) -> Result<(), RouteError> {
    if is_met { Ok(()) } else { Err(RouteError::new(key, reason)) }
}

impl RouteSpec {
    /// Checks the route's names, limits and combination of settings.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), RouteError> {
        check_host(&self.host)?;
        check_path(&self.path)?;
        require(!self.strip_path || !self.request_path().is_empty(), "strip_path", "strip_path needs a path")?;
        self.check_destination()?;
        self.check_tls()?;
        self.basic_auth.iter().try_for_each(|name| check_secret("basic_auth", name))?;
        check_ranges(&self.allow)?;
        self.options.validate(self.protocol)?;

        let is_cookie = |name: &str| (1..=MAX_COOKIE_BYTES).contains(&name.len()) && consists_of(name, "-_.");
        require(
            self.sticky_cookie.as_deref().is_none_or(is_cookie),
            "sticky_cookie",
            format_args!("a cookie name must have 1 to {MAX_COOKIE_BYTES} of the characters a-z A-Z 0-9 _ . -"),
        )?;

        let connects = self.connect_timeout.is_none_or(|it| (Duration::from_millis(1)..=MAX_TIMEOUT).contains(&it));
        require(connects, "connect_timeout", "connect_timeout must be between 1ms and 24h")?;
        let responds = self.response_timeout.is_none_or(|it| it <= MAX_TIMEOUT);
        require(responds, "response_timeout", "response_timeout must be at most 24h; use 0 for no limit")?;
        require(self.max_body_size != Some(0), "max_body_size", "max_body_size cannot be 0; omit it for no limit")
    }

    fn check_destination(&self) -> Result<(), RouteError> {
        let Some(url) = &self.redirect else {
            return require(self.target != 0, "", "a route needs a target (the container's port) or a redirect");
        };
        require(self.target == 0, "redirect", "a route cannot have both a target and a redirect")?;
        require(self.options.answers_forward_auth.is_none(), "redirect", "answers_forward_auth needs a target")?;
        require(is_base_url(url), "redirect", "redirect must be a URL without a query, such as https://example.com")?;
        let loops = *url == self.url(Default::default()).trim_end_matches(Self::EXACT_SUFFIX);
        require(!loops, "redirect", "the route redirects to itself; plain HTTP is redirected to HTTPS by default")
    }

    fn check_tls(&self) -> Result<(), RouteError> {
        match &self.tls {
            RouteTls::Secrets { certificate, key } => {
                require(!certificate.is_empty() && !key.is_empty(), "tls", "tls needs both a certificate and a key")?;
                check_secret("tls", certificate).and(check_secret("tls", key))
            }
            RouteTls::Auto | RouteTls::Local | RouteTls::Off => Ok(()),
        }
    }
}

impl ServiceSpec {
    /// Checks that the proxy can reach the tasks. `bypasses_host` selects the macvlan and ipvlan networks.
    ///
    /// # Errors
    /// Returns the index of the first route with a target, and the reason.
    pub fn check_routes_reachable(
        &self,
        bypasses_host: impl Fn(&AttachmentSpec) -> bool,
    ) -> Result<(), (usize, RouteError)> {
        let Some(index) = self.routes.iter().position(|route| route.redirect.is_none()) else { return Ok(()) };
        let attachments = self.network.attachments();
        let reason = "the proxy cannot reach a macvlan or ipvlan network: add a bridge or overlay network";
        require(attachments.is_empty() || !attachments.iter().all(bypasses_host), "", reason).map_err(|it| (index, it))
    }

    /// Validates each route, and checks that the routes agree with each other and with the service.
    ///
    /// # Errors
    /// Returns the index of the first invalid route, and the reason.
    pub fn validate_routes(&self) -> Result<(), (usize, RouteError)> {
        let mut names = BTreeSet::new();
        let mut sources = BTreeMap::new();
        let auth_check = self.auth_check();
        self.routes.iter().enumerate().try_for_each(|(index, route)| {
            let is_unique = names.insert((&route.host, &route.path));
            let has_same_tls = *sources.entry(&route.host).or_insert(&route.tls) == &route.tls;
            let is_reachable = route.redirect.is_some() || matches!(self.network, NetworkMode::Networks(_));
            let check = || {
                require(
                    index < MAX_SERVICE_ROUTES,
                    "",
                    format_args!("a service can have at most {MAX_SERVICE_ROUTES} routes"),
                )?;
                route.validate()?;
                require(!self.mode.is_job(), "", "a job cannot have routes: use a replicated or global service")?;
                require(is_reachable, "", "the proxy cannot reach this network mode: use a bridge or overlay network")?;
                require(is_unique, "", "an earlier route has the same host and path: remove one of them")?;
                require(
                    route.auth_check().is_none_or(|own| Some(own) == auth_check),
                    "answers_forward_auth",
                    "an earlier route has answers_forward_auth too, and only one port and path can answer",
                )?;
                require(has_same_tls, "tls", "all routes of a host must have the same tls setting")
            };
            check().map_err(|error| (index, error))
        })
    }
}

/// Returns whether `text` has only ASCII letters, digits and characters of `punctuation`.
pub(super) fn consists_of(text: &str, punctuation: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

/// Returns whether `name` is a host name according to RFC 1123, section 2.1.
pub(crate) fn is_dns_name(name: &str) -> bool {
    let is_label = |it: &str| (1..=63).contains(&it.len()) && consists_of(it, "-") && it.trim_matches('-') == it;
    name.split('.').all(is_label)
}

pub(super) fn check_host(host: &str) -> Result<(), RouteError> {
    require(!host.is_empty(), "host", "a route needs a host")?;
    require(host.len() <= 253, "host", "a host can have at most 253 characters")?;
    let name = host.strip_prefix("*.").unwrap_or(host);
    // `STACK.localhost` must be valid for a stack such as `my_shop`. No public CA has to accept it.
    let is_valid = is_dns_name(name) || name.ends_with(".localhost") && is_dns_name(&name.replace('_', "x"));
    let hint = match name {
        _ if !name.is_ascii() => "write an international name in Punycode (xn--)",
        _ if name.contains('*') => "a wildcard must be the whole first label, as in *.example.com",
        _ if !is_valid || name != name.to_ascii_lowercase() => "expected a DNS name such as shop.example.com",
        _ if name.rsplit('.').take(1).flat_map(str::chars).all(|c| c.is_ascii_digit()) => {
            "use a DNS name instead of an IP address"
        }
        _ if name != host && !name.contains('.') && !is_local_name(&format!("a.{name}")) => {
            "a wildcard cannot cover a public top-level domain"
        }
        _ => return Ok(()),
    };
    Err(RouteError::new("host", format!("invalid host {host:?}: {hint}")))
}

fn check_path(path: &str) -> Result<(), RouteError> {
    require(path.len() <= MAX_PATH_BYTES, "path", format_args!("a path can have at most {MAX_PATH_BYTES} characters"))?;

    // Only an exact path can have a final slash.
    let exact = path.strip_suffix(RouteSpec::EXACT_SUFFIX);
    let prefix = exact.map_or(path, |it| it.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(it));
    let hint = match path {
        "" => return Ok(()),
        _ if !path.starts_with('/') => "it must start with /",
        _ if path.contains('*') => "a path is a prefix and needs no *",
        _ if !consists_of(path, "/-._~!$&'()+,=:@") => "use only letters, digits and /-._~!$&'()+,=:@",
        _ if prefix.split('/').any(|it| it == "=") => "/= marks an exact path, and must be at the end",
        _ if prefix.split('/').skip(1).any(|it| matches!(it, "" | "." | "..")) => "a segment cannot be empty, . or ..",
        _ => return Ok(()),
    };
    Err(RouteError::new("path", format!("invalid path {path:?}: {hint}")))
}

pub(super) fn check_ranges(allow: &[IpSubnet]) -> Result<(), RouteError> {
    require(allow.len() <= MAX_RANGES, "allow", format_args!("allow can have at most {MAX_RANGES} ranges"))
}

pub(super) fn check_secret(key: &'static str, name: &str) -> Result<(), RouteError> {
    check_object_name("secret", name).map_err(|error| RouteError::new(key, error))
}

/// Returns whether `url` is an HTTP or HTTPS URL to which a path and query can be appended.
fn is_base_url(url: &str) -> bool {
    let Some(("http" | "https", rest)) = url.split_once("://") else { return false };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = authority.split_once(':').unwrap_or((authority, "80"));
    url.len() <= MAX_URL_BYTES
        && is_dns_name(host)
        && parse_port(port).is_some()
        && consists_of(path, "/-._~!$&'()*+,;=:@%")
}
