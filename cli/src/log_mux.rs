//! Connects the shared log multiplexer to the CLI's client and standard streams.

use client::log_mux::LogSource;
pub use client::log_mux::{LiveStream, LogEvent, LogMux, StartTimes};

use crate::client::Client;
use crate::output::screen::{self, Stream};

impl From<Client> for LogSource {
    fn from(client: Client) -> Self {
        Self { node: client.node.clone(), is_proxied: client.target_node().is_some() }
    }
}

/// Writes container output, unescaped, to stdout or stderr. Returns `false` if the write fails, for example because the
/// pipe is closed.
pub fn write_raw(stderr: bool, text: &[u8]) -> bool {
    screen::write_raw(if stderr { Stream::Stderr } else { Stream::Stdout }, text).is_ok()
}
