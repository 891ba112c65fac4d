//! Detects gzip, zstd, xz and bzip2 from the magic bytes, and decompresses them. Source: moby's `DecompressStream`.

use std::io::{self, BufRead, BufReader, Read};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::GzDecoder;
use lzma_rust2::XzReader;
use oci::manifest::{MEDIA_LAYER, MEDIA_LAYER_GZIP, MEDIA_LAYER_ZSTD};

use super::{CountingReader, RatioLimited};

const INPUT_BUFFER: usize = 128 << 10;
/// Memory limit of the xz decoder, in KiB. `xz -9` needs 65 MiB.
const XZ_MEMORY_LIMIT_KIB: u32 = 80 << 10;

/// The compression format of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    None,
    Gzip,
    Zstd,
    Xz,
    Bzip2,
}

impl Compression {
    /// Detects the compression from the first bytes of `source`. Also returns the bytes that were consumed.
    pub fn detect(source: &mut impl Read) -> io::Result<(Compression, Vec<u8>)> {
        let mut head = Vec::new();
        source.by_ref().take(10).read_to_end(&mut head)?;
        let compression = match head.as_slice() {
            [0x1f, 0x8b, ..] => Compression::Gzip,
            // The second form is a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compression::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Compression::Xz,
            // A file name in a plain archive can start with "BZh" too, so a block or the end marker must follow.
            [b'B', b'Z', b'h', _, rest @ ..] if rest == b"1AY&SY" || rest == b"\x17rE8P\x90" => Compression::Bzip2,
            _ => Compression::None,
        };
        Ok((compression, head))
    }

    /// Returns the OCI media type of a layer with this compression. xz and bzip2 have none, and count as plain layers,
    /// which a push converts to gzip.
    pub(crate) fn layer_media_type(self) -> &'static str {
        match self {
            Compression::None | Compression::Xz | Compression::Bzip2 => MEDIA_LAYER,
            Compression::Gzip => MEDIA_LAYER_GZIP,
            Compression::Zstd => MEDIA_LAYER_ZSTD,
        }
    }
}

/// A reader that decompresses a stream.
pub struct Decoder<R: Read>(Format<BufReader<CountingReader<R>>>);

/// xz and bzip2 are slow and reach extreme ratios, so their ratio is limited for every caller.
enum Format<R: BufRead> {
    None(R),
    Gzip(Box<GzipMembers<R>>),
    Zstd(Box<zstd::stream::read::Decoder<'static, R>>),
    Xz(Box<RatioLimited<XzReader<R>>>),
    Bzip2(Box<RatioLimited<MultiBzDecoder<R>>>),
}

impl<R: Read> Decoder<R> {
    pub fn new(compression: Compression, source: R) -> io::Result<Decoder<R>> {
        let (source, bytes_read) = CountingReader::new(source);
        let source = BufReader::with_capacity(INPUT_BUFFER, source);

        Ok(Decoder(match compression {
            Compression::None => Format::None(source),
            Compression::Gzip => Format::Gzip(Box::new(GzipMembers(Some(GzDecoder::new(source))))),
            Compression::Zstd => Format::Zstd(Box::new(zstd::stream::read::Decoder::with_buffer(source)?)),
            Compression::Xz => {
                let decoder = XzReader::new_mem_limit(source, true, XZ_MEMORY_LIMIT_KIB);
                Format::Xz(Box::new(RatioLimited::new(decoder, bytes_read)))
            }
            Compression::Bzip2 => Format::Bzip2(Box::new(RatioLimited::new(MultiBzDecoder::new(source), bytes_read))),
        }))
    }

    /// Detects the compression of `source` and returns a decoder for it.
    pub fn detect(mut source: R) -> io::Result<Decoder<io::Chain<io::Cursor<Vec<u8>>, R>>> {
        let (compression, head) = Compression::detect(&mut source)?;
        Decoder::new(compression, io::Cursor::new(head).chain(source))
    }

    /// Returns whether the source is not compressed.
    pub fn is_plain(&self) -> bool {
        matches!(self.0, Format::None(_))
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // The decoders would take an empty read for the end of a member.
        if buffer.is_empty() {
            return Ok(0);
        }

        match &mut self.0 {
            Format::None(source) => source.read(buffer),
            Format::Gzip(decoder) => decoder.read(buffer),
            Format::Zstd(decoder) => decoder.read(buffer),
            Format::Xz(decoder) => decoder.read(buffer),
            Format::Bzip2(decoder) => decoder.read(buffer),
        }
    }
}

/// Reads all members of a gzip stream, and skips the zeros with which BSD tar pads its output.
struct GzipMembers<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for GzipMembers<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let count = member.read(buffer)?;
            if count > 0 {
                return Ok(count);
            }

            let rest = member.get_mut().fill_buf()?;
            if rest.is_empty() {
                break;
            }

            let zeros = rest.iter().take_while(|byte| **byte == 0).count();
            member.get_mut().consume(zeros);
            if zeros == 0 {
                self.0 = self.0.take().map(|member| GzDecoder::new(member.into_inner()));
            }
        }
        Ok(0)
    }
}
