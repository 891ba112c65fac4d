//! One I/O thread's connections to tasks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::Either;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Instant;

use crate::backend_tls::BackendTls;
use crate::balancer::{Backend, BackendKey};
use crate::liveness::TaskStream;
use crate::options::{BUFFER_MAX, FIELDS_MAX, HEADER_MAX};
use crate::rejection::Rejection;
use crate::transport::{self, LocalExecutor, classify};
use crate::upload::RequestBody;

/// The most idle HTTP/1.1 connections to one backend.
const IDLE_MAX: usize = 512;
/// The most requests on one HTTP/2 connection, even if the task allows more.
const STREAMS_MAX: u32 = 100;

pub type SendResult = Result<Response<Incoming>, TrySendError<Request<RequestBody>>>;

/// The [`BackendTls::id`] of a connection, or `None` if it is not encrypted.
type TlsId = Option<u64>;

/// A connection to a task, held for the duration of one request.
pub enum Upstream {
    Http1(Http1),
    Http2(Rc<Http2>),
}

pub struct Http1 {
    tls: TlsId,
    sender: http1::SendRequest<RequestBody>,
    driver: JoinHandle<hyper::Result<()>>,
    /// `None` until a response has been received completely.
    last_used: Option<Instant>,
}

impl Drop for Http1 {
    fn drop(&mut self) {
        // The driver would wait forever for a task that has stopped reading the request body.
        self.driver.abort();
    }
}

pub struct Http2 {
    sender: RefCell<http2::SendRequest<RequestBody>>,
    /// Returns the task's current limit on streams, or 0 once the connection has ended.
    max_streams: Box<dyn Fn() -> usize>,
    last_used: Cell<Option<Instant>>,
}

impl Http2 {
    /// Returns how many requests can be in progress. A further one would wait for a stream that may never end.
    fn capacity(&self) -> usize {
        (self.max_streams)().min(STREAMS_MAX as usize)
    }
}

impl Upstream {
    #[expect(clippy::result_large_err, reason = "hyper's error returns the request, for a retry")]
    pub fn send(&mut self, request: Request<RequestBody>) -> impl Future<Output = SendResult> + use<> {
        match self {
            Self::Http1(connection) => Either::Left(connection.sender.try_send_request(request)),
            Self::Http2(connection) => Either::Right(connection.sender.borrow_mut().try_send_request(request)),
        }
    }

    /// Returns whether the task has completed a response on this connection.
    pub fn has_responded(&self) -> bool {
        match self {
            Self::Http1(connection) => connection.last_used.is_some(),
            Self::Http2(connection) => connection.last_used.get().is_some(),
        }
    }
}

#[derive(Default)]
pub struct Pool {
    backends: RefCell<BTreeMap<(BackendKey, TlsId), Connections>>,
    is_closed: Cell<bool>,
}

struct Connections {
    backend: Arc<Backend>,
    /// Most recently used last.
    idle: Vec<Http1>,
    multiplexed: Vec<Rc<Http2>>,
}

impl Pool {
    /// Returns an open connection. An HTTP/1.1 connection must have been idle for less than `max_idle`.
    pub fn take(
        &self,
        backend: &Backend,
        tls: Option<&BackendTls>,
        is_http2: bool,
        max_idle: Duration,
    ) -> Option<Upstream> {
        let mut backends = self.backends.borrow_mut();
        let connections = backends.get_mut(&(backend.key(), tls.map(|tls| tls.id)))?;
        if is_http2 {
            connections.multiplexed.retain(|connection| !connection.sender.borrow().is_closed());
            let has_room = |connection: &&Rc<Http2>| Rc::strong_count(connection) <= connection.capacity();
            return connections.multiplexed.iter().find(has_room).cloned().map(Upstream::Http2);
        }
        let newest = std::iter::from_fn(|| connections.idle.pop()).find(|connection| connection.sender.is_ready())?;
        is_recent(newest.last_used, max_idle).then_some(Upstream::Http1(newest))
    }

    /// Opens a new connection. With `tls`, HTTP/2 is only an offer, and the handshake gets its own `limit`.
    pub async fn connect(
        &self,
        backend: &Arc<Backend>,
        tls: Option<&BackendTls>,
        is_http2: bool,
        limit: Duration,
    ) -> Result<Upstream, Rejection> {
        let connected = tokio::time::timeout(limit, transport::connect(backend, backend.address.port())).await;
        let stream = connected.map_err(|_| Rejection::ConnectTimeout)?.map_err(classify)?;
        transport::set_task_options(&stream).map_err(classify)?;
        let stream = TaskStream::new(stream, Arc::clone(backend));

        let Some(tls) = tls else { return self.start_http(backend, stream, None, is_http2).await };
        let secure = async move {
            let secured = tokio::time::timeout(limit, tls.connect(stream, is_http2)).await;
            let (stream, is_http2) = secured.map_err(|_| Rejection::ConnectTimeout)??;
            self.start_http(backend, stream, Some(tls.id), is_http2).await
        };
        // Boxed, so that plain connections do not allocate room for the TLS state.
        Box::pin(secure).await
    }

