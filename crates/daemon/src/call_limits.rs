//! Bounds the memory and CPU time that the calls of one viewer or deployer use in this daemon.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::header::CONTENT_LENGTH;
use http::{Request, Response};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Body as _, Frame};
use manager::server::pacing::{Account, Accounts, SMALL_REQUEST_BYTES};
use model::access::Principal;
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;

use crate::policy::InProcess;
use crate::quota::{Admitted, CLIENT_BYTES, Quota};
use crate::relay::Relay;

const TOO_MANY_CALLS: &str = "too many requests are in progress: close some streams, such as logs, and try again";
const TOO_MANY_BYTES: &str = "too many large responses are in progress: try again later";

/// How long a client may read nothing of a response that keeps cluster state in memory.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The bytes that a watch counts as at least, because a follower buffers it on a separate connection.
const WATCH_BYTES: usize = 768 << 10;
/// What a buffered frame costs in addition to its content, in bytes.
const FRAME_BYTES: usize = 64;

/// The Engine API routes that collect the largest lists.
const LARGE_ROUTES: [&str; 4] = ["GET /services", "GET /tasks", "GET /tasks/{name}", "GET /system/df"];
/// The endings of the routes whose handlers wait for a container or stream an upload. Others must not wait for them.
const WAITING_ROUTES: [&str; 7] = ["/_ping", "/wait", "/stats", "/build", "/push", "/session", "/grpc"];
/// The endings of the other routes whose responses can stay open.
const STREAMING_ROUTES: [&str; 2] = ["/logs", "/events"];

/// The calls in progress of all viewers and deployers. Clones share them.
#[derive(Clone)]
pub struct CallLimits {
    calls: Quota,
    bytes: Quota,
    accounts: Accounts,
}

impl Default for CallLimits {
    fn default() -> Self {
        Self { calls: Quota::for_calls(), bytes: Quota::for_calls(), accounts: Accounts::default() }
    }
}

impl CallLimits {
    /// Passes a gRPC request to `serve`, within the limits of `principal`.
    pub async fn grpc<F: Future<Output = Response<Body>>>(
        self,
        principal: Principal,
        request: Request<Body>,
        serve: impl FnOnce(Request<Body>) -> F,
    ) -> Result<Response<Body>, Status> {
        let call = self.calls.admit(principal.clone()).ok_or_else(|| Status::resource_exhausted(TOO_MANY_CALLS))?;
        let account = self.accounts.of(&principal.name);
        let is_watch = manager::users::authz::is_long_lived(request.uri().path());
        let is_for_leader = request.uri().path().starts_with("/orca.control.v1.Control/");
        // An Engine API handler is charged as a whole.
        let payer =
            if request.extensions().get::<InProcess>().is_some() { Account::default() } else { account.clone() };

        let mut share = self.bytes.empty_share(principal.clone());
        cover_response(&mut share, if is_watch { WATCH_BYTES } else { 0 })?;

        let upload = Arc::new(Mutex::new(self.bytes.empty_share(principal)));
        let request = request.map(|body| count_request(body, Arc::downgrade(&upload), account.clone()));
        let (parts, mut body) = payer.meter(serve(request)).await.into_parts();
        drop(upload);

        // A response with its status in the headers has no body.
        if Status::from_header_map(&parts.headers).is_some() {
            return Ok(Response::from_parts(parts, body));
        }
        if is_for_leader && !is_watch {
            body = payer.meter(buffer_response(body, &mut share)).await?;
        }

        let timeout = if is_for_leader { READ_TIMEOUT } else { Duration::MAX };
        let relay = Relay { account, timeout, call: Some(Arc::new(call)) };
        Ok(Response::from_parts(parts, relay.start(count_response(body, share), ())))
    }

