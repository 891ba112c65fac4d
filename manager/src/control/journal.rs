//! Streams the audit log: past events, then optionally new ones.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;

use api::control::ReadJournalRequest;
use api::types::Note;
use futures::Stream;
use tonic::Status;

use crate::store::{Store, now};

/// The stream of audit events sent to a client.
pub type Notes = Pin<Box<dyn Stream<Item = Result<Note, Status>> + Send>>;

/// Streams the requested audit events. To resume after an interruption without gaps or duplicates, a client passes the
/// version of the last event it received.
pub fn read(store: Arc<Store>, request: ReadJournalRequest) -> Notes {
    let ReadJournalRequest { since, after, follow } = request;
    let since = since.unwrap_or_else(|| now().0);
    let changes = store.watch();
    let begin = (store, changes, VecDeque::new(), after, true);
    Box::pin(futures::stream::unfold(
        begin,
        move |(store, mut changes, mut next, mut after, mut is_first)| async move {
            loop {
                if let Some(note) = next.pop_front() {
                    return Some((Ok(note), (store, changes, next, after, is_first)));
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
                let notes = state.journal.notes().filter(|note| note.version > after && note.at.0 >= since);
                next.extend(notes.cloned().map(Note::from));
                after = state.version;
            }
        },
    ))
}
