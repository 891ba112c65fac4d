//! Saves a dump: one stream whose size is known only at its end.

use std::io;

use bytes::Bytes;
use image_io::archive::Kind;

use super::{Archiver, Content, Input, MAX_FILE_PIECES, snapshot};
use crate::error::Error;
use crate::job::{BackupDump, DUMP_FILE, ROOT, Saved};
use crate::link;
use crate::repository::tree::Node;
use crate::repository::{Files, Repository};

/// Makes a snapshot whose only file is the job's stream.
pub fn save(files: &Files, job: &BackupDump) -> Result<Saved, Error> {
    let mut input = Input { files, name: format!("{}/0", link::INPUT), unread: Bytes::new() };

    snapshot(&Repository::open(files, &job.password)?, None, &job.label, |archiver| {
        archiver.enter(Node::synthetic(ROOT, Kind::Directory, 0o700))?;
        let (content, size) = read_to_end(archiver, &mut input).map_err(|error| Error::io("save the dump", error))?;
        archiver.add_file(Node::synthetic(DUMP_FILE, Kind::File(size), 0o600), content).map(drop)
    })
}

/// Stores all chunks of `input`, and returns them with their total size.
fn read_to_end(archiver: &mut Archiver<'_>, input: &mut Input<'_>) -> io::Result<(Content, u64)> {
    let mut content = Content::default();
    let mut size = 0;
    while let Some(chunk) = archiver.chunker.next_chunk(input)? {
        if content.blobs.len() >= MAX_FILE_PIECES {
            return Err(io::Error::other(format!("it has more than {MAX_FILE_PIECES} chunks")));
        }

        size += chunk.len() as u64;
        archiver.files.advance(0, chunk.len() as u64);
        content.blobs.push(archiver.store(chunk)?);
    }
    Ok((content, size))
}
