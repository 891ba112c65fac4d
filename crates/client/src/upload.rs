//! Streams tar archives, backups and binaries to a node.

use std::sync::mpsc;

use api::client::Connection;
use api::daemon::UpgradeRequest;
use api::files::{CopyToHeader, CopyToRequest, CopyToResponse};
use api::node::{
    ImportHeader, ImportImageRequest, ImportVolumeRequest, LoadHeader, LoadImageRequest, ReplaceVolumeResponse,
};
use api::swarm::{RestoreHeader, RestoreRequest, RestoreResponse};
use futures::{Stream, StreamExt, TryStream, TryStreamExt, stream};
use tonic::{Response, Status};

/// The chunks of a file.
pub trait Archive: TryStream<Ok: Into<Vec<u8>>, Error: Send> + Send + 'static {}

impl<S: TryStream<Ok: Into<Vec<u8>>, Error: Send> + Send + 'static> Archive for S {}

/// The outcome of an upload.
#[must_use]
pub struct Upload<T, E> {
    /// The node's response.
    pub reply: Result<T, Status>,
    /// Why the archive could not be read to its end.
    pub read_error: Option<E>,
}

impl<T, E: From<Status>> Upload<T, E> {
    /// Returns the response. A read error takes precedence, because it is the cause of the node's error.
    pub fn into_result(self) -> Result<T, E> {
        self.read_error.map_or(self.reply.map_err(E::from), Err)
    }
}

/// Creates an image from a root filesystem, and returns its ID.
pub async fn import_image<S: Archive>(client: &Connection, header: ImportHeader, tar: S) -> Upload<String, S::Error> {
    use api::node::import_image_request::Part;
    let (parts, errors) = messages(Part::Header(header), tar, Part::Chunk, |part| ImportImageRequest { part });
    let reply = client.node.clone().import_image(parts).await.map(|reply| reply.into_inner().id);
    Upload { reply, read_error: errors.try_recv().ok() }
}

/// Loads saved images. Returns their names, or the IDs of those that have none.
pub async fn load_images<S: Archive>(client: &Connection, header: LoadHeader, tar: S) -> Upload<Vec<String>, S::Error> {
    use api::node::load_image_request::Part;
    let (parts, errors) = messages(Part::Header(header), tar, Part::Chunk, |part| LoadImageRequest { part });
    let reply = client.node.clone().load_image(parts).await.map(|reply| reply.into_inner().loaded);
    Upload { reply, read_error: errors.try_recv().ok() }
}

/// Returns the line that Docker prints for a result of [`load_images`].
pub fn loaded_line(name: &str) -> String {
    let kind = if name.starts_with("sha256:") { "image ID" } else { "image" };
    format!("Loaded {kind}: {name}\n")
}

/// Replaces the files of a new or existing volume.
pub async fn import_volume<S: Archive>(
    client: &Connection,
    name: String,
    tar: S,
) -> Upload<ReplaceVolumeResponse, S::Error> {
    use api::node::import_volume_request::Part;
    let (parts, errors) = messages(Part::Volume(name), tar, Part::Chunk, |part| ImportVolumeRequest { part });
    let reply = client.node.clone().import_volume(parts).await.map(Response::into_inner);
    Upload { reply, read_error: errors.try_recv().ok() }
}

/// Extracts an archive in a container.
pub async fn copy_to<S: Archive>(
    client: &Connection,
    header: CopyToHeader,
    tar: S,
) -> Upload<CopyToResponse, S::Error> {
    use api::files::copy_to_request::Part;
    let (parts, errors) = messages(Part::Header(header), tar, Part::Chunk, |part| CopyToRequest { part });
    let reply = client.files.clone().copy_to(parts).await.map(Response::into_inner);
    Upload { reply, read_error: errors.try_recv().ok() }
}

/// Restores a swarm from a backup, with the node as its only manager.
pub async fn restore<S: Archive>(
    client: &Connection,
    header: RestoreHeader,
    backup: S,
) -> Upload<RestoreResponse, S::Error> {
    use api::swarm::restore_request::Part;
    let (parts, errors) = messages(Part::Header(header), backup, Part::Chunk, |part| RestoreRequest { part });
    let reply = client.swarm.clone().restore(parts).await.map(Response::into_inner);
    Upload { reply, read_error: errors.try_recv().ok() }
}

/// Sends the daemon a new binary, which it tries out before it switches. Returns the binary's release.
pub async fn upgrade<S: Archive>(client: &Connection, binary: S) -> Upload<String, S::Error> {
    let message = |chunk: Option<Vec<u8>>| UpgradeRequest { chunk: chunk.unwrap_or_default(), rolling_digest: None };
    let (parts, errors) = messages(Vec::new(), binary, |chunk| chunk, message);
    // This RPC has no header.
    let reply = client.daemon.clone().upgrade(parts.skip(1)).await.map(|reply| reply.into_inner().release);
    Upload { reply, read_error: errors.try_recv().ok() }
}

/// Returns the messages of an upload, and a receiver of read errors. Such an error becomes a message without a part,
/// which fails the RPC. If the stream only ended, the node could take the archive for complete.
fn messages<S: Archive, P: Send + 'static, M: 'static>(
    header: P,
    tar: S,
    chunk: fn(Vec<u8>) -> P,
    message: fn(Option<P>) -> M,
) -> (impl Stream<Item = M> + Send + 'static, mpsc::Receiver<S::Error>) {
    let (failed, errors) = mpsc::channel::<S::Error>();
    let chunks = tar.into_stream().map(move |read| match read {
        Ok(bytes) => Some(chunk(bytes.into())),
        Err(error) => {
            let _ = failed.send(error);
            None
        }
    });
    (stream::iter([Some(header)]).chain(chunks).map(message), errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn read_error_is_kept_and_sent_as_an_empty_message() {
        let tar = stream::iter([Ok(vec![1_u8]), Err("unreadable")]);
        let (parts, errors) = messages(vec![0_u8], tar, |bytes| bytes, |part| part);

        assert_eq!(parts.collect::<Vec<_>>().await, [Some(vec![0]), Some(vec![1]), None]);
        assert_eq!(errors.try_recv(), Ok("unreadable"));
    }
}