    /// Runs the handler of an Engine API route when `user` has few others in progress. Until then, the body of the
    /// request stays unread. `body_bytes` is its length, if that is known.
    pub async fn rest(
        self,
        user: String,
        route: &'static str,
        body_bytes: Option<u64>,
        handler: impl Future<Output = axum::response::Response>,
    ) -> axum::response::Response {
        let account = self.accounts.of(&user);
        if ends_with_any(route, &WAITING_ROUTES) {
            return account.meter(handler).await;
        }

        let is_large = LARGE_ROUTES.contains(&route) || body_bytes.is_none_or(|it| it > SMALL_REQUEST_BYTES as u64);
        let permit = account.start_request(is_large).await;
        let mut response = account.meter(handler).await;
        if ends_with_any(route, &STREAMING_ROUTES) || response.body().is_end_stream() {
            return response;
        }

        if let Some(length) = response.body().size_hint().exact() {
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        let relay = Relay { account, timeout: READ_TIMEOUT, call: None };
        response.map(|body| axum::body::Body::new(relay.start(Body::new(body), permit)))
    }
}

fn ends_with_any(route: &str, endings: &[&str]) -> bool {
    endings.iter().any(|ending| route.ends_with(*ending))
}

/// Counts a request's bytes for as long as `share` exists, and paces the work that follows its last byte.
///
/// A request that does not fit is refused, and its client retries. If it waited unread, it would fill the HTTP/2 window
/// that the admitted requests need to finish.
fn count_request(body: Body, share: Weak<Mutex<Admitted>>, account: Account) -> Body {
    let mut bytes = 0;
    let frames = BodyStream::new(body).map(move |frame| {
        let frame = frame?;
        bytes += FRAME_BYTES + frame.data_ref().map_or(0, Bytes::len);
        let fits = share.upgrade().is_none_or(|share| share.lock().cover(bytes));
        if fits { Ok(frame) } else { Err(api::overload::refusal()) }
    });

    let pause = futures::stream::once(async move { account.pace().await });
    Body::new(StreamBody::new(frames.chain(pause.flat_map(|()| futures::stream::empty()))))
}

/// A response of any size counts as at most half of the quota, so that everything can be listed.
fn cover_response(share: &mut Admitted, bytes: usize) -> Result<(), Status> {
    if share.cover(bytes.min(CLIENT_BYTES / 2)) { Ok(()) } else { Err(Status::resource_exhausted(TOO_MANY_BYTES)) }
}

/// Reads a whole response, so that a slow client occupies neither the leader nor the connection to it.
async fn buffer_response(mut body: Body, share: &mut Admitted) -> Result<Body, Status> {
    let mut frames: Vec<Result<Frame<Bytes>, Status>> = Vec::new();
    let mut bytes = 0;
    while let Some(frame) = body.frame().await.transpose()? {
        bytes += frame.data_ref().map_or(0, Bytes::len);
        cover_response(share, bytes)?;
        frames.push(Ok(frame));
    }
    Ok(Body::new(StreamBody::new(futures::stream::iter(frames))))
}

/// Holds `share` until `body` is dropped, and grows it with the largest frame, whose buffers a stream keeps.
fn count_response(body: Body, mut share: Admitted) -> Body {
    let frames = BodyStream::new(body).and_then(move |frame| {
        let covered = cover_response(&mut share, frame.data_ref().map_or(0, Bytes::len));
        std::future::ready(covered.map(|()| frame))
    });
    Body::new(StreamBody::new(frames))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use model::access::Role;

    use super::*;

    fn large_body() -> Body {
        Body::new("x".repeat(10 << 20))
    }

    #[tokio::test]
    async fn unread_responses_and_new_requests_share_a_limit_in_bytes() {
        let limits = CallLimits::default();
        let call = |user: &str, body: Body| {
            let request = Request::post("/orca.control.v1.Control/Plan").body(body).unwrap();
            limits.clone().grpc(Principal::new(user, Role::Deployer), request, |request| async move {
                match BodyExt::collect(request.into_body()).await {
                    Ok(_) => Response::new(large_body()),
                    Err(status) => status.into_http(),
                }
            })
        };

        let mut unread = Vec::new();
        for _ in 0..5 {
            unread.extend(call("eve", Body::empty()).await.ok());
        }

        assert_eq!(unread.len(), 3);
        assert!(api::overload::is_refused(&call("eve", large_body()).await.unwrap()));
        assert!(!api::overload::is_refused(&call("ann", large_body()).await.unwrap()));
    }

    #[tokio::test]
    async fn unread_list_delays_the_next_list_but_no_log_stream() {
        let limits = CallLimits::default();
        let get = |route: &'static str| {
            let handler = async { Response::new(axum::body::Body::from("x".repeat(1 << 20))) };
            limits.clone().rest("eve".into(), route, Some(0), handler)
        };

        let unread = get("GET /tasks").await;
        tokio::task::yield_now().await;
        assert!(get("GET /services").now_or_never().is_none());
        let logs = Vec::from_iter((0..20).filter_map(|_| get("GET /containers/{name}/logs").now_or_never()));
        assert_eq!(logs.len(), 20);

        drop(unread);
        assert!(get("GET /services").await.status().is_success());
    }
}
