//! Deletes the images that nothing needs, and build cache under disk pressure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use image::catalog::{Disuse, Removal, UnusedImage};
use model::event::EventType;
use oci::Digest;

use super::measure_disk;
use crate::node::Node;
use crate::offload::blocking;
use crate::{Result, clock};

/// Newer cache records and images of projects are kept, because the command that needs them may still be running.
const MIN_AGE_SECONDS: i64 = 600;
/// Build cache that has been unused for this long is deleted first.
const STALE_CACHE_SECONDS: i64 = 24 * 3600;
/// How long an image waits for the deployment that brought it, which may still be building other images.
const CLAIM_TIME: Duration = Duration::from_secs(6 * 3600);
const CLAIM_TIME_UNDER_PRESSURE: Duration = Duration::from_secs(3600);
/// The shortest and the longest time between two collections.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Deletes the images that services have brought and no longer need. Runs until it is cancelled.
pub async fn collect_images(node: Arc<Node>) {
    let mut images = node.images.changes();
    let mut containers = node.containers.changes();
    let mut waiting = Unclaimed::default();

    loop {
        images.mark_unchanged();
        containers.mark_unchanged();
        if let Err(error) = collect(&node, &mut waiting).await {
            tracing::warn!(%error, "failed to delete the images of old releases");
            tokio::time::sleep(MAX_PAUSE).await;
        }

        tokio::time::sleep(MIN_PAUSE).await;
        tokio::select! {
            _ = images.changed() => {}
            _ = containers.changed() => {}
            () = tokio::time::sleep(MAX_PAUSE) => {}
        }
    }
}

async fn collect(node: &Arc<Node>, waiting: &mut Unclaimed) -> Result<()> {
    let mut unused = unused_images(node).await?;

    // A node that is cut off cannot know whether a release has claimed an image.
    let now = Instant::now();
    waiting.observe(if node.image_sources.peers().has_session() { &unused } else { &[] }, now);

    let limit = if node.conditions.borrow().disk_pressure { CLAIM_TIME_UNDER_PRESSURE } else { CLAIM_TIME };
    unused.retain(|image| image.reason == Disuse::Released || waiting.has_waited(image, limit, now));
    delete(node, unused, "Unused").await
}

/// Since when each image has waited for a release to claim it. Storing it again resets the wait.
#[derive(Default)]
struct Unclaimed(BTreeMap<(Digest, i64), Instant>);

impl Unclaimed {
    fn observe(&mut self, unused: &[UnusedImage], now: Instant) {
        let unclaimed = unused.iter().filter(|image| image.reason == Disuse::Unclaimed);
        let keys = unclaimed.map(|image| (image.id, image.stored_at));
        self.0 = keys.map(|key| (key, self.0.get(&key).copied().unwrap_or(now))).collect();
    }

    fn has_waited(&self, image: &UnusedImage, limit: Duration, now: Instant) -> bool {
        self.0.get(&(image.id, image.stored_at)).is_some_and(|since| now.duration_since(*since) >= limit)
    }
}

/// Deletes build cache and the old images of projects while the node is under disk pressure. Runs until it is
/// cancelled.
pub async fn reclaim_under_pressure(node: Arc<Node>, data_dir: PathBuf) {
    let mut conditions = node.conditions.subscribe();
    while conditions.wait_for(|now| now.disk_pressure).await.is_ok() {
        if let Err(error) = reclaim(&node, &data_dir).await {
            tracing::warn!(%error, "failed to free disk space; see `orca system df`");
        }

        let has_ended = async { conditions.wait_for(|now| !now.disk_pressure).await.is_ok() };
        let _ = tokio::time::timeout(MAX_PAUSE, has_ended).await;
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

    for image in unused_images(node).await? {
        let is_old = image.reason == Disuse::LeftByProject && image.stored_at < now - MIN_AGE_SECONDS;
        if is_old && needs_space(data_dir).await {
            delete(node, vec![image], "DiskPressure").await?;
        }
    }
    Ok(())
}

async fn needs_space(data_dir: &Path) -> bool {
    measure_disk(data_dir).await.is_some_and(|disk| disk.is_low(true))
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

async fn unused_images(node: &Arc<Node>) -> Result<Vec<UnusedImage>> {
    let node = node.clone();
    blocking("listing unused images", move || Ok(node.images.unused(&node.containers.image_users()))).await
}

/// Deletes `images`, and records an event with `reason` for each.
async fn delete(node: &Arc<Node>, images: Vec<UnusedImage>, reason: &str) -> Result<()> {
    if images.is_empty() {
        return Ok(());
    }

    let owner = node.clone();
    let collect = move || Ok(owner.images.collect(images, || owner.containers.image_users())?);

    let mut first_name = None;
    for removal in blocking("deleting unused images", collect).await? {
        match removal {
            Removal::Untagged(name, _) => first_name = first_name.or(Some(name)),
            Removal::Deleted(id) => {
                let name = first_name.take().unwrap_or_else(|| id.to_string());
                tracing::info!(name, reason, "deleted an unused image; `orca daemon --no-auto-prune` disables this");

                let attributes = [("name", name), ("reason", reason.to_owned())];
                node.events.record(EventType::Image, "delete", id.to_string(), &attributes);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_of_an_unclaimed_image_starts_again_after_any_interruption() {
        let image = UnusedImage { id: Digest::sha256(b""), reason: Disuse::Unclaimed, stored_at: 1 };
        let stored_again = UnusedImage { stored_at: 2, ..image };
        let start = Instant::now();
        let end = start + CLAIM_TIME;

        for (between, has_waited) in [(vec![image], true), (vec![], false), (vec![stored_again], false)] {
            let mut waiting = Unclaimed::default();
            waiting.observe(&[image], start);
            waiting.observe(&between, start);
            waiting.observe(&[image], end);
            assert_eq!(waiting.has_waited(&image, CLAIM_TIME, end), has_waited, "{between:?}");
        }
    }
}
