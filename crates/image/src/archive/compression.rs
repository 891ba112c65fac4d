//! Detects gzip (RFC 1952) and zstd (RFC 8878) from the magic bytes, and decompresses them.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::MultiGzDecoder;
use oci::manifest::{MEDIA_LAYER, MEDIA_LAYER_GZIP, MEDIA_LAYER_ZSTD};

const INPUT_BUFFER: usize = 128 << 10;

/// The compression format of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Gzip,
    Zstd,
}

impl Compression {
    /// Detects the compression from the first four bytes of `source`. Also returns the bytes that were consumed.
    pub(crate) fn detect(source: &mut impl Read) -> io::Result<(Compression, Vec<u8>)> {
        let mut head = Vec::with_capacity(4);
        source.by_ref().take(4).read_to_end(&mut head)?;
        let compression = match head.as_slice() {
            [0x1f, 0x8b, ..] => Compression::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd] => Compression::Zstd,
            _ => Compression::None,
        };
        Ok((compression, head))
    }

    /// Returns the OCI media type of a layer with this compression.
    pub(crate) fn layer_media_type(self) -> &'static str {
        match self {
            Compression::None => MEDIA_LAYER,
            Compression::Gzip => MEDIA_LAYER_GZIP,
            Compression::Zstd => MEDIA_LAYER_ZSTD,
        }
    }
}

/// A reader that decompresses a stream.
pub enum Decoder<R: Read> {
    None(BufReader<R>),
    Gzip(Box<MultiGzDecoder<BufReader<R>>>),
    Zstd(Box<zstd::stream::read::Decoder<'static, BufReader<R>>>),
}

impl<R: Read> Decoder<R> {
    pub(crate) fn new(compression: Compression, source: R) -> io::Result<Decoder<R>> {
        let source = BufReader::with_capacity(INPUT_BUFFER, source);
        Ok(match compression {
            Compression::None => Decoder::None(source),
            Compression::Gzip => Decoder::Gzip(Box::new(MultiGzDecoder::new(source))),
            Compression::Zstd => Decoder::Zstd(Box::new(zstd::stream::read::Decoder::with_buffer(source)?)),
        })
    }

    /// Detects the compression of `source` and returns a decoder for it.
    pub fn detect(mut source: R) -> io::Result<Decoder<io::Chain<io::Cursor<Vec<u8>>, R>>> {
        let (compression, head) = Compression::detect(&mut source)?;
        Decoder::new(compression, io::Cursor::new(head).chain(source))
    }

    /// Reads the rest of the compressed source, so that an underlying verifying reader reaches EOF and checks its
    /// digest.
    pub(crate) fn drain(self) -> io::Result<()> {
        let mut rest = match self {
            Decoder::None(source) => source,
            Decoder::Gzip(decoder) => decoder.into_inner(),
            Decoder::Zstd(decoder) => decoder.finish(),
        };

        loop {
            let count = rest.fill_buf()?.len();
            if count == 0 {
                return Ok(());
            }
            rest.consume(count);
        }
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Decoder::None(source) => source.read(buffer),
            Decoder::Gzip(decoder) => decoder.read(buffer),
            Decoder::Zstd(decoder) => decoder.read(buffer),
        }
    }
}
