//! Streams the audit log: past events, then optionally new ones.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;

use api::control::WatchAuditLogRequest;
use api::types::AuditEvent;
use futures::Stream;
use model::access::ReadScope;
use tonic::Status;

use crate::raft::store::{Store, now};

/// The stream of audit events sent to a client.
pub type AuditStream = Pin<Box<dyn Stream<Item = Result<AuditEvent, Status>> + Send>>;

/// Streams the requested audit events. To resume after an interruption without gaps or duplicates, a client passes the
/// version of the last event it received.
pub fn read(store: Arc<Store>, scope: ReadScope, request: WatchAuditLogRequest) -> AuditStream {
    let WatchAuditLogRequest { since, after, follow } = request;
    let since = since.unwrap_or_else(|| now().0);
    let changes = store.watch();
    let initial = (store, scope, changes, VecDeque::new(), after, true);
    Box::pin(futures::stream::unfold(
        initial,
        move |(store, scope, mut changes, mut next, mut after, mut is_first)| async move {
            loop {
                if let Some(event) = next.pop_front() {
                    return Some((Ok(event), (store, scope, changes, next, after, is_first)));
                }

                if !std::mem::take(&mut is_first) {
                    if !follow {
                        return None;
                    }
                    tokio::select! {
                        changed = changes.changed() => changed.ok()?,
                        () = store.stopped() => return None,
                    }
                }

                changes.mark_unchanged();
                let state = store.snapshot();
                let events = state.audit_log.events().filter(|event| event.version > after && event.at.0 >= since);
                next.extend(events.filter(|event| event.is_in(&scope)).cloned().map(AuditEvent::from));
                after = state.version;
            }
        },
    ))
}
