//! Writes an archive that the daemon streams to a file or to standard output.

use std::path::Path;

use futures::{Stream, TryStreamExt};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tonic::Status;

use super::terminal;
use crate::error::{Error, Result};

/// Writes `chunks` to the file `output`, or to standard output if it is `None`. A regular file is written under a
/// temporary name and renamed when it is complete. The stream is not polled if the output is unusable.
pub async fn write(chunks: impl Stream<Item = Result<Vec<u8>, Status>>, output: Option<&Path>) -> Result<()> {
    let chunks = std::pin::pin!(chunks);
    let Some(path) = output else {
        if terminal::stdout_is_terminal() {
            return Err(Error::Unsupported {
                what: "writing a tar archive to a terminal".into(),
                instead: "use --output FILE, or redirect standard output".into(),
            });
        }
        return write_chunks(chunks, &mut tokio::io::stdout(), Path::new("standard output")).await;
    };
    // Write directly to named pipes and devices, without a temporary file.
    if std::fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        let mut file = open(path).await?;
        return write_chunks(chunks, &mut file, path).await;
    }
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.part", std::process::id()));
    let staged = path.with_file_name(name);
    let mut file = open(&staged).await?;
    let done = write_chunks(chunks, &mut file, path).await;
    // The file may replace an earlier backup.
    let synced = file.sync_all().await;
    let placed = done.and_then(|()| {
        synced.and_then(|()| std::fs::rename(&staged, path)).map_err(|source| Error::File {
            action: "write",
            path: path.into(),
            source,
        })
    });
    if placed.is_err() {
        let _ = std::fs::remove_file(&staged);
    }
    placed
}

async fn open(path: &Path) -> Result<tokio::fs::File> {
    let file = tokio::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path).await;
    file.map_err(|source| Error::File { action: "write", path: path.into(), source })
}

async fn write_chunks(
    mut chunks: impl Stream<Item = Result<Vec<u8>, Status>> + Unpin,
    out: &mut (impl AsyncWrite + Unpin),
    path: &Path,
) -> Result<()> {
    let failed = |source| Error::File { action: "write", path: path.into(), source };
    while let Some(chunk) = chunks.try_next().await? {
        out.write_all(&chunk).await.map_err(failed)?;
    }
    out.flush().await.map_err(failed)
}
