//! A client for the Engine API on a Unix socket.

use std::fmt::Display;
use std::path::PathBuf;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, USER_AGENT};
use http::{Method, Request};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::UnixStream;

use crate::document::text;
use crate::error::{Error, Result, if_found};

/// Names Compose, because its containers must not take the slots of an earlier `orca up` (ADR 104).
const AGENT: &str = "orca-migrate compose/migrated";

type Body = Either<Full<Bytes>, Incoming>;

/// Docker's daemon or Orca's. Requests have no version, so each daemon uses its newest.
pub struct Engine {
    pub name: &'static str,
    pub socket: PathBuf,
}

impl Engine {
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.json(Method::GET, path, &Value::Null).await
    }

    /// Sends `body`, unless it is null.
    pub async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.json(Method::POST, path, body).await
    }

    /// Removes an object if it exists.
    pub async fn delete(&self, path: &str) -> Result<()> {
        if_found(self.json(Method::DELETE, path, &Value::Null).await).map(drop)
    }

    /// Returns the details of a container, or null if it does not exist.
    pub async fn inspect(&self, container: &str) -> Result<Value> {
        if_found(self.get(&format!("/containers/{container}/json")).await).map(Option::unwrap_or_default)
    }

    /// Applies an action such as `start` to a container.
    pub async fn act(&self, container: &str, action: &str) -> Result<()> {
        self.post(&format!("/containers/{container}/{action}"), &Value::Null).await.map(drop)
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

    async fn json(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let bytes = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
        let reply = self.read(self.send(method, path, Either::Left(Full::new(bytes))).await?).await?;
        if reply.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&reply).map_err(|error| self.lost(error))
    }

    #[expect(clippy::disallowed_methods, reason = "the web client does not connect to Unix sockets")]
    async fn send(&self, method: Method, path: &str, body: Body) -> Result<Incoming> {
        let stream = TokioIo::new(UnixStream::connect(&self.socket).await.map_err(|error| self.lost(error))?);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake::<_, Body>(stream).await.map_err(|error| self.lost(error))?;
        tokio::spawn(connection);

        let kind = if matches!(body, Either::Left(_)) { "application/json" } else { "application/x-tar" };
        let head = Request::builder().method(&method).uri(path).header(HOST, "localhost").header(USER_AGENT, AGENT);
        let request = head.header(CONTENT_TYPE, kind).body(body).map_err(|error| self.lost(error))?;
        let response = sender.send_request(request).await.map_err(|error| self.lost(error))?;

        // Status 304 means that a container already has the requested state.
        let status = response.status().as_u16();
        if status < 300 || status == 304 {
            return Ok(response.into_body());
        }

        let reply: Value = serde_json::from_slice(&self.read(response.into_body()).await?).unwrap_or_default();
        let message = reply["message"].as_str().map_or_else(|| format!("status {status}"), str::to_owned);
        Err(Error::Request { engine: self.name, request: format!("{method} {path}"), status, message })
    }

    async fn read(&self, body: Incoming) -> Result<Bytes> {
        Ok(body.collect().await.map_err(|error| self.lost(error))?.to_bytes())
    }

    fn lost(&self, reason: impl Display) -> Error {
        Error::Connection { engine: self.name, socket: self.socket.clone(), reason: reason.to_string() }
    }
}
