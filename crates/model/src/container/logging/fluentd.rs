//! Options of the `fluentd` driver (<https://docs.docker.com/engine/logging/drivers/fluentd/>).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::server::{LogServer, LogTransport};
use super::{LogError, parse_go_bool};

/// The default port of Fluentd's Forward protocol.
const PORT: u16 = 24224;

/// The `fluentd-*` options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FluentdOptions {
    pub server: LogServer,
    pub delivery: FluentdDelivery,
}

/// How messages are sent to Fluentd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FluentdDelivery {
    /// Whether the container starts without a connection, and never waits for the server.
    pub is_async: bool,
    /// The number of messages that are buffered in async mode.
    pub buffer_limit: u64,
    /// The delay before the first retry. Later delays grow.
    pub retry_wait: Duration,
    /// The number of retries after which messages are dropped. `None` retries forever.
    pub max_retries: Option<u64>,
    /// The age at which a connection is replaced in async mode.
    pub reconnect_interval: Option<Duration>,
    /// Whether timestamps have nanoseconds.
    pub sub_second_precision: bool,
    /// Whether each message is resent until the server acknowledges it.
    pub request_ack: bool,
}

impl Default for FluentdOptions {
    fn default() -> Self {
        Self {
            server: LogServer::Remote { transport: LogTransport::Tcp, host: "127.0.0.1".into(), port: PORT },
            delivery: FluentdDelivery {
                is_async: false,
                buffer_limit: 1 << 20,
                retry_wait: Duration::from_secs(1),
                max_retries: None,
                reconnect_interval: None,
                sub_second_precision: false,
                request_ack: false,
            },
        }
    }
}

impl FluentdOptions {
    /// Sets one option. As in Docker, an empty value or zero keeps the default.
    pub(super) fn set(&mut self, option: &str, value: &str) -> Result<(), LogError> {
        let reject = |reason: &str| LogError::value(option, value, reason);
        let or = |default| if value.is_empty() { default } else { value };
        let flag = || parse_go_bool(or("false")).ok_or_else(|| reject("expected true or false"));
        let duration = || match crate::duration::parse(or("0s")) {
            Ok(duration) => Ok(Some(duration).filter(|duration| !duration.is_zero())),
            Err(_) => Err(reject("expected a duration such as 500ms")),
        };
        let delivery = &mut self.delivery;

        match option {
            "fluentd-address" => self.server = parse_server(value).map_err(|reason| reject(&reason))?,
            "fluentd-async" | "fluentd-async-connect" => delivery.is_async |= flag()?,
            "fluentd-sub-second-precision" => delivery.sub_second_precision = flag()?,
            "fluentd-request-ack" => delivery.request_ack = flag()?,
            "fluentd-retry-wait" => delivery.retry_wait = duration()?.unwrap_or(delivery.retry_wait),
            "fluentd-buffer-limit" => match crate::size::parse(or("0")) {
                Ok(0) => {}
                Ok(count) => delivery.buffer_limit = count,
                Err(_) => return Err(reject("expected a number of messages")),
            },
            "fluentd-max-retries" => {
                let count: u64 = or("0").parse().map_err(|_| reject("expected a number"))?;
                delivery.max_retries = (count > 0).then_some(count);
            }
            "fluentd-async-reconnect-interval" => {
                let allowed = Duration::from_millis(100)..=Duration::from_secs(10);
                delivery.reconnect_interval = duration()?;
                if delivery.reconnect_interval.is_some_and(|interval| !allowed.contains(&interval)) {
                    return Err(reject("expected a duration from 100ms to 10s"));
                }
            }
            _ => return Err(LogError::Option { driver: "fluentd", option: option.to_owned() }),
        }
        Ok(())
    }
}

fn parse_server(text: &str) -> Result<LogServer, String> {
    match text.split_once("://").unwrap_or(("tcp", text)) {
        ("tcp", rest) => LogServer::remote(LogTransport::Tcp, rest, Some(PORT)),
        ("tls", rest) => LogServer::remote(LogTransport::Tls, rest, Some(PORT)),
        ("unix", path) if path.starts_with('/') && path != "/" => Ok(LogServer::Unix(path.into())),
        _ => Err("expected HOST:PORT, tcp://HOST:PORT, tls://HOST:PORT or unix:///PATH".into()),
    }
}
