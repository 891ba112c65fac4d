//! Serves one client connection: TLS, protocol selection, timeouts and graceful shutdown.
//!
//! Each phase is a separate boxed future, so that an idle connection holds only the memory of its current phase.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use http::HeaderValue;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use request_target::LenientStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::server::StartHandshake;

use crate::counts::GaugeGuard;
use crate::handler::Handler;
use crate::memory::{Allowance, Reservation};
use crate::options::{BUFFER_MAX, FIELDS_MAX, HEADER_MAX, Scheme};
use crate::proxy_protocol::{self, Ends};
use crate::relay::Relay;
use crate::remote_auth;
use crate::source::Source;
use crate::state::{Client, Local};
use crate::tls::{self, ALPN_ACME, ALPN_HTTP2};
use crate::transport::{self, LocalExecutor};

/// The most concurrent requests on an HTTP/2 connection.
const STREAMS_MAX: u32 = 128;
/// By how many a connection's cancelled requests may outnumber its other requests (CVE-2023-44487).
const CANCELLATIONS_MAX: u32 = 512;
/// How long input is discarded before a connection is closed. Many clients finish an upload before they read.
const LINGER_TIME: Duration = Duration::from_secs(30);
/// The pause in that input after which the connection is closed earlier.
const LINGER_PAUSE: Duration = Duration::from_secs(2);

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A connection on its way from the listener to an I/O thread.
pub struct Accepted {
    pub stream: std::net::TcpStream,
    pub source: Arc<Source>,
    pub address: IpAddr,
    pub scheme: Scheme,
    /// The number of connections that were open before this one.
    pub others: u64,
    pub open: GaugeGuard,
}

/// Serves a connection until it closes. Errors are not logged, because any client can cause them.
pub async fn serve(local: Rc<Local>, accepted: Accepted) {
    let limit = local.shared.limits.header_timeout;
    let negotiated = Box::pin(timeout(limit, negotiate(local, accepted))).await;
    if let Ok(Ok((session, _memory))) = negotiated {
        session.await;
    }
}

