//! Upgrades the nodes of a cluster one at a time.
//!
//! Each node protects the quorum and rolls back automatically, so this client may stop at any moment.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::{Connection, status_message};
use api::daemon::{GetUpgradeStatusRequest, UpgradeRequest, UpgradeStatus};
use futures::{StreamExt, stream};
use model::{Node, NodeState};
use oci::Digest;
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::binaries::{self, Source};

/// The time allowed for a node to become ready, for example after a change of leader.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The time allowed for a node to test a binary and to roll back.
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);
/// While the connected daemon restarts, each poll may open an SSH connection.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CONCURRENT_CHECKS: usize = 32;
const CHUNK_BYTES: usize = 256 << 10;

/// The reason why an upgrade did not start or did not finish.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The nodes could not be listed.
    #[error("{}", status_message(.0))]
    Request(#[from] Status),
    /// An architecture has no binary.
    #[error("{0}. No node was changed")]
    Binary(#[from] binaries::Error),
    /// Nodes failed the first check. Holds a line for each.
    #[error("no node was changed, because these must first be repaired or removed:\n  {}", .0.join("\n  "))]
    NotReady(Vec<String>),
    /// The upgrade of a node failed.
    #[error(
        "the upgrade stopped at node {node}: {reason}\nFix the cause and repeat the command, which skips upgraded nodes"
    )]
    Stopped { node: String, reason: String },
}

/// How far the upgrade of a node is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    /// This percentage of the binary has been sent.
    Uploading(usize),
    /// The node tests the binary.
    Restarting,
    /// The node has rejoined with this release.
    Upgraded(String),
    /// The node already ran the binary.
    Skipped,
    Failed,
}

struct Binary {
    bytes: Vec<u8>,
    digest: String,
}

/// The upgrade of one node.
pub struct Step {
    pub node: Node,
    /// The node's status when the plan was made.
    pub status: UpgradeStatus,
    binary: Arc<Binary>,
}

impl Step {
    /// Returns whether the node ran another binary when the plan was made.
    pub fn is_needed(&self) -> bool {
        self.status.digest != self.binary.digest
    }

    fn stopped(&self, reason: String) -> Error {
        Error::Stopped { node: self.node.description.hostname.clone(), reason }
    }
}

/// Checks every node and finds its binary. Returns the followers, then the leader, and then the workers.
///
/// # Errors
/// Fails if a node is not ready or has no binary.
pub async fn plan(client: &mut Connection, source: &Source) -> Result<Vec<Step>, Error> {
    let leader = client.control.cluster().await?.leader;
    let mut nodes = client.control.nodes().await?;
    nodes.sort_by_cached_key(|node| {
        (node.manager.is_none(), node.id.to_string() == leader, node.description.hostname.clone())
    });

    let mut binaries = BTreeMap::new();
    let mut steps = Vec::new();
    for (node, status) in check_all(client, nodes).await? {
        let binary = match binaries.entry(status.architecture.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let bytes = source.find(&status.architecture)?.bytes;
                entry.insert(Arc::new(Binary { digest: Digest::sha256(&bytes).to_string(), bytes }))
            }
        };
        steps.push(Step { node, status, binary: Arc::clone(binary) });
    }
    Ok(steps)
}

async fn check_all(client: &Connection, nodes: Vec<Node>) -> Result<Vec<(Node, UpgradeStatus)>, Error> {
    let checks = stream::iter(nodes).map(|node| async move {
        let patience = if node.state == NodeState::Down { Duration::ZERO } else { READY_TIMEOUT };
        (wait_until_ready(client, &node, patience).await, node)
    });

    let mut ready = Vec::new();
    let mut problems = Vec::new();
    for (status, node) in checks.buffered(CONCURRENT_CHECKS).collect::<Vec<_>>().await {
        match status {
            Ok(status) => ready.push((node, status)),
            Err(status) if status.code() == Code::PermissionDenied => return Err(status.into()),
            Err(status) => problems.push(format!("{}: {}", node.description.hostname, describe(status))),
        }
    }
    if problems.is_empty() { Ok(ready) } else { Err(Error::NotReady(problems)) }
}

/// Upgrades the nodes in order.
///
/// # Errors
/// Stops at the first node that does not rejoin with its new binary.
pub async fn run(client: &Connection, steps: &[Step], mut report: impl FnMut(&Node, Phase)) -> Result<(), Error> {
    for step in steps {
        let outcome = upgrade(client, step, |phase| report(&step.node, phase)).await;
        report(&step.node, outcome.clone().unwrap_or(Phase::Failed));
        outcome.map_err(|reason| step.stopped(reason))?;
    }

    // Meanwhile, a node may have failed, or another client may have given it a different binary.
    for step in steps {
        let now = wait_until_ready(client, &step.node, READY_TIMEOUT).await;
        if now.map_err(|status| step.stopped(describe(status)))?.digest != step.binary.digest {
            return Err(step.stopped("another upgrade has replaced its binary again".into()));
        }
    }
    Ok(())
}

