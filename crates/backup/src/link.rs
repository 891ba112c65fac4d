//! The socket between a daemon and its helper process. It carries the store protocol, in which a few reserved names
//! stand for the job, its streams and its result.

use futures::StreamExt;
use futures::stream::BoxStream;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;

use crate::error::{Error, ErrorKind};
use crate::remote::FRAME_BYTES;

/// The directory that holds the repository.
pub const REPOSITORY: &str = "repository";
/// Reading `input/N` returns the next part of the job's stream N, and nothing at its end.
pub const INPUT: &str = "input";
/// Writing appends to the job's output.
pub const OUTPUT: &str = "output";
/// The answer to a call to the input or output that has had no effect, and is to be repeated.
pub const IDLE: ErrorKind = ErrorKind::Exists;
pub const JOB: &str = "job";
pub const PROGRESS: &str = "progress";
pub const RESULT: &str = "result";

/// Turns a socket into a pair of message streams. The incoming one ends at the first error.
pub fn open<S: Message + 'static, R: Message + Default + 'static>(
    socket: UnixStream,
) -> (mpsc::Sender<S>, BoxStream<'static, R>) {
    // By default, less than one frame fits, and the processes take turns more often.
    let _ = rustix::net::sockopt::set_socket_send_buffer_size(&socket, 4 * FRAME_BYTES);

    let (reader, writer) = socket.into_split();
    let (sender, outgoing) = mpsc::channel(4);
    tokio::spawn(send(outgoing, writer));
    (sender, futures::stream::unfold(reader, receive::<R>).boxed())
}

async fn send<S: Message>(mut outgoing: mpsc::Receiver<S>, mut writer: OwnedWriteHalf) -> std::io::Result<()> {
    let mut frame = Vec::new();
    while let Some(message) = outgoing.recv().await {
        frame.clear();
        frame.extend((message.encoded_len() as u32).to_be_bytes());
        message.encode(&mut frame)?;
        writer.write_all(&frame).await?;
    }
    Ok(())
}

async fn receive<R: Message + Default>(mut reader: OwnedReadHalf) -> Option<(R, OwnedReadHalf)> {
    let length = reader.read_u32().await.ok()? as usize;
    if length > 2 * FRAME_BYTES {
        return None;
    }

    let mut frame = Vec::with_capacity(length);
    while frame.len() < length {
        let mut rest = (&mut reader).take((length - frame.len()) as u64);
        rest.read_buf(&mut frame).await.ok().filter(|count| *count > 0)?;
    }
    Some((R::decode(bytes::Bytes::from(frame)).ok()?, reader))
}

pub fn to_json(value: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|error| Error::invalid(format!("cannot encode a document of a backup: {error}")))
}

pub fn from_json<T: DeserializeOwned>(data: &[u8]) -> Result<T, Error> {
    // The parser's message could quote a password.
    serde_json::from_slice(data).map_err(|_| Error::failed("a message of the backup process is malformed"))
}
