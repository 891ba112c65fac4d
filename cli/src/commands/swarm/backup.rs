//! `orca swarm backup`.

use std::io::Write;
use std::path::PathBuf;

use sys::fs::{AtomicFile, Durability};

use super::read_key;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;
use crate::platform::verify_backup;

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
        let summary = verify_backup(&args.file, &args.file, &key)?;
        return format::write(&summary.ok_or_else(|| Error::HostOnly("swarm backup --verify".into()))?);
    }
    check_overwrite(&args)?;
    let given =
        args.key_file.as_deref().map(|path| read_key::read(Some(path), "--key-file", KEY_PROMPT)).transpose()?;
    let is_new = given.is_none();
    let key = match given {
        Some(key) => key,
        None => api::aead::new_unlock_key().ok_or_else(|| Error::Local {
            action: "generate a backup key",
            reason: "the kernel provides no random bytes".into(),
        })?,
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
    let summary = verify_backup(file.staged_path(), &args.file, &key)?.unwrap_or_else(|| {
        format!("Wrote {0}. To verify it, run `orca swarm backup --verify {0}` on a server.\n", args.file.display())
    });
    // Another backup may have finished in the meantime.
    check_overwrite(&args)?;
    file.commit().map_err(failed)?;

    let text = match (args.quiet, is_new) {
        (true, true) => format!("{key}\n"),
        (true, false) => String::new(),
        (false, true) => format!(
            "{summary}\nThe backup is encrypted with this key, which is not stored anywhere. The backup cannot be read without it:\n\n    {key}\n\n"
        ),
        (false, false) => summary,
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
