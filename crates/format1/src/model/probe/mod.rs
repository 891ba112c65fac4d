//! Startup, readiness and liveness probes. The defaults are those of Kubernetes.

mod text;

use std::collections::BTreeMap;
use std::time::Duration;

/// The probes of a container. If there are any, they replace its health check.
pub type Probes = BTreeMap<ProbeKind, ProbeSpec>;

/// What a probe decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeKind {
    /// Holds back traffic and the other probes until it has passed. Its failure restarts the container.
    Startup,
    /// The container gets traffic only while it passes.
    Readiness,
    /// Its failure restarts the container.
    Liveness,
}

/// A test, and when to run it.
#[derive(Clone, PartialEq, Eq)]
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
#[derive(Clone, PartialEq, Eq)]
pub enum ProbeTest {
    Http(HttpProbe),
    /// Passes if this port accepts a connection.
    Tcp(u16),
    Grpc(GrpcProbe),
    /// Passes if this command exits with code 0.
    Command(Vec<String>),
}

/// A `GET` request, which passes with a status from 200 to 399.
#[derive(Clone, Default, PartialEq, Eq)]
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
#[derive(Clone, Default, PartialEq, Eq)]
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

impl ProbeTest {
    /// Returns the port of a network test.
    pub fn port(&self) -> Option<u16> {
        match self {
            Self::Http(HttpProbe { port, .. }) | Self::Tcp(port) | Self::Grpc(GrpcProbe { port, .. }) => Some(*port),
            Self::Command(_) => None,
        }
    }
}
