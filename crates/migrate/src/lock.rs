//! Gives the journal one writer. There are two files, so that a command waits only for the daemon.

use std::fs::{File, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use crate::error::{Error, Result};

const JOURNAL: &str = "migration.lock";
const COMMAND: &str = "migration.command.lock";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The right to act on the journal. It ends with the process.
pub struct Lock {
    _journal: File,
    _command: Option<File>,
}

impl Lock {
    /// Fails if another command runs. If the daemon has the lock, calls `on_wait` and waits.
    pub async fn for_command(root: &Path, on_wait: impl FnOnce()) -> Result<Self> {
        let Some(command) = try_lock(&root.join(COMMAND))? else {
            return Err(Error::Precondition("another migration is running; wait for it to end".into()));
        };

        let mut on_wait = Some(on_wait);
        loop {
            if let Some(journal) = try_lock(&root.join(JOURNAL))? {
                return Ok(Self { _journal: journal, _command: Some(command) });
            }
            if let Some(notify) = on_wait.take() {
                notify();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns `None` while a command has the lock.
    pub fn for_daemon(root: &Path) -> Result<Option<Self>> {
        Ok(try_lock(&root.join(JOURNAL))?.map(|journal| Self { _journal: journal, _command: None }))
    }
}

fn try_lock(path: &Path) -> Result<Option<File>> {
    let opened = File::options().append(true).create(true).mode(0o600).open(path);
    let file = opened.map_err(|error| Error::file("create", path, error))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(Error::file("lock", path, error)),
    }
}
