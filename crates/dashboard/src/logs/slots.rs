//! Limits the containers whose existing lines are read at the same time.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const TOTAL: usize = 16;
/// Less than [`TOTAL`], so that a node that never finishes its responses does not hide the logs of the others.
const PER_NODE: usize = 4;

/// The read slots of one view.
pub struct Slots {
    total: Arc<Semaphore>,
    by_node: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl Default for Slots {
    fn default() -> Self {
        Self { total: Arc::new(Semaphore::new(TOTAL)), by_node: Mutex::default() }
    }
}

impl Slots {
    /// Waits for a slot on the node with this ID. Dropping the result frees the slot.
    pub async fn acquire(&self, node: &str) -> [Option<OwnedSemaphorePermit>; 2] {
        let own = self.by_node.lock().entry(node.into()).or_insert_with(|| Arc::new(Semaphore::new(PER_NODE))).clone();
        [own.acquire_owned().await.ok(), self.total.clone().acquire_owned().await.ok()]
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn stalled_node_leaves_slots_for_the_others() {
        let slots = Slots::default();
        let held = Vec::from_iter((0..TOTAL).filter_map(|_| slots.acquire("stalled").now_or_never()));
        assert!(slots.acquire("healthy").now_or_never().is_some());
        assert_eq!(held.len(), PER_NODE);
    }
}
