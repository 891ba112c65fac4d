//! Verifies backup files without a running daemon. The code is in this crate because it needs the manager's state
//! codec, which the client API does not expose.

use std::io::Read;

use manager::BackupError;
use manager::backup::{Backup, BackupMetadata, open};
use model::{NodeRole, UnlockKey};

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
