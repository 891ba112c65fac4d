//! WebSockets (RFC 6455) with bounded buffers, whose handlers are cancelled when the browser leaves or signs out.

use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use client::websocket::Handshake;
use futures::{SinkExt, StreamExt};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_tungstenite::WebSocketStream;
pub use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

use crate::error::{ApiError, Result};
use crate::json;

/// The subprotocol that the server selects. The browser offers a second one, which carries its session key.
const PROTOCOL: &str = "orca";
/// The maximum size of a received message, in bytes.
const MESSAGE_MAX: usize = 64 << 10;
/// The number of messages that are queued in each direction.
const QUEUE_LENGTH: usize = 2;
/// The maximum size of the reason in a close frame, in bytes (RFC 6455, section 5.5).
const REASON_MAX: usize = 123;
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// How long a browser may send nothing, not even a pong.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a browser has to read the remaining messages after the handler has returned.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The extension of an authenticated request. Its channel closes when the session ends.
#[derive(Clone)]
pub struct SessionEnd(pub watch::Receiver<()>);

/// A valid opening handshake from a signed-in browser.
pub struct Upgrade {
    handshake: Handshake,
    connection: OnUpgrade,
    session: SessionEnd,
}

impl<S: Sync> FromRequestParts<S> for Upgrade {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        Self::parse(parts)
            .ok_or_else(|| ApiError::bad_request("this path requires a WebSocket handshake of version 13"))
    }
}

impl Upgrade {
    fn parse(Parts { headers, extensions, .. }: &mut Parts) -> Option<Self> {
        let handshake = Handshake::parse(headers)?;
        Some(Self { handshake, connection: extensions.remove()?, session: extensions.remove()? })
    }

    /// Completes the handshake and runs `handler`, which is dropped when the connection or the session ends.
    ///
    /// If the handler fails, the close code is 4000 plus the HTTP status, and the reason is the start of the message.
    pub fn accept<F>(self, handler: impl FnOnce(Socket) -> F + Send + 'static) -> Response
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let Self { handshake, connection, session: SessionEnd(mut session) } = self;
        tokio::spawn(async move {
            let Ok(connection) = connection.await else { return };
            let (sender, outgoing) = mpsc::channel(QUEUE_LENGTH);
            let (incoming, receiver) = mpsc::channel(QUEUE_LENGTH);
            let socket = Socket { sender: Sender(sender.clone()), receiver: Receiver(receiver) };
            let mut transfer = std::pin::pin!(transfer(connection, incoming, outgoing));
            let result = tokio::select! {
                result = handler(socket) => result,
                _ = session.changed() => Err(ApiError::new(StatusCode::UNAUTHORIZED, "the session has ended")),
                () = &mut transfer => return,
            };

            // The connection is dropped whether or not the browser confirms the close frame.
            let _ = timeout(CLOSE_TIMEOUT, futures::future::join(sender.send(close_frame(result)), transfer)).await;
        });

        ([(header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL)], handshake).into_response()
    }
}

fn close_frame(result: Result<()>) -> Message {
    let (code, mut reason) = match result {
        Ok(()) => (1000, String::new()),
        Err(error) => (4000 + error.status.as_u16(), error.message),
    };
    reason.truncate(reason.floor_char_boundary(REASON_MAX));
    Message::Close(Some(CloseFrame { code: code.into(), reason: reason.into() }))
}

/// Moves messages between the connection and the queues until the connection closes or stops responding.
async fn transfer(connection: Upgraded, incoming: mpsc::Sender<Message>, mut outgoing: mpsc::Receiver<Message>) {
    let config = WebSocketConfig::default().max_message_size(Some(MESSAGE_MAX)).max_frame_size(Some(MESSAGE_MAX));
    let stream = WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(config)).await;
    let (mut sink, mut messages) = stream.split();
    let receive = async {
        while let Ok(Some(Ok(message))) = timeout(IDLE_TIMEOUT, messages.next()).await {
            if message.is_text() || message.is_binary() {
                // A handler that only sends may have dropped its receiver.
                let _ = incoming.send(message).await;
            }
        }
    };

    let send = async {
        let mut pings = interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let message = tokio::select! {
                Some(message) = outgoing.recv() => message,
                _ = pings.tick() => Message::Ping(bytes::Bytes::new()),
            };
            if sink.send(message).await.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        () = receive => {}
        () = send => {}
    }
}

/// An open WebSocket.
pub struct Socket {
    sender: Sender,
    receiver: Receiver,
}

impl Socket {
    /// See [`Receiver::recv`].
    pub async fn recv(&mut self) -> Option<Message> {
        self.receiver.recv().await
    }

    /// See [`Sender::send`].
    pub async fn send(&self, message: Message) -> Result<()> {
        self.sender.send(message).await
    }

    /// See [`Sender::send_json`].
    pub async fn send_json(&self, value: &impl Serialize) -> Result<()> {
        self.sender.send_json(value).await
    }

    /// Separates the two directions, so that one can proceed while the other waits.
    pub fn split(self) -> (Sender, Receiver) {
        (self.sender, self.receiver)
    }
}

/// The sending half of a [`Socket`].
#[derive(Clone)]
pub struct Sender(mpsc::Sender<Message>);

impl Sender {
    /// Queues a message, and waits while the queue is full. Fails if the connection has closed.
    pub async fn send(&self, message: Message) -> Result<()> {
        self.0.send(message).await.map_err(|_| ApiError::unavailable("the browser disconnected"))
    }

    /// Queues `value` as a text message.
    pub async fn send_json(&self, value: &impl Serialize) -> Result<()> {
        self.send(Message::text(json::encode(value)?)).await
    }
}

/// The receiving half of a [`Socket`].
pub struct Receiver(mpsc::Receiver<Message>);

impl Receiver {
    /// Returns the next text or binary message, or `None` once the connection has closed. It is safe to cancel.
    pub async fn recv(&mut self) -> Option<Message> {
        self.0.recv().await
    }
}
