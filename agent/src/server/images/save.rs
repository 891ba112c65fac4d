//! The `Save` RPC, which streams an image archive as it is written.

use api::image as wire;
use model::event::EventType;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::platform;
use super::service::{ImagesService, ResponseStream};
use crate::Error;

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
        let writer = api::chunks::writer(sender.clone(), |chunk| Ok(wire::SaveChunk { chunk }));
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
