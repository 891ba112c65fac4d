//! Response body wrappers that end an interrupted stream with a gRPC status and keep the underlying connection alive.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::HeaderMap;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;

/// Wraps `inner` so that a stream error becomes an `ABORTED` status that names `origin`. `guard` is kept alive as long
/// as the body.
pub fn guarded<K: Send + Unpin + 'static>(inner: Body, origin: String, guard: K) -> Body {
    Body::new(GuardedBody { inner, origin, done: false, _guard: guard })
}

struct GuardedBody<K> {
    inner: Body,
    origin: String,
    done: bool,
    _guard: K,
}

impl<K: Unpin> http_body::Body for GuardedBody<K> {
    type Data = <Body as http_body::Body>::Data;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        if self.done {
            return Poll::Ready(None);
        }
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        let Some(Err(error)) = frame else { return Poll::Ready(frame) };
        self.done = true;
        // End with an explicit gRPC status, so that the client learns why the stream stopped.
        let lost = format!("lost connection to {}: {}", self.origin, error.message());
        Poll::Ready(Some(trailers_frame(&Status::aborted(lost))))
    }

    fn is_end_stream(&self) -> bool {
        self.done || self.inner.is_end_stream()
    }
}

/// Builds the trailers frame that ends a response with `status`.
fn trailers_frame<T>(status: &Status) -> Result<Frame<T>, Status> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
}

/// Forwards `inner` until `end` completes, then ends the body with the status that `end` returned.
pub fn until(inner: Body, end: impl Future<Output = Status> + Send + 'static) -> Body {
    Body::new(Until { inner, end: Some(Box::pin(end)) })
}

struct Until {
    inner: Body,
    /// `None` once the final status has been sent.
    end: Option<Pin<Box<dyn Future<Output = Status> + Send>>>,
}

impl http_body::Body for Until {
    type Data = <Body as http_body::Body>::Data;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        let Some(end) = &mut self.end else { return Poll::Ready(None) };
        if let Poll::Ready(status) = end.as_mut().poll(cx) {
            self.end = None;
            return Poll::Ready(Some(trailers_frame(&status)));
        }
        Pin::new(&mut self.inner).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.end.is_none() || self.inner.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    #[tokio::test]
    async fn stream_error_becomes_status_naming_the_origin() {
        let frames = [Ok(Frame::data("x".into())), Err(Status::internal("cut"))];
        let inner = Body::new(StreamBody::new(futures::stream::iter(frames)));
        let body = guarded(inner, "node host2".into(), ()).collect().await.unwrap();
        let status = Status::from_header_map(body.trailers().unwrap()).unwrap();
        assert!(status.message().contains("lost connection to node host2: cut"), "{status:?}");
        assert_eq!(body.to_bytes(), "x");
    }
}
