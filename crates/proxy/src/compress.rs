//! Compresses text responses with zstd or gzip.

use std::error::Error;
use std::io::{self, Write};
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, StatusCode, header, response};
use hyper::body::{Body, Bytes, Frame, Incoming};

use crate::headers::{elements, has_token};
use crate::memory::Allowance;
use crate::state::Client;

/// A smaller body fits into one packet anyway.
const BODY_BYTES_MIN: u64 = 1024;
const GZIP_LEVEL: u32 = 4;
const ZSTD_LEVEL: i32 = 3;
/// A window of 128 KiB, instead of the level's 2 MiB.
const ZSTD_WINDOW_LOG: u32 = 17;
/// The compressible media types that are not `text/*`, JSON or XML.
const OTHER_TYPES: [&str; 7] = [
    "application/javascript",
    "application/wasm",
    "application/x-javascript",
    "application/x-ndjson",
    "application/yaml",
    "font/otf",
    "font/ttf",
];

/// A failure of the task's body or of the encoder.
pub type BodyError = Box<dyn Error + Send + Sync>;

#[derive(Clone, Copy)]
enum Coding {
    Gzip,
    Zstd,
}

/// What a request says about the compression of its response.
#[derive(Clone, Copy)]
pub struct Preference {
    coding: Option<Coding>,
    /// Whether the client revalidates a copy with a weak ETag, such as a compressed one.
    has_weak_copy: bool,
}

impl Preference {
    /// Reads the fields of a request.
    pub fn new(fields: &HeaderMap) -> Self {
        let gzip = weight(fields, "gzip").or_else(|| weight(fields, "*")).unwrap_or(0.0);
        let zstd = weight(fields, "zstd").unwrap_or(0.0);
        let best = if zstd >= gzip { Coding::Zstd } else { Coding::Gzip };
        let is_wanted = zstd.max(gzip) > 0.0 && !has_token(fields, header::CACHE_CONTROL, "no-transform");

        Self {
            coding: is_wanted.then_some(best),
            has_weak_copy: elements(fields, header::IF_NONE_MATCH, b',').any(|tag| tag.starts_with(b"W/")),
        }
    }

