//! A framed connection to a shim. It buffers at most one frame and one read.

use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use api::exec_fastpath::{self, PipeEnds};
use bytes::{Buf, Bytes, BytesMut};
use model::shim::frame::{self, HEADER_LEN, Kind, SOCKET_BUFFER};
use model::shim::{PROTOCOL_VERSION, Reply, Request, SOCKET_FILE};
use rustix::fs::{Mode, OFlags};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::UnixStream;

use super::{Result, ShimClientError};

/// Maximum number of stdin bytes sent in one frame.
const CHUNK_BYTES: usize = 256 * 1024;
/// Size of one read, in bytes. It fits two full output frames from a shim, because a frame that is split across reads
/// has to be copied.
const READ_BYTES: usize = 2 * (HEADER_LEN + 128 * 1024);

/// A frame received from the shim.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Incoming {
    /// A control reply.
    Control(Box<Reply>),
    /// Standard output, or terminal output.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
}

/// The reading half of a shim connection.
#[derive(Debug)]
pub(super) struct Reader {
    half: ReadHalf<UnixStream>,
    bundle: PathBuf,
    buffer: BytesMut,
}

/// The writing half of a shim connection.
#[derive(Debug)]
pub(super) struct Writer {
    half: WriteHalf<UnixStream>,
    bundle: PathBuf,
}

/// Connects to the shim of `bundle` and performs the handshake.
pub(super) async fn connect(bundle: &Path) -> Result<(Reader, Writer)> {
    connect_with(bundle, None).await
}

/// Like [`connect`], but passes `pipes` to the shim with the hello message.
pub(super) async fn connect_with(bundle: &Path, pipes: Option<PipeEnds>) -> Result<(Reader, Writer)> {
    let mut stream = open(bundle).await?;
    let sent = send_hello(&mut stream, pipes).await;
    sent.map_err(|source| ShimClientError::Io { action: "write to", bundle: bundle.into(), source })?;
    // Unlike the stream's own halves, these do not shut down the connection when only one of them is dropped.
    let (reading, writing) = tokio::io::split(stream);
    let mut reader = Reader { half: reading, bundle: bundle.into(), buffer: BytesMut::new() };
    let writer = Writer { half: writing, bundle: bundle.into() };
    match reader.reply("hello").await? {
        Reply::Hello { .. } => Ok((reader, writer)),
        other => Err(reader.unexpected("hello", &other)),
    }
}

async fn send_hello(stream: &mut UnixStream, pipes: Option<PipeEnds>) -> std::io::Result<()> {
    let payload = serde_json::to_vec(&Request::Hello { version: PROTOCOL_VERSION })?;
    let mut hello = Vec::new();
    frame::encode(Kind::Control, &payload, &mut hello).map_err(std::io::Error::other)?;
    match pipes {
        Some(pipes) => exec_fastpath::send(stream, &hello, pipes).await,
        None => stream.write_all(&hello).await,
    }
}

/// Connects to the shim's socket through a descriptor of the bundle directory, because the path may be too long for
/// `sockaddr_un`.
async fn open(bundle: &Path) -> Result<UnixStream> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let connected = match rustix::fs::open(bundle, flags, Mode::empty()) {
        Ok(dir) => UnixStream::connect(format!("/proc/self/fd/{}/{SOCKET_FILE}", dir.as_raw_fd())).await,
        Err(error) => Err(error.into()),
    };
    let stream = connected.map_err(|source| match source.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => ShimClientError::NotRunning { bundle: bundle.into() },
        _ => ShimClientError::Io { action: "connect to", bundle: bundle.into(), source },
    })?;
    let _ = rustix::net::sockopt::set_socket_send_buffer_size(&stream, SOCKET_BUFFER);
    Ok(stream)
}

