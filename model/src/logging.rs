//! Logging drivers and their options.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

mod syslog;

pub use syslog::{SyslogAddress, SyslogFormat, SyslogOptions, SyslogServer, SyslogTlsOptions, SyslogTransport};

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
    /// Logs are discarded.
    None,
}

/// The error returned for an invalid logging configuration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LogError {
    /// The driver is not supported.
    #[error("logging driver {0:?} is not supported: use json-file, local, journald, syslog or none")]
    Driver(String),
    /// The driver does not support the option.
    #[error("unknown logging option {option:?} for driver {driver}")]
    Option { driver: &'static str, option: String },
    /// The option's value is invalid.
    #[error("logging option {option}={value}: {reason}")]
    Value { option: String, value: String, reason: String },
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
            Self::None => "none",
        }
    }

    /// Returns whether the driver sends logs to an external service and keeps only a local cache for `orca logs`.
    pub const fn is_remote(self) -> bool {
        matches!(self, Self::Journald | Self::Syslog)
    }

    fn has_option(self, option: &str) -> bool {
        let is_file_option = ["max-size", "max-file", "compress"].contains(&option);
        let is_attr_option = ["labels", "labels-regex", "env", "env-regex", "tag"].contains(&option);
        let is_delivery_option = ["mode", "max-buffer-size"].contains(&option);
        let is_cache_option =
            ["cache-disabled", "cache-max-size", "cache-max-file", "cache-compress"].contains(&option);
        let is_syslog_option = option.starts_with("syslog-");
        match self {
            Self::Default => {
                is_file_option || is_attr_option || is_delivery_option || is_cache_option || is_syslog_option
            }
            Self::JsonFile => is_file_option || is_attr_option || is_delivery_option,
            Self::Local => is_file_option || is_delivery_option,
            Self::Journald => is_attr_option || is_delivery_option || is_cache_option,
            Self::Syslog => is_attr_option || is_delivery_option || is_cache_option || is_syslog_option,
            Self::None => false,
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
}

impl LogOptions {
    /// Parses and validates the options of a logging driver.
    ///
    /// # Errors
    /// Returns an error for the first option that is unknown, invalid or in conflict with another.
    pub fn parse(config: &LogConfig) -> Result<Self, LogError> {
        let options = Self::read(config)?;
        let set = |option: &str| config.options.get(option).map(|value| (option.to_owned(), value.clone()));
        let reject = |(option, value): (String, String), reason: &str| {
            Err(LogError::Value { option, value, reason: reason.into() })
        };
        if let (Some(size), None) = (set("max-buffer-size"), options.buffer) {
            return reject(size, "requires mode=non-blocking");
        }
        let rotates = options.file.is_some_and(|file| file.max_size > 0);
        if let (Some(files), false) = (set("max-file").filter(|(_, value)| value != "1"), rotates) {
            return reject(files, "requires max-size, because files are never rotated without it");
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
        Ok(options)
    }

    fn read(config: &LogConfig) -> Result<Self, LogError> {
        let driver = config.driver;
        let mut options = Self::defaults(driver);
        let mut file = options.file.unwrap_or(LOCAL_DEFAULTS);
        let mut write_files = options.file.is_some();
        let mut buffer = DEFAULT_BUFFER_SIZE;
        let mut non_blocking = false;
        for (option, value) in &config.options {
            if !driver.has_option(option) {
                return Err(LogError::Option { driver: driver.name(), option: option.clone() });
            }
            let reject =
                |reason: &str| LogError::Value { option: option.clone(), value: value.clone(), reason: reason.into() };
            let parse_bool = || parse_go_bool(value).ok_or_else(|| reject("expected true or false"));
            match option.as_str() {
                "max-size" | "cache-max-size" => {
                    file.max_size = parse_size(value).ok_or_else(|| reject("expected a size such as 10m"))?;
                }
                "max-file" | "cache-max-file" => {
                    let count = value.parse().ok().filter(|count| *count > 0);
                    file.max_files = count.ok_or_else(|| reject("expected a positive number"))?;
                }
                "compress" | "cache-compress" => file.compress = parse_bool()?,
                "cache-disabled" => write_files = !parse_bool()?,
                "mode" => {
                    non_blocking = match value.as_str() {
                        "blocking" => false,
                        "non-blocking" => true,
                        _ => return Err(reject("expected blocking or non-blocking")),
                    };
                }
                "max-buffer-size" => {
                    let bytes = parse_size(value).filter(|bytes| *bytes > 0);
                    buffer = bytes.ok_or_else(|| reject("expected a size such as 4m"))?;
                }
                "tag" => options.tag = Some(value.clone()),
                "labels" => options.labels = split_names(value),
                "labels-regex" => options.labels_regex = Some(value.clone()),
                "env" => options.env = split_names(value),
                "env-regex" => options.env_regex = Some(value.clone()),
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
            LogDriver::Local | LogDriver::Journald | LogDriver::Syslog => Some(LOCAL_DEFAULTS),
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
        }
    }
}

fn split_names(list: &str) -> Vec<String> {
    list.split(',').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect()
}

/// Parses a boolean as Go's `strconv.ParseBool` does.
pub(crate) fn parse_go_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a size into bytes. `-1` (unlimited) returns 0.
fn parse_size(text: &str) -> Option<u64> {
    if text == "-1" { Some(0) } else { crate::size::parse(text.trim()).ok() }
}

#[cfg(test)]
mod tests;
