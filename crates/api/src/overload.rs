//! The error with which an overloaded leader refuses a change, and the client's retries.
//!
//! The error guarantees that the change was not proposed, so even a request that is not idempotent can be sent again.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tower::{Service, ServiceExt};

/// Distinguishes the refusal from other `RESOURCE_EXHAUSTED` errors, such as a full disk.
const HEADER: &str = "orca-overloaded";
const FIRST_DELAY: Duration = Duration::from_millis(50);
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Returns the error for a change that was not proposed because too many others are in progress.
pub fn refusal() -> Status {
    let mut status = Status::resource_exhausted(
        "the managers are overloaded: too many changes are in progress. This change was not applied; try again later",
    );
    status.metadata_mut().insert(HEADER, MetadataValue::from_static("1"));
    status
}

/// Returns whether `status` is a [`refusal`].
pub fn is_refusal(status: &Status) -> bool {
    status.metadata().contains_key(HEADER)
}

/// Returns whether `response` carries a [`refusal`].
pub fn is_refused(response: &Response<Body>) -> bool {
    response.headers().contains_key(HEADER)
}

/// Sends a unary request, and repeats it with exponential backoff while it is refused. Returns the last refusal once
/// `timeout` has passed.
pub(crate) async fn call_with_retries<S: Service<Request<Body>, Response = Response<Body>>>(
    mut service: S,
    request: Request<Body>,
    timeout: Duration,
) -> Result<Response<Body>, S::Error> {
    let (parts, body) = request.into_parts();
    let body = match body.collect().await {
        Ok(body) => body.to_bytes(),
        Err(status) => return Ok(status.into_http()),
    };
    let start = Instant::now();
    let mut delay = FIRST_DELAY;
    loop {
        service.ready().await?;
        let response = service.call(Request::from_parts(parts.clone(), Body::new(Full::new(body.clone())))).await?;
        if !is_refused(&response) || start.elapsed() >= timeout {
            return Ok(response);
        }
        // Clients that were refused together must not retry together.
        let percent = 50 + RandomState::new().hash_one(delay) as u32 % 51;
        tokio::time::sleep(delay * percent / 100).await;
        delay = MAX_DELAY.min(delay * 2);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tonic::Code;

    use super::*;

    /// Calls a server that fails twice with `error`. Returns the result and the number of attempts.
    async fn call(error: Status, timeout: Duration) -> (Code, u32) {
        let attempts = &Cell::new(0);
        let error = &error;
        let server = tower::service_fn(|request: Request<Body>| async move {
            assert_eq!(request.into_body().collect().await?.to_bytes(), "change");
            attempts.set(attempts.get() + 1);
            let status = if attempts.get() <= 2 { error.clone() } else { Status::ok("") };
            Ok::<_, Status>(status.into_http())
        });
        let response = call_with_retries(server, Request::new(Body::new("change".to_owned())), timeout).await.unwrap();
        (Status::from_header_map(response.headers()).unwrap().code(), attempts.get())
    }

    #[tokio::test]
    async fn only_refusals_are_retried_until_the_timeout() {
        assert_eq!(call(refusal(), Duration::MAX).await, (Code::Ok, 3));
        assert_eq!(call(refusal(), Duration::ZERO).await, (Code::ResourceExhausted, 1));
        assert_eq!(call(Status::resource_exhausted("disk full"), Duration::MAX).await, (Code::ResourceExhausted, 1));
        assert_eq!(call(Status::unavailable("outcome unknown"), Duration::MAX).await, (Code::Unavailable, 1));
    }
}
