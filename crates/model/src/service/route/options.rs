//! The optional steps that the proxy adds to a route's requests and responses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::parse::unknown_key;
use super::validate::{check_secret, consists_of, is_dns_name, require};
use super::{BackendProtocol, RouteError};
use crate::{check_object_name, duration, size};

const MAX_HEADERS: usize = 32;
const MAX_HEADER_NAME_BYTES: usize = 64;
const MAX_HEADER_VALUES_BYTES: usize = 8 << 10;
const MAX_AUTH_PATH_BYTES: usize = 1024;
const MAX_REQUESTS: u32 = 1_000_000;
const MAX_PERIOD: Duration = Duration::from_secs(24 * 3600);
const MAX_BUFFER_BYTES: u64 = 64 << 20;
/// The headers that address, delimit or encode a message. Changing them would corrupt the connection.
const FRAMING_HEADERS: [&str; 10] = [
    "connection",
    "content-encoding",
    "content-length",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The options of a route. Each field has the name of its key, and header names are lowercase.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteOptions {
    /// The headers that every response gets, in place of those with the same name.
    pub response_headers: BTreeMap<String, String>,
    pub remove_response_headers: BTreeSet<String>,
    /// Whether text responses are compressed with zstd or gzip.
    pub compress: bool,
    pub rate_limit: Option<RequestRate>,
    /// How many requests a client may send in a burst. `None` allows those of one period.
    pub rate_burst: Option<u32>,
    pub forward_auth: Option<ForwardAuth>,
    /// The headers that are copied from the authentication service's response to the request.
    pub forward_auth_headers: BTreeSet<String>,
    /// The path on which the target answers the checks of the routes that name this service in `forward_auth`. It has
    /// no default, because a login page would approve every request with its 200.
    pub answers_forward_auth: Option<String>,
    /// How many bytes of a request body are received before a task is contacted.
    pub request_buffer: Option<u64>,
    /// The name of a secret with the PEM certificates that verify an HTTPS task.
    pub backend_ca: Option<String>,
    /// The TLS server name of an HTTPS task.
    pub backend_name: Option<String>,
    /// Whether an HTTPS task may present any certificate.
    pub backend_insecure: bool,
    /// The name of a secret with the HTML that clients get during maintenance, and while no task serves.
    pub maintenance_page: Option<String>,
    /// Whether the route is meant to have no access rules, although it reaches a path that another route protects.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub public: bool,
}

/// The sustained rate at which one client may send requests to one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRate {
    pub requests: u32,
    pub period: Duration,
}

/// The service that approves each request of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardAuth {
    /// The service's key in the route's own stack or project, or else its full name.
    pub service: String,
    /// The parameters that this route adds to each check, without the `?`. It may be empty.
    pub query: String,
}

/// Where a revision of an authentication service answers the checks of `forward_auth`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthCheck {
    /// The container port.
    pub port: u16,
    /// The percent-encoded path, which may have a query.
    pub path: String,
}

impl ForwardAuth {
    /// Returns the request target of a check, given the `path` on which the service answers.
    pub fn request_target(&self, path: &str) -> String {
        match (self.query.as_str(), path.contains('?')) {
            ("", _) => path.to_owned(),
            (query, true) => format!("{path}&{query}"),
            (query, false) => format!("{path}?{query}"),
        }
    }
}

impl RouteOptions {
    /// Returns whether no option is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the names of the secrets whose content is public, so that every node may have it.
    pub fn public_files(&self) -> impl Iterator<Item = &String> {
        self.backend_ca.iter().chain(&self.maintenance_page)
    }

    /// Estimates the bytes that the options add to a node's assignments, apart from their secrets.
    pub fn size(&self) -> usize {
        let headers = self.response_headers.iter().flat_map(|(name, value)| [name, value]);
        let names = self.remove_response_headers.iter().chain(&self.forward_auth_headers).chain(&self.backend_name);
        let auth = self.forward_auth.iter().flat_map(|auth| [&auth.service, &auth.query]);
        let auth = auth.chain(&self.answers_forward_auth);
        headers.chain(names).chain(auth).chain(self.public_files()).map(|text| 8 + text.len()).sum()
    }

