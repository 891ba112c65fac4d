//! Options of the `syslog` driver.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::LogError;
use super::server::{LogServer, LogTransport};

/// The default port of syslog over UDP (RFC 5426). Docker also uses it for TCP.
const PORT: u16 = 514;
/// The number of the `daemon` syslog facility.
const DAEMON: u8 = 3;

/// The TLS options for a syslog server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SyslogTlsOptions {
    /// The CA file used to verify the server. `None` uses the system's CAs.
    pub ca: Option<PathBuf>,
    /// The client certificate file.
    pub cert: Option<PathBuf>,
    /// The client's private key file.
    pub key: Option<PathBuf>,
    /// Skip verification of the server's certificate.
    pub skip_verify: bool,
}

/// The format of syslog messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SyslogFormat {
    /// RFC 3164 without a hostname, as used by local processes.
    #[default]
    Local,
    /// RFC 3164.
    Rfc3164,
    /// RFC 5424 with timestamps in seconds.
    Rfc5424,
    /// RFC 5424 with timestamps in microseconds.
    Rfc5424Micro,
}

/// The `syslog-*` options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyslogOptions {
    pub server: LogServer,
    /// The syslog facility number.
    pub facility: u8,
    pub format: SyslogFormat,
    /// Used only with a `tcp+tls://` address.
    pub tls: SyslogTlsOptions,
}

impl Default for SyslogOptions {
    fn default() -> Self {
        let server = LogServer::Unixgram("/dev/log".into());
        Self { server, facility: DAEMON, format: SyslogFormat::default(), tls: SyslogTlsOptions::default() }
    }
}

impl SyslogOptions {
    pub(super) fn set(&mut self, option: &str, value: &str) -> Result<(), LogError> {
        let reject = |reason: String| LogError::Value { option: option.to_owned(), value: value.to_owned(), reason };
        match option {
            "syslog-address" => self.server = parse_server(value).map_err(reject)?,
            "syslog-facility" => {
                let facility = facility(value);
                self.facility =
                    facility.ok_or_else(|| reject("expected a facility such as daemon or local0".into()))?;
            }
            "syslog-format" => {
                self.format = match value {
                    "rfc3164" => SyslogFormat::Rfc3164,
                    "rfc5424" => SyslogFormat::Rfc5424,
                    "rfc5424micro" => SyslogFormat::Rfc5424Micro,
                    _ => return Err(reject("expected rfc3164, rfc5424 or rfc5424micro".into())),
                };
            }
            "syslog-tls-ca-cert" => self.tls.ca = Some(parse_absolute_path(value).map_err(reject)?),
            "syslog-tls-cert" => self.tls.cert = Some(parse_absolute_path(value).map_err(reject)?),
            "syslog-tls-key" => self.tls.key = Some(parse_absolute_path(value).map_err(reject)?),
            "syslog-tls-skip-verify" => {
                self.tls.skip_verify =
                    super::parse_go_bool(value).ok_or_else(|| reject("expected true or false".into()))?;
            }
            _ => return Err(LogError::Option { driver: "syslog", option: option.to_owned() }),
        }
        Ok(())
    }

    /// Returns the name of an option that conflicts with the others, and the reason.
    pub(super) fn find_conflict(&self) -> Option<(&'static str, &'static str)> {
        let SyslogTlsOptions { ca, cert, key, skip_verify } = &self.tls;
        let is_tls = matches!(self.server, LogServer::Remote { transport: LogTransport::Tls, .. });
        let given = [
            ("syslog-tls-ca-cert", ca.is_some()),
            ("syslog-tls-cert", cert.is_some()),
            ("syslog-tls-key", key.is_some()),
            ("syslog-tls-skip-verify", *skip_verify),
        ];
        if !is_tls && let Some((option, _)) = given.into_iter().find(|(_, given)| *given) {
            return Some((option, "requires a syslog-address with tcp+tls://"));
        }

        match (cert, key) {
            (Some(_), None) => Some(("syslog-tls-cert", "requires syslog-tls-key")),
            (None, Some(_)) => Some(("syslog-tls-key", "requires syslog-tls-cert")),
            _ => None,
        }
    }
}

fn parse_absolute_path(text: &str) -> Result<PathBuf, String> {
    if text.starts_with('/') { Ok(text.into()) } else { Err("expected an absolute path".into()) }
}

fn parse_server(text: &str) -> Result<LogServer, String> {
    let Some((scheme, rest)) = text.split_once("://") else {
        return Err(
            "expected udp://HOST:PORT, tcp://HOST:PORT, tcp+tls://HOST:PORT, unix:///PATH or unixgram:///PATH".into()
        );
    };

    let path = || if rest.starts_with('/') { Ok(rest.to_owned()) } else { Err("expected an absolute path".to_owned()) };
    let remote = |transport| LogServer::remote(transport, rest, Some(PORT));
    match scheme {
        "unixgram" => Ok(LogServer::Unixgram(path()?)),
        "unix" => Ok(LogServer::Unix(path()?)),
        "udp" => remote(LogTransport::Udp),
        "tcp" => remote(LogTransport::Tcp),
        "tcp+tls" => remote(LogTransport::Tls),
        _ => Err(format!("unsupported scheme {scheme:?}: expected udp, tcp, tcp+tls, unix or unixgram")),
    }
}

fn facility(text: &str) -> Option<u8> {
    const NAMES: [&str; 12] =
        ["kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"];
    if let Some(number) = NAMES.iter().position(|name| *name == text) {
        return u8::try_from(number).ok();
    }
    let number = match text.strip_prefix("local") {
        Some(number) => number.parse::<u8>().ok().filter(|number| *number < 8)? + 16,
        None => text.parse::<u8>().ok()?,
    };
    (number < 24).then_some(number)
}