impl Reader {
    /// Reads the next frame, or returns `None` if the shim has closed the connection. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Incoming>> {
        loop {
            if let Some(incoming) = self.decode()? {
                return Ok(Some(incoming));
            }

            self.buffer.reserve(READ_BYTES - self.buffer.len() % READ_BYTES);
            match self.half.read_buf(&mut self.buffer).await {
                Ok(0) => return Ok(None),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return Ok(None),
                Err(source) => {
                    return Err(ShimClientError::Io { action: "read from", bundle: self.bundle.clone(), source });
                }
            }
        }
    }

    /// Reads the next reply on a connection that carries no output. An error reply is returned as an error.
    pub(super) async fn reply(&mut self, request: &'static str) -> Result<Reply> {
        match self.next().await? {
            Some(Incoming::Control(reply)) => match *reply {
                Reply::Error(failure) => Err(ShimClientError::Refused(failure)),
                reply => Ok(reply),
            },
            Some(Incoming::Stdout(_) | Incoming::Stderr(_)) => {
                let reply = "output".to_owned();
                Err(ShimClientError::Unexpected { bundle: self.bundle.clone(), request, reply })
            }
            None => Err(ShimClientError::Lost { bundle: self.bundle.clone(), request }),
        }
    }

    pub(super) fn unexpected(&self, request: &'static str, reply: &Reply) -> ShimClientError {
        // Name the reply by its tag in the protocol.
        let message = serde_json::to_value(reply).unwrap_or_default();
        let reply = message["reply"].as_str().unwrap_or("unknown").to_owned();
        ShimClientError::Unexpected { bundle: self.bundle.clone(), request, reply }
    }

    /// Joins the two halves of one connection, and discards any buffered input.
    pub(super) fn into_stream(self, writer: Writer) -> UnixStream {
        self.half.unsplit(writer.half)
    }

    pub(super) fn bundle(&self) -> &Path {
        &self.bundle
    }

    fn decode(&mut self) -> Result<Option<Incoming>> {
        let frame = |source| ShimClientError::Frame { bundle: self.bundle.clone(), source };
        let Some((kind, length)) =
            frame::decode(&self.buffer).map_err(frame)?.map(|(frame, taken)| (frame.kind, taken))
        else {
            return Ok(None);
        };

        // Split the buffer to avoid copying the payload.
        let mut payload = self.buffer.split_to(length);
        payload.advance(HEADER_LEN);
        let incoming = match kind {
            Kind::Control => {
                let message = |source| ShimClientError::Message { bundle: self.bundle.clone(), source };
                Incoming::Control(serde_json::from_slice(&payload).map_err(message)?)
            }
            Kind::Stdout => Incoming::Stdout(payload.freeze()),
            Kind::Stderr => Incoming::Stderr(payload.freeze()),
            Kind::Stdin => {
                let bundle = self.bundle.clone();
                let reply = "a stdin frame".to_owned();
                return Err(ShimClientError::Unexpected { bundle, request: "read", reply });
            }
        };
        Ok(Some(incoming))
    }
}

impl Writer {
    pub(super) async fn request(&mut self, request: &Request) -> Result<()> {
        let message = |source| ShimClientError::Message { bundle: self.bundle.clone(), source };
        let payload = serde_json::to_vec(request).map_err(message)?;
        self.send(Kind::Control, &payload).await
    }

    /// Sends bytes to standard input, waiting while the shim is not reading.
    pub(super) async fn input(&mut self, bytes: &[u8]) -> Result<()> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            self.send(Kind::Stdin, chunk).await?;
        }
        Ok(())
    }

    async fn send(&mut self, kind: Kind, payload: &[u8]) -> Result<()> {
        let frame = |source| ShimClientError::Frame { bundle: self.bundle.clone(), source };
        let header = frame::header(kind, payload.len()).map_err(frame)?;
        let written = self.half.write_all_buf(&mut Buf::chain(header.as_slice(), payload)).await;
        written.map_err(|source| ShimClientError::Io { action: "write to", bundle: self.bundle.clone(), source })
    }
}
