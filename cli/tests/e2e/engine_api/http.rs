//! A minimal HTTP/1.1 client that exposes the framing of responses.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use crate::support::Node;

/// A client of the socket at this path. Each request uses a new connection.
pub struct Api(pub PathBuf);

impl Api {
    pub fn of(node: &Node) -> Self {
        Self(node.run_dir().join("orca.sock"))
    }

    /// Connects and sends `bytes` unchanged.
    pub fn raw(&self, bytes: &[u8]) -> UnixStream {
        let mut stream = UnixStream::connect(&self.0).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        // The daemon may respond and close the connection before it has read everything.
        let _ = stream.write_all(bytes);
        stream
    }

    /// Sends a request such as `GET /info`, and reads the response headers.
    pub fn send(&self, request: &str, headers: &[&str], body: &[u8]) -> Reply {
        let headers: String = headers.iter().flat_map(|header| [header, "\r\n"]).collect();
        let head = format!("{request} HTTP/1.1\r\nHost: docker\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
        Reply::read(self.raw(&[head.as_bytes(), body].concat()))
    }

    /// Sends a request without a body.
    pub fn call(&self, request: &str) -> Reply {
        self.send(request, &[], b"")
    }

    /// Sends a request with a JSON body.
    pub fn call_json(&self, request: &str, body: &Value) -> Reply {
        self.send(request, &["Content-Type: application/json"], body.to_string().as_bytes())
    }
}

/// A response whose body has not been read yet.
pub struct Reply {
    pub status: u16,
    /// The headers, with names as the daemon sent them.
    pub headers: BTreeMap<String, String>,
    /// The rest of the connection, for hijacked streams.
    pub stream: BufReader<UnixStream>,
}

impl Reply {
    pub fn read(stream: UnixStream) -> Self {
        let mut stream = BufReader::new(stream);
        let mut lines = stream.by_ref().lines().map(Result::unwrap);
        let status = lines.next().expect("no response").split(' ').nth(1).unwrap().parse().unwrap();
        let headers = lines.map_while(|line| line.split_once(": ").map(|(name, value)| (name.into(), value.into())));
        Self { status, headers: headers.collect(), stream }
    }

    /// Reads the next chunk of a chunked body. Returns `None` at its end.
    pub fn chunk(&mut self) -> Option<Vec<u8>> {
        let size = usize::from_str_radix(&self.stream.by_ref().lines().next().unwrap().unwrap(), 16).unwrap();
        let mut chunk = vec![0; size + 2];
        self.stream.read_exact(&mut chunk).unwrap();
        chunk.truncate(size);
        (size > 0).then_some(chunk)
    }

    /// Reads the rest of the body.
    pub fn bytes(mut self) -> Vec<u8> {
        if self.headers.contains_key("Transfer-Encoding") {
            return std::iter::from_fn(|| self.chunk()).flatten().collect();
        }
        let default = if matches!(self.status, 204 | 304) { 0 } else { u64::MAX };
        let length = self.headers.get("Content-Length").map_or(default, |length| length.parse().unwrap());
        let mut body = Vec::new();
        self.stream.take(length).read_to_end(&mut body).unwrap();
        body
    }

    /// Asserts the status, and returns the JSON body, or `null` if the body is empty.
    #[track_caller]
    pub fn json(self, status: u16) -> Value {
        let actual = self.status;
        let body = self.bytes();
        assert_eq!(actual, status, "{}", String::from_utf8_lossy(&body));
        if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).unwrap() }
    }

    /// Asserts the status, and returns the error message.
    #[track_caller]
    pub fn error(self, status: u16) -> String {
        self.json(status)["message"].as_str().unwrap().to_owned()
    }
}
