//! Reads backups without a running daemon. The code is in this crate because it needs the manager's state
//! codec, which the client API does not expose.

use std::io::{self, Read, Write};
use std::process::ExitCode;

use api::backup::RebuildStatus;
use api::swarm::RebuildRequest;
use base64::prelude::{BASE64_STANDARD, Engine};
use http_client::Proxies;
use manager::BackupError;
use manager::backups::cluster::format::{Backup, BackupMetadata, open};
use manager::backups::cluster::{self, SavedCluster};
use model::{NodeId, NodeRole, UnlockKey};
use prost::Message;
use tonic::Status;

/// An ID that no node has, so that a preview also works on a node of the original.
pub(crate) const PREVIEW_NODE: NodeId = NodeId::from_random(0);

/// A backup's metadata and the number of objects of each kind in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSummary {
    pub metadata: BackupMetadata,
    /// The number of nodes, including managers.
    pub nodes: usize,
    pub managers: usize,
    pub services: usize,
    pub tasks: usize,
    pub networks: usize,
    pub secrets: usize,
    pub configs: usize,
}

/// Decrypts a complete backup, verifies its digest and summarizes it.
///
/// # Errors
/// Fails if the key is wrong, or if the file is corrupt, truncated or from an incompatible release.
pub fn verify(input: impl Read, key: &UnlockKey) -> Result<BackupSummary, BackupError> {
    let Backup { metadata, state, external_ca_identity: _ } = open(input, key)?;
    Ok(BackupSummary {
        metadata,
        nodes: state.nodes.len(),
        managers: state.nodes.values().filter(|node| node.spec.role == NodeRole::Manager).count(),
        services: state.services.len(),
        tasks: state.tasks.len(),
        networks: state.networks.len(),
        secrets: state.secrets.len(),
        configs: state.configs.len(),
    })
}

/// Returns what a rebuild would restore.
///
/// # Errors
/// Fails if the target cannot be read, or the request does not select one cluster.
pub async fn preview_rebuild(request: &RebuildRequest, proxies: &Proxies) -> Result<RebuildStatus, Status> {
    let saved = SavedCluster::load(request, PREVIEW_NODE, proxies).await?;
    let rebuilt = saved.rebuilt(request, PREVIEW_NODE)?;
    cluster::status(&rebuilt.state).ok_or_else(|| Status::internal("the state has no rebuild"))
}

/// Runs the hidden `orca rebuild-preview`, which reads a [`RebuildRequest`] and prints a [`RebuildStatus`] in Base64.
pub fn preview_main() -> ExitCode {
    let Err(error) = answer_preview() else { return ExitCode::SUCCESS };
    let _ = writeln!(io::stderr(), "{error}");
    ExitCode::FAILURE
}

fn answer_preview() -> io::Result<()> {
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    let request = RebuildRequest::decode(input.as_slice()).map_err(io::Error::other)?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let status = runtime.block_on(preview_rebuild(&request, &Proxies::from_environment()));
    let status = status.map_err(|error| io::Error::other(error.message().to_owned()))?;
    writeln!(io::stdout(), "{}", BASE64_STANDARD.encode(status.encode_to_vec()))
}
