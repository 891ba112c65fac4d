//! Taking a blob in while learning what it is as a layer: one pass, nothing held in memory.

use std::cell::Cell;
use std::io::{self, Read, Write};
use std::rc::Rc;

use super::{ContentStore, StagedBlob};
use crate::archive::{Compression, Counted, Decoder, Limited, Proportionate};
use crate::digest::{Digest, HashingReader, drain};
use crate::error::{Error, Result};
use crate::manifest::Descriptor;

/// A staged blob, and what it is when uncompressed.
pub(crate) struct Ingested {
    pub(crate) blob: StagedBlob,
    pub(crate) compression: Compression,
    /// Digest and size of the uncompressed content, or why it doesn't uncompress.
    pub(crate) diff: Diff,
}

impl Ingested {
    /// A blob that isn't compressed: its digest is its diff id.
    pub(crate) fn uncompressed(blob: StagedBlob) -> Ingested {
        let diff = Ok((blob.digest, blob.size));
        Ingested { blob, compression: Compression::None, diff }
    }

    /// The blob as a layer of a manifest made here.
    pub(crate) fn layer_descriptor(&self) -> Descriptor {
        Descriptor::new(self.compression.layer_media_type(), self.blob.digest, self.blob.size)
    }
}

/// What a blob is when uncompressed: digest and size, or why it doesn't uncompress.
type Diff = Result<(Digest, u64), String>;

/// Writes all of `source` into staging, computing the digests of the blob and of its uncompressed content, of which at
/// most `limit` bytes are taken.
///
/// # Errors
/// [`Error::LimitExceeded`], [`Error::Io`]. That the content doesn't uncompress is no error here: not all blobs are layers.
pub(crate) fn ingest(store: &ContentStore, source: impl Read, limit: u64) -> Result<Ingested> {
    let (writer, compression, diff) = pass(source, store.writer()?, limit)?;
    let blob = writer.finish()?;
    let diff = diff.unwrap_or(Ok((blob.digest, blob.size)));
    Ok(Ingested { blob, compression, diff })
}

/// The same of the blob `own`, which is there already and not written again; `source` verifies it.
///
/// # Errors
/// As [`ingest`].
pub(crate) fn measure(source: impl Read, own: &Descriptor, limit: u64) -> Result<Diff> {
    Ok(pass(source, io::sink(), limit)?.2.unwrap_or(Ok((own.digest, own.size))))
}

/// Copies all of `source`, whose digest is for others to compute; what it is when uncompressed, if it is compressed.
fn pass<W: Write>(source: impl Read, into: W, limit: u64) -> Result<(W, Compression, Option<Diff>)> {
    let bounded = Limited::new(source, limit, "bytes");
    let (counted, taken) = Counted::new(bounded);
    let mut tee = Tee { from: counted, into };
    let (compression, head) = Compression::detect(&mut tee).map_err(|error| Error::io("read", "the archive", error))?;
    let diff = match compression {
        Compression::None => None,
        _ => Some(uncompressed(compression, head, &mut tee, limit, taken)?),
    };
    // What the decoder left unread belongs to the blob all the same.
    drain(&mut tee).map_err(|error| Error::io("store", "the archive's content", error))?;
    Ok((tee.into, compression, diff))
}

/// Copies what is read through it.
struct Tee<R, W> {
    from: R,
    into: W,
}

impl<R: Read, W: Write> Read for Tee<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        self.into.write_all(&buffer[..count])?;
        Ok(count)
    }
}

fn uncompressed(
    compression: Compression,
    head: Vec<u8>,
    tee: &mut impl Read,
    limit: u64,
    taken: Rc<Cell<u64>>,
) -> Result<Diff> {
    let decoder = Decoder::new(compression, io::Cursor::new(head).chain(tee))
        .map_err(|error| Error::io("read", "the archive", error))?;
    let decoder = Limited::new(Proportionate::new(decoder, taken), limit, "uncompressed bytes");
    let mut hashing = HashingReader::new(decoder);
    match drain(&mut hashing).map_err(|error| Error::io("uncompress", "the blob", error)) {
        Ok(()) => Ok(Ok(hashing.finish())),
        Err(limit @ Error::LimitExceeded { .. }) => Err(limit),
        Err(other) => Ok(Err(other.to_string())),
    }
}
