//! Options of the `gelf` driver (<https://docs.docker.com/engine/logging/drivers/gelf/>).

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::LogError;
use super::server::{LogServer, LogTransport};

/// The `gelf-*` options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GelfOptions {
    /// The value of the required option `gelf-address`.
    pub server: Option<LogServer>,
    pub delivery: GelfDelivery,
}

/// How messages are sent to a GELF server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GelfDelivery {
    /// The compression of UDP messages. TCP messages are never compressed.
    pub compression: GelfCompression,
    /// The compression level, from 0 to 9.
    pub level: u32,
    /// The number of TCP reconnection attempts after which messages are dropped.
    pub max_reconnect: u32,
    /// The delay between TCP reconnection attempts.
    pub reconnect_delay: Duration,
}

/// The values of `gelf-compression-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GelfCompression {
    Gzip,
    Zlib,
    None,
}

impl Default for GelfDelivery {
    fn default() -> Self {
        Self { compression: GelfCompression::Gzip, level: 1, max_reconnect: 3, reconnect_delay: Duration::from_secs(1) }
    }
}

impl GelfOptions {
    pub(super) fn set(&mut self, option: &str, value: &str) -> Result<(), LogError> {
        let reject = |reason: &str| LogError::value(option, value, reason);
        let number = || value.parse::<u32>().map_err(|_| reject("expected a number that is not negative"));
        let delivery = &mut self.delivery;
        match (option, value) {
            ("gelf-address", _) => self.server = Some(parse_server(value).map_err(|reason| reject(&reason))?),
            ("gelf-compression-type", "gzip") => delivery.compression = GelfCompression::Gzip,
            ("gelf-compression-type", "zlib") => delivery.compression = GelfCompression::Zlib,
            ("gelf-compression-type", "none") => delivery.compression = GelfCompression::None,
            ("gelf-compression-type", _) => return Err(reject("expected gzip, zlib or none")),
            // -1 selects the default level of zlib.
            ("gelf-compression-level", "-1") => delivery.level = 6,
            ("gelf-compression-level", _) => {
                let level = value.parse().ok().filter(|level| *level <= 9);
                delivery.level = level.ok_or_else(|| reject("expected a number from -1 to 9"))?;
            }
            ("gelf-tcp-max-reconnect", _) => delivery.max_reconnect = number()?,
            ("gelf-tcp-reconnect-delay", _) => delivery.reconnect_delay = Duration::from_secs(number()?.into()),
            _ => return Err(LogError::Option { driver: "gelf", option: option.to_owned() }),
        }
        Ok(())
    }

    /// Checks that there is an address, and that all of the `given` options apply to its transport.
    pub(super) fn check(&self, given: &BTreeMap<String, String>) -> Result<(), LogError> {
        let (prefix, reason) = match self.server {
            None => {
                return Err(LogError::value("gelf-address", "", "this option is required: set it to udp://HOST:PORT"));
            }
            Some(LogServer::Remote { transport: LogTransport::Udp, .. }) => {
                ("gelf-tcp-", "requires a gelf-address with tcp://")
            }
            Some(_) => ("gelf-compression-", "requires a gelf-address with udp://"),
        };
        let misplaced = given.iter().find(|(option, _)| option.starts_with(prefix));
        misplaced.map_or(Ok(()), |(option, value)| Err(LogError::value(option, value, reason)))
    }
}

fn parse_server(text: &str) -> Result<LogServer, String> {
    let (transport, rest) = match text.split_once("://") {
        Some(("udp", rest)) => (LogTransport::Udp, rest),
        Some(("tcp", rest)) => (LogTransport::Tcp, rest),
        _ => return Err("expected udp://HOST:PORT or tcp://HOST:PORT".into()),
    };
    // Docker ignores the path of the URL.
    LogServer::remote(transport, rest.split('/').next().unwrap_or_default(), None)
}
