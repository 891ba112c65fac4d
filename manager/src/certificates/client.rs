//! Connects `instant-acme` to the daemon's HTTPS client, and checks each response before the library parses it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::RETRY_AFTER;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};

use super::failure::{Failure, detail};
use super::plan::FailureKind;

/// The longest interval between two polls of an order, in seconds.
const POLL_SECONDS_MAX: u64 = 30;

/// An HTTPS client that limits the duration of a request and the size of its response.
#[tonic::async_trait]
pub trait Transport: Send + Sync {
    /// Sends a request. The error is a message for the user.
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String>;
}

/// A source of HTTPS clients and name lookups.
#[tonic::async_trait]
pub trait Connect: std::fmt::Debug + Send + Sync {
    /// Creates a client that trusts the system's CAs and those in `ca` (PEM). It may block.
    fn connect(&self, ca: &str) -> Result<Arc<dyn Transport>, String>;

    /// Returns the addresses of a host name or IP address.
    async fn lookup(&self, host: &str) -> Result<Vec<IpAddr>, String>;

    /// Returns the resolvers of this host.
    async fn resolvers(&self) -> Vec<IpAddr>;
}

pub struct Client(pub Arc<dyn Transport>);

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let transport = self.0.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            // Every other request of the protocol is a POST or HEAD.
            let is_directory = parts.method == Method::GET;
            let response = transport.send(Request::from_parts(parts, body.to_bytes())).await;
            let response =
                response.map_err(|reason| Failure::unavailable(format!("cannot reach the ACME server: {reason}")));
            let response = response.and_then(|response| check(response, is_directory));
            let (parts, body) = response.map_err(|failure| instant_acme::Error::Other(failure.into()))?.into_parts();
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

/// Turns rate limits and server errors into failures that carry `Retry-After`, which the library discards. Also keeps
/// a huge `Retry-After` and an invalid `newNonce` URL from the library, which panics on both.
fn check(mut response: Response<Bytes>, is_directory: bool) -> Result<Response<Bytes>, Failure> {
    let retry_after = response.headers_mut().remove(RETRY_AFTER).as_ref().and_then(parse_retry_after);
    let status = response.status();
    let is_limited = status == StatusCode::TOO_MANY_REQUESTS || status.is_client_error() && retry_after.is_some();
    if is_limited || status.is_server_error() {
        let what =
            if is_limited { "the ACME server's rate limit was reached" } else { "the ACME server is unavailable" };
        let problem = serde_json::from_slice::<Problem>(response.body());
        let why = problem.map_or_else(|_| status.to_string(), |problem| detail(&problem).to_owned());
        let kind = FailureKind::Unavailable { retry_after: retry_after.unwrap_or_default() };
        return Err(Failure::Acme(kind, format!("{what}: {why}")));
    }

    if is_directory {
        let directory: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if directory["newNonce"].as_str().is_none_or(|url| url.parse::<Uri>().is_err()) {
            let reason = format!("the server's response ({status}) is not an ACME directory: check --acme-directory");
            return Err(Failure::unavailable(reason));
        }
    }

    if let Some(delay) = retry_after {
        response.headers_mut().insert(RETRY_AFTER, delay.as_secs().clamp(1, POLL_SECONDS_MAX).into());
    }
    Ok(response)
}

/// Parses seconds or a date (RFC 9110, section 10.2.3).
fn parse_retry_after(value: &HeaderValue) -> Option<Duration> {
    let text = value.to_str().ok()?.trim();
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok();
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, retry_after: &str, body: &'static str) -> Response<Bytes> {
        Response::builder().status(status).header(RETRY_AFTER, retry_after).body(body.into()).unwrap()
    }

    #[test]
    fn rate_limit_keeps_its_delay_and_reason() {
        let failure = check(response(429, "900", r#"{"detail":"too many orders"}"#), false).unwrap_err();
        let Failure::Acme(kind, reason) = instant_acme::Error::Other(failure.into()).into() else { panic!() };
        assert_eq!(kind, FailureKind::Unavailable { retry_after: Duration::from_secs(900) });
        assert!(reason.ends_with("too many orders"), "{reason}");
        assert!(parse_retry_after(&HeaderValue::from_static("Fri, 31 Dec 9999 23:59:59 GMT")).is_some());
    }

    #[test]
    fn values_that_would_panic_do_not_reach_the_library() {
        assert_eq!(check(response(200, &u64::MAX.to_string(), "{}"), false).unwrap().headers()[RETRY_AFTER], "30");
        for directory in [r#"{"newNonce":"not a URL"}"#, r#"["not a URL"]"#, "<html>"] {
            assert!(check(response(200, "", directory), true).is_err(), "{directory}");
        }
    }
}
