//! The leader's calls to nodes, whose responses are untrusted.

use std::sync::Arc;
use std::time::Duration;

use api::backup::directory_request::Message as ToDirectory;
use api::backup::leader_message::Message as ToNode;
use api::backup::node_backups_client::NodeBackupsClient;
use api::backup::node_message::Message as FromNode;
use api::backup::{
    DirectoryRequest, InspectDirectoryRequest, LeaderMessage, NodeMessage, OpenDirectory, Progress, RunResult,
};
use api::client::Transport;
use api::store::StoreRequest;
use backup::{Directory, SharedStore, remote};
use model::NodeId;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Runner;
use super::session::Session;
use crate::nodes::worker_input::sanitize_line;

/// Twice the size of a store's frames, in bytes.
pub const MESSAGE_MAX: usize = 512 << 10;
const QUEUED_FRAMES: usize = 4;
/// How long a node may send nothing.
const SILENCE_MAX: Duration = Duration::from_secs(15 * 60);
/// How long a node has to say why its store requests have ended.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

fn client(runner: &Runner, node: NodeId) -> NodeBackupsClient<Transport> {
    NodeBackupsClient::new(transport(runner, node)).max_decoding_message_size(MESSAGE_MAX)
}

/// Returns a channel to the services of `node`.
pub fn transport(runner: &Runner, node: NodeId) -> Transport {
    runner.proxy.transport(node, None)
}

/// Waits for a node. An error loses its code, with which a node could make clients and managers retry.
pub async fn reply<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let result =
        timeout(SILENCE_MAX, call).await.map_err(|_| Status::deadline_exceeded("the node does not respond"))?;
    result.map_err(|status| Status::failed_precondition(sanitize_line(status.message(), 1100)))
}

/// Returns whether this manager runs on `node`.
pub fn is_own(runner: &Runner, node: NodeId) -> bool {
    let state = runner.store.snapshot();
    let manager = state.nodes.get(&node).and_then(|node| node.manager.as_ref());
    manager.is_some_and(|manager| manager.raft == runner.store.raft().id())
}

/// Connects to a directory on `node`.
pub async fn directory(runner: &Runner, node: NodeId, open: OpenDirectory) -> Result<SharedStore, Status> {
    let path = open.path.clone();
    let (requests, outgoing) = mpsc::channel(QUEUED_FRAMES);
    // This cannot fail, because the channel is new and empty.
    let _ = requests.try_send(DirectoryRequest { message: Some(ToDirectory::Open(open)) });
    let responses = reply(client(runner, node).serve_directory(ReceiverStream::new(outgoing))).await?.into_inner();

    // The node has checked the path. A tunnel to this process would only copy all data several times.
    if is_own(runner, node) {
        return Ok(Arc::new(Directory::new(path)));
    }

    let wrap = |frame| DirectoryRequest { message: Some(ToDirectory::Store(frame)) };
    Ok(remote::connect(requests, wrap, responses.map_while(Result::ok)))
}

/// Asks `node` whether the directory `path` is on the file system of its volumes.
pub async fn is_on_data_disk(runner: &Runner, node: NodeId, path: String) -> Result<bool, Status> {
    let response = reply(client(runner, node).inspect_directory(InspectDirectoryRequest { path })).await?;
    Ok(response.into_inner().is_on_data_disk)
}

/// Sends `order` to `node`, and serves `store` to it until it is done.
pub async fn run(session: &Session, node: NodeId, order: ToNode, store: SharedStore) -> Result<RunResult, Status> {
    let (responses, outgoing) = mpsc::channel(QUEUED_FRAMES);
    // This cannot fail, because the channel is new and empty.
    let _ = responses.try_send(LeaderMessage { message: Some(order) });
    let incoming = reply(client(&session.runner, node).run(ReceiverStream::new(outgoing))).await?.into_inner();

    let (requests, queued) = mpsc::channel(QUEUED_FRAMES);
    let wrap = |frame| LeaderMessage { message: Some(ToNode::Store(frame)) };
    let serve = async {
        let served = remote::serve(store, ReceiverStream::new(queued), responses, wrap).await;
        tokio::time::sleep(LAST_MESSAGE_TIMEOUT).await;
        served.err().map_or_else(ended_early, Status::from)
    };
    tokio::select! {
        result = receive(session, incoming, requests) => result,
        status = serve => Err(status),
    }
}

async fn receive(
    session: &Session,
    mut incoming: Streaming<NodeMessage>,
    requests: mpsc::Sender<StoreRequest>,
) -> Result<RunResult, Status> {
    loop {
        let message = reply(incoming.message()).await?.and_then(|it| it.message).ok_or_else(ended_early)?;
        match message {
            FromNode::Store(frame) => {
                // If the store has stopped, the node's error follows.
                let _ = requests.send(frame).await;
            }
            FromNode::Progress(progress) if progress.step.is_empty() => {}
            FromNode::Progress(progress) => session.report(Progress {
                volume: sanitize_line(&progress.volume, 255),
                step: sanitize_line(&progress.step, 80),
                outcome: None,
                ..progress
            }),
            FromNode::Done(RunResult { volumes, warning, refusal }) => {
                let [warning, refusal] = [warning, refusal].map(|it| it.map(|text| sanitize_line(&text, 1000)));
                return Ok(RunResult { volumes, warning, refusal });
            }
        }
    }
}

fn ended_early() -> Status {
    Status::aborted("the node ended the operation without a result: check its daemon log")
}
