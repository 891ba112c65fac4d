//! `orca.backup.v1.NodeBackups`, which only the leader calls, through a reverse tunnel.
//!
//! A run lasts as long as its call. The node keeps no record of it, and has no access to a target outside it.

mod access;
mod dump;
mod restore;
mod save;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::backup::leader_message::Message as FromLeader;
use api::backup::node_backups_server::{NodeBackups, NodeBackupsServer};
use api::backup::node_message::Message as ToLeader;
use api::backup::{
    DirectoryRequest, InspectDirectoryRequest, InspectDirectoryResponse, LeaderMessage, NodeMessage, OpenDirectory,
    OrderedVolume, Progress, RunResult, directory_request,
};
use api::store::StoreResponse;
use backup::job::Job;
use backup::{Directory, Prefix, SharedStore, remote};
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{NodeService, ResponseStream, RpcResult};
use crate::node::Node;
use crate::offload::on_dedicated_thread;
use crate::space::{self, Reader};

/// The number of frames that may wait in each direction.
const QUEUED_FRAMES: usize = 4;
/// The shortest time between two reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// The longest time between two messages to the leader.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

type Outgoing = mpsc::Sender<Result<NodeMessage, Status>>;

impl NodeService {
    /// Returns a tonic server for `orca.backup.v1.NodeBackups`. It must not be served to clients.
    pub fn backups_server(&self) -> NodeBackupsServer<Self> {
        NodeBackupsServer::new(self.clone()).max_decoding_message_size(api::client::MESSAGE_MAX)
    }
}

#[tonic::async_trait]
impl NodeBackups for NodeService {
    type RunStream = ResponseStream<NodeMessage>;
    type ServeDirectoryStream = ResponseStream<StoreResponse>;

    async fn run(&self, request: Request<Streaming<LeaderMessage>>) -> RpcResult<Self::RunStream> {
        let node = self.node().clone();
        let incoming = request.into_inner();
        let (outgoing, receiver) = mpsc::channel(QUEUED_FRAMES);
        tokio::spawn(async move {
            let result = match follow_order(node.clone(), incoming, &outgoing).await {
                Err(status) => Err(space::explain_status(node.containers.paths().data(), Reader::Stack, status).await),
                done => done,
            };
            // The leader may be gone.
            let _ = outgoing.send(result.map(|done| message(ToLeader::Done(done)))).await;
        });
        Ok(Response::new(receiver.into()))
    }

    async fn serve_directory(
        &self,
        request: Request<Streaming<DirectoryRequest>>,
    ) -> RpcResult<Self::ServeDirectoryStream> {
        use directory_request::Message;

        let mut incoming = request.into_inner();
        let Some(Message::Open(open)) = incoming.message().await?.and_then(|first| first.message) else {
            return Err(Status::invalid_argument("invalid stream: the first message must name the directory"));
        };
        let store = open_directory(open, &self.parts.data_dir).await?;

        let requests = incoming.map_while(|request| match request.ok()?.message? {
            Message::Store(frame) => Some(frame),
            Message::Open(_) => None,
        });
        let (responses, receiver) = mpsc::channel::<Result<StoreResponse, Status>>(QUEUED_FRAMES);
        tokio::spawn(async move {
            if let Err(error) = remote::serve(store, requests, responses.clone(), Ok).await {
                let _ = responses.send(Err(error.into())).await;
            }
        });
        Ok(Response::new(receiver.into()))
    }

    async fn inspect_directory(
        &self,
        request: Request<InspectDirectoryRequest>,
    ) -> RpcResult<InspectDirectoryResponse> {
        let volumes = self.node().volumes.clone();
        let path = request.into_inner().path;
        let compare = move || Ok(volumes.share_disk_with(Path::new(&path))?);
        let is_on_data_disk = on_dedicated_thread("reading a directory", compare).await?;
        Ok(Response::new(InspectDirectoryResponse { is_on_data_disk }))
    }
}

async fn open_directory(open: OpenDirectory, data_dir: &Path) -> Result<SharedStore, Status> {
    let OpenDirectory { path, initialize } = open;
    if Path::new(&path).starts_with(data_dir) {
        return Err(Status::invalid_argument(format!(
            "{path} is inside Orca's data directory, so the backups would be lost with the volumes; choose a directory \
             on another disk"
        )));
    }

    let directory = if initialize { Directory::initialize(path).await? } else { Directory::new(path) };
    Ok(Arc::new(directory))
}

