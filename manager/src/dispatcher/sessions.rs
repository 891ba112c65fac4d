//! Keeps one live session per node, and notifies sessions of state changes that affect their node. A new session ends
//! the node's previous one, whose agent has exited or lost its stream.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use model::NodeId;
use tokio::sync::{oneshot, watch};

use super::progress::Progress;
use crate::assignment::{Audience, Changes};
use crate::state::State;
use crate::store::Store;

/// The registry of live sessions.
#[derive(Default)]
pub struct Sessions {
    live: Mutex<Live>,
}

#[derive(Default)]
struct Live {
    number: u64,
    by_node: BTreeMap<NodeId, Session>,
    /// The latest state whose changes have been recorded in the sessions.
    state: Arc<State>,
}

struct Session {
    number: u64,
    end: oneshot::Sender<()>,
    news: watch::Sender<()>,
    /// Changes that affect the node and that the session has not fetched yet.
    due: Changes,
}

/// A session's registration as the live session of its node.
pub struct Claim {
    node: NodeId,
    /// The unique ID of the session.
    pub number: u64,
    /// Fires when a newer session has replaced this one.
    pub superseded: oneshot::Receiver<()>,
    /// Notified when the node's assignments may have changed.
    pub news: watch::Receiver<()>,
}

impl Sessions {
    /// Registers a new session for `node` and ends the previous one, if any.
    pub fn claim(&self, node: NodeId) -> Claim {
        let mut live = self.live();
        live.number += 1;
        let number = live.number;
        let ((end, superseded), (news, changes)) = (oneshot::channel(), watch::channel(()));
        let session = Session { number, end, news, due: Changes::everything() };
        if let Some(older) = live.by_node.insert(node, session) {
            // The older session may have ended already.
            let _ = older.end.send(());
        }
        Claim { node, number, superseded, news: changes }
    }

    fn live(&self) -> MutexGuard<'_, Live> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notifies each session of the changes that affect its node, until Raft stops.
    pub async fn spread_news(&self, store: &Store, progress: &Progress) {
        let mut changes = store.watch();
        loop {
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = store.stopped() => return,
            }
            drop(self.follow(store, progress, None));
        }
    }

    /// Returns the current state, and the changes that affect the session's node since its previous call.
    pub fn due(&self, store: &Store, progress: &Progress, claim: (NodeId, u64)) -> (Arc<State>, Changes) {
        let mut live = self.follow(store, progress, Some(claim.0));
        let session = live.by_node.get_mut(&claim.0).filter(|session| session.number == claim.1);
        let due = session.map(|session| std::mem::take(&mut session.due)).unwrap_or_default();
        (live.state.clone(), due)
    }

    /// Records new state changes in each affected session and notifies it. The session of the calling node is not
    /// notified.
    fn follow(&self, store: &Store, progress: &Progress, asks: Option<NodeId>) -> MutexGuard<'_, Live> {
        let mut live = self.live();
        let after = store.snapshot();
        let before = std::mem::replace(&mut live.state, after.clone());
        // Skip the diff if there are no sessions, as on a follower.
        if Arc::ptr_eq(&before, &after) || live.by_node.is_empty() {
            return live;
        }
        let audience = Audience::between(&before, &after);
        progress.concern(&audience, after.version);
        for (node, session) in live.by_node.iter_mut().filter(|(node, _)| audience.has(**node)) {
            session.due.join(&audience, *node);
            if asks != Some(*node) {
                session.news.send_replace(());
            }
        }
        live
    }

    /// Unregisters the session, unless a newer one has replaced it.
    pub fn release(&self, claim: &Claim) {
        let mut live = self.live();
        if live.by_node.get(&claim.node).is_some_and(|session| session.number == claim.number) {
            live.by_node.remove(&claim.node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_session_has_the_place() {
        let (sessions, node) = (Sessions::default(), NodeId::from_random(1));
        let mut first = sessions.claim(node);
        let mut second = sessions.claim(node);
        assert!(first.superseded.try_recv().is_ok());
        sessions.release(&first);
        assert!(second.superseded.try_recv().is_err());
        let _third = sessions.claim(node);
        assert!(second.superseded.try_recv().is_ok());
    }
}
