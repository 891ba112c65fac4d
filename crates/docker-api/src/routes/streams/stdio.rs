//! Copies standard streams between a hijacked connection and a process, in Docker's stream format.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use docker_types::parse::detach_keys::DetachKeys;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::http::{ApiVersion, RawStream};

/// The number of chunks that may be queued in each direction.
pub const QUEUE_CAPACITY: usize = 2;
/// The maximum size of an input chunk in bytes, which is that of a shim's frame.
const INPUT_BYTES: usize = 256 * 1024;
/// How long to discard input after the output has ended. Closing a socket that has unread input resets the connection,
/// which can destroy output that the client has not read yet.
const LINGER: Duration = Duration::from_secs(5);

/// The first byte of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    Stdout = 1,
    Stderr = 2,
    /// An error of the daemon, at which clients stop reading.
    Error = 3,
}

impl Channel {
    pub fn of(is_stderr: bool) -> Self {
        if is_stderr { Self::Stderr } else { Self::Stdout }
    }
}

/// A piece of output.
pub type Chunk = (Channel, Bytes);

/// How output is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    Raw,
    /// Each chunk follows its channel, three zeros, and its length in big endian.
    Multiplexed,
}

impl Framing {
    pub fn of(has_terminal: bool) -> Self {
        if has_terminal { Self::Raw } else { Self::Multiplexed }
    }

    /// Returns the media type. Before version 1.42, it does not indicate whether there are frames.
    pub fn content_type(self, version: ApiVersion) -> &'static str {
        match self {
            Self::Multiplexed if version >= ApiVersion(42) => "application/vnd.docker.multiplexed-stream",
            _ => "application/vnd.docker.raw-stream",
        }
    }

    /// Appends one frame, which consists of `parts`, to `buffer`.
    pub fn append(self, buffer: &mut Vec<u8>, channel: Channel, parts: &[&[u8]]) {
        self.append_header(buffer, channel, parts.iter().map(|part| part.len()).sum());
        parts.iter().for_each(|part| buffer.extend_from_slice(part));
    }

    fn append_header(self, buffer: &mut Vec<u8>, channel: Channel, length: usize) {
        if self == Self::Multiplexed {
            buffer.extend_from_slice(&[channel as u8, 0, 0, 0]);
            // A gRPC message is far smaller than 4 GiB.
            buffer.extend_from_slice(&(length as u32).to_be_bytes());
        }
    }
}

/// What a client sends to a process.
#[derive(Debug, PartialEq, Eq)]
pub enum Input {
    Data(Bytes),
    /// The client has closed its sending side.
    End,
    /// The client has typed the detach keys.
    Detach,
}

/// The streams of a process that a client has attached.
pub struct Stdio {
    pub stdin: Option<mpsc::Sender<Input>>,
    /// Set only for a terminal, so that piped data is never mistaken for keys.
    pub detach_keys: Option<DetachKeys>,
    pub output: BoxStream<'static, Chunk>,
}

impl Stdio {
    /// Copies in both directions until the output ends. A slow reader on either side applies backpressure.
    pub async fn serve(self, connection: RawStream, framing: Framing) {
        let Self { stdin, detach_keys, output } = self;
        let (mut reader, mut writer) = tokio::io::split(connection);
        let input = async {
            if let Some(stdin) = stdin {
                copy_input(&mut reader, stdin, detach_keys).await;
            }
            std::future::pending().await
        };

        let written = tokio::select! {
            written = copy_output(output, &mut writer, framing) => written,
            never = input => never,
        };
        if written.is_ok() {
            let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await;
        }
    }
}

async fn copy_input(mut reader: impl AsyncRead + Unpin, stdin: mpsc::Sender<Input>, mut keys: Option<DetachKeys>) {
    let mut buffer = BytesMut::new();
    let last = loop {
        if buffer.capacity() < INPUT_BYTES / 4 {
            buffer.reserve(INPUT_BYTES);
        }

        let Ok(1..) = reader.read_buf(&mut buffer).await else { break Input::End };
        let read = buffer.split().freeze();
        let scanned = keys.as_mut().map(|keys| keys.feed(&read));
        let (data, is_detached) = scanned.map_or((read, false), |(data, is_detached)| (data.into(), is_detached));

        // Keep reading after the process has exited, because a client may read only when it has written everything.
        let _ = stdin.send(Input::Data(data)).await;
        if is_detached {
            break Input::Detach;
        }
    };
    let _ = stdin.send(last).await;
}

async fn copy_output(
    mut output: BoxStream<'static, Chunk>,
    mut writer: impl AsyncWrite + Unpin,
    framing: Framing,
) -> io::Result<()> {
    let mut header = Vec::new();
    while let Some((channel, bytes)) = output.next().await {
        header.clear();
        framing.append_header(&mut header, channel, bytes.len());
        writer.write_all_buf(&mut Buf::chain(header.as_slice(), bytes)).await?;
        writer.flush().await?;
    }
    writer.shutdown().await
}
