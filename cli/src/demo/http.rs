//! The subset of HTTP/1.1 (RFC 9112) that the demo needs: one request per connection, with size and time limits.

use std::io::{BufRead, BufReader, Error, ErrorKind, Read, Result, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header;
use http_client::WebClient;

use super::resolve;

/// The maximum size in bytes of a request head.
const SIZE_MAX: u64 = 64 * 1024;
/// The maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 128;
/// The timeout for one read or write of the server, and for one request of the client.
const IO_TIMEOUT: Duration = Duration::from_secs(5);

/// The parts of an HTTP request that the demo programs use.
#[derive(Debug, PartialEq, Eq)]
pub struct Request {
    /// The path without the query string.
    pub path: String,
    /// Whether the client accepts HTML, as a browser does.
    pub wants_html: bool,
    /// The client's address.
    pub peer: SocketAddr,
}

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The status code: 200, 404 or 503.
    pub status: u16,
    pub content_type: &'static str,
    pub body: String,
}

impl Response {
    /// Returns a 200 response with a plain text body.
    pub fn text(body: String) -> Self {
        Self { status: 200, content_type: "text/plain; charset=utf-8", body }
    }

    /// Returns a 404 response.
    pub fn not_found() -> Self {
        Self { status: 404, ..Self::text("not found\n".into()) }
    }
}

/// Serves HTTP until the process exits, with one thread per connection.
pub fn serve(address: SocketAddr, handler: impl Fn(Request) -> Response + Send + Sync + 'static) -> Result<()> {
    let listener = TcpListener::bind(address)?;
    println!("listening on {address}");
    let handler = Arc::new(handler);
    let open = Arc::new(AtomicUsize::new(0));
    for connection in listener.incoming() {
        let Ok(connection) = connection else { continue };
        if open.fetch_add(1, Ordering::Relaxed) >= CONNECTIONS_MAX {
            open.fetch_sub(1, Ordering::Relaxed);
            continue;
        }

        let handler = Arc::clone(&handler);
        let open = Arc::clone(&open);
        std::thread::spawn(move || {
            // Ignore errors such as an early disconnect, which affect only this client.
            let _ = handle_connection(connection, &*handler);
            open.fetch_sub(1, Ordering::Relaxed);
        });
    }
    Ok(())
}

fn handle_connection(mut connection: TcpStream, handler: &dyn Fn(Request) -> Response) -> Result<()> {
    connection.set_read_timeout(Some(IO_TIMEOUT))?;
    connection.set_write_timeout(Some(IO_TIMEOUT))?;
    let peer = connection.peer_addr()?;
    let request = read_request(BufReader::new((&connection).take(SIZE_MAX)), peer)?;
    let Response { status, content_type, body } = handler(request);
    let reason = if status == 200 { "OK" } else { "Error" };
    let head = format!(
        "HTTP/1.1 {status} {reason}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    connection.write_all(head.as_bytes())?;
    connection.write_all(body.as_bytes())
}

fn read_request(mut reader: impl BufRead, peer: SocketAddr) -> Result<Request> {
    let malformed = || Error::new(ErrorKind::InvalidData, "malformed request");
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let target = line.split(' ').nth(1).ok_or_else(malformed)?;
    let path = target.split('?').next().unwrap_or_default().trim_end().to_owned();
    let mut wants_html = false;
    loop {
        line.clear();
        if reader.read_line(&mut line)? == 0 {
            return Err(malformed());
        }
        let lower = line.trim_end().to_ascii_lowercase();
        if lower.is_empty() {
            return Ok(Request { path, wants_html, peer });
        }
        wants_html |= lower.starts_with("accept:") && lower.contains("text/html");
    }
}

/// Sends a GET request to `http://HOST[:PORT]/PATH` and returns the status and the body.
pub fn get(url: &str) -> Result<(u16, String)> {
    let invalid = |what: &str| Error::new(ErrorKind::InvalidInput, format!("{url}: {what}"));
    let rest = url.strip_prefix("http://").ok_or_else(|| invalid("expected http://HOST[:PORT]/PATH"))?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().map_err(|_| invalid("the port is not a number"))?),
        None => (authority, 80),
    };
    let address = SocketAddr::new(resolve::resolve(host)?, port);

    let request = http::Request::get(format!("http://{address}/{path}"))
        .header(header::HOST, authority)
        .header(header::CONNECTION, "close")
        .body(Bytes::new())
        .map_err(|error| invalid(&error.to_string()))?;

    let client = WebClient::plain().map_err(Error::other)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let response = runtime.block_on(client.send(request, IO_TIMEOUT)).map_err(Error::other)?;
    Ok((response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<Request> {
        read_request(text.as_bytes(), SocketAddr::from(([10, 0, 0, 1], 7))).ok()
    }

    #[test]
    fn parses_requests() {
        let request = read("GET /a?b=c HTTP/1.1\r\nAccept: text/html,*/*\r\n\r\n").unwrap();
        assert_eq!((request.path.as_str(), request.wants_html), ("/a", true));
        assert!(read("GET").is_none());
        assert!(read("GET / HTTP/1.1\r\nA: b\r\n").is_none());
    }

    #[test]
    fn client_reads_the_response_of_the_server() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/hi", listener.local_addr().unwrap());
        let echo_path = |request: Request| Response::text(request.path);
        let server = std::thread::spawn(move || handle_connection(listener.accept().unwrap().0, &echo_path));

        assert_eq!(get(&url).unwrap(), (200, "/hi".into()));
        server.join().unwrap().unwrap();
    }
}
