//! Reads JSON files and prints results.

use std::fmt::Display;
use std::io::Write;
use std::path::Path;

use serde::de::DeserializeOwned;

use crate::error::{Error, Result};

/// Reads and parses a file.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<T> {
    parse(&std::fs::read(path).map_err(Error::io("read", path))?, path)
}

/// Parses the content of the file `path`.
pub fn parse<T: DeserializeOwned>(bytes: &[u8], path: &Path) -> Result<T> {
    serde_json::from_slice(bytes).map_err(Error::io("parse", path))
}

/// Prints a line. Unlike `println!`, it does not panic if the reader is gone.
pub fn print(line: impl Display) -> Result<()> {
    std::io::stdout().write_all(format!("{line}\n").as_bytes()).map_err(Error::system("write to standard output"))
}
