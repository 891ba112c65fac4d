//! A webhook and an SMTP server that record what they receive.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde_json::Value;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

type Received = Mutex<Vec<Message>>;

/// An HTTP request, or a line of an SMTP session, which has only a body.
#[derive(Clone, Default)]
pub struct Message {
    pub request_line: String,
    /// By their names in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

impl Message {
    /// Parses the body.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }
}

/// The encryption that an SMTP server offers.
#[derive(Clone, Copy, PartialEq)]
pub enum Security {
    None,
    StartTls,
    Tls,
}

/// A server, and the messages that it has received.
pub struct Inbox {
    pub port: u16,
    received: Arc<Received>,
}

impl Inbox {
    /// Starts an HTTP server in the network namespace `netns`.
    pub fn webhook(netns: &Path) -> Self {
        Self::start(netns, serve_http)
    }

    /// Starts an SMTP server with the files `server.pem` and `server.key` in `dir`.
    pub fn smtp(netns: &Path, dir: &Path, security: Security) -> Self {
        let chain = vec![CertificateDer::from_pem_file(dir.join("server.pem")).unwrap()];
        let key = PrivateKeyDer::from_pem_file(dir.join("server.key")).unwrap();
        let provider = sys::tls::provider();
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = Arc::new(config.with_no_client_auth().with_single_cert(chain, key).unwrap());

        Self::start(netns, move |mut stream, received| {
            if security != Security::Tls {
                stream.write_all(b"220 test\r\n")?;
                serve_smtp(&mut stream, received, security == Security::StartTls)?;
            }

            let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
            if security == Security::Tls {
                stream.write_all(b"220 test\r\n")?;
            }
            serve_smtp(stream, received, false)
        })
    }

    fn start(netns: &Path, serve: impl Fn(TcpStream, &Received) -> io::Result<()> + Send + 'static) -> Self {
        let listener = net::netlink::netns::within(netns, || Ok(TcpListener::bind("0.0.0.0:0").unwrap())).unwrap();
        let inbox = Self { port: listener.local_addr().unwrap().port(), received: Arc::default() };

        let received = inbox.received.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Some clients are expected to disconnect.
                let _ = serve(stream, &received);
            }
        });
        inbox
    }

    /// Returns the number of requests.
    pub fn count(&self) -> usize {
        self.received.lock().unwrap().len()
    }

    /// Returns everything that has arrived, oldest first.
    pub fn messages(&self) -> Vec<Message> {
        self.received.lock().unwrap().clone()
    }

    /// Returns the bodies of everything that has arrived.
    pub fn text(&self) -> String {
        Vec::from_iter(self.messages().into_iter().map(|message| message.body)).join("\n")
    }

    /// Returns the status of each received alert of `kind`, in order.
    pub fn statuses(&self, kind: &str) -> Vec<String> {
        let bodies = Vec::from_iter(self.messages().iter().map(Message::json));
        let alerts = bodies.iter().flat_map(|body| body["alerts"].as_array().unwrap());
        alerts.filter(|alert| alert["kind"] == kind).map(|alert| alert["status"].as_str().unwrap().to_owned()).collect()
    }
}

fn read_line(reader: &mut impl BufRead) -> io::Result<String> {
    reader.lines().next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()))
}

fn serve_http(stream: TcpStream, received: &Received) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let request_line = read_line(&mut stream)?;
    let mut headers = BTreeMap::new();
    while let Some((name, value)) = read_line(&mut stream)?.split_once(": ") {
        headers.insert(name.to_lowercase(), value.to_owned());
    }

    let mut body = vec![0u8; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body)?;
    received.lock().unwrap().push(Message { request_line, headers, body: String::from_utf8(body).unwrap() });
    stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
}

/// Responds to commands until the client starts TLS or disconnects.
fn serve_smtp(stream: impl Read + Write, received: &Received, offers_tls: bool) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let line = read_line(&mut stream)?;
        received.lock().unwrap().push(Message { body: line.clone(), ..Message::default() });

        let reply = match line.split(' ').next().unwrap() {
            "EHLO" if offers_tls => "250-test\r\n250 STARTTLS\r\n",
            "EHLO" => "250-test\r\n250 AUTH PLAIN\r\n",
            "STARTTLS" => return stream.get_mut().write_all(b"220 ok\r\n"),
            "AUTH" => "235 ok\r\n",
            "MAIL" | "RCPT" | "." => "250 ok\r\n",
            "DATA" => "354 ok\r\n",
            "QUIT" => "221 ok\r\n",
            _ => continue,
        };
        stream.get_mut().write_all(reply.as_bytes())?;
    }
}
