//! A plain HTTP test server on loopback that sends scripted responses and records the requests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use oci::Digest;
use oci::manifest::MEDIA_MANIFEST;

use super::Image;

/// A request as the server received it.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// Path and query.
    pub target: String,
    pub authorization: Option<String>,
    pub body: String,
}

/// A running test server.
pub struct Server {
    pub address: SocketAddr,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    /// Starts a server. `respond` returns the bytes of each response.
    pub fn start(respond: impl Fn(&Request) -> Vec<u8> + Send + 'static) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Server { address: listener.local_addr().unwrap(), requests: Arc::default() };
        let requests = Arc::clone(&server.requests);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(request) = read_request(&stream) else { continue };
                requests.lock().unwrap().push(request.clone());
                let _ = stream.write_all(&respond(&request));
            }
        });
        server
    }

    /// Returns the requests received so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }
}

/// Reads one request, or returns `None` for a TLS handshake.
fn read_request(stream: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    reader.fill_buf().ok()?.first().filter(|byte| byte.is_ascii_uppercase())?;
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
    let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let mut words = head.first()?.split(' ').map(str::to_owned);
    let body = String::from_utf8_lossy(&body).into_owned();
    Some(Request { method: words.next()?, target: words.next()?, authorization: header("authorization: "), body })
}

/// Builds a response with one header line.
pub fn response(status: u16, header: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!("HTTP/1.1 {status} X\r\n{header}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

/// Builds a response with a JSON body.
pub fn json(status: u16, body: &str) -> Vec<u8> {
    response(status, "Content-Type: application/json", body.as_bytes())
}

/// Builds the response of a server that serves `image` under every name.
pub fn content(image: &Image, request: &Request) -> Vec<u8> {
    let is_requested = |bytes: &&Vec<u8>| request.target.contains(&format!("/blobs/{}", Digest::sha256(bytes)));
    let body = [&image.config, &image.layer].into_iter().find(is_requested).unwrap_or(&image.manifest);
    let headers = format!("Content-Type: {MEDIA_MANIFEST}\r\nDocker-Content-Digest: {}", Digest::sha256(body));
    response(200, &headers, body)
}