    /// Adapts the header of a task's response, and returns an encoder if its body is to be compressed.
    pub fn negotiate(self, head: &mut response::Parts, body: &Incoming, client: &Client) -> Option<Encoder> {
        let fields = &mut head.headers;
        let is_unmodified = head.status == StatusCode::NOT_MODIFIED;
        if !is_unmodified && !is_compressible(fields) {
            return None;
        }

        // Caches also need this on the responses that stay uncompressed.
        if !has_token(fields, header::VARY, "accept-encoding") && !has_token(fields, header::VARY, "*") {
            fields.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        if is_unmodified && self.has_weak_copy {
            weaken_etag(fields);
        }

        let is_small = body.is_end_stream() || body.size_hint().exact().is_some_and(|bytes| bytes < BODY_BYTES_MIN);
        if is_small
            || matches!(head.status, StatusCode::NO_CONTENT | StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED)
        {
            return None;
        }

        let coding = self.coding?;
        let encoder = Encoder::new(coding, client)?;
        describe_encoded(fields, coding);
        Some(encoder)
    }
}

/// Returns the weight that `Accept-Encoding` gives to `coding` (RFC 9110, section 12.5.3). An invalid one counts as 0.
fn weight(fields: &HeaderMap, coding: &str) -> Option<f32> {
    let items = elements(fields, header::ACCEPT_ENCODING, b',').filter_map(|item| str::from_utf8(item).ok());
    let mut items = items.map(|item| item.split_once(';').unwrap_or((item, "q=1")));
    let (_, parameter) = items.find(|(name, _)| name.trim().eq_ignore_ascii_case(coding))?;

    let number = parameter.split_once('=').and_then(|(_, number)| number.parse::<f32>().ok());
    Some(number.filter(|number| number.is_finite()).unwrap_or(0.0))
}

fn is_compressible(fields: &HeaderMap) -> bool {
    if fields.contains_key(header::CONTENT_ENCODING) || has_token(fields, header::CACHE_CONTROL, "no-transform") {
        return false;
    }

    let media_type = elements(fields, header::CONTENT_TYPE, b';').next().unwrap_or_default();
    let media_type = String::from_utf8_lossy(media_type).to_ascii_lowercase();
    // An event stream would hold its encoder for hours, and gRPC compresses its own messages.
    if media_type == "text/event-stream" || media_type.starts_with("application/grpc") {
        return false;
    }

    media_type.starts_with("text/")
        || matches!(media_type.rsplit(['/', '+']).next(), Some("json" | "xml"))
        || OTHER_TYPES.contains(&media_type.as_str())
}

/// Names the coding, and removes what is true only of the original bytes.
fn describe_encoded(fields: &mut HeaderMap, coding: Coding) {
    let name = match coding {
        Coding::Gzip => "gzip",
        Coding::Zstd => "zstd",
    };
    fields.insert(header::CONTENT_ENCODING, HeaderValue::from_static(name));

    for name in ["accept-ranges", "content-digest", "content-length", "content-md5", "digest", "repr-digest"] {
        fields.remove(name);
    }
    weaken_etag(fields);
}

/// A weak tag still matches in `If-None-Match`, but not in `If-Range`, which would mix bytes of two encodings.
fn weaken_etag(fields: &mut HeaderMap) {
    if let Some(tag) = fields.get_mut(header::ETAG)
        && !tag.as_bytes().starts_with(b"W/")
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/".as_slice(), tag.as_bytes()].concat())
    {
        *tag = weak;
    }
}

/// The state of one compressed stream, and the memory that it counts for.
pub struct Encoder {
    writer: Writer,
    _allowance: Allowance,
}

enum Writer {
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Zstd(Box<zstd::Encoder<'static, Vec<u8>>>),
}

impl Encoder {
    /// Returns `None` if memory is short.
    fn new(coding: Coding, client: &Client) -> Option<Self> {
        let estimated_bytes = match coding {
            Coding::Gzip => 1 << 20,
            Coding::Zstd => 2 << 20,
        };
        let mut allowance = Allowance::for_encoder(client);
        if !allowance.grow(estimated_bytes) {
            return None;
        }

        let writer = match coding {
            Coding::Gzip => Writer::Gzip(Box::new(GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL)))),
            Coding::Zstd => {
                let mut writer = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL).ok()?;
                writer.window_log(ZSTD_WINDOW_LOG).ok()?;
                Writer::Zstd(Box::new(writer))
            }
        };
        Some(Self { writer, _allowance: allowance })
    }

    /// Returns output from which the client can decode all of `data`, so that a streamed response is never delayed.
    fn encode(&mut self, data: &[u8], is_last: bool) -> io::Result<Vec<u8>> {
        match &mut self.writer {
            Writer::Gzip(writer) => {
                writer.write_all(data)?;
                let flushed = if is_last { writer.try_finish() } else { writer.flush() };
                flushed.map(|()| take(writer.get_mut()))
            }
            Writer::Zstd(writer) => {
                writer.write_all(data)?;
                let flushed = if is_last { writer.do_finish() } else { writer.flush() };
                flushed.map(|()| take(writer.get_mut()))
            }
        }
    }
}

/// A task's response body in compressed form. If the task aborts it, the compressed stream stays incomplete too.
pub struct Compressed {
    source: Incoming,
    /// `None` after the last data.
    encoder: Option<Encoder>,
    trailers: Option<Frame<Bytes>>,
}

impl Compressed {
    /// Wraps a body that has not been read yet.
    pub const fn new(source: Incoming, encoder: Encoder) -> Self {
        Self { source, encoder: Some(encoder), trailers: None }
    }
}

impl Body for Compressed {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = self.get_mut();
        let Some(encoder) = &mut body.encoder else { return Poll::Ready(body.trailers.take().map(Ok)) };

        let frame = ready!(Pin::new(&mut body.source).poll_frame(context)).transpose()?;
        let data = frame.as_ref().and_then(Frame::data_ref);
        let is_last = data.is_none() || body.source.is_end_stream();
        let output = encoder.encode(data.map(|data| &data[..]).unwrap_or_default(), is_last)?;

        if is_last {
            body.encoder = None;
            body.trailers = frame.filter(Frame::is_trailers);
        }
        Poll::Ready(Some(Ok(Frame::data(output.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.encoder.is_none() && self.trailers.is_none()
    }
}
