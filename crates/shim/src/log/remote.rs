//! Forwards lines to a log server, with the format and the delivery rules of each driver.

use std::io::ErrorKind;
use std::time::Duration;

use model::shim::RemoteLog;
use model::{FluentdDelivery, LogAddress};

use super::connection::Target;
use super::message::{self, Fragment, Message};
use super::queue::{Delivery, SendQueue, retry_delay};
use super::{Stream, fluentd, gelf};
use crate::error::{Result, ShimError};

/// How long a driver that needs its server at startup waits for the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum size in bytes of the buffer of `fluentd-async`, whose own limit counts only messages.
const ASYNC_BUFFER_BYTES: u64 = 64 << 20;
/// A larger `fluentd-max-retries` would take about a week to reach, and counts as unlimited.
const MAX_COUNTED_RETRIES: u32 = 10_000;

/// A log server and its send state.
pub struct RemoteSink {
    config: RemoteLog,
    pub queue: SendQueue,
    /// For each stream, the time of the current overlong line and its latest fragment. `None` between lines.
    fragments: [Option<(u64, Fragment)>; 2],
}

impl RemoteSink {
    /// Creates the sink. `buffer` is the buffer size in bytes of `mode=non-blocking`.
    ///
    /// # Errors
    /// As in Docker, fails if Fluentd without `fluentd-async`, or a GELF server on TCP, is unreachable or not trusted.
    pub fn open(config: &RemoteLog, buffer: Option<u64>) -> Result<Self> {
        let standard = Delivery::new(buffer);
        let server = |driver, address: &LogAddress, tls| Target::Server { driver, address: address.clone(), tls };
        let (target, delivery, hint) = match config {
            RemoteLog::Journald { socket, .. } => (Target::Journal(socket.clone()), standard, None),
            RemoteLog::Syslog(syslog) => (server("syslog", &syslog.address, syslog.tls.clone()), standard, None),
            RemoteLog::Fluentd(fluentd) => (
                server("fluentd", &fluentd.address, fluentd.tls.clone()),
                fluentd_delivery(&fluentd.delivery, buffer),
                (!fluentd.delivery.is_async).then_some("set the logging option fluentd-async=true"),
            ),
            RemoteLog::Gelf(gelf) => {
                let retry_wait = gelf.delivery.reconnect_delay.max(standard.retry_wait);
                let stall_timeout = standard.stall_timeout.max(retry_wait.checked_mul(gelf.delivery.max_reconnect));
                (
                    server("gelf", &gelf.address, None),
                    Delivery { retry_wait, stall_timeout, ..standard },
                    matches!(gelf.address, LogAddress::Tcp(_)).then_some("use a gelf-address with udp://"),
                )
            }
        };

        let server = target.to_string();
        let mut queue = SendQueue::new(target, delivery);
        if let Some(hint) = hint {
            queue.connect(CONNECT_TIMEOUT).map_err(|source| match source.kind() {
                ErrorKind::InvalidData => ShimError::LogHandshake { server, source },
                _ => ShimError::LogServer { server, source, hint },
            })?;
        }
        Ok(Self { config: config.clone(), queue, fragments: Default::default() })
    }

    /// Queues `line`, which was read at `time`. `is_partial` means that the line's newline has not been seen.
    pub fn push(&mut self, line: &[u8], stream: Stream, time: u64, is_partial: bool) {
        let last = &mut self.fragments[stream as usize];
        let current = match *last {
            Some((time, Fragment { line_id, ordinal, .. })) => {
                Some((time, Fragment { line_id, ordinal: ordinal.saturating_add(1), is_last: !is_partial }))
            }
            None if is_partial => Some((time, Fragment { line_id: message::random_id(), ordinal: 1, is_last: false })),
            None => None,
        };

        *last = current.filter(|_| is_partial);
        let (first_time, fragment) = current.unzip();
        let text = line.strip_suffix(b"\n").unwrap_or(line);
        let message = Message { text, stream, time: first_time.unwrap_or(time), fragment };
        match &self.config {
            RemoteLog::Fluentd(config) => self.queue.push(fluentd::encode(&message, config)),
            // The other drivers skip empty lines, as in Docker.
            _ if text.is_empty() && fragment.is_none() => {}
            RemoteLog::Journald { fields, .. } => self.queue.push(message::encode_journal(&message, fields)),
            RemoteLog::Syslog(config) => self.queue.push(message::encode_syslog(&message, config)),
            RemoteLog::Gelf(config) => match gelf::encode(&message, config) {
                Some(packets) => packets.into_iter().for_each(|packet| self.queue.push(packet)),
                None => self.queue.count_dropped(),
            },
        }
    }
}

fn fluentd_delivery(options: &FluentdDelivery, buffer: Option<u64>) -> Delivery {
    let FluentdDelivery { is_async, buffer_limit, retry_wait, max_retries, reconnect_interval, .. } = *options;
    let retries = max_retries.and_then(|count| u32::try_from(count).ok()).filter(|count| *count <= MAX_COUNTED_RETRIES);
    let mut delivery = Delivery { retry_wait, backs_off: true, ..Delivery::new(buffer) };
    let total_wait = retries.map(|count| (0..count).map(|failures| retry_delay(&delivery, failures)).sum::<Duration>());
    delivery.stall_timeout = total_wait.zip(delivery.stall_timeout).map(|(total, least)| total.max(least));
    if is_async {
        delivery.buffer = buffer.max(Some(ASYNC_BUFFER_BYTES));
        delivery.max_packets = usize::try_from(buffer_limit).unwrap_or(usize::MAX);
        delivery.max_connection_age = reconnect_interval;
    }
    delivery
}
