//! The route syntax that Compose files and flags share.

use std::net::IpAddr;
use std::str::FromStr;

use super::{RouteError, RouteSpec, RouteTls};
use crate::{IpSubnet, csv, duration, size};

/// The cookie that `sticky_cookie: true` selects.
const DEFAULT_COOKIE: &str = "orca_backend";

impl RouteSpec {
    /// The keys of the long form. The keys `certificate` and `key` are nested under `tls` in a Compose file.
    pub const KEYS: [&'static str; 28] = [
        "host",
        "path",
        "strip_path",
        "target",
        "protocol",
        "redirect",
        "tls",
        "allow_http",
        "basic_auth",
        "allow",
        "sticky_cookie",
        "connect_timeout",
        "response_timeout",
        "max_body_size",
        "response_headers",
        "remove_response_headers",
        "compress",
        "rate_limit",
        "rate_burst",
        "forward_auth",
        "forward_auth_headers",
        "answers_forward_auth",
        "request_buffer",
        "backend_ca",
        "backend_name",
        "backend_insecure",
        "public",
        "maintenance_page",
    ];

    /// The keys that can have several values.
    pub const LIST_KEYS: [&'static str; 4] =
        ["allow", "response_headers", "remove_response_headers", "forward_auth_headers"];

    /// The keys whose value is the name of a secret.
    pub const SECRET_KEYS: [&'static str; 5] = ["basic_auth", "certificate", "key", "backend_ca", "maintenance_page"];

    /// Returns a route with only the host and path of `HOST[/PATH]`, normalized but not validated.
    pub fn named(name: &str) -> Self {
        let (host, path) = name.split_at(name.find('/').unwrap_or(name.len()));
        Self { host: normalize_host(host), path: normalize_path(path), ..Self::default() }
    }

    /// Parses `HOST[/PATH]:PORT`. The caller must [validate](Self::validate) the route.
    ///
    /// # Errors
    /// Fails if `text` is a URL, or the port is missing or invalid.
    pub fn parse_short(text: &str) -> Result<Self, RouteError> {
        let (name, port) = text.rsplit_once(':').filter(|_| !text.contains("://")).ok_or_else(|| {
            RouteError::new("", "expected HOST[/PATH]:PORT with the container's port, such as shop.example.com:8000")
        })?;
        let mut route = Self::named(name);
        route.set("target", port)?;
        Ok(route)
    }

    /// Sets one key of the long form. A list gains a value. The caller must [validate](Self::validate) the route.
    ///
    /// # Errors
    /// Fails if the key is unknown or the value is malformed.
    pub fn set(&mut self, key: &'static str, value: &str) -> Result<(), RouteError> {
        let expected = |what: &str| RouteError::expected(key, value, what);
        let flag = || value.parse::<bool>().map_err(|_| expected("true or false"));
        let timeout = || duration::parse(value).map(Some).map_err(|_| expected("a duration such as 30s"));
        match key {
            "host" => self.host = normalize_host(value),
            "path" => self.path = normalize_path(value),
            "strip_path" => self.strip_path = flag()?,
            "target" => self.target = parse_port(value).ok_or_else(|| expected("a port from 1 to 65535"))?,
            "protocol" => self.protocol = value.parse().map_err(|_| expected("http, h2c or https"))?,
            "redirect" => self.redirect = Some(normalize_path(value)),
            "tls" => {
                self.tls = parse_tls(value).ok_or_else(|| expected("auto, local, off, or a certificate and key"))?
            }
            "certificate" | "key" => self.set_tls_secret(key, value),
            "allow_http" => self.allow_http = flag()?,
            "basic_auth" => self.basic_auth = Some(value.to_owned()),
            "allow" => self.allow.push(parse_range(value).ok_or_else(|| expected("an IP address or a subnet"))?),
            "sticky_cookie" => {
                self.sticky_cookie = flag().map_or(Some(value), |on| on.then_some(DEFAULT_COOKIE)).map(Into::into)
            }
            "connect_timeout" => self.connect_timeout = timeout()?,
            "response_timeout" => self.response_timeout = timeout()?,
            "max_body_size" => {
                self.max_body_size = Some(size::parse(value).map_err(|_| expected("a size such as 10m"))?)
            }
            _ => self.options.set(key, value)?,
        }
        Ok(())
    }

    fn set_tls_secret(&mut self, part: &str, name: &str) {
        let (mut certificate, mut key) = match std::mem::take(&mut self.tls) {
            RouteTls::Secrets { certificate, key } => (certificate, key),
            _ => Default::default(),
        };
        name.clone_into(if part == "key" { &mut key } else { &mut certificate });
        self.tls = RouteTls::Secrets { certificate, key };
    }

    fn parse_fields(text: &str) -> Result<Self, RouteError> {
        let mut route = Self::default();
        let mut seen = Vec::new();
        for field in csv::fields(text).map_err(|error| RouteError::new("", error))? {
            let (name, value) = field.split_once('=').unwrap_or((&field, ""));
            let key = flag_keys().find(|key| *key == name.replace('-', "_")).ok_or_else(|| unknown_key(name))?;
            if !Self::LIST_KEYS.contains(&key) && seen.contains(&key) {
                return Err(RouteError::new(key, format!("{name} is given twice")));
            }
            seen.push(key);
            let is_switch = name == field
                && matches!(
                    key,
                    "strip_path" | "allow_http" | "sticky_cookie" | "compress" | "backend_insecure" | "public"
                );
            route.set(key, if is_switch { "true" } else { value })?;
        }

        if seen.contains(&"tls") && (seen.contains(&"certificate") || seen.contains(&"key")) {
            return Err(RouteError::new("tls", "tls cannot be combined with certificate and key: remove tls"));
        }
        Ok(route)
    }
}

/// Parses and validates the value of `--route`: `HOST[/PATH]:PORT`, or comma-separated `KEY=VALUE` pairs.
impl FromStr for RouteSpec {
    type Err = RouteError;

    fn from_str(text: &str) -> Result<Self, RouteError> {
        let is_long = text.split('/').next().is_some_and(|start| start.contains('='));
        let route = if is_long { Self::parse_fields(text) } else { Self::parse_short(text) }?;
        route.validate().map(|()| route)
    }
}

fn flag_keys() -> impl Iterator<Item = &'static str> {
    RouteSpec::KEYS.into_iter().chain(["certificate", "key"])
}

pub(super) fn unknown_key(key: &str) -> RouteError {
    let keys = Vec::from_iter(flag_keys()).join(", ").replace('_', "-");
    RouteError::new("", format!("unknown key {key:?}: the keys are {keys}"))
}

fn normalize_host(host: &str) -> String {
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

fn normalize_path(path: &str) -> String {
    path.strip_suffix('/').unwrap_or(path).to_owned()
}

pub(super) fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0)
}

fn parse_tls(text: &str) -> Option<RouteTls> {
    // YAML 1.1 tools rewrite `off` as `false`.
    match text {
        "auto" | "true" => Some(RouteTls::Auto),
        "local" => Some(RouteTls::Local),
        "off" | "false" => Some(RouteTls::Off),
        _ => None,
    }
}

pub(super) fn parse_range(text: &str) -> Option<IpSubnet> {
    match text.parse::<IpAddr>() {
        Ok(address) => IpSubnet::new(address, if address.is_ipv4() { 32 } else { 128 }),
        Err(_) => text.parse().ok(),
    }
}
