//! A small scriptable HTTP server that runs on the node's host.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::support::Node;

/// A received HTTP request.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// The request path, including the query string.
    pub path: String,
    headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Request {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// Returns the start offset of the `Range` header.
    pub fn range(&self) -> Option<usize> {
        self.header("range")?.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok()
    }
}

/// An HTTP response to send.
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// If set, only this many bytes of the body are sent, and then the connection closes or stalls.
    pub truncation: Option<(usize, Truncation)>,
}

/// The behavior of the connection after a truncated response body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Truncation {
    Close,
    Stall,
}

impl Response {
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: Vec::new(), body: body.into(), truncation: None }
    }

    pub fn with_header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    pub fn truncate(mut self, at: usize, how: Truncation) -> Self {
        self.truncation = Some((at, how));
        self
    }
}

/// A running server that records its requests. It runs until the test process exits.
#[derive(Clone)]
pub struct Server {
    pub address: SocketAddr,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    /// Starts a server on a free loopback port that responds with the result of `handler`.
    pub fn start(node: &Node, handler: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        Self::start_at(node, "127.0.0.1:0", handler)
    }

    /// Like [`start`](Self::start), but listens on a given address.
    pub fn start_at(
        node: &Node,
        address: &str,
        handler: impl Fn(&Request) -> Response + Send + Sync + 'static,
    ) -> Self {
        Self::start_in(&node.netns_path(), address, handler)
    }

    /// Like [`start_at`](Self::start_at), in the network namespace at `network`.
    pub fn start_in(
        network: &Path,
        address: &str,
        handler: impl Fn(&Request) -> Response + Send + Sync + 'static,
    ) -> Self {
        let bind = || Ok(TcpListener::bind(address).unwrap());
        let listener = net::netlink::netns::within(network, bind).unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&requests);
        let handler = Arc::new(handler);

        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let recorded = Arc::clone(&recorded);
                let handler = Arc::clone(&handler);
                std::thread::spawn(move || serve(stream, &recorded, &*handler));
            }
        });
        Self { address, requests }
    }

    /// Returns all requests received so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }

    /// Returns the number of requests with this method whose path contains `part`.
    pub fn count(&self, method: &str, part: &str) -> usize {
        self.requests().iter().filter(|request| request.method == method && request.path.contains(part)).count()
    }
}

fn serve(stream: TcpStream, recorded: &Mutex<Vec<Request>>, handler: &dyn Fn(&Request) -> Response) {
    // Close the connection on a TLS handshake, which this server does not support.
    if first_byte(&stream) == Some(0x16) {
        return;
    }

    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut stream = stream;
    while let Some(request) = read_request(&mut reader) {
        recorded.lock().unwrap().push(request.clone());
        let response = handler(&request);
        let mut head = format!("HTTP/1.1 {} X\r\nContent-Length: {}\r\n", response.status, response.body.len());
        for (name, value) in &response.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }

        head.push_str("\r\n");
        let mut bytes = head.into_bytes();
        if request.method != "HEAD" {
            let end = response.truncation.map_or(response.body.len(), |(at, _)| at);
            bytes.extend_from_slice(&response.body[..end]);
        }

        if stream.write_all(&bytes).is_err() {
            return;
        }

        match response.truncation {
            None => {}
            Some((_, Truncation::Close)) => return,
            Some((_, Truncation::Stall)) => {
                // Block until the client closes the connection.
                let _ = reader.read(&mut [0]);
                return;
            }
        }
    }
}

fn first_byte(stream: &TcpStream) -> Option<u8> {
    let mut byte = [0];
    stream.peek(&mut byte).ok().filter(|count| *count == 1).map(|_| byte[0])
}

fn read_request(reader: &mut BufReader<TcpStream>) -> Option<Request> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|count| *count > 0)?;
    let mut fields = line.split_whitespace();
    let method = fields.next()?.to_owned();
    let path = fields.next()?.to_owned();
    let mut headers = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok().filter(|count| *count > 0)?;
        let Some((name, value)) = line.trim_end().split_once(':') else { break };
        headers.push((name.to_owned(), value.trim().to_owned()));
    }

    let mut request = Request { method, path, headers, body: Vec::new() };
    let length = request.header("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
    request.body = vec![0; length];
    reader.read_exact(&mut request.body).ok()?;
    Some(request)
}
