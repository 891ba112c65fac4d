//! The reconcile loop: applies the role and manager addresses that the managers report for this node, and renews its
//! certificate before it expires.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::managers::ClusterInfo;
use model::{NodeRole, Timestamp, UnlockKey};
use tokio::sync::watch;
use tonic::Status;

use super::ClusterNode;
use super::state_file::MembershipState;

/// The interval between periodic reconciliations.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The delay before a failed step is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a daemon that starts at a new address waits for a session before it reports that address anyway.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs the reconcile loop for the lifetime of the daemon.
pub async fn run(cluster: Arc<ClusterNode>) {
    let mut memberships = cluster.membership.subscribe();
    let mut status = cluster.status.subscribe();
    let mut backoff = RenewalBackoff::default();
    let started_at = Instant::now();
    loop {
        memberships.mark_unchanged();
        status.mark_unchanged();
        let mut lock = cluster.manager().await.map(|manager| manager.unlock_key());
        let done = match cluster.membership() {
            Some(membership) => reconcile(&cluster, &membership, &mut backoff, started_at).await,
            None => true,
        };
        cluster.copy_settings_to_projects(&*cluster.running.lock().await).await;

        let next = cluster.membership().map(|membership| renewal_time(&membership).since(agent::clock::wall()));
        // Ignore a renewal time in the past. It means that the node key is encrypted, so the node's certificate cannot
        // be renewed yet.
        let next = next.filter(|next| !next.is_zero()).map_or(CHECK_INTERVAL, |next| next.min(CHECK_INTERVAL));
        let pause = if done { next } else { RETRY_INTERVAL };

        tokio::select! {
            changed = memberships.changed() => if changed.is_err() { return },
            changed = status.changed(), if done => if changed.is_err() { return },
            () = unlock_key_changed(&mut lock) => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Completes when the cluster's autolock setting or unlock key changes.
async fn unlock_key_changed(lock: &mut Option<watch::Receiver<Option<UnlockKey>>>) {
    if let Some(lock) = lock
        && lock.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Returns the midpoint of the certificate's validity period.
fn renewal_time(membership: &MembershipState) -> Timestamp {
    membership.issued_at.plus(membership.expires_at.since(membership.issued_at) / 2)
}

/// Returns whether the certificate is due for renewal. It is also due if the clock was set back, because its age is
/// then unknown.
fn is_due(membership: &MembershipState, now: Timestamp) -> bool {
    now >= renewal_time(membership) || now < membership.issued_at
}

/// Exponential backoff for certificate renewal. The first attempt is immediate, and the delay doubles, up to a limit,
/// with each further attempt, for example while the managers do not respond.
#[derive(Default)]
struct RenewalBackoff {
    next: Option<Instant>,
    pause: Duration,
    /// The manager addresses and cluster view at the last attempt. Any change resets the backoff.
    known: (Vec<String>, Option<ClusterInfo>),
}

impl RenewalBackoff {
    fn try_attempt(&mut self, now: Instant, known: (Vec<String>, Option<ClusterInfo>)) -> bool {
        if self.known != known {
            *self = Self { known, ..Self::default() };
        }
        if self.next.is_some_and(|next| now < next) {
            return false;
        }
        self.pause = (self.pause * 2).clamp(RETRY_INTERVAL, CHECK_INTERVAL);
        self.next = Some(now + self.pause);
        true
    }
}

/// Runs one reconciliation pass. Returns `true` if nothing is left to do.
async fn reconcile(
    cluster: &ClusterNode,
    membership: &MembershipState,
    backoff: &mut RenewalBackoff,
    started_at: Instant,
) -> bool {
    if membership.removed {
        return true;
    }

    if cluster.status.borrow().removed == Some(cluster.node_id()) {
        if let Err(error) = cluster.retire(membership).await {
            tracing::warn!(%error, "failed to record that this node was removed");
        }
        return false;
    }

    if cluster.is_clone() || cluster.files.is_clone() {
        let mut running = cluster.running.lock().await;
        let recorded = cluster.files.set_clone(cluster.is_clone());
        if let Err(error) = &recorded {
            tracing::warn!(%error, "failed to record whether this machine is a clone");
        }

        // Two managers must not share one vote.
        if cluster.is_clone() {
            cluster.stop_manager(&mut running).await;
            return recorded.is_ok();
        }
    }

    if let Some(moved) = cluster.detect_address_change(membership) {
        tracing::info!(from = %membership.address, to = %moved.address, "this node's address has changed");
        if let Err(error) = cluster.update_membership(&moved).await {
            tracing::warn!(reason = error.message(), "failed to save this node's new address; retrying");
        }
        return false;
    }

    let view = cluster.status.borrow().view.clone();
    let role = view.as_ref().map_or(membership.role, |view| view.role);
    let key_locked = cluster.is_key_locked().unwrap_or(false);

    // Managers reject a node without a valid certificate, so obtaining one comes first.
    let has_certificate = key_locked || cluster.has_valid_certificate();
    let is_manager = membership.role == NodeRole::Manager && role == NodeRole::Manager;
    let address_reported = membership.registered_address.is_none_or(|address| address == membership.address.ip());

    // A clone must not replace the address of the original, and only a session shows that this machine is not one.
    let may_be_clone =
        has_certificate && !address_reported && view.is_none() && started_at.elapsed() < ADMISSION_TIMEOUT;
    if has_certificate && is_manager && !reconcile_manager(cluster, membership, may_be_clone).await {
        return false;
    }
    if has_certificate && membership.role == NodeRole::Worker {
        cluster.ensure_worker_listener(membership).await;
    }

    let ca_changed = view.as_ref().is_some_and(|view| !view.ca.is_empty() && view.ca != membership.ca);
    let now = agent::clock::wall();
    let needs_renewal = match key_locked {
        true => ca_changed || is_due(&membership.with_agent_certificate(), now),
        false => {
            !has_certificate || role != membership.role || ca_changed || !address_reported || is_due(membership, now)
        }
    };

    if needs_renewal {
        if !may_be_clone && backoff.try_attempt(Instant::now(), (membership.managers.clone(), view)) {
            renew(cluster, membership, key_locked).await;
        }
        return false;
    }

    *backoff = RenewalBackoff::default();
    // Clear a stale certificate error, which a wrong clock may have caused.
    cluster.status.send_if_modified(|status| status.certificate_error.take().is_some());
    if is_manager && !reconcile_key(cluster, membership).await {
        return false;
    }

    let has_moved = |view: &ClusterInfo| !view.managers.is_empty() && view.managers != membership.managers;
    if let Some(view) = view.filter(|view| !key_locked && has_moved(view)) {
        cluster.update_managers(view.managers).await;
    }
    true
}

/// Ensures that this node's manager is running. Returns whether it is a member of the Raft group.
async fn reconcile_manager(cluster: &ClusterNode, membership: &MembershipState, may_be_clone: bool) -> bool {
    let mut running = cluster.running.lock().await;
    if let Err(error) = cluster.ensure_manager(&mut running, membership).await {
        tracing::error!(reason = error.message(), "failed to start this node's manager; retrying");
        return false;
    }

    if may_be_clone {
        return false;
    }

    cluster.ensure_raft_member(&running, membership).await.unwrap_or_else(|error| {
        tracing::warn!(reason = error.message(), "this manager has not joined the Raft group yet");
        false
    })
}

/// Encrypts or decrypts the node key to match the cluster's autolock setting. Returns `true` if nothing is left to do.
async fn reconcile_key(cluster: &ClusterNode, membership: &MembershipState) -> bool {
    let running = cluster.running.lock().await;
    cluster.apply_autolock(&running, membership).await.unwrap_or_else(|error| {
        tracing::warn!(
            reason = error.message(),
            "failed to apply the cluster's autolock setting to the node key; retrying"
        );
        false
    })
}

/// Renews the node's certificate. While the node key is locked, renews the agent's certificate instead, so that the
/// agent stays in the cluster.
async fn renew(cluster: &ClusterNode, membership: &MembershipState, key_locked: bool) {
    tracing::info!("renewing the node certificate");
    let renewed = match key_locked {
        true => match cluster.renew_for_agent(membership).await {
            Ok(renewed) => cluster.update_membership(&renewed).await,
            Err(error) => Err(error),
        },
        false => match next_certificate(cluster, membership).await {
            Ok(renewed) => cluster.apply_certificate(renewed).await,
            Err(error) => Err(error),
        },
    };

    let failure = renewed.err().map(|error| error.message().to_owned());
    if let Some(reason) = &failure {
        tracing::warn!(reason, "failed to renew the node certificate; retrying");
    }

    let failure = failure.filter(|_| !cluster.has_valid_certificate());
    cluster.status.send_modify(|status| status.certificate_error = failure);
}

async fn next_certificate(cluster: &ClusterNode, membership: &MembershipState) -> Result<MembershipState, Status> {
    if !cluster.has_valid_certificate()
        && let Some(manager) = cluster.manager().await
    {
        match cluster.renew_locally(&manager, membership).await {
            Ok(Some(renewed)) => return Ok(renewed),
            Ok(None) => {}
            Err(error) => tracing::warn!(
                reason = error.message(),
                "this manager failed to issue its own certificate; trying the other managers"
            ),
        }
    }
    cluster.renew(membership).await
}

impl ClusterNode {
    /// Returns an updated membership if the node's addresses have changed, either on the machine or through the
    /// daemon's flags.
    fn detect_address_change(&self, membership: &MembershipState) -> Option<MembershipState> {
        let address_flags = membership.address_flags.clone();
        let effective = address_flags.clone().overridden_by(&self.flags);
        match effective.resolve(&membership.manager_addresses(), Some(membership.address.ip())) {
            Ok(found) => Some(membership.with_addresses(address_flags, found)).filter(|moved| moved != membership),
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
    pub(super) async fn update_managers(&self, managers: Vec<String>) {
        let running = self.running.lock().await;
        let Some(current) = self.membership() else { return };
        let mut membership = (*current).clone();
        membership.managers = managers;
        let saved = self.files.save(&membership).and_then(|()| self.activate(&membership));
        if let Err(error) = saved {
            tracing::warn!(%error, "failed to save the manager addresses");
        }
        drop(running);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_renewal_backs_off_and_resets_when_managers_change() {
        let mut backoff = RenewalBackoff::default();
        let start = Instant::now();
        let mut now = Duration::ZERO;
        let mut attempts = 0;
        while now < Duration::from_secs(3600) {
            attempts += u32::from(backoff.try_attempt(start + now, Default::default()));
            now += RETRY_INTERVAL;
        }

        assert!((100..150).contains(&attempts), "{attempts}");
        let mut with_new_managers = || backoff.try_attempt(start + now, (vec!["10.0.0.9:2377".into()], None));
        assert!(with_new_managers());
        assert!(!with_new_managers());
    }
}
