//! The `orca secret create` and `orca config create` commands.

use std::path::{Path, PathBuf};

use client::secrets::{Kind, create_config, create_secret};
use compose::sops;
use model::input::FILE_MAX;
use model::{ConfigSpec, SecretData, SecretSpec};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::{format, options};

/// Arguments of `orca secret create` and `orca config create`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Set a label
    #[arg(short, long, value_name = "KEY[=VALUE]", value_parser = flags::label)]
    label: Vec<String>,
    /// Expand the data as a template for each task, using this driver: golang
    #[arg(long, value_name = "DRIVER", value_parser = ["golang"])]
    template_driver: Option<String>,
    /// Read the data from this environment variable instead of a file
    #[arg(long, value_name = "VARIABLE", conflicts_with = "file")]
    environment: Option<String>,
    /// Name of the secret or config
    name: String,
    /// File to read the data from, or - for STDIN
    #[arg(value_name = "FILE|-", required_unless_present = "environment")]
    file: Option<PathBuf>,
}

/// Creates a secret or config and prints its ID.
pub async fn create(host: &DaemonTarget, kind: Kind, args: Args) -> Result<()> {
    let limit = match kind {
        Kind::Secret => SecretSpec::MAX_SIZE,
        Kind::Config => ConfigSpec::MAX_SIZE,
    };
    let data = match (&args.environment, &args.file) {
        (Some(variable), _) => read_env_var(variable)?,
        (None, Some(file)) => {
            let mut data = decrypt(kind, file, read(file, FILE_MAX as usize)?)?;
            // The limit applies to the plain text, which is smaller than an encrypted file.
            data.truncate(limit + 1);
            data
        }
        (None, None) => Vec::new(),
    };

    let name = args.name;
    let labels = flags::labels(&args.label);
    let template = args.template_driver.is_some();
    let mut client = Client::connect_or_start(host).await?;
    let id = match kind {
        Kind::Secret => {
            let spec = SecretSpec { name, labels, stack: None, data: SecretData::new(data), template };
            create_secret(&mut client, spec).await?
        }
        Kind::Config => create_config(&mut client, ConfigSpec { name, labels, stack: None, data, template }).await?,
    };
    format::write(&format!("{id}\n"))
}

fn read_env_var(variable: &str) -> Result<Vec<u8>> {
    use std::os::unix::ffi::OsStringExt;
    let value = std::env::var_os(variable).ok_or_else(|| Error::Flag {
        flag: "--environment",
        value: variable.to_owned(),
        reason: "the environment variable is not set".into(),
    })?;
    Ok(value.into_vec())
}

fn decrypt(kind: Kind, file: &Path, data: Vec<u8>) -> Result<Vec<u8>> {
    if matches!(kind, Kind::Secret) {
        return Ok(sops::decrypt(file, data)?);
    }

    if sops::is_encrypted(&data) {
        options::warn(
            "the file stays encrypted, because nodes write configs to disk; use `orca secret create NAME FILE`",
        );
    }
    Ok(data)
}

/// Reads `file`, or standard input for `-`. Fails if it has more than `limit` bytes.
pub fn read(file: &Path, limit: usize) -> Result<Vec<u8>> {
    let read = if file == Path::new("-") {
        model::input::read(std::io::stdin().lock(), limit as u64)
    } else {
        std::fs::File::open(file).and_then(|opened| model::input::read(opened, limit as u64))
    };
    read.map_err(|source| Error::File { action: "read", path: file.into(), source })
}
