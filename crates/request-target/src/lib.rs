//! Lets hyper's HTTP/1 server accept the request targets that Go's server accepts.
//!
//! [`LenientStream`] percent-encodes the bytes that `http::Uri` rejects, and sets aside the end of a long query. It
//! reads no header field: hyper reports the length of each body through [`Requests::begin`].
#![forbid(unsafe_code)]

mod scanner;
#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use hyper::body::{Body, Incoming};
use hyper::{Request, header};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use scanner::Scanner;

/// A client's connection, with request targets that hyper accepts.
pub struct LenientStream<S> {
    stream: S,
    scanner: Arc<Mutex<Scanner>>,
}

/// Reports to a [`LenientStream`] what hyper has parsed.
#[derive(Clone)]
pub struct Requests(Arc<Mutex<Scanner>>);

/// The request extension that holds a whole query, of which the URI has only the start.
#[derive(Clone)]
struct LongQuery(String);

/// Returns the whole query of a request, or an empty string if it has none.
pub fn query<B>(request: &Request<B>) -> &str {
    match request.extensions().get() {
        Some(LongQuery(query)) => query,
        None => request.uri().query().unwrap_or_default(),
    }
}

impl Requests {
    /// Reports a request. The service must call this before it returns its future.
    pub fn begin(&self, request: &mut Request<Incoming>) {
        let may_upgrade = request.headers().contains_key(header::UPGRADE);
        let body_length = request.body().size_hint().exact().filter(|_| !may_upgrade);

        let overflow = self.0.lock().begin_body(body_length);
        if !overflow.is_empty() {
            let rest = percent_encoding::percent_encode(&overflow, percent_encoding::CONTROLS);
            let whole = format!("{}{rest}", query(request));
            request.extensions_mut().insert(LongQuery(whole));
        }
    }
}

impl<S> LenientStream<S> {
    /// Wraps a new connection. Up to `overflow_max` bytes of a query bypass hyper, and only [`query`] returns them.
    pub fn new(stream: S, overflow_max: usize) -> (Self, Requests) {
        let scanner = Arc::new(Mutex::new(Scanner::new(overflow_max)));
        let requests = Requests(Arc::clone(&scanner));
        (Self { stream, scanner }, requests)
    }

    /// Stops rewriting, for a connection that no longer carries HTTP.
    pub fn into_raw(self) -> Self {
        self.scanner.lock().stop();
        self
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LenientStream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, scanner } = self.get_mut();
        let mut scanner = scanner.lock();
        let start = buffer.filled().len();

        while buffer.filled().len() == start && buffer.remaining() > 0 {
            if let Some(bytes) = scanner.release(buffer.remaining()) {
                buffer.put_slice(&bytes);
                continue;
            }

            ready!(Pin::new(&mut *stream).poll_read(context, buffer))?;
            if buffer.filled().len() == start {
                break;
            }
            let unchanged = scanner.receive(&buffer.filled()[start..]);
            buffer.set_filled(start + unchanged);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LenientStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
