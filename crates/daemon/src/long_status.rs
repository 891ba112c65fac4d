//! Shortens the message of a gRPC status that is too long for HTTP/2.
//!
//! The message travels in a header. A client drops headers beyond 16 KiB, and would report an empty error.

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body_util::BodyExt;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::util::MapResponseLayer;

const MESSAGE: &str = "grpc-message";
/// The longest message to send, in bytes after percent-encoding. The other headers need the rest.
const ENCODED_MAX: usize = 14 << 10;
/// The number of bytes that stay at each end of a longer message. Encoding can triple them.
const KEPT_BYTES: usize = 2 << 10;

/// Shortens the status of `response`, whether it is in the headers or in the trailers.
pub fn shorten<B>(response: Response<B>) -> Response<Body>
where
    B: hyper::body::Body<Data = Bytes, Error: Into<axum::BoxError>> + Send + 'static,
{
    let (mut head, body) = response.into_parts();
    shorten_message(&mut head.headers);

    let body = body.map_frame(|mut frame| {
        if let Some(trailers) = frame.trailers_mut() {
            shorten_message(trailers);
        }
        frame
    });
    Response::from_parts(head, Body::new(body))
}

/// Applies [`shorten`] to every response of `routes`.
pub fn shorten_all(routes: Routes) -> Routes {
    routes.into_axum_router().layer(MapResponseLayer::new(shorten::<axum::body::Body>)).into()
}

/// Removes the middle of a long message: its start says what has failed, and its end says why.
fn shorten_message(headers: &mut HeaderMap) {
    let is_too_long = headers.get(MESSAGE).is_some_and(|message| message.len() > ENCODED_MAX);
    let Some(status) = is_too_long.then(|| Status::from_header_map(headers)).flatten() else { return };

    let text = status.message();
    let start = &text[..text.floor_char_boundary(KEPT_BYTES)];
    let end = &text[text.ceil_char_boundary(text.len().saturating_sub(KEPT_BYTES))..];
    let omitted = text.len().saturating_sub(start.len() + end.len());

    // Its positions are those of the whole message.
    headers.remove(builder::FAILURE_LAYOUT_KEY);
    // This cannot fail, because the message is encoded.
    let _ = Status::new(status.code(), format!("{start}\n[{omitted} bytes omitted]\n{end}")).add_header(headers);
}