async fn upgrade(client: &Connection, step: &Step, mut report: impl FnMut(Phase)) -> Result<Phase, String> {
    let before = wait_until_ready(client, &step.node, READY_TIMEOUT).await.map_err(describe)?;
    if before.digest == step.binary.digest {
        return Ok(Phase::Skipped);
    }

    // An error may be only a lost response, so the node's status decides.
    let upload_error = upload(client, step, &mut report).await.err();
    if upload_error.is_none() {
        report(Phase::Restarting);
    }

    let after = wait_until_ready(client, &step.node, RESTART_TIMEOUT).await.map_err(|status| {
        format!("it has not rejoined the cluster ({}); see `journalctl -u orca` there", describe(status))
    })?;
    outcome(&step.binary.digest, before.started_at, after, upload_error)
}

/// Judges the status of a node whose daemon had the start time `started_at` before the upload of `digest`.
fn outcome(digest: &str, started_at: i64, now: UpgradeStatus, upload_error: Option<Status>) -> Result<Phase, String> {
    if now.digest == digest {
        return Ok(Phase::Upgraded(now.release));
    }
    if now.started_at != started_at && !now.rollback_reason.is_empty() {
        return Err(format!("it was rolled back to orca {}: {}", now.release, now.rollback_reason));
    }

    Err(match upload_error {
        Some(status) => describe(status),
        None => format!("it was interrupted, and runs orca {}", now.release),
    })
}

async fn upload(client: &Connection, step: &Step, report: &mut impl FnMut(Phase)) -> Result<(), Status> {
    let binary = Arc::clone(&step.binary);
    let size = binary.bytes.len();
    let (sent, mut percentage) = watch::channel(0);
    let chunks = stream::iter((0..size).step_by(CHUNK_BYTES)).map(move |start| {
        let end = size.min(start + CHUNK_BYTES);
        sent.send_replace(end * 100 / size);
        let rolling_digest = (start == 0).then(|| binary.digest.clone());
        UpgradeRequest { chunk: binary.bytes[start..end].to_vec(), rolling_digest }
    });

    report(Phase::Uploading(0));
    let mut target = connect(client, &step.node)?;
    let mut call = std::pin::pin!(target.daemon.upgrade(chunks));
    loop {
        tokio::select! {
            reply = &mut call => return reply.map(drop),
            Ok(()) = percentage.changed() => report(Phase::Uploading(*percentage.borrow())),
        }
    }
}

/// Describes a failed request for a message that already names the node.
fn describe(mut status: Status) -> String {
    status.metadata_mut().remove(api::tunnel::NODE_HEADER);
    status_message(&status)
}

fn connect(client: &Connection, node: &Node) -> Result<Connection, Status> {
    let id = node.id.to_string().parse().map_err(|_| Status::internal("invalid node ID"))?;
    Ok(client.for_node(id))
}

/// Waits until the leader reaches the node, and the node is healthy and is not upgrading.
async fn wait_until_ready(client: &Connection, node: &Node, patience: Duration) -> Result<UpgradeStatus, Status> {
    let mut target = connect(client, node)?;
    let start = Instant::now();
    loop {
        let call = target.daemon.get_upgrade_status(GetUpgradeStatusRequest {});
        let problem = match tokio::time::timeout(READY_TIMEOUT, call).await {
            Ok(Ok(status)) if status.get_ref().in_progress => Status::unavailable("an upgrade is in progress"),
            Ok(Ok(status)) if status.get_ref().problem.is_empty() => return Ok(status.into_inner()),
            Ok(Ok(status)) => Status::unavailable(status.into_inner().problem),
            Ok(Err(status)) => status,
            Err(_) => Status::unavailable("it does not respond"),
        };
        if problem.code() == Code::PermissionDenied || start.elapsed() >= patience {
            return Err(problem);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(digest: &str, started_at: i64, rollback_reason: &str, error: Option<&str>) -> Result<Phase, String> {
        let now = UpgradeStatus {
            digest: digest.into(),
            started_at,
            rollback_reason: rollback_reason.into(),
            ..Default::default()
        };
        outcome("new", 1, now, error.map(Status::aborted))
    }

    #[test]
    fn only_the_digest_proves_an_upgrade() {
        assert_eq!(judge("new", 2, "", Some("lost")), Ok(Phase::Upgraded(String::new())));
        assert!(judge("old", 2, "", None).unwrap_err().contains("interrupted"));
    }

    #[test]
    fn earlier_rollback_does_not_hide_a_refusal() {
        assert_eq!(judge("old", 1, "crashed", Some("refused")).unwrap_err(), "refused");
        assert!(judge("old", 2, "crashed", Some("lost")).unwrap_err().ends_with("crashed"));
    }
}
