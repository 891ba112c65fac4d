//! Logging drivers and their options.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::parse_go_bool;

mod fluentd;
mod gelf;
mod server;
mod syslog;

pub use fluentd::{FluentdDelivery, FluentdOptions};
pub use gelf::{GelfCompression, GelfDelivery, GelfOptions};
pub use server::{LogAddress, LogServer, LogTransport};
pub use syslog::{SyslogFormat, SyslogOptions, SyslogTlsOptions};

/// Docker's defaults for the `local` driver, also used for the local cache of a remote driver.
const LOCAL_DEFAULTS: FileOptions = FileOptions { max_size: 20 << 20, max_files: 5, compress: true };
/// Docker's default `max-buffer-size`, in bytes.
const DEFAULT_BUFFER_SIZE: u64 = 1 << 20;

/// The logging configuration of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogConfig {
    pub driver: LogDriver,
    /// The driver's options. [`LogOptions`] is their parsed form.
    pub options: BTreeMap<String, String>,
}

/// A supported logging driver.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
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

    fn has_option(self, option: &str) -> bool {
        let is_for = |driver: Self| self == driver || self == Self::Default;
        match option {
            "mode" | "max-buffer-size" | "cache-disabled" | "cache-max-size" | "cache-max-file" | "cache-compress" => {
                true
            }
            "max-size" | "max-file" | "compress" => !self.is_remote(),
            "labels" | "labels-regex" | "env" | "env-regex" | "tag" => self != Self::Local,
            _ => [Self::Syslog, Self::Fluentd, Self::Gelf]
                .into_iter()
                .any(|driver| is_for(driver) && option.split_once('-').is_some_and(|(name, _)| name == driver.name())),
        }
    }
}

impl LogConfig {
    /// Fills in the node's default logging settings. The node's driver is used if no driver is set. The node's options
    /// are added only if both use the same driver.
    #[must_use]
    pub fn with_defaults(mut self, node: &Self) -> Self {
        if self.driver == LogDriver::Default {
            self.driver = if node.driver == LogDriver::Default { LogDriver::JsonFile } else { node.driver };
        }
        if self.driver == node.driver {
            for (option, value) in &node.options {
                self.options.entry(option.clone()).or_insert_with(|| value.clone());
            }
        }
        self
    }

    /// Validates each option on its own. [`LogOptions::parse`] checks combinations of options, which depend on the
    /// node's defaults.
    ///
    /// # Errors
    /// Returns an error for the first unknown option or invalid value.
    pub fn check(&self) -> Result<(), LogError> {
        LogOptions::read(self).map(|_| ())
    }
}

/// The rotation settings of log files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileOptions {
    /// The size in bytes at which a file is rotated. 0 disables rotation.
    pub max_size: u64,
    /// The number of files to keep, including the current one.
    pub max_files: u32,
    /// Whether rotated files are compressed.
    pub compress: bool,
}

/// The parsed options of a logging driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOptions {
    /// The settings of the log files on the node. `None` if no files are written.
    pub file: Option<FileOptions>,
    /// The buffer size in bytes for `mode=non-blocking`. Lines are dropped when the buffer is full. `None` means
    /// blocking mode, in which the container's writes block for a limited time instead.
    pub buffer: Option<u64>,
    /// The template for the log tag.
    pub tag: Option<String>,
    /// The names of the labels to add to each line.
    pub labels: Vec<String>,
    /// A regular expression that selects additional labels by name.
    pub labels_regex: Option<String>,
    /// The names of the environment variables to add to each line.
    pub env: Vec<String>,
    /// A regular expression that selects additional environment variables by name.
    pub env_regex: Option<String>,
    /// The options of the `syslog` driver.
    pub syslog: SyslogOptions,
    /// The options of the `fluentd` driver.
    pub fluentd: FluentdOptions,
    /// The options of the `gelf` driver.
    pub gelf: GelfOptions,
}