    async fn start_http(
        &self,
        backend: &Arc<Backend>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        tls: TlsId,
        is_http2: bool,
    ) -> Result<Upstream, Rejection> {
        if !is_http2 {
            return handshake_http1(stream, tls).await.map(Upstream::Http1).map_err(|_| Rejection::Unreachable);
        }
        let connection = Rc::new(handshake_http2(stream).await.map_err(|_| Rejection::Unreachable)?);
        self.update(backend, tls, |connections| connections.multiplexed.push(Rc::clone(&connection)));
        Ok(Upstream::Http2(connection))
    }

    /// Takes back a connection whose response was received completely.
    pub fn release(&self, backend: &Arc<Backend>, upstream: Upstream, now: Instant) {
        match upstream {
            Upstream::Http1(mut connection) => self.update(backend, connection.tls, |connections| {
                if connection.sender.is_ready() && connections.idle.len() < IDLE_MAX {
                    connection.last_used = Some(now);
                    connections.idle.push(connection);
                }
            }),
            Upstream::Http2(connection) => connection.last_used.set(Some(now)),
        }
    }

    /// Drops the connections of removed backends, and those that have been idle for `max_idle`. An HTTP/2 connection
    /// stays open until its requests have ended.
    pub fn prune(&self, max_idle: Duration) {
        self.backends.borrow_mut().retain(|_, Connections { backend, idle, multiplexed }| {
            idle.retain(|connection| connection.sender.is_ready() && is_recent(connection.last_used, max_idle));
            multiplexed.retain(|shared| Rc::strong_count(shared) > 1 || is_recent(shared.last_used.get(), max_idle));
            !backend.is_removed() && idle.len() + multiplexed.len() > 0
        });
    }

    /// Stops pooling. The idle connections of a proxy that has been replaced would delay the drain of their tasks.
    pub fn close(&self) {
        self.is_closed.set(true);
        self.backends.borrow_mut().clear();
    }

    fn update(&self, backend: &Arc<Backend>, tls: TlsId, change: impl FnOnce(&mut Connections)) {
        if !backend.is_removed() && !self.is_closed.get() {
            let new = || Connections { backend: Arc::clone(backend), idle: Vec::new(), multiplexed: Vec::new() };
            change(self.backends.borrow_mut().entry((backend.key(), tls)).or_insert_with(new));
        }
    }
}

fn is_recent(last_used: Option<Instant>, max_idle: Duration) -> bool {
    last_used.is_some_and(|time| max_idle == Duration::MAX || time.elapsed() < max_idle)
}

#[expect(clippy::disallowed_methods, reason = "the proxy pools its own connections to backends")]
async fn handshake_http1(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    tls: TlsId,
) -> hyper::Result<Http1> {
    let (sender, connection) = http1::Builder::new()
        .max_header_size(HEADER_MAX as usize)
        .max_headers(FIELDS_MAX)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .max_buf_size(BUFFER_MAX as usize)
        .handshake(TokioIo::new(stream))
        .await?;
    Ok(Http1 { tls, sender, driver: spawn_local(connection.with_upgrades()), last_used: None })
}

async fn handshake_http2(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> hyper::Result<Http2> {
    let (sender, connection) = http2::Builder::new(LocalExecutor)
        .max_header_list_size(HEADER_MAX)
        // This applies until the task's settings arrive.
        .initial_max_send_streams(1)
        .max_send_buf_size(BUFFER_MAX as usize)
        .initial_stream_window_size(BUFFER_MAX)
        // Clients share the connection, so slow readers must not be able to exhaust its window.
        .initial_connection_window_size(BUFFER_MAX * STREAMS_MAX)
        .handshake(TokioIo::new(stream))
        .await?;

    let connection = Rc::new(RefCell::new(connection));
    let driver = Rc::downgrade(&connection);
    let max_streams = Box::new(move || driver.upgrade().map_or(0, |driver| driver.borrow().current_max_send_streams()));
    spawn_local(poll_fn(move |context| connection.borrow_mut().poll_unpin(context)));
    Ok(Http2 { sender: RefCell::new(sender), max_streams, last_used: Cell::new(None) })
}
