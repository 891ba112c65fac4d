//! Streams tar archives between local files and the daemon, holding only a few chunks in memory.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use image::fs_archive::{
    ExtractOptions, ExtractStats, IdMap, OnConflict, Owner, ResolveMode, Root, extract, pack, pack_each,
};
use tokio::sync::mpsc;

use super::paths;
use crate::error::{Error, Result};

/// The maximum size of a chunk, in bytes.
const CHUNK_BYTES: usize = 256 * 1024;

/// The number of chunks that can be queued in a channel.
const QUEUE_CAPACITY: usize = 4;

/// Archives `path` on a separate thread, with `name` as the first component of each entry. Returns the archive's
/// chunks.
pub fn pack_local(path: &str, name: &str) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let path = path.to_owned();
    let name = name.to_owned();
    spawn_packer(move |writer| {
        // Symlinks in the parent path, which the user specified, are followed. Symlinks below it are not.
        let (parent, last) = paths::split(&path);
        let inside = if path.ends_with('/') { format!("{last}/") } else { last };
        let inside = if inside == "/" { ".".into() } else { inside };
        pack(&Root::open(Path::new(&parent))?, inside.as_bytes(), name.as_bytes(), &IdMap::default(), writer)?;
        Ok(())
    })
}

/// Archives each `(local path, name in the archive)` pair on a separate thread, and returns the archive's chunks.
/// Directories are added without their contents.
pub fn pack_files(files: Vec<(PathBuf, Vec<u8>)>) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    spawn_packer(move |writer| {
        let entries = files.iter().map(|(path, name)| (path.as_os_str().as_encoded_bytes(), name.as_slice()));
        pack_each(&Root::open(Path::new("/"))?, entries, &IdMap::default(), writer)?;
        Ok(())
    })
}

fn spawn_packer(
    work: impl FnOnce(ChunkWriter) -> image::Result<()> + Send + 'static,
) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
    std::thread::spawn(move || {
        let writer = ChunkWriter { sender: sender.clone(), chunk: Vec::with_capacity(CHUNK_BYTES) };
        if let Err(error) = work(writer) {
            // The receiver may already have been dropped.
            let _ = sender.blocking_send(Err(io::Error::other(error.to_string())));
        }
    });
    receiver
}

/// Extracts the archive received on `chunks` into `directory`, on a separate thread. The archive's only top-level entry
/// must be named `requested`, and is extracted as `name`.
pub async fn extract_local(
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    directory: &str,
    (requested, name): (String, String),
    keep_owners: bool,
) -> Result<ExtractStats> {
    let directory = directory.to_owned();
    let options = ExtractOptions {
        owner: if keep_owners { Owner::Preserve(IdMap::default()) } else { Owner::Caller },
        on_conflict: OnConflict::Fail,
        keep_directories: false,
        resolve_mode: ResolveMode::NoSymlinks,
        rename: Some((requested.into_bytes(), name.into_bytes())),
    };

    let reader = ChunkReader { chunks, current: Vec::new(), position: 0 };
    let work = move || extract(reader, &Root::open(Path::new(&directory))?, b"", options);
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.map_err(|error| Error::Files(format!("the copy was interrupted: {error}")))?;
    done.map_err(|error| Error::Files(error.to_string()))
}

/// A chunk of an archive, or the error that ended the stream.
type Chunk = io::Result<Vec<u8>>;

/// Creates a channel for the chunks that `extract_local` reads.
pub fn channel() -> (mpsc::Sender<Chunk>, mpsc::Receiver<Chunk>) {
    mpsc::channel(QUEUE_CAPACITY)
}

struct ChunkWriter {
    sender: mpsc::Sender<io::Result<Vec<u8>>>,
    chunk: Vec<u8>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        if self.chunk.len() == CHUNK_BYTES {
            self.flush()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::replace(&mut self.chunk, Vec::with_capacity(CHUNK_BYTES));
        self.sender.blocking_send(Ok(chunk)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

struct ChunkReader {
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    current: Vec<u8>,
    position: usize,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // An empty chunk does not mean end of file.
        while self.position == self.current.len() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.current = chunk?;
            self.position = 0;
        }
        let count = (self.current.len() - self.position).min(buffer.len());
        buffer[..count].copy_from_slice(&self.current[self.position..self.position + count]);
        self.position += count;
        Ok(count)
    }
}
