//! HTTP clients: one that sends arbitrary bytes, and hyper's for HTTP/2.

use std::io;
use std::time::Duration;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use http::Request;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

pub type Body = BoxBody<Bytes, io::Error>;

pub const WEBSOCKET: &str =
    "GET /socket HTTP/1.1\nHost: a.test\nConnection: keep-alive, Upgrade\nUpgrade: WebSocket\n\n";

/// Turns a hang into a test failure.
pub async fn bounded<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(90), future).await.expect("timed out")
}

pub fn full(text: &str) -> Body {
    Full::from(text.to_owned()).map_err(io::Error::other).boxed()
}

pub fn streamed() -> (UnboundedSender<io::Result<Frame<Bytes>>>, Body) {
    let (sender, frames) = unbounded();
    (sender, StreamBody::new(frames).boxed())
}

pub fn get(url: &str) -> Request<Body> {
    Request::get(url).body(full("")).unwrap()
}

pub struct Reply {
    pub status: u16,
    pub head: String,
    /// Empty unless the response has a `Content-Length`.
    pub body: String,
}

impl Reply {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub fn backend(&self) -> u8 {
        self.header("backend").expect(&self.body).parse().unwrap()
    }
}

pub struct Connection<S>(pub BufReader<S>);

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Connection<S> {
    pub async fn http2(self) -> SendRequest<Body> {
        let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(self.0)).await.unwrap();
        tokio::spawn(connection);
        sender
    }

    /// Writes `text` with CRLF line endings.
    pub async fn write(&mut self, text: &str) {
        self.0.write_all(text.replace('\n', "\r\n").as_bytes()).await.unwrap();
        self.0.flush().await.unwrap();
    }

    pub async fn read_until(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            text.push(bounded(self.0.read_u8()).await.expect(&text).into());
        }
        text
    }

    pub async fn send(&mut self, text: &str) -> Reply {
        self.write(text).await;
        let head = self.read_until("\r\n\r\n").await;
        let reply = Reply { status: head[9..12].parse().unwrap(), head, body: String::new() };
        let mut body = vec![0; reply.header("content-length").map_or(0, |length| length.parse().unwrap())];
        bounded(self.0.read_exact(&mut body)).await.unwrap();
        Reply { body: String::from_utf8(body).unwrap(), ..reply }
    }

    pub async fn get(&mut self, host: &str, path: &str) -> Reply {
        self.send(&format!("GET {path} HTTP/1.1\nHost: {host}\n\n")).await
    }

    /// Waits until the proxy closes or resets the connection, and returns the remaining input.
    pub async fn closed(mut self) -> String {
        let mut rest = Vec::new();
        let _ = bounded(self.0.read_to_end(&mut rest)).await;
        String::from_utf8_lossy(&rest).into_owned()
    }
}
