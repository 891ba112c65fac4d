//! Hijacking: after the response headers, a handler uses the connection as a raw byte stream.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, CONTENT_TYPE, UPGRADE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use client::http_error::{ApiError, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};

/// A bidirectional byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A client's connection. It may use TLS, so flush after writing, and shut it down at the end.
pub type RawStream = Box<dyn Io>;

pub(super) type Session = Box<dyn FnOnce(RawStream) -> BoxFuture<'static, ()> + Send>;

/// The response extension that requests the connection. Extensions must be `Clone` and `Sync`.
#[derive(Clone)]
pub(super) struct Takeover(pub Arc<Mutex<Option<Session>>>);

/// Lets a handler take over the connection.
#[derive(Debug, Clone)]
pub struct Hijack {
    /// The request's `Upgrade` header in lower case, such as `tcp`, `h2c` or `websocket`.
    pub protocol: Option<String>,
}

impl Hijack {
    /// Responds as attach and exec do: with 101 if the client requested an upgrade, and otherwise with a 200 that has
    /// neither a length nor chunks. See [`respond`](Self::respond) for `session`.
    pub fn stream<F: Future<Output = ()> + Send + 'static>(
        self,
        content_type: &'static str,
        session: impl FnOnce(RawStream) -> F + Send + 'static,
    ) -> Response {
        if self.protocol.is_none() {
            return Self::respond([(CONTENT_TYPE, "application/vnd.docker.raw-stream")], session);
        }
        let headers = [(CONTENT_TYPE, content_type), (CONNECTION, "Upgrade"), (UPGRADE, "tcp")];
        Self::respond((StatusCode::SWITCHING_PROTOCOLS, headers), session)
    }

    /// Sends the status and headers of `head`, and then runs `session`. The connection closes when the session ends.
    /// The session is dropped a few seconds after the client has closed both directions.
    pub fn respond<F: Future<Output = ()> + Send + 'static>(
        head: impl IntoResponse,
        session: impl FnOnce(RawStream) -> F + Send + 'static,
    ) -> Response {
        let session: Session = Box::new(|stream| session(stream).boxed());
        let mut response = head.into_response();
        response.extensions_mut().insert(Takeover(Arc::new(Mutex::new(Some(session)))));
        response
    }
}

impl<S: Sync> FromRequestParts<S> for Hijack {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let protocol = parts.headers.get(UPGRADE).map(|value| String::from_utf8_lossy(value.as_bytes()).to_lowercase());
        Ok(Self { protocol })
    }
}