impl LogOptions {
    /// Parses and validates the options of a logging driver.
    ///
    /// # Errors
    /// Returns an error for the first option that is unknown, invalid or in conflict with another.
    pub fn parse(config: &LogConfig) -> Result<Self, LogError> {
        let mut options = Self::read(config)?;
        let set = |option: &str| config.options.get(option).map(|value| (option.to_owned(), value.clone()));
        let reject = |(option, value): (String, String), reason: &str| {
            Err(LogError::Value { option, value, reason: reason.into() })
        };
        if let (Some(size), None) = (set("max-buffer-size"), options.buffer) {
            return reject(size, "requires mode=non-blocking");
        }

        let keeps_rotated = options.file.is_some_and(|file| file.max_size > 0 && file.max_files > 1);
        if let (Some(compress), false) =
            (set("compress").filter(|(_, value)| parse_go_bool(value) == Some(true)), keeps_rotated)
        {
            return reject(compress, "requires max-size, and a max-file of at least 2");
        }

        if let Some((option, reason)) = options.syslog.find_conflict() {
            return reject(set(option).unwrap_or_default(), reason);
        }
        if config.driver == LogDriver::Gelf {
            options.gelf.check(&config.options)?;
        }

        // Docker never rotates these files. The default comes last, so that the checks above match Docker's.
        let is_json = matches!(config.driver, LogDriver::JsonFile | LogDriver::Default);
        if let Some(file) = options.file.as_mut().filter(|_| is_json && set("max-size").is_none()) {
            file.max_size = LOCAL_DEFAULTS.max_size;
            if set("max-file").is_none() {
                file.max_files = LOCAL_DEFAULTS.max_files;
            }
        }
        Ok(options)
    }

    fn read(config: &LogConfig) -> Result<Self, LogError> {
        let driver = config.driver;
        let mut options = Self::defaults(driver);
        // dockerd ignores every option of this driver.
        if driver == LogDriver::None {
            return Ok(options);
        }

        let mut file = options.file.unwrap_or(LOCAL_DEFAULTS);
        let mut write_files = options.file.is_some();
        let mut buffer = DEFAULT_BUFFER_SIZE;
        let mut non_blocking = false;
        for (option, value) in &config.options {
            if !driver.has_option(option) {
                return Err(LogError::Option { driver: driver.name(), option: option.clone() });
            }

            let reject = |reason: &str| LogError::value(option, value, reason);
            let parse_bool = || parse_go_bool(value).ok_or_else(|| reject("expected true or false"));
            let non_empty = || Some(value.clone()).filter(|value| !value.is_empty());
            match option.as_str() {
                // Docker accepts the cache options with every driver.
                _ if option.starts_with("cache-") && matches!(driver, LogDriver::JsonFile | LogDriver::Local) => {}
                "max-size" | "cache-max-size" => {
                    let reason = "expected a size such as 10m: it must be a positive number, or -1 for unlimited";
                    file.max_size = parse_size(value).ok_or_else(|| reject(reason))?;
                }
                "max-file" | "cache-max-file" => {
                    let count = value.parse().ok().filter(|count| *count > 0);
                    file.max_files = count.ok_or_else(|| reject("expected a positive number"))?;
                }
                "compress" | "cache-compress" => file.compress = parse_bool()?,
                "cache-disabled" => write_files = !parse_bool()?,
                "mode" => {
                    non_blocking = match value.as_str() {
                        "" | "blocking" => false,
                        "non-blocking" => true,
                        _ => return Err(reject("expected blocking or non-blocking")),
                    };
                }
                "max-buffer-size" => {
                    let bytes = parse_size(value).filter(|bytes| *bytes > 0);
                    buffer = bytes.ok_or_else(|| reject("expected a size such as 4m"))?;
                }
                "tag" => options.tag = non_empty(),
                "labels" => options.labels = split_names(value),
                "labels-regex" => options.labels_regex = non_empty(),
                "env" => options.env = split_names(value),
                "env-regex" => options.env_regex = non_empty(),
                _ if option.starts_with("fluentd-") => options.fluentd.set(option, value)?,
                _ if option.starts_with("gelf-") => options.gelf.set(option, value)?,
                _ => options.syslog.set(option, value)?,
            }
        }

        options.file = write_files.then_some(file);
        options.buffer = non_blocking.then_some(buffer);
        Ok(options)
    }

    fn defaults(driver: LogDriver) -> Self {
        let file = match driver {
            LogDriver::Default | LogDriver::JsonFile => {
                Some(FileOptions { max_size: 0, max_files: 1, compress: false })
            }
            LogDriver::Local | LogDriver::Journald | LogDriver::Syslog | LogDriver::Fluentd | LogDriver::Gelf => {
                Some(LOCAL_DEFAULTS)
            }
            LogDriver::None => None,
        };

        Self {
            file,
            buffer: None,
            tag: None,
            labels: Vec::new(),
            labels_regex: None,
            env: Vec::new(),
            env_regex: None,
            syslog: SyslogOptions::default(),
            fluentd: FluentdOptions::default(),
            gelf: GelfOptions::default(),
        }
    }
}

fn split_names(list: &str) -> Vec<String> {
    list.split(',').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect()
}

/// Parses a positive size into bytes. `-1` (unlimited) returns 0.
fn parse_size(text: &str) -> Option<u64> {
    if text == "-1" { Some(0) } else { crate::size::parse(text.trim()).ok().filter(|bytes| *bytes > 0) }
}

#[cfg(test)]
mod tests;
