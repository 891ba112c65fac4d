//! The settings of probes as text, for Compose files, flags, labels and `inspect`.

use std::fmt;
use std::str::FromStr;

use super::{GrpcProbe, HttpProbe, ProbeKind, ProbeSpec, ProbeTest};
use crate::{csv, duration};

impl fmt::Display for ProbeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for ProbeKind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|kind| kind.name() == text).ok_or("expected startup, readiness or liveness")
    }
}

impl ProbeTest {
    /// Returns the network test `http`, `tcp` or `grpc`, still without a port.
    pub fn network(name: &str) -> Option<Self> {
        match name {
            "http" => Some(Self::Http(HttpProbe { path: "/".into(), ..HttpProbe::default() })),
            "tcp" => Some(Self::Tcp(0)),
            "grpc" => Some(Self::Grpc(GrpcProbe::default())),
            _ => None,
        }
    }

    /// Returns the keys that [`set`](Self::set) accepts.
    pub fn keys(&self) -> &'static [&'static str] {
        match self {
            Self::Http(_) => &["port", "path", "scheme", "host"],
            Self::Tcp(_) => &["port"],
            Self::Grpc(_) => &["port", "service"],
            Self::Command(_) => &[],
        }
    }

    /// Changes one setting.
    ///
    /// # Errors
    /// Fails if the key is unknown or the value is malformed.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let known = self.keys();
        match (self, key) {
            (Self::Http(HttpProbe { port, .. }) | Self::Tcp(port) | Self::Grpc(GrpcProbe { port, .. }), "port") => {
                *port = value.parse().map_err(|_| "expected a port from 1 to 65535")?;
            }
            (Self::Http(http), "path") => http.path = format!("/{}", value.strip_prefix('/').unwrap_or(value)),
            (Self::Http(http), "host") => http.host = (!value.is_empty()).then(|| value.to_owned()),
            (Self::Http(http), "scheme") => match value.to_ascii_lowercase().as_str() {
                "http" => http.is_https = false,
                "https" => http.is_https = true,
                _ => return Err("expected http or https".into()),
            },
            (Self::Grpc(grpc), "service") => grpc.service = value.to_owned(),
            _ => {
                let known = [known, ProbeSpec::KEYS.as_slice()].concat().join(", ");
                return Err(format!("unknown setting: expected one of {known}"));
            }
        }
        Ok(())
    }
}

impl ProbeSpec {
    /// The settings that every probe has.
    pub const KEYS: [&'static str; 5] = ["initial_delay", "interval", "timeout", "retries", "successes"];

    /// Parses a flag or label such as `http=8080,path=/ready,interval=5s`.
    ///
    /// # Errors
    /// Fails if a setting is unknown or invalid.
    pub fn parse(kind: ProbeKind, text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "expected http=PORT, tcp=PORT, grpc=PORT or command=COMMAND as the first setting";

        let fields = csv::fields(text).map_err(|error| error.to_string())?;
        let mut probe = match fields.first().and_then(|first| first.split_once('=')).ok_or(EXPECTED)? {
            ("command", script) => Self::new(ProbeTest::shell(script)),
            (name, port) => {
                let mut test = ProbeTest::network(name).ok_or(EXPECTED)?;
                test.set("port", port)?;
                Self::new(test)
            }
        };

        for field in fields.iter().skip(1) {
            let (key, value) = field.split_once('=').ok_or("expected KEY=VALUE after each comma")?;
            probe.set(&key.replace('-', "_"), value).map_err(|reason| format!("{key}: {reason}"))?;
        }
        probe.validate(kind)?;
        Ok(probe)
    }

    /// Changes one setting of the probe or its test.
    ///
    /// # Errors
    /// Fails if the key is unknown or the value is malformed.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let time = || duration::parse(value).map_err(|error| error.to_string());
        let count = || value.parse::<u32>().map_err(|_| "expected a positive number");

        match (key, &mut self.test) {
            ("initial_delay", _) => self.initial_delay = time()?,
            ("interval", _) => self.interval = time()?,
            ("timeout", _) => self.timeout = time()?,
            ("retries", _) => self.retries = count()?,
            ("successes", _) => self.successes = count()?,
            ("header", ProbeTest::Http(http)) => {
                let (name, value) = value.split_once(':').ok_or("expected NAME:VALUE")?;
                http.headers.insert(name.to_owned(), value.trim().to_owned());
            }
            (_, test) => test.set(key, value)?,
        }
        Ok(())
    }
}

/// Shows the test without its headers.
impl fmt::Display for ProbeTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(http) => {
                write!(f, "http={},path={},scheme={}", http.port, http.path, http.scheme())?;
                http.host.iter().try_for_each(|host| write!(f, ",host={host}"))
            }
            Self::Tcp(port) => write!(f, "tcp={port}"),
            Self::Grpc(GrpcProbe { port, service }) => write!(f, "grpc={port},service={service}"),
            Self::Command(args) => write!(f, "command={}", args.join(" ")),
        }
    }
}

impl fmt::Display for ProbeSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = duration::format_duration;
        write!(f, "{},initial-delay={}", self.test, time(self.initial_delay))?;
        write!(f, ",interval={},timeout={}", time(self.interval), time(self.timeout))?;
        write!(f, ",retries={},successes={}", self.retries, self.successes)
    }
}
