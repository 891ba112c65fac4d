//! The server's side of a WebSocket handshake (RFC 6455, section 4.2), for the Engine API and the dashboard.

use axum::http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

/// A valid opening handshake. As a response, it switches protocols.
pub struct Handshake {
    accept_key: String,
}

impl Handshake {
    /// Reads the headers of a request. Returns `None` unless they open a WebSocket of version 13.
    pub fn parse(headers: &HeaderMap) -> Option<Self> {
        headers.get(UPGRADE).filter(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))?;
        headers.get(SEC_WEBSOCKET_VERSION).filter(|version| *version == "13")?;

        let key = headers.get(SEC_WEBSOCKET_KEY)?;
        Some(Self { accept_key: derive_accept_key(key.as_bytes()) })
    }
}

impl IntoResponse for Handshake {
    fn into_response(self) -> Response {
        let headers = [(UPGRADE, "websocket"), (CONNECTION, "Upgrade"), (SEC_WEBSOCKET_ACCEPT, &self.accept_key)];
        (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    /// The key is the example in RFC 6455, section 1.3.
    fn request() -> HeaderMap {
        let headers =
            [(UPGRADE, "WebSocket"), (SEC_WEBSOCKET_VERSION, "13"), (SEC_WEBSOCKET_KEY, "dGhlIHNhbXBsZSBub25jZQ==")];
        headers.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn response_proves_that_the_key_was_read() {
        let response = Handshake::parse(&request()).unwrap().into_response();

        assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
        assert_eq!(response.headers()[SEC_WEBSOCKET_ACCEPT], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn other_protocols_and_versions_are_refused() {
        for (name, value) in [(UPGRADE, "tcp"), (SEC_WEBSOCKET_VERSION, "8")] {
            let mut headers = request();
            headers.insert(name, HeaderValue::from_static(value));

            assert!(Handshake::parse(&headers).is_none(), "{value}");
        }
    }
}
