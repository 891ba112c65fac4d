//! Connects `instant-acme` to the daemon's HTTPS client, and checks each response before the library parses it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{RETRY_AFTER, USER_AGENT};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};

use super::failure::{Failure, detail};
use super::plan::FailureKind;
use crate::state::certificates::AcmeSettings;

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

/// The parts of a directory that the library does not expose.
pub struct Directory {
    pub requires_binding: bool,
    /// The base URL of renewal information, if the server offers it.
    pub renewal_info: Option<String>,
}

impl Directory {
    /// Also keeps an invalid `newNonce` URL from the library, which would panic.
    fn parse(response: &Response<Bytes>) -> Result<Self, Failure> {
        let json: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if json["newNonce"].as_str().is_none_or(|url| url.parse::<Uri>().is_err()) {
            let status = response.status();
            let reason = format!("the server's response ({status}) is not an ACME directory: check --acme-directory");
            return Err(Failure::unavailable(reason));
        }

        Ok(Self {
            requires_binding: json["meta"]["externalAccountRequired"] == true,
            renewal_info: json["renewalInfo"].as_str().map(str::to_owned),
        })
    }
}

/// A client for one ACME server.
#[derive(Clone)]
pub struct Client(Arc<dyn Transport>);

impl Client {
    /// Creates a client that trusts the CAs of `settings`.
    pub async fn connect(connect: Option<&Arc<dyn Connect>>, settings: &AcmeSettings) -> Result<Self, Failure> {
        let connector = connect.cloned().ok_or_else(|| Failure::unavailable("this manager has no HTTPS client"))?;
        let ca = settings.ca.clone();
        let transport = tokio::task::spawn_blocking(move || connector.connect(&ca)).await;
        transport.unwrap_or_else(|error| Err(error.to_string())).map(Self).map_err(Failure::unavailable)
    }

    /// Fetches the directory at `url`.
    pub async fn directory(&self, url: &str) -> Result<Directory, Failure> {
        Directory::parse(&self.get(url).await?)
    }

    /// Fetches a resource that needs no account.
    pub async fn get(&self, url: &str) -> Result<Response<Bytes>, Failure> {
        let request = Request::get(url).header(USER_AGENT, concat!("orca/", env!("CARGO_PKG_VERSION")));
        let request = request.body(Bytes::new());
        self.send(request.map_err(|error| Failure::unavailable(format!("invalid URL {url:?}: {error}")))?).await
    }

    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Failure> {
        let response = self.0.send(request).await;
        let response =
            response.map_err(|reason| Failure::unavailable(format!("cannot reach the ACME server: {reason}")))?;
        check_available(&response)?;
        Ok(response)
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let client = self.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let Ok(body) = body.collect().await;

            // Every other request of the library is a POST or HEAD.
            let is_directory = parts.method == Method::GET;
            let response = client.send(Request::from_parts(parts, body.to_bytes())).await;
            let response = response.and_then(|response| for_library(response, is_directory));
            let (parts, body) = response.map_err(|failure| instant_acme::Error::Other(failure.into()))?.into_parts();
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

/// Turns rate limits and server errors into failures that carry `Retry-After`, which the library discards.
fn check_available(response: &Response<Bytes>) -> Result<(), Failure> {
    let retry_after = retry_after(response);
    let status = response.status();
    let what = if status == StatusCode::TOO_MANY_REQUESTS || status.is_client_error() && retry_after.is_some() {
        "the ACME server's rate limit was reached"
    } else if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT {
        "the ACME server is unavailable"
    } else {
        return Ok(());
    };

    let kind = FailureKind::Unavailable { retry_after: retry_after.unwrap_or_default() };
    Err(Failure::Acme(kind, format!("{what}: {}", reason(response))))
}

/// Recognizes a 404 whatever its body is, and bounds `Retry-After`, because the library panics on a huge one.
fn for_library(mut response: Response<Bytes>, is_directory: bool) -> Result<Response<Bytes>, Failure> {
    if is_directory {
        Directory::parse(&response)?;
    } else if response.status() == StatusCode::NOT_FOUND {
        return Err(Failure::NotFound(reason(&response)));
    }

    match retry_after(&response) {
        Some(delay) => response.headers_mut().insert(RETRY_AFTER, delay.as_secs().clamp(1, POLL_SECONDS_MAX).into()),
        None => response.headers_mut().remove(RETRY_AFTER),
    };
    Ok(response)
}

fn reason(response: &Response<Bytes>) -> String {
    let problem = serde_json::from_slice::<Problem>(response.body());
    problem.map_or_else(|_| response.status().to_string(), |problem| detail(&problem).to_owned())
}

/// Returns the delay that the server asks for.
pub fn retry_after(response: &Response<Bytes>) -> Option<Duration> {
    response.headers().get(RETRY_AFTER).and_then(parse_retry_after)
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
        let failure = check_available(&response(429, "900", r#"{"detail":"too many orders"}"#)).unwrap_err();
        let Failure::Acme(kind, reason) = instant_acme::Error::Other(failure.into()).into() else { panic!() };
        assert_eq!(kind, FailureKind::Unavailable { retry_after: Duration::from_secs(900) });
        assert!(reason.ends_with("too many orders"), "{reason}");
        assert!(parse_retry_after(&HeaderValue::from_static("Fri, 31 Dec 9999 23:59:59 GMT")).is_some());
    }

    #[test]
    fn any_404_means_not_found() {
        for body in [r#"{"type":"urn:ietf:params:acme:error:malformed"}"#, "<html>"] {
            assert!(matches!(for_library(response(404, "", body), false), Err(Failure::NotFound(_))), "{body}");
        }
    }

    #[test]
    fn values_that_would_panic_do_not_reach_the_library() {
        assert_eq!(
            for_library(response(200, &u64::MAX.to_string(), "{}"), false).unwrap().headers()[RETRY_AFTER],
            "30"
        );
        for directory in [r#"{"newNonce":"not a URL"}"#, r#"["not a URL"]"#, "<html>"] {
            assert!(for_library(response(200, "", directory), true).is_err(), "{directory}");
        }
    }
}