/// Determines the protocol. Returns the future that serves it, and the memory of a relaying node's list.
async fn negotiate(local: Rc<Local>, mut accepted: Accepted) -> io::Result<(LocalBoxFuture<'static, ()>, Allowance)> {
    let mut stream = TcpStream::from_std(accepted.stream)?;
    transport::set_options(&stream)?;
    let server = stream.local_addr()?;

    let shared = Arc::clone(&local.shared);
    let (is_relayed, may_name_client) = {
        let table = shared.table.read();
        let is_relayed = server.ip().to_canonical().is_loopback() && table.trusted_source == Some(accepted.address);
        (is_relayed, is_relayed || table.edge.accepts_protocol_from(accepted.address))
    };

    let header = if may_name_client { proxy_protocol::read(&mut stream).await? } else { None };
    let named = header.as_ref().map(|header| header.ends);
    if let Some(ends) = named {
        accepted.address = ends.client.ip().to_canonical();
        accepted.source = shared.admit(accepted.address, accepted.others).ok_or(io::ErrorKind::QuotaExceeded)?;
    } else if is_relayed {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let ends = named.unwrap_or(Ends { client: (accepted.address, 0).into(), server });

    let mut client = Client {
        local,
        source: accepted.source,
        address: accepted.address,
        address_field: HeaderValue::try_from(accepted.address.to_string()).map_err(io::Error::other)?,
        port_field: ends.server.port().into(),
        scheme: accepted.scheme,
        is_tls: accepted.scheme == Scheme::Https,
        server_name: None,
        is_relayed,
        overrides: None,
        is_behind_balancer: may_name_client && !is_relayed,
        accepted: Instant::now(),
        activity: Rc::default(),
        _open: Rc::new(accepted.open),
    };

    let mut memory = Allowance::for_input(&client);
    if let Some(bytes) = header.map(|header| header.trailer_bytes).filter(|bytes| is_relayed && *bytes > 0) {
        client.overrides = Some(read_overrides(&mut stream, bytes, &mut memory).await?);
    }

    let mut start = [0; 4];
    if stream.peek(&mut start).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if is_relayed && start == remote_auth::SIGNATURE {
        Box::pin(remote_auth::answer(stream, &client)).await?;
        return Ok((Box::pin(std::future::ready(())), memory));
    }
    if client.scheme == Scheme::Http {
        return Ok((session(Box::new(stream), client, &start == b"PRI "), memory));
    }

    let session = Box::pin(negotiate_tls(stream, client, ends)).await;
    Ok((session.inspect_err(|_| _ = shared.failed_handshakes.add(1))?, memory))
}

async fn read_overrides(stream: &mut TcpStream, bytes: usize, memory: &mut Allowance) -> io::Result<Rc<str>> {
    if !memory.grow(bytes) {
        return Err(io::ErrorKind::QuotaExceeded.into());
    }
    let mut list = vec![0; bytes];
    stream.read_exact(&mut list).await?;
    Ok(str::from_utf8(&list).map_err(io::Error::other)?.into())
}

/// Performs the TLS handshake, or finds a node that can. A relayed connection is not relayed again.
async fn negotiate_tls(
    mut stream: TcpStream,
    mut client: Client,
    ends: Ends,
) -> io::Result<LocalBoxFuture<'static, ()>> {
    let (hello, received) = tls::read_hello(&mut stream).await?;
    client.server_name = hello.client_hello().server_name().map(|name| name.trim_end_matches('.').to_owned());
    let (allows_relay, has_key) = {
        let table = client.local.shared.table.read();
        let hello = hello.client_hello();
        let host = tls::host(table.for_connection(client.is_relayed), &hello);
        host.map_or((false, false), |host| (host.allows_relay, tls::key(host, &hello).is_some()))
    };

    if client.is_relayed && !allows_relay {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    if !client.is_relayed && allows_relay && !has_key {
        let overrides = Arc::clone(&client.local.shared.table.read().overrides);
        let opening = [proxy_protocol::header(ends, &overrides), received].concat();
        let relay = Relay::open(&client, &opening).await;
        if let Some(relay) = relay {
            return Ok(Box::pin(relay.serve(stream, client, overrides)));
        }
    }

    let shared = &client.local.shared;
    let config = if client.is_relayed { &shared.relayed_tls } else { &shared.tls };

    // Without a key, this sends the client an alert.
    let stream = StartHandshake::from_parts(hello, stream).into_stream(Arc::clone(config)).await?;
    let (_, tls) = stream.get_ref();
    if tls.alpn_protocol() == Some(ALPN_ACME) {
        return Ok(Box::pin(linger(Box::new(stream), Rc::new(client))));
    }

    let is_http2 = tls.alpn_protocol() == Some(ALPN_HTTP2);
    Ok(session(Box::new(stream), client, is_http2))
}

fn session(stream: Box<dyn Stream>, client: Client, is_http2: bool) -> LocalBoxFuture<'static, ()> {
    let client = Rc::new(client);
    if is_http2 { Box::pin(serve_http2(stream, client)) } else { Box::pin(serve_http1(stream, client)) }
}

async fn serve_http1(stream: Box<dyn Stream>, client: Rc<Client>) {
    let (stream, requests) = LenientStream::new(stream, 0);
    let handler = Handler(Rc::clone(&client));
    let service = service_fn(move |mut request| {
        requests.begin(&mut request);
        handler.call(request)
    });

    let mut connection = http1::Builder::new()
        .header_read_timeout(None)
        .max_header_size(HEADER_MAX as usize)
        .max_headers(FIELDS_MAX)
        .max_buf_size(BUFFER_MAX as usize)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();

    // Closing an idle connection would race with the client's next request. During the grace period, that request
    // receives its response with `Connection: close`.
    let grace = Some(client.local.shared.limits.shutdown_grace);
    if supervise(&mut connection, |connection| connection.graceful_shutdown(), &client, grace).await
        && let Some(stream) = connection.into_parts().map(|parts| parts.io.into_inner())
    {
        linger(Box::new(stream.into_raw()), client).await;
    }
}

async fn serve_http2(mut stream: Box<dyn Stream>, client: Rc<Client>) {
    let mut connection = http2::Builder::new(LocalExecutor)
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_header_list_size(HEADER_MAX)
        .max_send_buf_size(64 << 10)
        // One upload that a task does not read must not block the client's other requests.
        .initial_stream_window_size(2 * BUFFER_MAX)
        .initial_connection_window_size(4 * BUFFER_MAX)
        .serve_connection(TokioIo::new(&mut stream), Handler(Rc::clone(&client)));

    let has_ended = supervise(&mut connection, |connection| connection.graceful_shutdown(), &client, None).await;
    drop(connection);
    if has_ended {
        linger(stream, client).await;
    }
}

