//! Copies the images that the cluster needs among its managers, so that none is lost with the one that built it.

use std::sync::Arc;
use std::time::Duration;

use model::Assignments;
use oci::Reference;
use tokio::sync::watch;

use crate::Result;
use crate::node::Node;
use crate::offload::blocking;

/// Lets the tasks of a new release pull their images first.
const START_DELAY: Duration = Duration::from_secs(2);
/// The interval at which a manager asks again for the images that it lacks.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Fetches each needed image that another manager has, while this node is a manager. Runs until it is cancelled.
pub(crate) async fn run(node: Arc<Node>, mut assignments: watch::Receiver<Arc<Assignments>>) {
    loop {
        tokio::time::sleep(START_DELAY).await;
        let needed = assignments.borrow().images.clone();
        for reference in needed.keys().take_while(|_| keeps_copies(&node)) {
            if let Err(error) = copy(&node, reference).await {
                tracing::warn!(image = reference, %error, "failed to copy an image from another manager");
            }
        }

        let changed = assignments.wait_for(|now| now.images != needed);
        if let Ok(Err(_)) = tokio::time::timeout(RETRY_INTERVAL, changed).await {
            return;
        }
    }
}

fn keeps_copies(node: &Node) -> bool {
    node.image_sources.peers().is_manager() && !node.conditions.borrow().disk_pressure
}

async fn copy(node: &Node, reference: &str) -> Result<()> {
    let pinned = reference.parse::<Reference>().ok().and_then(|name| Some((*name.digest()?, name)));
    let Some((digest, name)) = pinned else { return Ok(()) };

    let store = node.images.clone();
    let is_present = blocking("looking up an image", move || Ok(store.by_digest(&digest).is_ok())).await?;
    if !is_present && node.image_sources.copy_from_managers(&node.images, &node.unpacker, name.clone()).await? {
        tracing::info!(image = reference, "copied a needed image from another manager");
    }

    // Workers may have a platform that no manager has.
    node.image_sources.complete(&node.images, &name, digest, &node.image_sources.peers().managers()).await.map(drop)
}
