//! The `orca.files.v1.Files` service, which reads and writes a container's files.

use api::files as wire;
use api::files::files_server::Files;
use image::fs_archive::ChangeKind;
use image::store::CommitOptions;
use oci::Reference;
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::upload;
use super::{NodeService, ResponseStream, RpcResult, blocking};
use crate::archive::path::{archive_name, clean};
use crate::archive::{ArchiveResponse, FileOperation, HelperProcess, Output, Stat};
use crate::containers::{FileScope, FileTask};
use crate::{Error, Result, bundle, clock};

/// Number of chunks buffered for a slow client. When the buffer is full, the helper process blocks.
const CHANNEL_CAPACITY: usize = 4;
/// Maximum total length in bytes of the paths that one copy may remove. The request to the helper process has a size
/// limit.
const MAX_REMOVE_BYTES: usize = 128 << 10;
/// Maximum number of filesystem changes per message.
const CHANGES_PER_MESSAGE: usize = 500;

#[tonic::async_trait]
impl Files for NodeService {
    type CopyFromStream = ResponseStream<wire::CopyFromResponse>;
    type ListChangesStream = ResponseStream<wire::ListChangesResponse>;
    type ExportStream = ResponseStream<wire::Chunk>;

    async fn stat_path(&self, request: Request<wire::StatPathRequest>) -> RpcResult<wire::PathStat> {
        let wire::StatPathRequest { container, path } = request.into_inner();
        let id = self.resolve(&container)?;
        let path = clean(&path);
        let name = archive_name(&path);
        let task = self.containers().files(id, FileScope::Read, FileOperation::Stat { path }).await?;
        match task.process.wait().await? {
            ArchiveResponse::Stat(stat) => Ok(Response::new(path_stat(name, stat))),
            _ => Err(Status::internal("unexpected response to a stat request")),
        }
    }

