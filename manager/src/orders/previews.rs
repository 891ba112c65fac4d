//! Copies the parent's volumes for a new preview, and deletes the volumes of one that has ended.

use std::sync::Arc;
use std::time::Duration;

use api::orders::{CopyStep, RemovePreviewVolumesRequest, StepDone};
use futures::future::try_join_all;
use model::{DEFAULT_MAX_PAUSE, ErrorText, NodeId, Timestamp};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::client;
use crate::backups::Runner;
use crate::backups::nodes::reply;
use crate::nodes::worker_input::sanitize_line;
use crate::state::{Command, State, VolumeCopy};

/// The pause after a cleanup, before it is tried again if the node still reports the volumes.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Makes the copy that the preview `stack` has requested at `since`, and records the result.
pub(super) async fn copy(runner: Arc<Runner>, stack: String, since: Timestamp) {
    let result = copy_on_all_nodes(&runner, &stack).await;
    let result = result.map_err(|detail| ErrorText::summarized("a node could not copy a volume", detail));
    if let Err(error) = runner.store.propose(vec![Command::AdvancePreview { stack, since, result }]).await {
        tracing::warn!(%error, "failed to record the copy of a preview's data");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// No node resumes the parent's containers before all have paused theirs, so the copies are from one moment.
async fn copy_on_all_nodes(runner: &Runner, stack: &str) -> Result<(), String> {
    let state = runner.store.snapshot();
    let preview = state.previews.get(stack).ok_or("the preview has ended")?;
    let max_pause = max_pause(&state, preview.parent());

    let opened = state.preview_copies(preview)?.into_iter().map(|(node, volumes)| {
        let host = state.nodes.get(&node).map(model::Node::name).unwrap_or_default();
        let wire = |it: VolumeCopy| api::orders::VolumeCopy {
            source: it.source,
            source_id: it.source_id.map(|id| id.to_string()),
            target: it.target,
        };
        let first = CopyStep {
            preview: stack.to_owned(),
            volumes: volumes.into_iter().map(wire).collect(),
            max_pause: u64::try_from(max_pause.as_nanos()).unwrap_or(u64::MAX),
        };
        NodeCopy::open(runner, node, host, first)
    });
    let mut nodes = try_join_all(opened).await?;

    for is_last in [false, false, true] {
        try_join_all(nodes.iter_mut().map(NodeCopy::step_done)).await?;
        for node in nodes.iter().filter(|_| !is_last) {
            // If the node is gone, its response says why.
            let _ = node.steps.try_send(CopyStep::default());
        }
    }
    Ok(())
}

/// Returns the shortest pause that the backups of `parent` allow.
fn max_pause(state: &State, parent: &str) -> Duration {
    let policies = state.services_of_stack(parent).flat_map(|service| service.spec.volume_policies.values());
    policies.filter_map(|policy| Some(policy.backup.as_ref()?.max_pause)).min().unwrap_or(DEFAULT_MAX_PAUSE)
}

/// The copy on one node. Dropping it cancels the copy.
struct NodeCopy {
    host: String,
    steps: mpsc::Sender<CopyStep>,
    done: Streaming<StepDone>,
}

fn failure(host: &str, status: &Status) -> String {
    format!("node {host}: {}", sanitize_line(status.message(), 1000))
}

impl NodeCopy {
    async fn open(runner: &Runner, node: NodeId, host: String, first: CopyStep) -> Result<Self, String> {
        let (steps, outgoing) = mpsc::channel(2);
        // This cannot fail, because the channel is new and empty.
        let _ = steps.try_send(first);
        let response = reply(client(runner, node, None).copy_volumes(ReceiverStream::new(outgoing))).await;
        let done = response.map_err(|status| failure(&host, &status))?.into_inner();
        Ok(Self { host, steps, done })
    }

    /// Waits without a limit, because a copy takes as long as its size demands. The tunnel closes if the node is down.
    async fn step_done(&mut self) -> Result<(), String> {
        let message = self.done.message().await.map_err(|status| failure(&self.host, &status))?;
        message.map(drop).ok_or_else(|| format!("node {} has ended the copy: check its daemon log", self.host))
    }
}

/// Asks `node` to delete the volumes of the preview `stack`.
pub(super) async fn clean_up(runner: Arc<Runner>, node: NodeId, stack: String) {
    let request = RemovePreviewVolumesRequest { preview: stack.clone() };
    if let Err(status) = reply(client(&runner, node, None).remove_preview_volumes(request)).await {
        tracing::info!(%node, stack, error = status.message(), "cannot delete the volumes of a preview yet");
    }
    if runner.store.snapshot().preview_leftovers().any(|it| it == (node, stack.as_str())) {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
