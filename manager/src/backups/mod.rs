//! Backs up and restores volumes and the cluster. Only the leader of a node's main manager makes backups.
//!
//! - [`sources`], [`plan`], [`records`]: what is covered, what is due and what expires. Pure
//! - [`replacement`]: notices that a volume was replaced or emptied. Pure
//! - `requests`, `selection`, `restore`: what a user's request means, and who may make it
//! - `targets`, `connection`: change targets, and connect to them
//! - `password`, `relocation`: change the password and the URL of a target
//! - `claims`: one operation at a time for each repository
//! - `session`: what every operation has: the term, the actor, progress and access to the records
//! - `operations`, `repository`: backup, restore, verification and pruning
//! - `dumps`, `dump_plan`, `unloaded_dumps`: the restore of a dump, which a running service loads
//! - `listing`: finds the backups that restored managers do not know
//! - [`cluster`]: the backup of the cluster itself, and the rebuild
//! - [`recovery`], `rebuild`, `saved_access`: the first state of a cluster that is restored or rebuilt
//! - `nodes`: the calls to nodes
//! - `old_versions`: reports a bucket that keeps deleted files
//! - `guard`: the checks before each change to a target
//! - `upload`: the limits on what a node adds to a target

pub(crate) mod claims;
pub mod cluster;
pub(crate) mod cluster_steps;
mod connection;
pub(crate) mod dump_plan;
pub(crate) mod dumps;
mod guard;
mod listing;
pub(crate) mod nodes;
mod old_versions;
pub(crate) mod operations;
mod password;
pub mod plan;
pub mod rebuild;
pub mod records;
pub mod recovery;
mod relocation;
mod repair;
pub mod replacement;
mod repository;
pub(crate) mod requests;
pub(crate) mod restore;
mod restored_copies;
mod saved_access;
mod selection;
pub(crate) mod session;
pub mod sources;
pub(crate) mod targets;
#[cfg(test)]
mod tests;
pub mod unloaded_dumps;
mod upload;

use std::sync::Arc;
use std::time::{Duration, Instant};

use model::{BackupOperation, Timestamp};
use tonic::Status;

use self::claims::{Claimant, Claims};
use self::plan::{Plan, Run};
use self::session::Session;
use crate::error::status::to_status;
use crate::leader::node_proxy::NodeProxy;
use crate::raft::Leadership;
use crate::raft::store::{Store, id_source, now};

pub(crate) use requests::check_targets;

/// The longest sleep while repositories exist, which bounds the delay after a clock jump or a suspend.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum interval between two plans.
const COALESCE_INTERVAL: Duration = Duration::from_millis(200);
/// After each plan, the planner rests this many times as long as it took, up to [`STORE_RETRY`].
const REST_FACTOR: u32 = 20;
/// The delay after a change could not be committed.
const STORE_RETRY: Duration = Duration::from_secs(5);
/// How long a new leader does not prune, so that the last writes of its predecessor have arrived or timed out.
const TAKEOVER_DELAY: Duration = guard::CALL_TIMEOUT.saturating_mul(2);

/// The handles that all operations share.
pub(crate) struct Runner {
    pub(crate) store: Arc<Store>,
    pub(crate) proxy: Arc<NodeProxy>,
    http_proxies: http_client::Proxies,
    pub(crate) claims: Claims,
}

impl Runner {
    pub(crate) fn new(store: Arc<Store>, proxy: Arc<NodeProxy>, http_proxies: http_client::Proxies) -> Arc<Self> {
        Arc::new(Self { store, proxy, http_proxies, claims: Claims::default() })
    }

    /// Starts what is due whenever this manager is the leader. Returns when Raft stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut leadership = self.store.leadership();
        loop {
            if matches!(*leadership.borrow_and_update(), Leadership::Stopped { .. }) {
                return;
            }
            tokio::select! {
                () = self.lead() => {}
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn lead(self: &Arc<Self>) {
        let Ok(session) = Session::new(self.clone(), String::new()) else { return std::future::pending().await };
        let elected_at = Instant::now();
        let mut changes = self.store.watch();
        let mut claims = self.claims.watch();
        loop {
            changes.mark_unchanged();
            claims.mark_unchanged();
            let wake_at = self.step(&session, elected_at).await.unwrap_or_else(|status| {
                tracing::warn!(error = status.message(), "failed to update the records of backups");
                Some(now().plus(STORE_RETRY))
            });

            let is_idle = wake_at.is_none() && self.store.snapshot().backups.repositories.is_empty();
            let delay = wake_at.map_or(RECHECK_INTERVAL, |at| at.since(now()).min(RECHECK_INTERVAL));
            tokio::select! {
                _ = changes.changed() => {}
                _ = claims.changed() => {}
                () = tokio::time::sleep(delay), if !is_idle => {}
            }
        }
    }

    /// Computes and executes one plan. Returns when the next one is needed.
    async fn step(&self, session: &Session, elected_at: Instant) -> Result<Option<Timestamp>, Status> {
        // In this order, the state has the results of all operations that have ended.
        let mut activity = self.claims.activity();
        let state = self.store.snapshot();
        activity.defers_upkeep |= state.nodes.len() > 1 && elected_at.elapsed() < TAKEOVER_DELAY;

        let mut ids = id_source().map_err(|error| to_status(&error))?;
        let started_at = Instant::now();
        let plan = tokio::task::spawn_blocking(move || plan::plan(&state, activity, now(), &mut ids)).await;
        let plan = plan.map_err(|error| Status::internal(error.to_string()))?;
        let rest = (started_at.elapsed() * REST_FACTOR).clamp(COALESCE_INTERVAL, STORE_RETRY);

        let wake_at = plan.wake_at;
        let executed = self.execute(session, plan).await;
        let of_cluster = cluster_steps::step(session).await;
        tokio::time::sleep(rest).await;
        executed.and(of_cluster).map(|other| wake_at.into_iter().chain(other).min())
    }

    async fn execute(&self, session: &Session, plan: Plan) -> Result<(), Status> {
        if let Some(error) = &plan.refusal {
            tracing::error!(%error, "a volume is not backed up");
        }

        // If the queue is full, the end of an operation causes another plan.
        for (intent, repositories) in plan.restores {
            let Ok(claim) = self.claims.claim(Claimant::Admin, repositories) else { break };
            session.spawn(claim, operations::resume_restore(session.clone(), intent));
        }

        for (target, repositories) in plan.listings {
            let Ok(claim) = self.claims.claim(Claimant::Admin, repositories.clone()) else { break };
            session.spawn(claim, listing::run(session.clone(), target, Vec::from_iter(repositories)));
        }

        for set in plan.backups {
            let Some(run) = Run::of(&set) else { continue };
            let claim = self.claims.claim(Claimant::Schedule(run), set.iter().map(|it| it.repository).collect())?;
            session.spawn(claim, operations::back_up(session.clone(), set));
        }

        if let Some((id, operation)) = plan.upkeep {
            let claim = self.claims.claim(Claimant::Upkeep, [id].into())?;
            match operation {
                BackupOperation::Prune => session.spawn(claim, operations::prune(session.clone(), id)),
                _ => session.spawn(claim, operations::verify_good(session.clone(), id)),
            };
        }

        session.commit(plan.changes).await.map(drop)
    }
}
