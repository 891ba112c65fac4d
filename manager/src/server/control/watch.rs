//! `WatchStack`: streams a stack's current state and every later change. Changes are coalesced if the client reads too
//! slowly.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use api::control::StackState;
use futures::Stream;
use model::access::ReadScope;
use tokio::sync::watch::Receiver;
use tokio::time::Instant;
use tonic::Status;

use super::blocking;
use super::stack_diff::{StackDiff, WatchTarget};
use crate::raft::store::Store;
use crate::server::pacing::Account;

/// The stream of stack states sent to a client.
pub type StackStream = Pin<Box<dyn Stream<Item = Result<StackState, Status>> + Send>>;

/// Minimum interval between two messages.
const COALESCE_INTERVAL: Duration = Duration::from_millis(20);
/// The pause after a comparison, per task or node that it examined. It keeps the share of a core that a watch uses, on
/// the manager and on the client, independent of the size of the stack.
const PAUSE_PER_OBJECT: Duration = Duration::from_micros(25);

struct Watcher {
    store: Arc<Store>,
    changes: Receiver<u64>,
    diff: StackDiff,
    account: Account,
    /// The earliest time of the next comparison, or `None` before the first.
    due: Option<Instant>,
}

/// Streams the state of the watched stack or services whenever it changes. Omits what has not changed.
pub fn watch(store: Arc<Store>, target: WatchTarget, scope: ReadScope, account: Account) -> StackStream {
    let watcher =
        Watcher { changes: store.watch(), store, diff: StackDiff::new(target).within(scope), account, due: None };
    Box::pin(futures::stream::unfold(watcher, |mut watcher| async move {
        loop {
            watcher.wait().await?;
            match blocking::run(watcher.account.clone(), move || (watcher.next_message(), watcher)).await.ok()? {
                (Some(message), next) => return Some((Ok(message), next)),
                (None, next) => watcher = next,
            }
        }
    }))
}

impl Watcher {
    /// Waits until there may be something to send. Returns `None` when the manager stops.
    async fn wait(&mut self) -> Option<()> {
        let Some(due) = self.due.filter(|_| self.diff.is_sent()) else { return Some(()) };
        tokio::select! {
            changed = self.changes.changed() => changed.ok()?,
            () = self.store.stopped() => return None,
        }
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        Some(())
    }

    fn next_message(&mut self) -> Option<StackState> {
        if self.diff.is_sent() {
            self.changes.mark_unchanged();
            let examined = self.diff.advance(&self.store.snapshot());
            let pause = PAUSE_PER_OBJECT * u32::try_from(examined).unwrap_or(u32::MAX);
            self.due = Some(Instant::now() + if self.diff.is_sent() { pause } else { pause.max(COALESCE_INTERVAL) });
        }
        self.diff.next_message()
    }
}
