//! One live session per node: a newer one ends the older, whose agent has gone or has lost its stream. And word for those that a
//! change of the state concerns.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use model::NodeId;
use tokio::sync::{oneshot, watch};

use super::progress::Progress;
use crate::assignment::{Audience, Changes};
use crate::state::State;
use crate::store::Store;

/// The live sessions.
#[derive(Default)]
pub struct Sessions {
    live: Mutex<Live>,
}

#[derive(Default)]
struct Live {
    number: u64,
    by_node: BTreeMap<NodeId, Session>,
    /// What is due follows from the changes up to this state.
    state: Arc<State>,
}

struct Session {
    number: u64,
    end: oneshot::Sender<()>,
    news: watch::Sender<()>,
    /// What has changed for its node since it last asked.
    due: Changes,
}

/// A node's place; resolves when a newer session takes it.
pub struct Claim {
    node: NodeId,
    /// No other session has it.
    pub number: u64,
    /// Fires when a newer session has taken over.
    pub superseded: oneshot::Receiver<()>,
    /// Changes when the node may have to know something else.
    pub news: watch::Receiver<()>,
}

impl Sessions {
    /// Takes the node's place.
    pub fn claim(&self, node: NodeId) -> Claim {
        let mut live = self.live();
        live.number += 1;
        let number = live.number;
        let ((end, superseded), (news, changes)) = (oneshot::channel(), watch::channel(()));
        let session = Session { number, end, news, due: Changes::everything() };
        if let Some(older) = live.by_node.insert(node, session) {
            // It may have ended by itself.
            let _ = older.end.send(());
        }
        Claim { node, number, superseded, news: changes }
    }

    fn live(&self) -> MutexGuard<'_, Live> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells each session of the changes that concern its node, until Raft has ended.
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

    /// The state as it is now, and what has changed for a session's node since it asked for that last.
    pub fn due(&self, store: &Store, progress: &Progress, claim: (NodeId, u64)) -> (Arc<State>, Changes) {
        let mut live = self.follow(store, progress, Some(claim.0));
        let session = live.by_node.get_mut(&claim.0).filter(|session| session.number == claim.1);
        let due = session.map(|session| std::mem::take(&mut session.due)).unwrap_or_default();
        (live.state.clone(), due)
    }

    /// Notes for each session what has changed for its node, and tells all of them but that of the node that asks.
    fn follow(&self, store: &Store, progress: &Progress, asks: Option<NodeId>) -> MutexGuard<'_, Live> {
        let mut live = self.live();
        let after = store.snapshot();
        let before = std::mem::replace(&mut live.state, after.clone());
        // Without a session there is nobody to tell, as on managers that do not lead.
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

    /// Gives the place back, unless a newer session has it.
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
