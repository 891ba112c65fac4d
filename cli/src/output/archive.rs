//! Writes an archive that the daemon streams to a file or to standard output.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::Path;

use futures::{Stream, TryStreamExt};
use sys::fs::{AtomicFile, Durability};
use tokio::sync::mpsc;
use tonic::Status;

use super::terminal;
use crate::error::{Error, Result};
use crate::platform;

const QUEUED_CHUNKS: usize = 2;
const PIPE_BYTES: usize = 512 << 10;

/// Writes `chunks` to the file `output`, or to standard output if it is `None`. A regular file is written under a
/// temporary name and renamed when it is complete. The stream is not polled if the output is unusable.
pub async fn write(chunks: impl Stream<Item = Result<Vec<u8>, Status>>, output: Option<&Path>) -> Result<()> {
    let chunks = std::pin::pin!(chunks.err_into());
    let Some(path) = output else {
        if terminal::stdout_is_terminal() {
            return Err(Error::Unsupported {
                what: "writing a tar archive to a terminal".into(),
                instead: "use --output FILE, or redirect standard output".into(),
            });
        }
        return write_to_stdout(chunks).await;
    };
    // Write directly to named pipes, devices and symlinks such as /dev/stdout, which renaming would replace.
    if std::fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        return write_chunks(chunks, open(path).await, path).await;
    }

    // As in Docker, the mode is 0600, because an archive can contain credentials.
    let failed = |source| Error::File { action: "write", path: path.into(), source };
    let staged = AtomicFile::create_concurrent(path, 0o600, Durability::Synced).map_err(failed)?;
    write_chunks(chunks, staged.as_file().try_clone(), path).await?;
    staged.commit().map_err(failed)
}

/// Writes `chunks` to standard output, even if that is a terminal.
pub async fn write_to_stdout(chunks: impl Stream<Item = Result<Vec<u8>>> + Unpin) -> Result<()> {
    let file = io::stdout().as_fd().try_clone_to_owned().map(File::from);
    write_chunks(chunks, file, Path::new("standard output")).await
}

async fn open(path: &Path) -> io::Result<File> {
    let file = tokio::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path).await?;
    Ok(file.into_std().await)
}

/// Writes on another thread, which gets each chunk without a copy, while this one receives the next.
async fn write_chunks(
    mut chunks: impl Stream<Item = Result<Vec<u8>>> + Unpin,
    file: io::Result<File>,
    path: &Path,
) -> Result<()> {
    let failed = |source| Error::File { action: "write", path: path.into(), source };
    let mut file = file.map_err(failed)?;
    platform::grow_pipe(&file, PIPE_BYTES);

    let (sender, mut queue) = mpsc::channel::<Vec<u8>>(QUEUED_CHUNKS);
    let writer = tokio::task::spawn_blocking(move || {
        std::iter::from_fn(|| queue.blocking_recv()).try_for_each(|chunk| file.write_all(&chunk))
    });

    while let Some(chunk) = chunks.try_next().await? {
        if sender.send(chunk).await.is_err() {
            break;
        }
    }

    drop(sender);
    writer.await.unwrap_or_else(|error| Err(error.into())).map_err(failed)
}
