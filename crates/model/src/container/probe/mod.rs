//! Startup, readiness and liveness probes. The defaults are those of Kubernetes.

#[cfg(test)]
mod tests;
mod text;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The Compose key that holds a service's probes.
pub const PROBES_ATTRIBUTE: &str = "x-orca-probes";

const DURATION_MIN: Duration = Duration::from_millis(10);
const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);
const REQUEST_MAX_BYTES: usize = 8192;
const HEADERS_MAX: usize = 32;

/// The probes of a container. If there are any, they replace its health check.
pub type Probes = BTreeMap<ProbeKind, ProbeSpec>;

/// What a probe decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeKind {
    /// Holds back traffic and the other probes until it has passed. Its failure restarts the container.
    Startup,
    /// The container gets traffic only while it passes.
    Readiness,
    /// Its failure restarts the container.
    Liveness,
}

/// A test, and when to run it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeSpec {
    pub test: ProbeTest,
    /// The time from the container's start to the first test.
    pub initial_delay: Duration,
    /// The time from the end of one test to the start of the next.
    pub interval: Duration,
    pub timeout: Duration,
    /// The number of consecutive failures after which the probe fails.
    pub retries: u32,
    /// The number of consecutive successes after which the probe passes.
    pub successes: u32,
}

/// How a container is tested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeTest {
    Http(HttpProbe),
    /// Passes if this port accepts a connection.
    Tcp(u16),
    Grpc(GrpcProbe),
    /// Passes if this command exits with code 0.
    Command(Vec<String>),
}

/// A `GET` request, which passes with a status from 200 to 399.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpProbe {
    pub port: u16,
    /// The path and query, with a leading slash.
    pub path: String,
    /// Whether to use TLS. The certificate is not verified.
    pub is_https: bool,
    /// The host to name in the request. An IP address also selects that one of the container's addresses.
    pub host: Option<String>,
    /// Further headers. Their values are as private as environment values.
    pub headers: BTreeMap<String, String>,
}

/// A call of `grpc.health.v1.Health/Check` without TLS, which passes with the status `SERVING`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrpcProbe {
    pub port: u16,
    /// The service to ask about. Empty means the whole server.
    pub service: String,
}

impl ProbeKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Startup, Self::Readiness, Self::Liveness];

    /// Returns the kind's key in `x-orca-probes`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Startup => "startup",
            Self::Readiness => "readiness",
            Self::Liveness => "liveness",
        }
    }
}

impl ProbeSpec {
    /// Creates a probe with the default timing.
    pub fn new(test: ProbeTest) -> Self {
        Self {
            test,
            initial_delay: Duration::ZERO,
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(1),
            retries: 3,
            successes: 1,
        }
    }

    /// Checks the probe for use as `kind`.
    ///
    /// # Errors
    /// Returns the first broken rule, which quotes no value.
    pub fn validate(&self, kind: ProbeKind) -> Result<(), &'static str> {
        let durations = DURATION_MIN..=DURATION_MAX;
        require(durations.contains(&self.interval), "the interval must be between 10ms and 24h")?;
        require(durations.contains(&self.timeout), "the timeout must be between 10ms and 24h")?;
        require(self.initial_delay <= DURATION_MAX, "the initial delay must be at most 24h")?;
        require(self.retries > 0 && self.successes > 0, "retries and successes must be at least 1")?;
        require(self.successes == 1 || kind == ProbeKind::Readiness, "only readiness can require several successes")?;
        self.test.validate()
    }
}

impl ProbeTest {
    pub(crate) fn validate(&self) -> Result<(), &'static str> {
        require(self.port() != Some(0), "a port from 1 to 65535 is required")?;

        match self {
            Self::Http(http) => http.validate(),
            Self::Tcp(_) => Ok(()),
            Self::Grpc(grpc) => require(grpc.service.len() <= REQUEST_MAX_BYTES, "the service exceeds 8 KiB"),
            Self::Command(args) => require(args.first().is_some_and(|it| !it.is_empty()), "the command is empty"),
        }
    }

    /// Returns a test that runs `script` with `/bin/sh -c`.
    pub fn shell(script: &str) -> Self {
        Self::Command(vec!["/bin/sh".into(), "-c".into(), script.into()])
    }

    /// Returns the port of a network test.
    pub fn port(&self) -> Option<u16> {
        match self {
            Self::Http(HttpProbe { port, .. }) | Self::Tcp(port) | Self::Grpc(GrpcProbe { port, .. }) => Some(*port),
            Self::Command(_) => None,
        }
    }
}

impl HttpProbe {
    /// Returns the `host` if it is an IP address.
    pub fn address(&self) -> Option<IpAddr> {
        self.host.as_ref()?.parse().ok()
    }

    /// Returns `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    fn validate(&self) -> Result<(), &'static str> {
        let is_word = |text: &str, symbols: &str| {
            !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || symbols.contains(c))
        };

        let is_path = self.path.starts_with('/') && is_word(&self.path, "-._~!$&'()*+,;=:@/?%[]{}|^");
        require(is_path, "the path must start with a slash, and its special characters must be percent-encoded")?;

        let is_name = self.host.as_ref().is_none_or(|host| host.len() <= 253 && is_word(host, "-._"));
        require(is_name || self.address().is_some(), "the host must be a name or an IP address, without a port")?;

        let mut bytes = self.path.len();
        for (name, value) in &self.headers {
            require(is_word(name, "!#$%&'*+-.^_`|~"), "a header has an invalid name")?;
            require(!value.contains(char::is_control), "the value of a header contains a control character")?;
            bytes += name.len() + value.len();
        }
        require(self.headers.len() <= HEADERS_MAX, "at most 32 headers are allowed")?;
        require(bytes <= REQUEST_MAX_BYTES, "the path and the headers exceed 8 KiB")
    }
}

fn require(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(rule) }
}
