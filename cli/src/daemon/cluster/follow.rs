//! The reconcile loop: applies the role and manager addresses that the managers report for this node, and renews its
//! certificate before it expires.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::session::View;
use model::{KeptKey, NodeRole, Timestamp};
use tokio::sync::watch;
use tonic::Status;

use super::Cluster;
use super::file::Document;

/// The interval between periodic reconciliations.
const LOOK: Duration = Duration::from_secs(30);
/// The delay before a failed step is retried.
const RETRY: Duration = Duration::from_secs(1);

/// Runs the reconcile loop for the lifetime of the daemon.
pub async fn run(cluster: Arc<Cluster>) {
    let mut places = cluster.place.subscribe();
    let mut status = cluster.status.subscribe();
    let mut turns = Turns::default();
    loop {
        places.mark_unchanged();
        status.mark_unchanged();
        let mut lock = cluster.manager().await.map(|manager| manager.unlock_key());
        let done = match cluster.place() {
            Some(document) => look(&cluster, &document, &mut turns).await,
            None => true,
        };
        let next = cluster.place().map(|document| half_life(&document).since(crate::clock::now()));
        // A renewal time in the past means that the node key is encrypted, so that certificate cannot be renewed now.
        let next = next.filter(|next| !next.is_zero()).map_or(LOOK, |next| next.min(LOOK));
        let pause = if done { next } else { RETRY };
        tokio::select! {
            changed = places.changed() => if changed.is_err() { return },
            changed = status.changed(), if done => if changed.is_err() { return },
            () = locked_anew(&mut lock) => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Completes when the cluster's autolock setting or unlock key changes.
async fn locked_anew(lock: &mut Option<watch::Receiver<Option<KeptKey>>>) {
    if let Some(lock) = lock
        && lock.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Returns the midpoint of the certificate's validity period.
fn half_life(document: &Document) -> Timestamp {
    document.issued_at.plus(document.expires_at.since(document.issued_at) / 2)
}

/// Returns whether the certificate is due for renewal. It is also due if the clock was set back, because its age is
/// then unknown.
fn is_due(document: &Document, now: Timestamp) -> bool {
    now >= half_life(document) || now < document.issued_at
}

/// The backoff for certificate requests. The first request is immediate. The delay grows while renewal stays due, for
/// example when the managers do not respond.
#[derive(Default)]
struct Turns {
    next: Option<Instant>,
    pause: Duration,
    /// The manager addresses and cluster view at the last attempt. Any change resets the backoff.
    known: (Vec<String>, Option<View>),
}

impl Turns {
    fn take(&mut self, now: Instant, known: (Vec<String>, Option<View>)) -> bool {
        if self.known != known {
            *self = Self { known, ..Self::default() };
        }
        if self.next.is_some_and(|next| now < next) {
            return false;
        }
        self.pause = (self.pause * 2).clamp(RETRY, LOOK);
        self.next = Some(now + self.pause);
        true
    }
}

/// Runs one reconciliation pass. Returns `true` if nothing is left to do.
async fn look(cluster: &Cluster, document: &Document, turns: &mut Turns) -> bool {
    if let Some(moved) = cluster.moved(document) {
        tracing::info!(from = %document.address, to = %moved.address, "this node's address has changed");
        if let Err(error) = cluster.relocate(&moved).await {
            tracing::warn!(reason = error.message(), "failed to save this node's new address; retrying");
        }
        return false;
    }
    let view = cluster.status.borrow().view.clone();
    let role = view.as_ref().map_or(document.role, |view| view.role);
    let is_sealed = cluster.is_sealed().unwrap_or(false);
    // Managers reject a node without a valid certificate, so obtaining one comes first.
    let has_certificate = is_sealed || cluster.is_certified();
    let is_manager = document.role == NodeRole::Manager && role == NodeRole::Manager;
    if has_certificate && is_manager && !hold_office(cluster, document).await {
        return false;
    }
    if has_certificate && document.role == NodeRole::Worker {
        cluster.be_reachable(document).await;
    }
    let trusts_others = view.as_ref().is_some_and(|view| !view.ca.is_empty() && view.ca != document.ca);
    let is_told = document.told.is_none_or(|told| told == document.address.ip());
    let now = crate::clock::now();
    let is_wanted = match is_sealed {
        true => trusts_others || is_due(&document.locked(), now),
        false => !has_certificate || role != document.role || trusts_others || !is_told || is_due(document, now),
    };
    if is_wanted {
        if turns.take(Instant::now(), (document.managers.clone(), view)) {
            renew(cluster, document, is_sealed).await;
        }
        return false;
    }
    *turns = Turns::default();
    // Clear a stale certificate error, which a wrong clock may have caused.
    cluster.status.send_if_modified(|status| status.uncertified.take().is_some());
    if is_manager && !keep_key(cluster, document).await {
        return false;
    }
    let has_moved = |view: &View| !view.managers.is_empty() && view.managers != document.managers;
    if let Some(view) = view.filter(|view| !is_sealed && has_moved(view)) {
        cluster.know_managers(view.managers).await;
    }
    true
}

/// Ensures that this node's manager is running. Returns whether it is a member of the Raft group.
async fn hold_office(cluster: &Cluster, document: &Document) -> bool {
    let mut running = cluster.running.lock().await;
    if let Err(error) = cluster.be_in_office(&mut running, document).await {
        tracing::error!(reason = error.message(), "failed to start this node's manager; retrying");
        return false;
    }
    cluster.enlist(&running, document).await.unwrap_or_else(|error| {
        tracing::warn!(reason = error.message(), "this manager has not joined the Raft group yet");
        false
    })
}

/// Encrypts or decrypts the node key to match the cluster's autolock setting. Returns `true` if nothing is left to do.
async fn keep_key(cluster: &Cluster, document: &Document) -> bool {
    let running = cluster.running.lock().await;
    cluster.keep_key(&running, document).await.unwrap_or_else(|error| {
        tracing::warn!(
            reason = error.message(),
            "failed to apply the cluster's autolock setting to the node key; retrying"
        );
        false
    })
}

/// Renews the node's certificate. While the node key is locked, renews the agent's certificate instead, so that the
/// agent stays in the cluster.
async fn renew(cluster: &Cluster, document: &Document, is_sealed: bool) {
    tracing::info!("renewing the node certificate");
    let renewed = match is_sealed {
        true => match cluster.renew_for_agent(document).await {
            Ok(renewed) => cluster.relocate(&renewed).await,
            Err(error) => Err(error),
        },
        false => match next(cluster, document).await {
            Ok(renewed) => cluster.replace(renewed).await,
            Err(error) => Err(error),
        },
    };
    let refused = renewed.err().map(|error| error.message().to_owned());
    if let Some(reason) = &refused {
        tracing::warn!(reason, "failed to renew the node certificate; retrying");
    }
    let refused = refused.filter(|_| !cluster.is_certified());
    cluster.status.send_modify(|status| status.uncertified = refused);
}

async fn next(cluster: &Cluster, document: &Document) -> Result<Document, Status> {
    if !cluster.is_certified()
        && let Some(manager) = cluster.manager().await
    {
        match cluster.certify_itself(&manager, document).await {
            Ok(Some(renewed)) => return Ok(renewed),
            Ok(None) => {}
            Err(error) => tracing::warn!(
                reason = error.message(),
                "this manager failed to issue its own certificate; trying the other managers"
            ),
        }
    }
    cluster.renew(document).await
}

impl Cluster {
    /// Returns an updated membership if the node's addresses have changed, either on the machine or through the
    /// daemon's flags.
    fn moved(&self, document: &Document) -> Option<Document> {
        let said = document.said().or_later(&self.flags);
        match said.find(&document.addresses(), Some(document.address.ip())) {
            Ok(found) => Some(document.at(said, found)).filter(|moved| moved != document),
            Err(error) => {
                tracing::warn!(
                    reason = error.message(),
                    "failed to determine this node's address; keeping the previous one"
                );
                None
            }
        }
    }

    /// Saves and activates a new list of manager addresses.
    pub(super) async fn know_managers(&self, managers: Vec<String>) {
        let running = self.running.lock().await;
        let Some(place) = self.place() else { return };
        let mut document = (*place).clone();
        document.managers = managers;
        let kept = self.files.save(&document).and_then(|()| self.speak(&document));
        if let Err(error) = kept {
            tracing::warn!(%error, "failed to save the manager addresses");
        }
        drop(running);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_always_due_is_asked_for_less_and_less() {
        let (mut turns, begin, mut now, mut asked) = (Turns::default(), Instant::now(), Duration::ZERO, 0);
        while now < Duration::from_secs(3600) {
            asked += u32::from(turns.take(begin + now, Default::default()));
            now += RETRY;
        }
        assert!((100..150).contains(&asked), "{asked}");
        let mut elsewhere = || turns.take(begin + now, (vec!["10.0.0.9:2377".into()], None));
        assert!(elsewhere() && !elsewhere());
    }
}
