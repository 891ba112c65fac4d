//! The `Save` RPC, which streams an image archive as it is written.

use std::io::{self, Write};

use api::image as wire;
use model::event::EventType;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::platform;
use super::server::{ImagesService, ResponseStream};
use crate::Error;

/// Maximum size in bytes of one message.
const CHUNK_BYTES: usize = 256 << 10;
/// Number of chunks buffered for a slow client.
const CHANNEL_CAPACITY: usize = 4;

pub async fn save(
    service: &ImagesService,
    request: wire::SaveRequest,
) -> Result<ResponseStream<wire::SaveChunk>, Status> {
    if request.images.is_empty() {
        return Err(Status::invalid_argument("specify at least one image to save"));
    }

    let platform = platform(request.platform.as_deref())?;
    let node = service.node().clone();
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    tokio::task::spawn_blocking(move || {
        let writer = io::BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender.clone()));
        match node.images.save(&request.images, platform.as_ref(), writer) {
            Ok(saved) => saved.iter().map(ToString::to_string).for_each(|id| {
                node.events.record(EventType::Image, "save", &id, &[("name", id.clone())]);
            }),
            // Ignore a send failure, since it means that the client has disconnected.
            Err(error) => drop(sender.blocking_send(Err(Error::from(error).into()))),
        }
    });
    Ok(ReceiverStream::new(receiver))
}

/// A writer that sends its data to the client as `SaveChunk` messages.
struct ChunkWriter(mpsc::Sender<Result<wire::SaveChunk, Status>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = wire::SaveChunk { chunk: bytes[..bytes.len().min(CHUNK_BYTES)].to_vec() };
        let count = chunk.chunk.len();
        match self.0.blocking_send(Ok(chunk)) {
            Ok(()) => Ok(count),
            Err(_) => Err(io::Error::new(io::ErrorKind::BrokenPipe, "the client disconnected")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
