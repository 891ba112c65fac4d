//! Serves one client connection.

use std::convert::Infallible;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use model::access::Role;
use parking_lot::Mutex;
use request_target::LenientStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

use super::engine::Caller;
use super::hijack::{RawStream, Takeover};
use super::router::Routes;

/// How long a connection may take to send the headers of its next request. Docker has the same limit.
const HEADER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a finished connection keeps discarding input.
const LINGER: Duration = Duration::from_secs(2);
/// How long a hijacked session may process the remaining input of a client that has disconnected.
const DISCONNECT_GRACE: Duration = Duration::from_secs(5);
/// How long a hijacked session waits for its client to read the response headers.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The size in bytes of the read and write buffers of a viewer or deployer, which can have hundreds of connections.
const LIMITED_BUFFER: usize = 64 << 10;
/// How many bytes of an admin's query may bypass hyper's limit. Docker allows a header of this size.
const LONG_QUERY_MAX: usize = 1 << 20;

/// A client's connection.
pub struct Link {
    pub stream: RawStream,
    /// Completes when the client has closed both directions. An idle response stream has no other way to notice that.
    pub closed: BoxFuture<'static, ()>,
    /// Completes when the client has read everything sent so far, or immediately if that cannot be known.
    pub drained: BoxFuture<'static, ()>,
    /// Whether a client that has closed only its sending side still gets its response. Set this only if `closed`
    /// completes promptly, as it does for a Unix socket.
    pub allows_half_close: bool,
}

/// Serves requests until the client disconnects or a hijacked session ends.
pub async fn serve(routes: Arc<Routes>, caller: Arc<dyn Caller>, link: Link) {
    let Link { stream, mut closed, drained, allows_half_close } = link;
    let mut builder = http1::Builder::new();
    let is_admin = caller.principal().role == Role::Admin;
    let (stream, requests) = LenientStream::new(stream, if is_admin { LONG_QUERY_MAX } else { 0 });
    if !is_admin {
        builder.max_buf_size(LIMITED_BUFFER);
    }

    let (hijack, hijacked) = oneshot::channel();
    let hijack = Arc::new(Mutex::new(Some(hijack)));
    let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        requests.begin(&mut request);
        let routes = routes.clone();
        let caller = caller.clone();
        let hijack = hijack.clone();
        async move {
            let response = routes.handle(caller, request.map(Body::new)).await;
            let Some(session) = response.extensions().get().and_then(|Takeover(session)| session.lock().take()) else {
                return Ok::<_, Infallible>(response);
            };
            // hyper only releases a connection after a 101, but Docker also hijacks after a 200. So hyper never gets
            // this response.
            let _ = hijack.lock().take().map(|hijack| hijack.send((encode_head(&response), session)));
            std::future::pending().await
        }
        .boxed()
    });

    let mut connection = builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .half_close(allows_half_close)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service);

    let (head, session) = tokio::select! {
        biased;
        Ok(takeover) = hijacked => takeover,
        _ = &mut connection => return linger(Box::new(connection.into_parts().io.into_inner().into_raw())).await,
        () = &mut closed => return,
    };

    let http1::Parts { io, read_buf, .. } = connection.into_parts();
    let mut stream: RawStream = Box::new(io.into_inner().into_raw());
    if !read_buf.is_empty() {
        let (reader, writer) = tokio::io::split(stream);
        stream = Box::new(tokio::io::join(Cursor::new(read_buf).chain(reader), writer));
    }

    let session = async {
        if stream.write_all(&head).await.is_ok() && stream.flush().await.is_ok() {
            // docker-py reads the headers through a buffer and the stream without it, so it loses output that arrives
            // together with the headers.
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
            session(stream).await;
        }
    };

    tokio::select! {
        () = session => {}
        () = closed.then(|()| tokio::time::sleep(DISCONNECT_GRACE)) => {}
    }
}

/// Lets a client that is still uploading read an early error response, instead of failing with a broken pipe.
async fn linger(mut stream: RawStream) {
    let discard = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(LINGER, discard).await;
}

/// Encodes the status line and the headers. Some clients compare them with Docker's byte for byte.
fn encode_head(response: &Response) -> Vec<u8> {
    let is_raw = response.headers().get("upgrade").is_some_and(|protocol| protocol == "tcp");
    let status = if is_raw { "101 UPGRADED".to_owned() } else { response.status().to_string() };
    let mut head = format!("HTTP/1.1 {status}\r\n").into_bytes();
    for (name, value) in response.headers() {
        for byte in name.as_str().bytes() {
            head.push(if matches!(head.last(), Some(b'\n' | b'-')) { byte.to_ascii_uppercase() } else { byte });
        }
        head.extend([b": ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(b"\r\n");
    head
}
