//! Reads JSON files and prints results.

use std::fmt::Display;
use std::io::Write;
use std::path::Path;

use oci_spec::runtime::Capability;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{Error, Result};
use crate::log::Log;

/// Reads and parses a file.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<T> {
    parse(&std::fs::read(path).map_err(Error::io("read", path))?, path)
}

/// Parses the content of the file `path`.
pub fn parse<T: DeserializeOwned>(bytes: &[u8], path: &Path) -> Result<T> {
    serde_json::from_slice(bytes).map_err(Error::io("parse", path))
}

/// Reads a file for [`parse_config`].
pub fn read_config<T: DeserializeOwned>(path: &Path, log: Option<&Log>) -> Result<T> {
    parse_config(&std::fs::read(path).map_err(Error::io("read", path))?, path, log)
}

/// Parses the configuration of a container or a process. Unknown capabilities are dropped with a warning, as the
/// specification requires.
pub fn parse_config<T: DeserializeOwned>(bytes: &[u8], path: &Path, log: Option<&Log>) -> Result<T> {
    parse(bytes, path).or_else(|error| {
        let mut config: Value = parse(bytes, path)?;
        let pointer = if config.get("process").is_some() { "/process/capabilities" } else { "/capabilities" };
        let Some(Value::Object(sets)) = config.pointer_mut(pointer) else { return Err(error) };

        for names in sets.values_mut().filter_map(Value::as_array_mut) {
            names.retain(|name| {
                let is_known = serde_json::from_value::<Capability>(name.clone()).is_ok();
                if !is_known && let Some(log) = log {
                    log.warn(format_args!("ignoring the unknown capability {name}"));
                }
                is_known
            });
        }
        // Only the first error has a line number.
        serde_json::from_value(config).map_err(|_| error)
    })
}

/// Prints a line. Unlike `println!`, it does not panic if the reader is gone.
pub fn print(line: impl Display) -> Result<()> {
    std::io::stdout().write_all(format!("{line}\n").as_bytes()).map_err(Error::system("write to standard output"))
}
