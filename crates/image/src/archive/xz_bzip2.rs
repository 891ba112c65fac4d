//! Decompresses xz and bzip2, which occur in user-supplied archives but not in image layers.

use std::io::{self, BufReader, Cursor, Read};

use bzip2::bufread::MultiBzDecoder;
use lzma_rust2::XzReader;

use super::ratio_limit::{CountingReader, RatioLimited};

/// Memory limit of the xz decoder, in KiB. `xz -9` needs 65 MiB.
const XZ_MEMORY_LIMIT_KIB: u32 = 80 << 10;

/// Decompresses `source` if it is xz or bzip2. Any other input is passed through unchanged.
pub fn decode_xz_or_bzip2<'s>(mut source: impl Read + 's) -> io::Result<Box<dyn Read + 's>> {
    let mut head = Vec::with_capacity(6);
    source.by_ref().take(6).read_to_end(&mut head)?;
    let kind = (head.starts_with(b"\xfd7zXZ\0"), head.starts_with(b"BZh"));
    let (source, bytes_read) = CountingReader::new(Cursor::new(head).chain(source));
    let source = BufReader::new(source);

    Ok(match kind {
        (true, _) => {
            Box::new(RatioLimited::new(XzReader::new_mem_limit(source, true, XZ_MEMORY_LIMIT_KIB), bytes_read))
        }
        (_, true) => Box::new(RatioLimited::new(MultiBzDecoder::new(source), bytes_read)),
        _ => Box::new(source),
    })
}