    pub(super) fn set(&mut self, key: &'static str, value: &str) -> Result<(), RouteError> {
        let expected = |what: &str| RouteError::expected(key, value, what);
        let flag = || value.parse::<bool>().map_err(|_| expected("true or false"));
        match key {
            "response_headers" => {
                let (name, text) = value.split_once(':').ok_or_else(|| expected("NAME: VALUE"))?;
                let earlier = self.response_headers.insert(name.to_ascii_lowercase(), text.trim().to_owned());
                require(earlier.is_none(), key, format_args!("header {name:?} is given twice"))?;
            }
            "remove_response_headers" => self.remove_response_headers.extend([value.to_ascii_lowercase()]),
            "compress" => self.compress = flag()?,
            "public" => self.public = flag()?,
            "rate_limit" => self.rate_limit = Some(value.parse()?),
            "rate_burst" => self.rate_burst = Some(value.parse().map_err(|_| expected("a number of requests"))?),
            "forward_auth" => self.forward_auth = Some(value.parse()?),
            "forward_auth_headers" => self.forward_auth_headers.extend([value.to_ascii_lowercase()]),
            "answers_forward_auth" => self.answers_forward_auth = Some(value.to_owned()),
            "request_buffer" => {
                self.request_buffer = Some(size::parse(value).map_err(|_| expected("a size such as 10m"))?)
            }
            "backend_ca" => self.backend_ca = Some(value.to_owned()),
            "backend_name" => self.backend_name = Some(value.to_ascii_lowercase()),
            "backend_insecure" => self.backend_insecure = flag()?,
            "maintenance_page" => self.maintenance_page = Some(value.to_owned()),
            _ => return Err(unknown_key(key)),
        }
        Ok(())
    }

    pub(super) fn validate(&self, protocol: BackendProtocol) -> Result<(), RouteError> {
        self.check_response_headers()?;
        self.check_rate_limit()?;
        self.check_forward_auth()?;
        self.check_backend_tls(protocol)?;

        let fits = self.request_buffer.is_none_or(|bytes| (1..=MAX_BUFFER_BYTES).contains(&bytes));
        require(fits, "request_buffer", "request_buffer must be between 1 byte and 64m")?;
        self.maintenance_page.iter().try_for_each(|name| check_secret("maintenance_page", name))
    }

    fn check_response_headers(&self) -> Result<(), RouteError> {
        let key = "response_headers";
        check_header_names(key, self.response_headers.keys())?;
        check_header_names("remove_response_headers", self.remove_response_headers.iter())?;

        for (name, value) in &self.response_headers {
            let is_printable = value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
            require(is_printable, key, format_args!("the value of header {name} must be one line of ASCII text"))?;
        }

        let bytes: usize = self.response_headers.values().map(String::len).sum();
        require(bytes <= MAX_HEADER_VALUES_BYTES, key, "the values of response_headers can have at most 8 KiB in total")
    }

    fn check_rate_limit(&self) -> Result<(), RouteError> {
        let Some(RequestRate { requests, period }) = self.rate_limit else {
            return require(self.rate_burst.is_none(), "rate_burst", "rate_burst needs a rate_limit");
        };

        for (key, count) in [("rate_limit", requests), ("rate_burst", self.rate_burst.unwrap_or(requests))] {
            let is_valid = (1..=MAX_REQUESTS).contains(&count);
            require(is_valid, key, format_args!("{key} must allow 1 to {MAX_REQUESTS} requests"))?;
        }

        let is_period = (Duration::from_secs(1)..=MAX_PERIOD).contains(&period);
        require(is_period, "rate_limit", "the period of rate_limit must be between 1s and 24h")
    }