fn message(message: ToLeader) -> NodeMessage {
    NodeMessage { message: Some(message) }
}

/// Executes the order that starts `incoming`, unless the leader ends either stream first.
async fn follow_order(
    node: Arc<Node>,
    mut incoming: Streaming<LeaderMessage>,
    outgoing: &Outgoing,
) -> Result<RunResult, Status> {
    let order = incoming.message().await?.and_then(|first| first.message);

    let (responses, received) = mpsc::channel(QUEUED_FRAMES);
    let received = ReceiverStream::new(received);
    let store = remote::connect(outgoing.clone(), |frame| Ok(message(ToLeader::Store(frame))), received);
    let (progress, latest) = watch::channel(Progress::default());
    let run = Run { node, store, progress };

    let work = async move {
        match order {
            Some(FromLeader::Backup(order)) => {
                access::check(&run.node.volumes, &order.volumes)?;
                dump::save_with_files(&run, order).await
            }
            Some(FromLeader::Load(volume)) => match access::check(&run.node.volumes, std::slice::from_ref(&volume)) {
                Ok(()) => dump::load(&run, &volume).await,
                Err(refusal) => restore::not_started(refusal),
            },
            Some(FromLeader::Restore(order)) => match access::check(&run.node.volumes, &order.volumes) {
                Ok(()) => restore::restore(run, order).await,
                Err(refusal) => restore::not_started(refusal),
            },
            _ => Err(Status::invalid_argument("invalid stream: the first message must order a backup or a restore")),
        }
    };
    tokio::select! {
        result = work => result,
        () = forward_responses(incoming, responses) => Err(abandoned()),
        () = report_progress(latest, outgoing) => Err(abandoned()),
    }
}

fn abandoned() -> Status {
    Status::cancelled("the leader has ended the run")
}

/// Passes the target's responses on, until the leader's stream ends.
async fn forward_responses(mut incoming: Streaming<LeaderMessage>, responses: mpsc::Sender<StoreResponse>) {
    while let Ok(Some(LeaderMessage { message: Some(FromLeader::Store(frame)) })) = incoming.message().await {
        // If the store has failed, its job reports why.
        let _ = responses.send(frame).await;
    }
}

/// Sends the latest progress and heartbeats, until the leader stops reading.
async fn report_progress(mut latest: watch::Receiver<Progress>, outgoing: &Outgoing) {
    loop {
        let changed = tokio::time::timeout(HEARTBEAT_INTERVAL, latest.changed()).await;
        let progress = match changed {
            Ok(Ok(())) => latest.borrow_and_update().clone(),
            _ => Progress::default(),
        };

        if outgoing.send(Ok(message(ToLeader::Progress(progress)))).await.is_err() {
            return;
        }
        tokio::time::sleep(PROGRESS_INTERVAL).await;
    }
}

/// A backup or restore in progress.
struct Run {
    node: Arc<Node>,
    /// The part of the target that the leader offers.
    store: SharedStore,
    /// Closed once the run is abandoned.
    progress: watch::Sender<Progress>,
}

impl Run {
    /// Reports a step that concerns all volumes.
    fn step(&self, step: &str) {
        self.progress.send_replace(Progress { step: step.into(), ..Progress::default() });
    }

    /// Runs a job on the repository of `volume`, and reports its progress as `step`.
    async fn job<J: Job>(&self, volume: &OrderedVolume, step: &str, job: J) -> Result<J::Output, Status> {
        let report = |backup::Progress { files, bytes }| {
            let progress = Progress { volume: volume.name.clone(), step: step.into(), files, bytes, outcome: None };
            self.progress.send_replace(progress);
        };
        report(backup::Progress::default());

        let repository: SharedStore = Arc::new(Prefix::new(self.store.clone(), &volume.repository));
        let result = backup::run_with_progress(job, repository, report).await;
        Ok(result.map_err(|error| backup::Error::new(error.kind, format!("volume {}: {error}", volume.name)))?)
    }
}
