//! Streams tar archives between local files and the daemon, holding only a few chunks in memory.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use api::chunks::{Chunk, ChunkReader};
use image_io::tree::{ExtractOptions, ExtractStats, IdMap, OnConflict, Owner, extract, local};
use tokio::sync::mpsc;

use crate::error::{Error, Result};

/// The number of chunks that can be queued in a channel.
const QUEUE_CAPACITY: usize = 4;

/// Archives `path` on a separate thread, with `name` as the first component of each entry. Returns the archive's
/// chunks.
pub fn pack_local(path: &str, name: &str) -> mpsc::Receiver<Chunk> {
    let path = path.to_owned();
    let name = name.to_owned();
    spawn_packer(move |writer| local::pack(Path::new(&path), name.as_bytes(), writer).map(drop))
}

/// Archives each `(local path, name in the archive)` pair on a separate thread, and returns the archive's chunks.
/// Directories are added without their contents.
pub fn pack_files(files: Vec<(PathBuf, Vec<u8>)>) -> mpsc::Receiver<Chunk> {
    spawn_packer(move |writer| local::pack_each(&files, writer).map(drop))
}

fn spawn_packer(work: impl FnOnce(&mut dyn Write) -> image_io::Result<()> + Send + 'static) -> mpsc::Receiver<Chunk> {
    let (sender, receiver) = channel();
    std::thread::spawn(move || {
        let mut writer = api::chunks::writer(sender.clone(), Ok);
        if let Err(error) = work(&mut writer) {
            // Dropping the writer would send the buffered part of the incomplete archive.
            drop(writer.into_parts());
            // The receiver may already have been dropped.
            let _ = sender.blocking_send(Err(io::Error::other(error.to_string())));
        }
    });
    receiver
}

/// Extracts the archive received on `chunks` into `directory`, on a separate thread. The archive's only top-level entry
/// must be named `requested`, and is extracted as `name`.
pub async fn extract_local(
    chunks: mpsc::Receiver<Chunk>,
    directory: &str,
    (requested, name): (String, String),
    keep_owners: bool,
) -> Result<ExtractStats> {
    let directory = directory.to_owned();
    let options = ExtractOptions {
        owner: if keep_owners { Owner::Preserve(IdMap::default()) } else { Owner::Caller },
        on_conflict: OnConflict::Fail,
        keep_directories: false,
        rename: Some((requested.into_bytes(), name.into_bytes())),
    };

    let reader = ChunkReader::new(chunks);
    let work = move || extract(reader, &local::Directory::open(Path::new(&directory))?, b"", options);
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.map_err(|error| Error::Files(format!("the copy was interrupted: {error}")))?;
    done.map_err(|error| Error::Files(error.to_string()))
}

/// Creates a channel for the chunks that `extract_local` reads.
pub fn channel() -> (mpsc::Sender<Chunk>, mpsc::Receiver<Chunk>) {
    mpsc::channel(QUEUE_CAPACITY)
}
