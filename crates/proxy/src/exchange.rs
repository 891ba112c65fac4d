//! Tracks a request until its response has been sent, and then counts and logs it.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{HeaderValue, Method, StatusCode, Uri, Version, request};
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use tokio::time::Instant;

use crate::access_log::Entry;
use crate::balancer::Backend;
use crate::compress::{BodyError, Compressed, Preference};
use crate::counts::GaugeGuard;
use crate::load::MeterGuard;
use crate::memory;
use crate::options::{BUFFER_MAX, HEALTH_PATH};
use crate::outcome::{End, Observer};
use crate::pool::Upstream;
use crate::rejection::Rejection;
use crate::state::Client;
use crate::table::Route;

/// nginx's status for a request that the client abandoned. It is never sent.
const CLIENT_CLOSED_REQUEST: StatusCode = match StatusCode::from_u16(499) {
    Ok(status) => status,
    Err(_) => StatusCode::BAD_REQUEST,
};
/// The most bytes of a method or path that are logged.
const LOGGED_TEXT_MAX: usize = 1024;

/// One request and its response. The accounting is in `drop`, so that it also covers cancelled requests.
pub struct Exchange {
    pub client: Rc<Client>,
    pub authority: Option<HeaderValue>,
    pub route: Option<Arc<Route>>,
    pub lease: Option<Lease>,
    /// Set while the request counts as load of an autoscaled service.
    pub _metered: Option<MeterGuard>,
    pub error: Option<Rejection>,
    /// Set if the route compresses responses.
    pub compression: Option<Preference>,
    /// The cookies that the authentication service has set while it approved the request.
    pub auth_cookies: Vec<HeaderValue>,
    pub sent_bytes: u64,
    pub version: Version,
    method: Method,
    uri: Uri,
    started: Instant,
    status: Option<StatusCode>,
    is_blocked: bool,
    /// The estimated memory of the request, and of the response body.
    request_bytes: usize,
    response_bytes: usize,
}

/// A request's use of a backend.
pub struct Lease {
    pub backend: Arc<Backend>,
    pub upstream: Option<Upstream>,
    /// Set during a canary release, until the attempt has ended.
    pub observer: Option<Observer>,
    /// Counts the request for its backend, its source and the whole proxy.
    pub _in_flight: [GaugeGuard; 3],
}

impl Exchange {
    pub fn new(client: Rc<Client>, head: &request::Parts) -> Self {
        client.activity.requests.update(|count| count + 1);
        let request_bytes = memory::request_bytes(head);
        client.activity.buffered_bytes.update(|total| total + request_bytes);
        Self {
            client,
            authority: None,
            route: None,
            lease: None,
            _metered: None,
            error: None,
            compression: None,
            auth_cookies: Vec::new(),
            sent_bytes: 0,
            version: head.version,
            method: head.method.clone(),
            uri: head.uri.clone(),
            started: Instant::now(),
            status: None,
            is_blocked: false,
            request_bytes,
            response_bytes: 0,
        }
    }

    /// Counts the request under its route, with the time until now as its latency.
    pub fn record(&mut self, status: StatusCode) {
        self.status = Some(status);
        if let Some(route) = &self.route {
            route.recorder.record(status, self.started.elapsed());
        } else if self.error.is_some() {
            self.client.local.shared.unrouted_requests.add(1);
        }
    }

    /// Records whether the response now waits for the client, or for the task.
    fn set_blocked(&mut self, is_blocked: bool) {
        let activity = &self.client.activity;
        activity.blocked.update(|count| count + u32::from(is_blocked) - u32::from(self.is_blocked));
        self.is_blocked = is_blocked;
        if !is_blocked {
            self.set_response_bytes(0);
        }
    }

