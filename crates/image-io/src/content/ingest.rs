//! Stages a blob and computes its diff ID in a single streaming pass.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use oci::Digest;
use oci::manifest::Descriptor;

use super::{ContentStore, StagedBlob};
use crate::archive::{Compression, CountingReader, Decoder, LimitedReader, RatioLimited};
use crate::error::{Error, Result};
use crate::hashing::{HashingReader, drain};

/// A staged blob with its compression and the digest of its uncompressed content.
pub struct Ingested {
    pub blob: StagedBlob,
    pub compression: Compression,
    /// Digest and size of the uncompressed content, or the decompression error.
    pub diff: Diff,
}

impl Ingested {
    /// Wraps an uncompressed blob, whose digest is also its diff ID.
    pub fn uncompressed(blob: StagedBlob) -> Ingested {
        let diff = Ok((blob.digest, blob.size));
        Ingested { blob, compression: Compression::None, diff }
    }

    /// Returns the layer descriptor of the blob, for a locally created manifest.
    pub fn layer_descriptor(&self) -> Descriptor {
        Descriptor::new(self.compression.layer_media_type(), self.blob.digest, self.blob.size)
    }
}

/// The digest and size of a blob's uncompressed content, or the decompression error.
type Diff = Result<(Digest, u64), String>;

/// Writes `source` to the staging directory, and computes the digests of the blob and of its uncompressed content. Both
/// sizes are limited to `limit` bytes.
///
/// # Errors
/// Returns [`Error::LimitExceeded`] or [`Error::Io`]. A decompression failure is not an error here, because not all
/// blobs are layers.
pub fn ingest(store: &ContentStore, source: impl Read, limit: u64) -> Result<Ingested> {
    let (writer, compression, diff) = copy_and_hash(source, store.writer()?, limit)?;
    let blob = writer.finish()?;
    let diff = diff.unwrap_or(Ok((blob.digest, blob.size)));
    Ok(Ingested { blob, compression, diff })
}

/// Computes the uncompressed digest and size of the stored blob `descriptor` without writing it again. `source` must
/// verify the content.
///
/// # Errors
/// See [`ingest`].
pub fn compute_diff(source: impl Read, descriptor: &Descriptor, limit: u64) -> Result<Diff> {
    Ok(copy_and_hash(source, io::sink(), limit)?.2.unwrap_or(Ok((descriptor.digest, descriptor.size))))
}

/// Copies `source` to `into`. If the content is compressed, also returns its uncompressed digest and size. The caller
/// computes the digest of the raw bytes.
fn copy_and_hash<W: Write>(source: impl Read, into: W, limit: u64) -> Result<(W, Compression, Option<Diff>)> {
    let bounded = LimitedReader::new(source, limit, "bytes");
    let (counted, bytes_read) = CountingReader::new(bounded);
    let mut tee = Tee { from: counted, into };
    let (compression, head) = Compression::detect(&mut tee).map_err(|error| Error::io("read", "the archive", error))?;
    let diff = match compression {
        Compression::None => None,
        _ => Some(hash_uncompressed(compression, head, &mut tee, limit, bytes_read)?),
    };
    // Trailing bytes that the decoder did not read are still part of the blob.
    drain(&mut tee).map_err(|error| Error::io("store", "the archive's content", error))?;
    Ok((tee.into, compression, diff))
}

/// A reader that copies all bytes read to a writer.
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

fn hash_uncompressed(
    compression: Compression,
    head: Vec<u8>,
    tee: &mut impl Read,
    limit: u64,
    bytes_read: Arc<AtomicU64>,
) -> Result<Diff> {
    let decoder = Decoder::new(compression, io::Cursor::new(head).chain(tee))
        .map_err(|error| Error::io("read", "the archive", error))?;
    let decoder = LimitedReader::new(RatioLimited::new(decoder, bytes_read), limit, "uncompressed bytes");
    let mut hashing = HashingReader::new(decoder);
    match drain(&mut hashing).map_err(|error| Error::io("decompress", "the blob", error)) {
        Ok(()) => Ok(Ok(hashing.finish())),
        Err(limit @ Error::LimitExceeded { .. }) => Err(limit),
        Err(other) => Ok(Err(other.to_string())),
    }
}
