//! Carries a byte stream in WebSocket messages (RFC 6455).

use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::Response;
use client::websocket::Handshake;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::http::{ApiError, ApiVersion, Hijack, RawStream, Result};

/// The maximum size of a received message, in bytes.
const MESSAGE_MAX: usize = 1 << 20;
/// The maximum size of a sent message, in bytes.
const CHUNK_BYTES: usize = 64 * 1024;
/// How long one direction may continue after the other has closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A valid opening handshake.
pub struct WebSocket {
    handshake: Handshake,
    /// Docker sends binary messages only since version 1.28.
    sends_text: bool,
}

impl<S: Sync> FromRequestParts<S> for WebSocket {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let sends_text = ApiVersion::from_request_parts(parts, state).await? < ApiVersion(28);
        let handshake = Handshake::parse(&parts.headers)
            .ok_or_else(|| ApiError::bad_request("this route requires a WebSocket handshake of version 13"))?;
        Ok(Self { handshake, sends_text })
    }
}

impl WebSocket {
    /// Completes the handshake, and runs `session` on the payload of the messages.
    pub fn accept<F: Future<Output = ()> + Send + 'static>(
        self,
        session: impl FnOnce(RawStream) -> F + Send + 'static,
    ) -> Response {
        let Self { handshake, sends_text } = self;
        Hijack::respond(handshake, move |connection| async move {
            let (near, far) = tokio::io::duplex(CHUNK_BYTES);
            let mut bridge = std::pin::pin!(bridge(connection, far, sends_text));
            tokio::select! {
                () = session(Box::new(near)) => bridge.await,
                () = &mut bridge => {}
            }
        })
    }
}

async fn bridge(connection: RawStream, payload: DuplexStream, sends_text: bool) {
    let config = WebSocketConfig::default()
        .max_message_size(Some(MESSAGE_MAX))
        .max_frame_size(Some(MESSAGE_MAX))
        .max_write_buffer_size(MESSAGE_MAX);
    let (mut sink, mut messages) =
        WebSocketStream::from_raw_socket(connection, Role::Server, Some(config)).await.split();
    let (mut reader, mut writer) = tokio::io::split(payload);
    let receive = async {
        while let Some(Ok(message)) = messages.next().await {
            if message.is_binary() || message.is_text() {
                // If the session has ended, the other direction closes the connection.
                let _ = writer.write_all(&message.into_data()).await;
            }
        }
        let _ = writer.shutdown().await;
    };

    let send = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            let message = match sends_text {
                true => Message::text(String::from_utf8_lossy(&buffer[..length]).into_owned()),
                false => Message::binary(buffer[..length].to_vec()),
            };
            if sink.send(message).await.is_err() {
                return;
            }
        }
        let _ = sink.close().await;
    };

    tokio::pin!(receive, send);
    let _ = tokio::select! {
        () = &mut receive => tokio::time::timeout(CLOSE_TIMEOUT, send).await,
        () = &mut send => tokio::time::timeout(CLOSE_TIMEOUT, receive).await,
    };
}