/// Drives a connection. Returns `true` when it ends, and `false` when the client exceeds a limit.
///
/// `close` starts hyper's graceful shutdown. When the proxy drains, it is called after the connection has been idle
/// for `grace`, or immediately without one.
async fn supervise<C: Future + Unpin>(
    connection: &mut C,
    close: impl Fn(Pin<&mut C>),
    client: &Client,
    grace: Option<Duration>,
) -> bool {
    let mut receiver = client.local.is_draining.subscribe();
    let mut drain = pin!(async { _ = receiver.wait_for(|is_draining| *is_draining).await });
    let mut watchdog = Watchdog { client, idle_timeout: client.local.shared.limits.idle_timeout, phase: Phase::Open };
    let mut timer = pin!(sleep_until(client.accepted));
    let mut verdict = watchdog.check();
    let mut memory = Reservation::new(client);
    loop {
        match verdict {
            Verdict::CheckAt(time) => timer.as_mut().reset(time),
            Verdict::Abort => return false,
            Verdict::Close => {
                close(Pin::new(connection));
                watchdog.phase = Phase::Closing(Instant::now());
                timer.as_mut().reset(Instant::now());
            }
        }

        let is_open = matches!(watchdog.phase, Phase::Open);
        let polled = poll_fn(|context| {
            if client.activity.cancellations.get() > CANCELLATIONS_MAX {
                return Poll::Ready(Some(Verdict::Abort));
            }
            match Pin::new(&mut *connection).poll(context) {
                Poll::Pending if !memory.update() => Poll::Ready(Some(Verdict::Abort)),
                Poll::Pending if is_open && client.activity.is_outdated.get() => Poll::Ready(Some(Verdict::Close)),
                polled => polled.map(|_| None),
            }
        });

        // The connection comes last, because a flood of frames uses up the task's cooperative scheduling budget.
        verdict = tokio::select! {
            biased;
            () = &mut timer => watchdog.check(),
            () = &mut drain, if is_open => watchdog.drain(grace),
            verdict = polled => match verdict {
                Some(verdict) => verdict,
                None => return true,
            },
        };
    }
}

/// Decides when a connection has been inactive for too long.
struct Watchdog<'a> {
    client: &'a Client,
    idle_timeout: Duration,
    phase: Phase,
}

/// The phase of a connection, and when that phase began.
enum Phase {
    Open,
    Draining(Instant),
    Closing(Instant),
}

enum Verdict {
    CheckAt(Instant),
    Close,
    Abort,
}

impl Watchdog<'_> {
    fn drain(&mut self, grace: Option<Duration>) -> Verdict {
        let Some(grace) = grace else { return Verdict::Close };
        (self.idle_timeout, self.phase) = (grace, Phase::Draining(Instant::now()));
        self.check()
    }

    fn check(&self) -> Verdict {
        let activity = &self.client.activity;
        let limits = &self.client.local.shared.limits;
        let now = Instant::now();

        // Requests do not reset the timer, so it must fire before any timeout that starts later could expire.
        let next_check = now + self.idle_timeout.min(limits.stall_timeout);
        if activity.requests.get() > activity.blocked.get() {
            return Verdict::CheckAt(next_check);
        }

        let (deadline, verdict) = match (activity.last_progress.get(), &self.phase) {
            (None, _) => (self.client.accepted + limits.header_timeout, Verdict::Abort),
            (Some(last), _) if activity.blocked.get() > 0 => (last + limits.stall_timeout, Verdict::Abort),
            (Some(last), Phase::Open) => (last + self.idle_timeout, Verdict::Close),
            (Some(last), Phase::Draining(start)) => (last.max(*start) + self.idle_timeout, Verdict::Close),
            (Some(last), Phase::Closing(start)) => (last.max(*start) + limits.stall_timeout, Verdict::Abort),
        };
        if deadline <= now { verdict } else { Verdict::CheckAt(deadline.min(next_check)) }
    }
}

/// Closes a connection in stages. Closing it with unread input would send a TCP reset, which can destroy the last
/// response (RFC 9112, section 9.6). `_client` keeps the connection counted in the meantime.
async fn linger(mut stream: Box<dyn Stream>, _client: Rc<Client>) {
    let discard = async {
        timeout(LINGER_PAUSE, stream.shutdown()).await??;
        let mut buffer = vec![0; 8 << 10];
        while timeout(LINGER_PAUSE, stream.read(&mut buffer)).await?? > 0 {}
        io::Result::Ok(())
    };
    let _ = timeout(LINGER_TIME, discard).await;
}