    fn check_forward_auth(&self) -> Result<(), RouteError> {
        if let Some(path) = &self.answers_forward_auth {
            let reason = "answers_forward_auth must be the path that checks a request, such as /api/authz/forward-auth";
            require(path.starts_with('/'), "answers_forward_auth", reason)?;
            check_url_part("answers_forward_auth", path)?;
        }

        let Some(ForwardAuth { service, query }) = &self.forward_auth else {
            let reason = "forward_auth_headers needs forward_auth";
            return require(self.forward_auth_headers.is_empty(), "forward_auth_headers", reason);
        };

        check_object_name("service", service).map_err(|error| RouteError::new("forward_auth", error))?;
        check_url_part("forward_auth", query)?;
        check_header_names("forward_auth_headers", self.forward_auth_headers.iter())
    }

    fn check_backend_tls(&self, protocol: BackendProtocol) -> Result<(), RouteError> {
        if protocol != BackendProtocol::Https {
            let is_unused = self.backend_ca.is_none() && self.backend_name.is_none() && !self.backend_insecure;
            return require(is_unused, "protocol", "backend_ca, backend_name and backend_insecure need protocol https");
        }

        require(
            self.backend_ca.is_some() != self.backend_insecure,
            "protocol",
            "protocol https needs either backend_ca to verify the tasks, or backend_insecure to accept any certificate",
        )?;
        require(
            self.backend_name.as_ref().map_or(self.backend_insecure, |name| name.len() <= 253 && is_dns_name(name)),
            "backend_name",
            "backend_name must be the DNS name in the tasks' certificate",
        )?;
        self.backend_ca.iter().try_for_each(|name| check_secret("backend_ca", name))
    }
}

fn check_url_part(key: &'static str, text: &str) -> Result<(), RouteError> {
    require(
        text.len() <= MAX_AUTH_PATH_BYTES && consists_of(text, "/-._~!$&'()*+,;=:@%?"),
        key,
        format_args!("{key} must be percent-encoded, and can have at most {MAX_AUTH_PATH_BYTES} characters"),
    )
}

fn check_header_names<'a>(
    key: &'static str,
    names: impl ExactSizeIterator<Item = &'a String>,
) -> Result<(), RouteError> {
    require(names.len() <= MAX_HEADERS, key, format_args!("{key} can have at most {MAX_HEADERS} headers"))?;

    for name in names {
        let fits = (1..=MAX_HEADER_NAME_BYTES).contains(&name.len());
        require(fits, key, format_args!("a header name must have 1 to {MAX_HEADER_NAME_BYTES} characters"))?;

        let is_valid = consists_of(name, "-_") && !name.bytes().any(|byte| byte.is_ascii_uppercase());
        require(is_valid, key, format_args!("invalid header name {name:?}: use only a-z 0-9 _ -"))?;

        let is_free = !FRAMING_HEADERS.contains(&name.as_str());
        require(is_free, key, format_args!("the proxy manages the header {name}: remove it from {key}"))?;
    }
    Ok(())
}

/// Parses `REQUESTS/PERIOD`, such as `10/s` or `100/5m`.
impl FromStr for RequestRate {
    type Err = RouteError;

    fn from_str(text: &str) -> Result<Self, RouteError> {
        let invalid = || RouteError::expected("rate_limit", text, "REQUESTS/PERIOD, such as 10/s or 100/5m");
        let (requests, period) = text.split_once('/').ok_or_else(invalid)?;
        let count = if matches!(period, "s" | "m" | "h") { "1" } else { "" };

        Ok(Self {
            requests: requests.parse().map_err(|_| invalid())?,
            period: duration::parse(&format!("{count}{period}")).map_err(|_| invalid())?,
        })
    }
}

impl fmt::Display for RequestRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:?}", self.requests, self.period)
    }
}

/// Parses `SERVICE[?QUERY]`.
impl FromStr for ForwardAuth {
    type Err = RouteError;

    fn from_str(text: &str) -> Result<Self, RouteError> {
        let (service, query) = text.split_once('?').unwrap_or((text, ""));
        if service.contains(['/', ':']) {
            let form = "SERVICE[?QUERY]; that service declares the port and path, in a route with answers_forward_auth";
            return Err(RouteError::expected("forward_auth", text, form));
        }
        Ok(Self { service: service.to_owned(), query: query.to_owned() })
    }
}

impl fmt::Display for ForwardAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.request_target(&self.service))
    }
}
