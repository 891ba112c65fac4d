//! `orca swarm backup`.

use std::fs::File;
use std::io::{BufReader, Write};
use std::path::{Path, PathBuf};

use daemon::backup::{BackupSummary, new_key, verify};
use model::UnlockKey;
use sys::fs::{AtomicFile, Durability};

use super::read_key;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// The prompt for the key when `--key-file` is not given.
pub const KEY_PROMPT: &str = "Please enter backup key: ";

/// Arguments of `orca swarm backup`.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// Verify an existing backup and summarize its contents, without contacting the daemon
    #[arg(long)]
    verify: bool,
    /// Read the key (ORCAKEY-1-…) from a file, or - for stdin; by default, a key is generated for a new backup and
    /// printed
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Only print the generated key, or nothing if a key was provided
    #[arg(short, long, conflicts_with = "verify")]
    quiet: bool,
    /// Overwrite the file if it exists
    #[arg(short, long, conflicts_with = "verify")]
    force: bool,
    /// Path of the backup file
    file: PathBuf,
}

/// Writes an encrypted backup, or verifies an existing one with `--verify`.
pub async fn backup(host: &DaemonTarget, args: BackupArgs) -> Result<()> {
    if args.verify {
        let key = read_key::read(args.key_file.as_deref(), "--key-file", KEY_PROMPT)?;
        return format::write(&describe(&args.file, &read(&args.file, &key)?));
    }
    check_overwrite(&args)?;
    let given =
        args.key_file.as_deref().map(|path| read_key::read(Some(path), "--key-file", KEY_PROMPT)).transpose()?;
    let is_new = given.is_none();
    let key = match given {
        Some(key) => key,
        None => {
            new_key().map_err(|error| Error::Local { action: "generate a backup key", reason: error.to_string() })?
        }
    };
    let mut client = Client::connect(host).await?;
    let mut chunks = client::swarm::backup(&mut client, &key).await?;

    let failed = |source| Error::File { action: "write", path: args.file.clone(), source };
    let mut file = AtomicFile::create_concurrent(&args.file, 0o600, Durability::Synced).map_err(failed)?;
    while let Some(chunk) = chunks.message().await? {
        file.write_all(&chunk.data).map_err(failed)?;
    }
    // Sync now, so that little time passes between the overwrite check and the rename.
    file.as_file().sync_all().map_err(failed)?;

    // Verify that the backup can be read before moving it into place.
    let backup = read(file.staged_path(), &key)?;
    // Another backup may have finished in the meantime.
    check_overwrite(&args)?;
    file.commit().map_err(failed)?;

    let text = match (args.quiet, is_new) {
        (true, true) => format!("{key}\n"),
        (true, false) => String::new(),
        (false, true) => format!(
            "{}\nThe backup is encrypted with this key, which is not stored anywhere. The backup cannot be read without it:\n\n    {key}\n\n",
            describe(&args.file, &backup)
        ),
        (false, false) => describe(&args.file, &backup),
    };
    format::write(&text)
}

fn check_overwrite(args: &BackupArgs) -> Result<()> {
    if args.force || args.file.symlink_metadata().is_err() {
        return Ok(());
    }
    let reason = format!("{} already exists: choose another name, or use --force to overwrite it", args.file.display());
    Err(Error::Local { action: "write the backup", reason })
}

pub fn read(path: &Path, key: &UnlockKey) -> Result<BackupSummary> {
    let file = File::open(path).map_err(|source| Error::File { action: "open", path: path.into(), source })?;
    verify(BufReader::new(file), key)
        .map_err(|error| Error::Local { action: "read the backup", reason: format!("{}: {error}", path.display()) })
}

fn describe(path: &Path, backup: &BackupSummary) -> String {
    let BackupSummary { metadata, nodes, managers, services, tasks, networks, secrets, configs } = backup;
    let digest = hex::encode(metadata.digest);
    let lines = [
        ("Backup", path.display().to_string()),
        ("Cluster", metadata.cluster.to_string()),
        ("Created", metadata.created_at.to_rfc3339()),
        ("Release", metadata.release.clone()),
        ("State", format!("version {}, sha256:{digest}", metadata.version)),
        ("Nodes", format!("{nodes} ({managers} managers)")),
        ("Services", format!("{services} ({tasks} tasks)")),
        ("Networks", networks.to_string()),
        ("Secrets", secrets.to_string()),
        ("Configs", configs.to_string()),
    ];
    lines.into_iter().map(|(name, value)| format!("{:<10}{value}\n", format!("{name}:"))).collect()
}
