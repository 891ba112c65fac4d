//! Streams tar archives between local files and the daemon, holding only a few chunks in memory.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use image::tree::{Conflicts, ExtractOptions, Extracted, IdMap, Owner, Root, Within, extract, pack, pack_each};
use tokio::sync::mpsc;

use crate::error::{Error, Result};

/// The maximum size of a chunk, in bytes.
const CHUNK: usize = 256 * 1024;
/// The number of chunks that can be queued in a channel.
const AHEAD: usize = 4;

/// Archives `path` on a separate thread, with `name` as the first component of each entry. Returns the archive's
/// chunks.
pub fn pack_local(path: &str, name: &str) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (path, name) = (path.to_owned(), name.to_owned());
    packed(move |writer| {
        // Symlinks in the parent path, which the user specified, are followed. Symlinks below it are not.
        let (parent, last) = super::paths::split(&path);
        let inside = if path.ends_with('/') { format!("{last}/") } else { last };
        let inside = if inside == "/" { ".".into() } else { inside };
        pack(&Root::open(Path::new(&parent))?, inside.as_bytes(), name.as_bytes(), &IdMap::default(), writer)?;
        Ok(())
    })
}

/// Archives the given files, symlinks and directories, each under its paired name. The contents of directories are not
/// included.
pub fn pack_files(files: Vec<(PathBuf, Vec<u8>)>) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    packed(move |writer| {
        let entries = files.iter().map(|(path, name)| (path.as_os_str().as_encoded_bytes(), name.as_slice()));
        pack_each(&Root::open(Path::new("/"))?, entries, &IdMap::default(), writer)?;
        Ok(())
    })
}

fn packed(work: impl FnOnce(Sender) -> image::Result<()> + Send + 'static) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, receiver) = mpsc::channel(AHEAD);
    std::thread::spawn(move || {
        let writer = Sender { sender: sender.clone(), chunk: Vec::with_capacity(CHUNK) };
        if let Err(error) = work(writer) {
            // The receiver may already have been dropped.
            let _ = sender.blocking_send(Err(io::Error::other(error.to_string())));
        }
    });
    receiver
}

/// Extracts the archive received on `chunks` into `directory`, on a separate thread. The archive may contain only
/// `requested`, which is written as `name`.
pub async fn extract_local(
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    directory: &str,
    (requested, name): (String, String),
    keep_owners: bool,
) -> Result<Extracted> {
    let directory = directory.to_owned();
    let options = ExtractOptions {
        owner: if keep_owners { Owner::Kept(IdMap::default()) } else { Owner::Caller },
        conflicts: Conflicts::Refused,
        keep_directories: false,
        within: Within::Directory,
        rename: Some((requested.into_bytes(), name.into_bytes())),
    };
    let reader = Receiver { chunks, current: Vec::new(), taken: 0 };
    let work = move || extract(reader, &Root::open(Path::new(&directory))?, b"", options);
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.map_err(|error| Error::Files(format!("the copy was interrupted: {error}")))?;
    done.map_err(|error| Error::Files(error.to_string()))
}

/// A chunk of an archive, or the error that ended the stream.
type Chunk = io::Result<Vec<u8>>;

/// Creates a channel for the chunks that `extract_local` reads.
pub fn channel() -> (mpsc::Sender<Chunk>, mpsc::Receiver<Chunk>) {
    mpsc::channel(AHEAD)
}

struct Sender {
    sender: mpsc::Sender<io::Result<Vec<u8>>>,
    chunk: Vec<u8>,
}

impl Write for Sender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(CHUNK - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        if self.chunk.len() == CHUNK {
            self.flush()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::replace(&mut self.chunk, Vec::with_capacity(CHUNK));
        self.sender.blocking_send(Ok(chunk)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

struct Receiver {
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    current: Vec<u8>,
    taken: usize,
}

impl Read for Receiver {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // An empty chunk does not mean end of file.
        while self.taken == self.current.len() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.current = chunk?;
            self.taken = 0;
        }
        let count = (self.current.len() - self.taken).min(buffer.len());
        buffer[..count].copy_from_slice(&self.current[self.taken..self.taken + count]);
        self.taken += count;
        Ok(count)
    }
}
