//! Calls a method of a plugin: one HTTP POST with JSON in both directions.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use http_client::{WebClient, WebError};
use serde_json::Value;
use tokio::net::UnixStream;

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
const RESPONSE_MAX: usize = 8 << 20;
/// The maximum number of characters that are kept of a plugin's error message.
const MESSAGE_MAX: usize = 1024;

/// Why a call has failed. Each message continues the phrase "driver NAME".
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("was not found")]
    Missing,
    /// The plugin did not get the request.
    #[error("is unavailable: {0}; check that it is running")]
    Unavailable(String),
    /// The plugin may or may not have executed the request.
    #[error("did not respond: {0}; check its log, or restart it")]
    NoResponse(String),
    #[error("failed: {0}")]
    Refused(String),
}

/// Where a plugin listens.
pub enum Endpoint {
    Unix(PathBuf),
    Web { origin: String, client: Box<WebClient> },
}

impl Endpoint {
    /// Calls `method`, such as `VolumeDriver.Mount`, and returns the response.
    pub async fn call(&self, method: &str, arguments: Value, timeout: Duration) -> Result<Value, Failure> {
        let head = match self {
            Self::Unix(_) => Request::post(format!("/{method}")).header(HOST, "plugin.moby.localhost"),
            Self::Web { origin, .. } => Request::post(format!("{origin}/{method}")),
        };
        let head = head.header(ACCEPT, MEDIA_TYPE).header(CONTENT_TYPE, MEDIA_TYPE);
        let request = head.body(Bytes::from(arguments.to_string())).map_err(unavailable)?;

        let response = match self {
            Self::Unix(socket) => within(timeout, send_to_socket(socket, request)).await?,
            Self::Web { client, .. } => client.send(request, timeout).await.map_err(|error| match error {
                WebError::Connect(reason) => Failure::Unavailable(reason),
                other => no_response(other),
            })?,
        };
        parse(method, &response)
    }
}

/// Limits the time that `work` may take.
pub async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let finished = tokio::time::timeout(timeout, work).await;
    finished.map_err(|_| no_response(format!("timed out after {} s", timeout.as_secs())))?
}

pub fn unavailable(error: impl ToString) -> Failure {
    Failure::Unavailable(error.to_string())
}

fn no_response(error: impl ToString) -> Failure {
    Failure::NoResponse(error.to_string())
}

async fn send_to_socket(socket: &Path, request: Request<Bytes>) -> Result<Response<Bytes>, Failure> {
    let stream = UnixStream::connect(socket).await.map_err(unavailable)?;
    let (head, body) = http_client::exchange(stream, request.map(Full::new)).await.map_err(no_response)?.into_parts();
    let body = Limited::new(body, RESPONSE_MAX).collect().await.map_err(no_response)?;
    Ok(Response::from_parts(head, body.to_bytes()))
}

fn parse(method: &str, response: &Response<Bytes>) -> Result<Value, Failure> {
    // Like Go's decoder, this ignores what follows the first value.
    let first = serde_json::Deserializer::from_slice(response.body()).into_iter::<Value>().next();
    let message = match first {
        Some(Ok(reply)) if !text(&reply, "Err").is_empty() => text(&reply, "Err").to_owned(),
        Some(Ok(reply)) if response.status().is_success() => return Ok(reply),
        _ if response.status().is_success() => return Err(no_response(format!("the result of {method} is not JSON"))),
        _ => format!("{} {}", response.status(), String::from_utf8_lossy(response.body())),
    };

    Err(Failure::Refused(format!("{method}: {}", String::from_iter(message.trim().chars().take(MESSAGE_MAX)))))
}

/// Returns a field of an object, or null. As in Go, the case of its name does not matter.
pub fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let found = object.as_object().into_iter().flatten().find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

/// Returns a string field of an object, or an empty string.
pub fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    field(object, name).as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_recognized_with_any_status() {
        let reply = |status: u16, body: &'static str| {
            parse("Mount", &Response::builder().status(status).body(Bytes::from(body)).unwrap())
        };

        assert_eq!(text(&reply(200, r#"{"MountPoint": "/a", "Err": null} {}"#).unwrap(), "Mountpoint"), "/a");
        assert!(matches!(reply(200, "<html>"), Err(Failure::NoResponse(_))));
        for (status, body) in [(200, r#"{"err": "busy"}"#), (500, r#"{"Err": "busy"}"#), (404, "busy\n")] {
            assert!(matches!(reply(status, body), Err(Failure::Refused(it)) if it.ends_with("busy")), "{body}");
        }
    }
}
