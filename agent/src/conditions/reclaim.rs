//! Frees disk space under pressure by deleting what can be built or pulled again.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use image::catalog::EvictionCandidate;
use model::access::Scope;
use model::event::EventType;
use oci::manifest::Platform;
use registry::{RemoteRef, Requester};

use super::measure_disk;
use crate::node::Node;
use crate::offload::blocking;
use crate::{Result, clock};

/// Newer images and cache records are kept, because the command that needs them may still be running.
const MIN_AGE_SECONDS: i64 = 600;
/// Build cache that has been unused for this long is deleted first.
const STALE_CACHE_SECONDS: i64 = 24 * 3600;
/// The pause between collections doubles while the pressure lasts, because registries limit manifest requests.
const FIRST_PAUSE: Duration = Duration::from_secs(300);
const MAX_PAUSE: Duration = Duration::from_secs(3600);
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Deletes build cache and unused images whenever the node is under disk pressure. Runs until it is cancelled.
pub async fn reclaim_under_pressure(node: Arc<Node>, data_dir: PathBuf) {
    let mut conditions = node.conditions.subscribe();
    let mut pause = FIRST_PAUSE;
    while conditions.wait_for(|now| now.disk_pressure).await.is_ok() {
        if let Err(error) = reclaim(&node, &data_dir).await {
            tracing::warn!(%error, "failed to free disk space; see `orca system df`");
        }
        let has_ended = tokio::time::timeout(pause, conditions.wait_for(|now| !now.disk_pressure)).await.is_ok();
        pause = if has_ended { FIRST_PAUSE } else { MAX_PAUSE.min(pause * 2) };
    }
}

async fn reclaim(node: &Arc<Node>, data_dir: &Path) -> Result<()> {
    let now = clock::wall().unix_seconds();
    for age in [STALE_CACHE_SECONDS, MIN_AGE_SECONDS] {
        if needs_space(data_dir).await {
            let node = node.clone();
            blocking("pruning the build cache", move || prune_cache(&node, now - age)).await?;
        }
    }

    let candidates = node.images.eviction_candidates(&node.containers.image_users(), now - MIN_AGE_SECONDS);
    for candidate in candidates {
        if needs_space(data_dir).await && can_pull_again(node, &candidate).await {
            let node = node.clone();
            blocking("deleting an unused image", move || evict(&node, &candidate)).await?;
        }
    }
    Ok(())
}

async fn needs_space(data_dir: &Path) -> bool {
    measure_disk(data_dir).await.is_some_and(|disk| disk.is_low(true))
}

/// Returns whether a registry serves exactly this image under each of its names. A repository digest alone does not
/// prove that, because images from other nodes have one too.
async fn can_pull_again(node: &Node, candidate: &EvictionCandidate) -> bool {
    let platform = Platform::host();
    for name in &candidate.names {
        let remote = RemoteRef { reference: name.clone(), credentials: None };
        let registries = node.image_sources.registries().on_behalf_of(requester(candidate, name));
        let request = registries.remote_image(&remote, &platform);
        let found = tokio::time::timeout(REGISTRY_TIMEOUT, request).await;
        if !matches!(found, Ok(Ok(image)) if image.manifest.descriptor.digest == candidate.manifest) {
            tracing::debug!(image = %name, "keeping an unused image that its registry does not serve");
            return false;
        }
    }
    true
}

/// Returns who may have chosen the registry in `name`. A deployer can give an image any name with a digest, but no tag
/// in a registry of its choice.
fn requester(candidate: &EvictionCandidate, name: &oci::Reference) -> Requester {
    let is_tagged = candidate.names.iter().any(|other| other.digest().is_none() && other.name() == name.name());
    if is_tagged { Requester::Operator } else { Requester::Confined(Scope::default()) }
}

fn prune_cache(node: &Node, used_before: i64) -> Result<()> {
    let removed = node.images.prune_cache(|entry| entry.last_used < used_before)?;
    if !removed.is_empty() {
        let bytes: u64 = removed.iter().map(|entry| entry.size).sum();
        tracing::warn!(bytes, "deleted build cache under disk pressure; `orca daemon --no-auto-prune` disables this");
        let attributes = [("reclaimed", bytes.to_string()), ("reason", "DiskPressure".to_owned())];
        node.events.record(EventType::Image, "prune", "", &attributes);
    }
    Ok(())
}

fn evict(node: &Node, candidate: &EvictionCandidate) -> Result<()> {
    if node.images.evict(candidate, || node.containers.image_users())? {
        let name = candidate.names.first().map(oci::Reference::familiar).unwrap_or_default();
        tracing::warn!(
            name,
            "deleted an unused image under disk pressure; `orca daemon --no-auto-prune` disables this"
        );
        let attributes = [("name", name), ("reason", "DiskPressure".to_owned())];
        node.events.record(EventType::Image, "delete", candidate.id.to_string(), &attributes);
    }
    Ok(())
}
