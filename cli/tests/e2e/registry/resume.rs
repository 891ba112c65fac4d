//! Tests that a push retries a busy registry, and resumes a broken upload at the offset that the registry reports.
//!
//! The test uses a fake registry, because Debian's docker-registry cannot report an offset. It treats an upload with
//! unconfirmed bytes as invalid, so a push to it restarts the upload.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::support::Node;

/// Size of the layer in bytes, and the number of bytes that arrive before the connection breaks.
const LAYER_SIZE: usize = 4 << 20;
const BREAK_OFFSET: usize = 3 << 20;
const UPLOADS: &str = "/v2/noise/blobs/uploads/";

/// The fake registry's record of the push.
#[derive(Default)]
struct RegistryState {
    /// The layer bytes received so far.
    layer: Vec<u8>,
    /// The method and range of each upload request.
    upload_requests: Vec<String>,
    problem: Option<String>,
    /// Whether the first upload request has already been rejected with 429.
    was_busy: bool,
}

struct RequestHead {
    method: String,
    target: String,
    length: usize,
    range: String,
}

fn read_head(reader: &mut BufReader<TcpStream>) -> Option<RequestHead> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|count| *count > 0)?;
    let mut fields = line.split_whitespace().map(str::to_owned);
    let mut head = RequestHead { method: fields.next()?, target: fields.next()?, length: 0, range: String::new() };
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok().filter(|count| *count > 0)?;
        let Some((name, value)) = line.trim_end().split_once(':') else { return Some(head) };
        match name.to_lowercase().as_str() {
            "content-length" => head.length = value.trim().parse().ok()?,
            "content-range" => head.range = value.trim().to_owned(),
            _ => {}
        }
    }
}

/// Starts a registry that follows the distribution specification, accepts anything, and breaks the first upload of the
/// layer.
fn start_registry(node: &Node) -> (SocketAddr, Arc<Mutex<RegistryState>>) {
    let listener =
        net::netlink::netns::within(&node.netns_path(), || Ok(TcpListener::bind("127.0.0.1:0").unwrap())).unwrap();
    let address = listener.local_addr().unwrap();
    let state = Arc::new(Mutex::new(RegistryState::default()));
    let shared = Arc::clone(&state);

    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let state = Arc::clone(&shared);
            std::thread::spawn(move || while serve(&stream, &state).is_some() {});
        }
    });
    (address, state)
}

/// Serves one request. Returns `None` to close the connection. Requests are not pipelined, so no data is left in the
/// buffered reader.
fn serve(stream: &TcpStream, state: &Mutex<RegistryState>) -> Option<()> {
    let mut first = [0];
    // Close the connection on a TLS handshake, which this server does not support.
    if stream.peek(&mut first).ok()? == 0 || first == [0x16] {
        let _ = stream.shutdown(std::net::Shutdown::Both);
        return None;
    }

    let mut reader = BufReader::with_capacity(1 << 16, stream.try_clone().ok()?);
    let mut stream = stream.try_clone().ok()?;
    let head = read_head(&mut reader)?;
    let mut body = vec![0; head.length];
    let is_layer = head.method == "PUT"
        && head.target.starts_with(UPLOADS)
        && (head.length > BREAK_OFFSET || !head.range.is_empty());
    let mut state = state.lock().unwrap();
    if head.target.starts_with(UPLOADS) && head.target.len() > UPLOADS.len() {
        state.upload_requests.push(format!("{} {}", head.method, head.range).trim().to_owned());
    }

    if is_layer && state.layer.is_empty() {
        reader.read_exact(&mut body[..BREAK_OFFSET]).ok()?;
        state.layer.extend_from_slice(&body[..BREAK_OFFSET]);
        let _ = stream.shutdown(std::net::Shutdown::Both);
        return None;
    }

    reader.read_exact(&mut body).ok()?;
    let mut respond = |status: &str, more: &str| {
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n{more}\r\n");
        stream.write_all(response.as_bytes()).ok()
    };
    match head.method.as_str() {
        "HEAD" => respond("404 Not Found", ""),
        "POST" if !std::mem::replace(&mut state.was_busy, true) => respond("429 Too Many Requests", ""),
        "POST" => respond("202 Accepted", &format!("Location: {UPLOADS}one?state=a\r\n")),
        "GET" if head.target.starts_with(UPLOADS) => {
            let last = state.layer.len() - 1;
            respond("204 No Content", &format!("Location: {UPLOADS}one?state=b\r\nRange: 0-{last}\r\n"))
        }
        "GET" => respond("200 OK", ""),
        _ if is_layer => {
            state.layer.extend_from_slice(&body);
            let digest = ring::digest::digest(&ring::digest::SHA256, &state.layer);
            let digest = hex::encode(digest);
            if !head.target.contains(&digest) || !head.target.contains("state=b") {
                state.problem = Some(format!("{} is not for {digest}", head.target));
            }
            respond("201 Created", "")
        }
        _ => respond("201 Created", ""),
    }
}

#[test]
fn broken_upload_resumes_at_offset() {
    let node = Node::start().with_busybox();
    let (address, state) = start_registry(&node);
    // Use incompressible data.
    let script =
        format!("mkdir -p r && head -c {LAYER_SIZE} /dev/urandom > r/noise && tar -C r -cf noise.tar . && rm -r r");
    let status = std::process::Command::new("sh").args(["-c", &script]).current_dir(node.files()).status().unwrap();
    assert!(status.success());

    let name = format!("{address}/noise:1");
    node.ok(&["import", "noise.tar", &name]);
    node.ok(&["push", &name]);
    let state = state.lock().unwrap();
    assert_eq!(state.problem, None);

    let rest = format!("PUT {BREAK_OFFSET}-{}", state.layer.len() - 1);
    let layer_requests: Vec<&str> = state.upload_requests.iter().map(String::as_str).take(3).collect();
    assert_eq!(layer_requests, ["PUT", "GET", &rest], "{:?}", state.upload_requests);
}
