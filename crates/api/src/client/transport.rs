//! Carries gRPC calls over HTTP/2, or directly to a service in this process.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryFutureExt};
use http::{Request, Response};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use super::retry::RETRY_TIMEOUT;
use crate::overload;

/// The path prefix of the control API. None of its requests is a stream, so all can be buffered.
const CONTROL: &str = "/orca.control.v1.Control/";

/// The path that a client's calls take to the daemon.
#[derive(Debug, Clone)]
pub enum Transport {
    /// An HTTP/2 connection. Changes that overloaded managers refuse are retried for [`RETRY_TIMEOUT`].
    Channel(Channel),
    /// A service in this process. As over HTTP/2, dropping a call or its response aborts its request stream.
    InProcess(BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>),
}

impl From<Channel> for Transport {
    fn from(channel: Channel) -> Self {
        Self::Channel(channel)
    }
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Body>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        match self {
            Self::Channel(channel) => channel.poll_ready(cx),
            Self::InProcess(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let service = match self {
            Self::Channel(channel) if request.uri().path().starts_with(CONTROL) => {
                // The original holds the capacity that `poll_ready` reserved.
                let ready = std::mem::replace(channel, channel.clone());
                return overload::call_with_retries(ready, request, RETRY_TIMEOUT).boxed();
            }
            Self::Channel(channel) => return channel.call(request).boxed(),
            Self::InProcess(service) => service.clone(),
        };

        let (guard, dropped) = oneshot::channel();
        let call = service.oneshot(request.map(|body| abort_when(body, dropped)));
        let hold_guard = move |error| {
            let _ = &guard;
            error
        };
        let call = call.map_ok(|response| response.map(|body| Body::new(body.map_err(hold_guard))));
        call.map_err(|never| match never {}).boxed()
    }
}

/// Fails `body` if it still waits for data when `dropped` completes, so that a partial upload never looks complete.
fn abort_when(body: Body, dropped: oneshot::Receiver<Infallible>) -> Body {
    let mut frames = BodyStream::new(body);
    let mut dropped = dropped.into_stream();
    Body::new(StreamBody::new(futures::stream::poll_fn(move |cx| match frames.poll_next_unpin(cx) {
        Poll::Pending => dropped.poll_next_unpin(cx).map(|_| Some(Err(Status::aborted("the client disconnected")))),
        frame => frame,
    })))
}
