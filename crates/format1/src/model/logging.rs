//! Logging drivers and their options.

use std::collections::BTreeMap;

use thiserror::Error;

/// The logging configuration of a container.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct LogConfig {
    pub driver: LogDriver,
    /// The driver's options. [`LogOptions`] is their parsed form.
    pub options: BTreeMap<String, String>,
}

/// A supported logging driver.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum LogDriver {
    /// The node's default driver.
    #[default]
    Default,
    /// JSON lines in rotated files on the node.
    JsonFile,
    /// Docker's `local` driver, implemented as `json-file` with other defaults (20 MB, 5 files, compressed).
    Local,
    /// The systemd journal, with a local cache for `orca logs`.
    Journald,
    /// A syslog server, with a local cache for `orca logs`.
    Syslog,
    /// A Fluentd server, with a local cache for `orca logs`.
    Fluentd,
    /// A server for the Graylog Extended Log Format, with a local cache for `orca logs`.
    Gelf,
    /// Logs are discarded.
    None,
}

/// The error returned for an invalid logging configuration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LogError {
    /// The driver is not supported.
    #[error("logging driver {0:?} is not supported: use json-file, local, journald, syslog, fluentd, gelf or none")]
    Driver(String),
    /// The driver does not support the option.
    #[error("unknown logging option {option:?} for driver {driver}")]
    Option { driver: &'static str, option: String },
    /// The option's value is invalid.
    #[error("logging option {option}={value}: {reason}")]
    Value { option: String, value: String, reason: String },
}

impl LogError {
    /// Creates a [`LogError::Value`].
    pub fn value(option: &str, value: &str, reason: impl Into<String>) -> Self {
        Self::Value { option: option.into(), value: value.into(), reason: reason.into() }
    }
}

impl LogDriver {
    /// Parses a driver name.
    ///
    /// # Errors
    /// Returns [`LogError::Driver`] if the driver is not supported.
    pub fn parse(name: &str) -> Result<Self, LogError> {
        Ok(match name {
            "json-file" => Self::JsonFile,
            "local" => Self::Local,
            "journald" => Self::Journald,
            "syslog" => Self::Syslog,
            "fluentd" => Self::Fluentd,
            "gelf" => Self::Gelf,
            "none" => Self::None,
            other => return Err(LogError::Driver(other.into())),
        })
    }

    /// Returns the driver's name, as used by `--log-driver`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::JsonFile => "json-file",
            Self::Local => "local",
            Self::Journald => "journald",
            Self::Syslog => "syslog",
            Self::Fluentd => "fluentd",
            Self::Gelf => "gelf",
            Self::None => "none",
        }
    }

    /// Returns whether the driver sends logs to an external service and keeps only a local cache for `orca logs`.
    pub const fn is_remote(self) -> bool {
        matches!(self, Self::Journald | Self::Syslog | Self::Fluentd | Self::Gelf)
    }
}

/// Parses a boolean as Go's `strconv.ParseBool` does.
pub fn parse_go_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}