    fn set_response_bytes(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.response_bytes, bytes);
        self.client.activity.buffered_bytes.update(|total| total + bytes - before);
    }

    /// Counts the exchange for the version of its task. Only the first call has an effect.
    fn end(&mut self, end: End) {
        if let Some(observer) = self.lease.as_mut().and_then(|lease| lease.observer.take()) {
            observer.end(end);
        }
    }

    /// Ends the use of a task whose response was for the proxy. `is_complete` says whether all of it was read.
    pub fn end_subrequest(&mut self, is_complete: bool) {
        if is_complete {
            self.release_upstream(Instant::now());
        }
        self.end(End::Delivered);
        self.lease = None;
        self._metered = None;
    }

    /// Returns the connection to the pool. The task's response must be complete.
    fn release_upstream(&mut self, now: Instant) {
        if let Some(lease) = &mut self.lease
            && let Some(upstream) = lease.upstream.take()
        {
            self.client.local.pool.release(&lease.backend, upstream, now);
        }
    }

    fn log_entry(&self, now: Instant) -> Entry<'_> {
        fn truncate(text: &str) -> &str {
            &text[..text.floor_char_boundary(LOGGED_TEXT_MAX)]
        }
        Entry {
            time: "",
            client: self.client.address_field.to_str().unwrap_or_default(),
            scheme: self.client.scheme.as_str(),
            protocol: match self.version {
                Version::HTTP_10 => "HTTP/1.0",
                Version::HTTP_2 => "HTTP/2",
                _ => "HTTP/1.1",
            },
            method: truncate(self.method.as_str()),
            host: self.authority.as_ref().and_then(|value| value.to_str().ok()).unwrap_or_default(),
            path: truncate(self.uri.path()),
            status: self.status.unwrap_or(CLIENT_CLOSED_REQUEST).as_u16(),
            bytes: self.sent_bytes,
            duration_ms: (now - self.started).as_micros() as f64 / 1000.0,
            service: self.route.as_ref().map(|route| route.service.as_str()),
            service_id: self.route.as_ref().map(|route| route.service_id.as_str()),
            task: self.lease.as_ref().map(|lease| lease.backend.name.as_str()),
            error: self.error.map(|error| error.to_string()),
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let is_cancelled = self.status.is_none();
        if is_cancelled {
            self.record(CLIENT_CLOSED_REQUEST);
        }

        self.end(if self.is_blocked { End::Delivered } else { End::Abandoned });
        self.set_blocked(false);
        let activity = &self.client.activity;
        let now = Instant::now();
        activity.requests.update(|count| count - 1);
        activity.buffered_bytes.update(|total| total - self.request_bytes);
        activity.last_progress.set(Some(now));
        activity.cancellations.update(|count| count.saturating_add_signed(if is_cancelled { 1 } else { -1 }));
        if let Some(log) = &self.client.local.log
            && self.uri.path() != HEALTH_PATH
        {
            log.push(self.log_entry(now));
        }
    }
}

/// The source of a response body.
pub enum Content {
    Empty,
    Text(Bytes),
    Task(Incoming),
    Compressed(Box<Compressed>),
}

/// The body that is sent to the client.
pub struct ResponseBody {
    content: Content,
    /// `None` after a WebSocket handshake, because the tunnel owns the exchange.
    exchange: Option<Box<Exchange>>,
}

impl ResponseBody {
    pub fn new(content: Content, exchange: Box<Exchange>) -> Self {
        // hyper omits the body of a response to HEAD only in HTTP/1.
        let is_omitted = exchange.method == Method::HEAD && matches!(content, Content::Text(_));
        let mut body = Self { content: if is_omitted { Content::Empty } else { content }, exchange: Some(exchange) };
        body.advance(0, body.is_end_stream());
        body
    }

    pub const fn upgraded() -> Self {
        Self { content: Content::Empty, exchange: None }
    }

    fn advance(&mut self, bytes: usize, is_complete: bool) {
        let Some(exchange) = &mut self.exchange else { return };
        let now = Instant::now();
        exchange.sent_bytes += bytes as u64;
        exchange.set_blocked(true);
        exchange.client.activity.last_progress.set(Some(now));
        if is_complete {
            exchange.release_upstream(now);
            exchange.end(End::Delivered);
        }

        // If the client stops reading now, the buffers before and after this frame fill up too.
        let buffered = match exchange.lease.as_ref().and_then(|lease| lease.upstream.as_ref()) {
            Some(Upstream::Http1(_)) => 3 * bytes,
            Some(Upstream::Http2(_)) => 2 * bytes + BUFFER_MAX as usize,
            None => bytes,
        };
        exchange.set_response_bytes(buffered);
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = self.get_mut();
        let polled = match &mut body.content {
            Content::Task(source) => Pin::new(source).poll_frame(context).map_err(BodyError::from),
            Content::Compressed(source) => Pin::new(&mut **source).poll_frame(context),
            Content::Text(text) if !text.is_empty() => Poll::Ready(Some(Ok(Frame::data(std::mem::take(text))))),
            Content::Text(_) | Content::Empty => Poll::Ready(None),
        };

        match (&polled, &mut body.exchange) {
            (_, None) => {}
            (Poll::Pending, Some(exchange)) => exchange.set_blocked(false),
            (Poll::Ready(Some(Err(_))), Some(exchange)) => {
                exchange.error = Some(Rejection::InvalidResponse);
                exchange.end(End::Failed);
            }
            (Poll::Ready(Some(Ok(frame))), Some(exchange)) => {
                if let Some(trailers) = frame.trailers_ref()
                    && let Some(Lease { observer: Some(observer), .. }) = &exchange.lease
                {
                    observer.read_grpc_status(trailers);
                }
                body.advance(frame.data_ref().map_or(0, Bytes::len), frame.is_trailers() || body.is_end_stream());
            }
            (Poll::Ready(None), _) => body.advance(0, true),
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Empty => true,
            Content::Text(text) => text.is_empty(),
            Content::Task(source) => source.is_end_stream(),
            Content::Compressed(source) => source.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Empty => SizeHint::with_exact(0),
            Content::Text(text) => SizeHint::with_exact(text.len() as u64),
            Content::Task(source) => source.size_hint(),
            Content::Compressed(_) => SizeHint::default(),
        }
    }
}
