//! A client for the Engine API on a Unix socket.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, USER_AGENT};
use http::{Method, Request};
use http_body_util::{BodyExt, Either, Full};
use http_client::ResponseBody;
use serde_json::Value;
use tokio::net::UnixStream;

use crate::document::text;
use crate::error::{Error, Result, if_found};

/// Names Compose, because its containers must not take the slots of an earlier `orca up`.
const AGENT: &str = "orca-migrate compose/migrated";

/// Keeps a hung daemon from blocking recovery forever. Image transfers have no limit: nothing is stopped during them.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// The seconds to wait for a container whose stop timeout is unlimited.
const UNLIMITED_STOP: u64 = 3600;

type Body = Either<Full<Bytes>, ResponseBody>;

/// Docker's daemon or Orca's. Requests have no version, so each daemon uses its newest.
pub struct Engine {
    pub name: &'static str,
    pub socket: PathBuf,
}

impl Engine {
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.json(Method::GET, path, &Value::Null, REQUEST_TIMEOUT).await
    }

    /// Sends `body`, unless it is null.
    pub async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.json(Method::POST, path, body, REQUEST_TIMEOUT).await
    }

    /// Removes an object if it exists.
    pub async fn delete(&self, path: &str) -> Result<()> {
        if_found(self.json(Method::DELETE, path, &Value::Null, REQUEST_TIMEOUT).await).map(drop)
    }

    /// Returns the details of a container, or null if it does not exist.
    pub async fn inspect(&self, container: &str) -> Result<Value> {
        if_found(self.get(&format!("/containers/{container}/json")).await).map(Option::unwrap_or_default)
    }

    /// Applies an action such as `start` to a container.
    pub async fn act(&self, container: &str, action: &str) -> Result<()> {
        self.post(&format!("/containers/{container}/{action}"), &Value::Null).await.map(drop)
    }

    /// Stops a container, which may use its whole stop timeout.
    pub async fn stop(&self, container: &str) -> Result<()> {
        let limit = stop_limit(&self.inspect(container).await?);
        self.json(Method::POST, &format!("/containers/{container}/stop"), &Value::Null, limit).await.map(drop)
    }

    /// Streams an image from `source` without its tags. Returns its ID here, which depends on the kind of image store.
    pub async fn load_image(&self, source: &Self, id: &str) -> Result<String> {
        let archive = source.send(Method::GET, &format!("/images/{id}/get"), Either::Left(Full::default())).await?;
        let reply = self.read(self.send(Method::POST, "/images/load", Either::Right(archive)).await?).await?;

        let mut messages = serde_json::Deserializer::from_slice(&reply).into_iter::<Value>();
        let first = messages.next().and_then(Result::ok).unwrap_or_default();
        let Some((_, loaded)) = text(&first["stream"]).trim().rsplit_once(' ') else {
            let message = text(&first["errorDetail"]["message"]).to_owned();
            let request = format!("to load image {id}");
            return Err(Error::Request { engine: self.name, request, status: 200, message });
        };
        Ok(text(&self.get(&format!("/images/{loaded}/json")).await?["Id"]).to_owned())
    }

    async fn json(&self, method: Method, path: &str, body: &Value, limit: Duration) -> Result<Value> {
        let bytes = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
        let late = format!("no answer to {method} {path} within {} seconds", limit.as_secs());
        let exchange = async { self.read(self.send(method, path, Either::Left(Full::new(bytes))).await?).await };
        let reply = tokio::time::timeout(limit, exchange).await.map_err(|_| self.lost(late))??;
        if reply.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&reply).map_err(|error| self.lost(error))
    }

    async fn send(&self, method: Method, path: &str, body: Body) -> Result<ResponseBody> {
        let stream = UnixStream::connect(&self.socket).await.map_err(|error| self.lost(error))?;

        let kind = if matches!(body, Either::Left(_)) { "application/json" } else { "application/x-tar" };
        let head = Request::builder().method(&method).uri(path).header(HOST, "localhost").header(USER_AGENT, AGENT);
        let request = head.header(CONTENT_TYPE, kind).body(body).map_err(|error| self.lost(error))?;
        let response = http_client::exchange(stream, request).await.map_err(|error| self.lost(error))?;

        // Status 304 means that a container already has the requested state.
        let status = response.status().as_u16();
        if status < 300 || status == 304 {
            return Ok(response.into_body());
        }

        let reply: Value = serde_json::from_slice(&self.read(response.into_body()).await?).unwrap_or_default();
        let message = reply["message"].as_str().map_or_else(|| format!("status {status}"), str::to_owned);
        Err(Error::Request { engine: self.name, request: format!("{method} {path}"), status, message })
    }

    async fn read(&self, body: ResponseBody) -> Result<Bytes> {
        Ok(body.collect().await.map_err(|error| self.lost(error))?.to_bytes())
    }

    fn lost(&self, reason: impl Display) -> Error {
        Error::Connection { engine: self.name, socket: self.socket.clone(), reason: reason.to_string() }
    }
}

fn stop_limit(details: &Value) -> Duration {
    let seconds = details["Config"]["StopTimeout"].as_i64().unwrap_or(0);
    REQUEST_TIMEOUT.saturating_add(Duration::from_secs(u64::try_from(seconds).unwrap_or(UNLIMITED_STOP)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn request_to_a_hung_daemon_ends() {
        let directory = tempfile::tempdir().unwrap();
        let engine = Engine { name: "Docker", socket: directory.path().join("socket") };
        let _listener = tokio::net::UnixListener::bind(&engine.socket).unwrap();

        let error = engine.json(Method::GET, "/info", &Value::Null, Duration::from_millis(10)).await.unwrap_err();
        assert!(error.to_string().contains("no answer to GET /info"), "{error}");
    }

    #[test]
    fn stop_may_use_the_timeout_of_the_container() {
        for (timeout, extra) in [(Value::Null, 0), (json!(9999), 9999), (json!(-1), UNLIMITED_STOP)] {
            let limit = stop_limit(&json!({ "Config": { "StopTimeout": timeout } }));
            assert_eq!(limit, REQUEST_TIMEOUT + Duration::from_secs(extra));
        }
    }
}
