//! Streams a request body to a task, within the limits on its size and pauses.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use tokio::time::{Instant, Sleep};

use crate::headers;
use crate::rejection::Rejection;

/// The state of an upload, which shows whether the client or the task caused a delay or failure.
#[derive(Default)]
pub struct Progress {
    pub last_frame: Cell<Option<Instant>>,
    pub is_waiting_for_client: Cell<bool>,
    pub client_error: Cell<Option<Rejection>>,
    /// Whether the task has stopped reading the body.
    is_closed: Cell<bool>,
}

/// Returns how long a request has waited for the task. The duration of an upload depends on the client.
pub fn waiting_time(upload: Option<&Progress>, started: Instant) -> Duration {
    match upload {
        Some(upload) if upload.is_waiting_for_client.get() && !upload.is_closed.get() => Duration::ZERO,
        Some(upload) => upload.last_frame.get().unwrap_or(started).elapsed(),
        None => started.elapsed(),
    }
}

/// The body of a forwarded request. The default is empty.
#[derive(Default)]
pub struct RequestBody(Option<Box<Upload>>);

struct Upload {
    source: Incoming,
    /// Data that was read ahead, and precedes the rest of `source`.
    buffered: Option<Bytes>,
    /// Whether `source` was read ahead to its end.
    is_exhausted: bool,
    keeps_trailers: bool,
    remaining_bytes: u64,
    stall_timeout: Option<Duration>,
    /// How long the part of the body that the task does not read is discarded.
    discard_time: Option<Duration>,
    stall: Option<Pin<Box<Sleep>>>,
    progress: Rc<Progress>,
}

impl RequestBody {
    pub fn new(
        source: Incoming,
        max_size: Option<u64>,
        stall_timeout: Option<Duration>,
        discard_time: Option<Duration>,
    ) -> Self {
        let remaining_bytes = max_size.unwrap_or(u64::MAX);
        if source.is_end_stream() {
            return Self(None);
        }
        Self(Some(Box::new(Upload {
            source,
            buffered: None,
            is_exhausted: false,
            keeps_trailers: true,
            remaining_bytes,
            stall_timeout,
            discard_time,
            stall: None,
            progress: Rc::default(),
        })))
    }

    /// Makes the body start with `data`, which was read from it. If `is_complete`, nothing follows.
    pub fn put_back(&mut self, data: Bytes, is_complete: bool) {
        if let Some(upload) = &mut self.0 {
            upload.buffered = (!data.is_empty()).then_some(data);
            upload.is_exhausted = is_complete;
        }
    }

    /// Keeps the client's trailer fields from the task.
    pub fn drop_trailers(&mut self) {
        if let Some(upload) = &mut self.0 {
            upload.keeps_trailers = false;
        }
    }

    /// Returns `None` if the body is empty.
    pub fn progress(&self) -> Option<Rc<Progress>> {
        self.0.as_ref().map(|upload| Rc::clone(&upload.progress))
    }
}

impl Upload {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, Rejection>> {
        if self.buffered.is_some() || self.is_exhausted {
            self.progress.last_frame.set(Some(Instant::now()));
            return Poll::Ready(Ok(self.buffered.take().map(Frame::data)));
        }

        let polled = Pin::new(&mut self.source).poll_frame(context);
        self.progress.is_waiting_for_client.set(polled.is_pending());
        let Poll::Ready(next) = polled else {
            let Some(timeout) = self.stall_timeout else { return Poll::Pending };
            let stall = self.stall.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
            return stall.as_mut().poll(context).map(|()| Err(Rejection::BodyTimeout));
        };

        self.stall = None;
        self.progress.last_frame.set(Some(Instant::now()));
        Poll::Ready(match next {
            Some(Ok(frame)) => self.check(frame).map(Some),
            // hyper also reports a normal end if the client resets its HTTP/2 stream with NO_ERROR.
            None if self.source.size_hint().lower() == 0 => Ok(None),
            None | Some(Err(_)) => Err(Rejection::InvalidBody),
        })
    }

    fn check(&mut self, mut frame: Frame<Bytes>) -> Result<Frame<Bytes>, Rejection> {
        let size = frame.data_ref().map_or(0, Bytes::len) as u64;
        self.remaining_bytes = self.remaining_bytes.checked_sub(size).ok_or(Rejection::BodyTooLarge)?;
        if let Some(trailers) = frame.trailers_mut() {
            if !self.keeps_trailers {
                trailers.clear();
            }
            headers::remove_hop_by_hop(trailers);
            headers::remove_reserved(trailers);
        }
        Ok(frame)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let Some(upload) = self.0.take() else { return };
        upload.progress.is_closed.set(true);
        if let Some(limit) = upload.discard_time {
            discard(upload.source, limit);
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Rejection;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Rejection>>> {
        let Some(upload) = &mut self.0 else { return Poll::Ready(None) };
        let next = ready!(upload.poll_next(context));
        Poll::Ready(next.inspect_err(|error| upload.progress.client_error.set(Some(*error))).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|upload| upload.buffered.is_none() && (upload.is_exhausted || upload.source.is_end_stream()))
    }

    fn size_hint(&self) -> SizeHint {
        let Some(upload) = &self.0 else { return SizeHint::with_exact(0) };
        let buffered = upload.buffered.as_ref().map_or(0, Bytes::len) as u64;
        let rest = if upload.is_exhausted { Some(0) } else { upload.source.size_hint().exact() };
        rest.map(|rest| SizeHint::with_exact(buffered + rest)).unwrap_or_default()
    }
}

/// Reads the rest of an HTTP/2 request body in the background, for at most `limit`.
///
/// Dropping the body resets the stream. RFC 9113 allows that, but clients such as curl 7.88 then lose the response.
pub fn discard(mut body: Incoming, limit: Duration) {
    if body.is_end_stream() {
        return;
    }

    let read =
        async move { while let Some(Ok(_)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {} };
    tokio::task::spawn_local(async move { tokio::time::timeout(limit, read).await });
}
