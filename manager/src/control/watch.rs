//! `WatchStack`: streams a stack's current state and every later change. Changes are coalesced if the client reads too
//! slowly.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use api::control::StackState;
use futures::Stream;
use model::ServiceId;
use tokio::sync::watch::Receiver;
use tokio::time::Instant;
use tonic::Status;

use super::pending_reason;
use crate::state::State;
use crate::store::Store;

/// The stream of stack states sent to a client.
pub type StackStream = Pin<Box<dyn Stream<Item = Result<StackState, Status>> + Send>>;

/// Minimum interval between two messages.
const COALESCE_INTERVAL: Duration = Duration::from_millis(20);

/// The objects that a client watches.
pub enum WatchTarget {
    /// All services and networks of the named stack.
    Stack(String),
    /// Individual services.
    Services(Vec<ServiceId>),
}

struct Watcher {
    store: Arc<Store>,
    scope: WatchTarget,
    changes: Receiver<u64>,
    sent: Option<StackState>,
    sent_at: Instant,
}

/// Streams the state of the watched stack or services whenever it changes.
pub fn watch(store: Arc<Store>, scope: WatchTarget) -> StackStream {
    let changes = store.watch();
    let watcher = Watcher { store, scope, changes, sent: None, sent_at: Instant::now() };
    Box::pin(futures::stream::unfold(watcher, |mut watcher| async move {
        let next = watcher.next().await?;
        Some((Ok(next), watcher))
    }))
}

impl Watcher {
    /// Waits for the next state that differs from the last one sent. Returns `None` when the manager stops.
    async fn next(&mut self) -> Option<StackState> {
        loop {
            if self.sent.is_some() {
                tokio::select! {
                    changed = self.changes.changed() => changed.ok()?,
                    () = self.store.stopped() => return None,
                }
                tokio::time::sleep_until(self.sent_at + COALESCE_INTERVAL).await;
            }
            self.changes.mark_unchanged();
            let now = view(&self.store.snapshot(), &self.scope);
            let same = |sent: &StackState| StackState { version: now.version, ..sent.clone() } == now;
            if !self.sent.as_ref().is_some_and(same) {
                (self.sent, self.sent_at) = (Some(now.clone()), Instant::now());
                return Some(now);
            }
        }
    }
}

fn view(state: &State, scope: &WatchTarget) -> StackState {
    let services: Vec<&model::Service> = match scope {
        WatchTarget::Stack(stack) => state.services_of_stack(stack).collect(),
        WatchTarget::Services(ids) => ids.iter().filter_map(|id| state.services.get(id)).collect(),
    };
    let tasks: Vec<&model::Task> = services.iter().flat_map(|service| state.tasks_of(service.id)).collect();
    let networks = state
        .networks
        .values()
        .filter(|network| matches!(scope, WatchTarget::Stack(stack) if network.spec.stack.as_ref() == Some(stack)));
    let waiting = pending_reason::explain(state, &services);
    StackState {
        version: state.version,
        waiting: waiting.reasons,
        blocked: waiting.blocked,
        networks: networks.cloned().map(Into::into).collect(),
        tasks: tasks.into_iter().cloned().map(Into::into).collect(),
        services: services.into_iter().cloned().map(Into::into).collect(),
    }
}