    async fn copy_from(&self, request: Request<wire::CopyFromRequest>) -> RpcResult<Self::CopyFromStream> {
        use wire::copy_from_response::Part;
        let wire::CopyFromRequest { container, path } = request.into_inner();
        let id = self.resolve(&container)?;
        let path = clean(&path);
        let name = archive_name(&path);
        let pack = FileOperation::Pack { path, name: name.clone() };
        let mut task = self.containers().files(id, FileScope::Read, pack).await?;
        let Some(stat) = task.output.line::<Stat>().await else {
            return Err(task
                .process
                .wait()
                .await
                .map(|_| {
                    Status::internal("internal error: the file helper exited without output, so nothing was copied")
                })
                .unwrap_or_else(Status::from));
        };

        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        let reply = |part| wire::CopyFromResponse { part: Some(part) };
        let first = reply(Part::Stat(path_stat(name, stat)));

        // The channel is empty, so this does not block.
        let _ = sender.send(Ok(first)).await;
        self.containers().emit_event(id, "archive-path", &[]);
        tokio::spawn(pump(task, sender, move |chunk| reply(Part::Chunk(chunk))));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn copy_to(&self, request: Request<Streaming<wire::CopyToRequest>>) -> RpcResult<wire::CopyToResponse> {
        use wire::copy_to_request::Part;
        let mut stream = request.into_inner();
        let Some(Part::Header(header)) = stream.message().await?.and_then(|message| message.part) else {
            return Err(Status::invalid_argument(
                "invalid upload stream: the first message of a copy must be its header",
            ));
        };

        let id = self.resolve(&header.container)?;
        let wire::CopyToHeader { container: _, path, keep_owners, replace, remove, keep_directories, chown_to_user } =
            header;
        let owner = if chown_to_user { self.containers().configured_user(id).await? } else { None };
        if remove.iter().map(Vec::len).sum::<usize>() > MAX_REMOVE_BYTES {
            return Err(Status::invalid_argument(format!(
                "the paths to remove in one copy must not exceed {MAX_REMOVE_BYTES} bytes"
            )));
        }

        let remove = remove.iter().map(|path| clean(path)).collect();
        let extract =
            FileOperation::Extract { path: clean(&path), keep_owners, owner, replace, keep_directories, remove };
        let FileTask { mut process, output: _output, start_lock: _alone, mount_guard: _hold } =
            self.containers().files(id, FileScope::Write, extract).await?;
        send(&mut process, &mut stream).await?;

        match process.wait().await? {
            ArchiveResponse::Extracted(done) => {
                self.containers().emit_event(id, "extract-to-dir", &[]);
                Ok(Response::new(wire::CopyToResponse {
                    entries: done.entries,
                    bytes: done.bytes,
                    dropped_attributes: done.dropped_attributes,
                }))
            }
            _ => Err(Status::internal("unexpected response to a copy request")),
        }
    }

    async fn list_changes(&self, request: Request<wire::ListChangesRequest>) -> RpcResult<Self::ListChangesStream> {
        let id = self.resolve(&request.into_inner().container)?;
        let task = self.containers().files(id, FileScope::Layers, FileOperation::Changes).await?;
        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        tokio::spawn(send_changes(task, sender));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn export(&self, request: Request<wire::ExportRequest>) -> RpcResult<Self::ExportStream> {
        let id = self.resolve(&request.into_inner().container)?;
        let pack = FileOperation::Pack { path: b"/".to_vec(), name: Vec::new() };
        let mut task = self.containers().files(id, FileScope::RootfsOnly, pack).await?;
        if task.output.line::<Stat>().await.is_none() {
            return Err(task
                .process
                .wait()
                .await
                .map(|_| {
                    Status::internal("internal error: the file helper exited without output, so nothing was exported")
                })
                .unwrap_or_else(Status::from));
        }

        self.containers().emit_event(id, "export", &[]);
        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        tokio::spawn(pump(task, sender, |data| wire::Chunk { data }));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn commit(&self, request: Request<wire::CommitRequest>) -> RpcResult<wire::CommitResponse> {
        let wire::CommitRequest { container, reference, author, message, changes, pause, config_json } =
            request.into_inner();
        let id = self.resolve(&container)?;
        let record = self.containers().record(id)?;
        let name = reference.filter(|name| !name.is_empty()).map(|name| name.parse::<Reference>());
        let name = name.transpose().map_err(Error::from)?;
        let named = name.clone().map(|name| name.with_default_tag().familiar()).unwrap_or_default();
        let comment = message.clone().unwrap_or_default();
        let images = self.node().images.clone();
        let parent = blocking("reading an image", move || Ok(images.get(&record.image_id)?)).await?;
        let record = self.containers().record(id)?;
        let mut options = CommitOptions {
            name,
            author: author.filter(|text| !text.is_empty()),
            message: message.filter(|text| !text.is_empty()),
            config: bundle::commit_run_config(&record, &parent.config.config),
            created_by: record.args.join(" "),
            now: clock::wall().0.div_euclid(1_000_000_000),
        };

        if let Some(json) = config_json {
            let given = oci::manifest::parse_json("image configuration", json.as_bytes()).map_err(Error::from)?;
            bundle::override_run_config(&mut options.config, given);
        }

        // An invalid instruction must fail before the container is frozen.
        (self.parts.apply_changes)(&mut options.config, &changes).map_err(Error::from)?;

        let created = async {
            let image = self.commit_image(id, parent, options).await?;
            if !named.is_empty() {
                super::images::emit_image_event(self, "tag", &image.to_string(), Some(named.clone()));
            }

            let attributes = [("comment", comment), ("imageID", image.to_string()), ("imageRef", named)];
            self.containers().emit_event(id, "commit", &attributes);
            Ok(image)
        };

        let image = if pause { self.containers().while_paused(id, created).await? } else { created.await? };
        Ok(Response::new(wire::CommitResponse { id: image.to_string() }))
    }
}

impl NodeService {
    async fn commit_image(
        &self,
        id: model::ContainerId,
        parent: image::store::Image,
        options: CommitOptions,
    ) -> Result<oci::Digest> {
        let task = self
            .containers()
            .files(id, FileScope::Layers, FileOperation::Layer { mount_points: Vec::new(), newest: None })
            .await?;
        let (failed, failure) = oneshot::channel();
        let layer = upload::from_task(task, failed);
        let images = self.node().images.clone();
        let created = blocking("creating an image", move || Ok(images.commit(&parent, layer, options)?)).await;

        // The error from reading the container's files is more informative than the resulting truncated layer.
        match (created, failure.await) {
            (Err(_), Ok(error)) => Err(error),
            (created, _) => created,
        }
    }
}

fn path_stat(name: Vec<u8>, Stat { size, mode, modified, target }: Stat) -> wire::PathStat {
    wire::PathStat { name, size, mode, modified, link_target: target }
}

/// Streams the helper process's output to the client, followed by an error if the process failed.
async fn pump<T>(mut task: FileTask, sender: mpsc::Sender<Result<T, Status>>, wrap: impl Fn(Vec<u8>) -> T) {
    while let Some(chunk) = task.output.chunk().await {
        if sender.send(Ok(wrap(chunk))).await.is_err() {
            return;
        }
    }
    let FileTask { process, output: _output, start_lock: _alone, mount_guard: _hold } = task;
    finish(process, &sender).await;
}

async fn finish<T>(process: HelperProcess, sender: &mpsc::Sender<Result<T, Status>>) {
    if let Err(error) = process.wait().await {
        // The client may have disconnected.
        let _ = sender.send(Err(error.into())).await;
    }
}

async fn send_changes(task: FileTask, sender: mpsc::Sender<Result<wire::ListChangesResponse, Status>>) {
    let FileTask { process, mut output, start_lock: _alone, mount_guard: _hold } = task;
    loop {
        let changes = next_changes(&mut output).await;
        if changes.is_empty() {
            break;
        }
        if sender.send(Ok(wire::ListChangesResponse { changes })).await.is_err() {
            return;
        }
    }
    finish(process, &sender).await;
}

async fn next_changes(output: &mut Output) -> Vec<wire::Change> {
    let mut changes = Vec::new();
    while changes.len() < CHANGES_PER_MESSAGE
        && let Some((kind, path)) = output.line::<(ChangeKind, Vec<u8>)>().await
    {
        let kind = match kind {
            ChangeKind::Modified => wire::ChangeKind::Modified,
            ChangeKind::Added => wire::ChangeKind::Added,
            ChangeKind::Deleted => wire::ChangeKind::Deleted,
        };
        changes.push(wire::Change { kind: kind.into(), path });
    }
    changes
}

/// Streams a client's archive to the helper process. A client disconnect is returned as an error, because the helper
/// must not treat it as the end of the archive.
async fn send(process: &mut HelperProcess, stream: &mut Streaming<wire::CopyToRequest>) -> Result<(), Status> {
    use wire::copy_to_request::Part;
    let Some(mut input) = process.input() else { return Ok(()) };
    while let Some(message) = stream.message().await? {
        let Some(Part::Chunk(chunk)) = message.part else {
            return Err(Status::invalid_argument(
                "invalid upload stream: every message after the first must be a chunk",
            ));
        };
        if input.write_all(&chunk).await.is_err() {
            // The process exited early and will report its own error.
            return Ok(());
        }
    }
    Ok(())
}
