//! Obtains and renews the certificates of routes. Only the leader does this.
//!
//! - [`plan`]: what is due, and when to retry. Pure
//! - [`advice`]: what follows from the server's renewal information. Pure
//! - `renewal_info`: the requests for it
//! - `order`: one attempt to complete an ACME order
//! - `account`: the cluster's ACME account
//! - `challenge`: the responses to challenges
//! - `dns`: the TXT records of DNS-01 challenges
//! - `client`: the HTTP client for `instant-acme`
//! - `failure`: the classification of errors

mod account;
pub mod advice;
mod challenge;
mod client;
mod dns;
mod failure;
mod order;
pub mod plan;
mod renewal_info;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::proxy::KeyedCertificate;
use tokio::task::JoinSet;

use super::acks::AckTracker;
use crate::error::Error;
use crate::nodes::ca;
use crate::raft::Leadership;
use crate::raft::store::{Store, now};
use crate::state::certificates::{CertificateChange, HostCertificate};
use crate::state::{Command, State};
use advice::Advice;
use plan::Plan;

pub(crate) use account::register_account;
pub use client::{Connect, Transport};
pub(crate) use dns::check_zone;

/// The longest sleep, which bounds the delay after a clock jump or a suspend.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum interval between two plans.
const COALESCE_INTERVAL: Duration = Duration::from_millis(20);
/// The delay after a change could not be committed.
const STORE_RETRY: Duration = Duration::from_secs(2);

/// The handles that all orders share.
struct Context {
    store: Arc<Store>,
    acks: Arc<AckTracker>,
    connect: Option<Arc<dyn Connect>>,
    /// Keeps concurrent orders from registering an account each.
    registration: tokio::sync::Mutex<()>,
    /// Runs one DNS hook at a time, because a hook may read and then rewrite a set of records.
    hook_turn: tokio::sync::Mutex<()>,
}

/// Manages certificates whenever this manager is the leader. Returns when Raft stops.
pub(crate) async fn run(store: Arc<Store>, acks: Arc<AckTracker>, connect: Option<Arc<dyn Connect>>) {
    let mut leadership = store.leadership();
    let context =
        Arc::new(Context { store, acks, connect, registration: Default::default(), hook_turn: Default::default() });
    loop {
        let is_leader = match *leadership.borrow_and_update() {
            Leadership::Leader { .. } => true,
            Leadership::Follower { .. } => false,
            Leadership::Stopped { .. } => return,
        };
        tokio::select! {
            () = lead(&context), if is_leader => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// Executes plans until the ACME settings change. Returning cancels the attempts that use the old settings.
async fn lead(context: &Arc<Context>) {
    let store = &*context.store;
    let mut attempts = JoinSet::new();
    let mut active = BTreeSet::new();
    let mut questions = JoinSet::new();
    let mut advice = Advice::default();
    let mut state = store.snapshot();
    let settings = state.certificates.acme.version;

    while state.certificates.acme.version == settings {
        let plan = plan::plan(&state, &active, &advice, now());
        let cleanups = plan.clean.iter().map(|host| (host, order::Work::Clean));
        for (host, work) in cleanups.chain(plan.order.iter().map(|host| (host, order::Work::Order))) {
            active.insert(host.clone());
            attempts.spawn(order::attempt(context.clone(), state.clone(), host.clone(), work));
        }

        if questions.is_empty() && !plan.ask.is_empty() {
            let with_certificate =
                |host: &String| Some((host.clone(), state.certificates.hosts.get(host)?.issued.clone()?));
            let certificates = plan.ask.iter().filter_map(with_certificate).collect();
            questions.spawn(renewal_info::ask(context.clone(), state.certificates.acme.clone(), certificates));
        }

        let mut delay = plan.wake_at.map_or(RECHECK_INTERVAL, |at| at.since(now()).min(RECHECK_INTERVAL));
        if let Err(error) = issue_and_delete(store, &state, plan).await {
            tracing::warn!(%error, "failed to update the certificates of routes");
            delay = STORE_RETRY;
        }

        tokio::time::sleep(COALESCE_INTERVAL).await;
        tokio::select! {
            Some(Ok(host)) = attempts.join_next() => { active.remove(&host); }
            Some(Ok(answers)) = questions.join_next() => {
                for ((host, issued), answer) in answers {
                    advice.record(&host, &issued, answer, now());
                }
                advice.retain(|host| state.certificates.hosts.contains_key(host));
            }
            () = relevant_change(store, &state) => {}
            () = tokio::time::sleep(delay) => {}
        }
        state = store.snapshot();
    }
}

/// Waits until the inputs of a plan differ from those in `before`.
async fn relevant_change(store: &Store, before: &State) {
    let mut changes = store.watch();
    let is_same = |state: &State| {
        state.services.ptr_eq(&before.services)
            && state.certificates.hosts.ptr_eq(&before.certificates.hosts)
            && state.certificates.acme.version == before.certificates.acme.version
    };
    while is_same(&store.snapshot()) && changes.changed().await.is_ok() {}
}

async fn issue_and_delete(store: &Store, state: &State, plan: Plan) -> Result<(), Error> {
    let put =
        |host, record| Command::ChangeCertificates(CertificateChange::Put { host, record, based_on: state.version });
    let mut commands = Vec::from_iter(plan.delete.into_iter().map(|host| put(host, None)));
    for host in plan.issue {
        let issued = Some(ca::local::issue(&*local_ca(store).await?, &host, now())?);
        let dns_records = state.certificates.hosts.get(&host).map(|it| it.dns_records.clone()).unwrap_or_default();
        commands.push(put(host, Some(Box::new(HostCertificate { issued, dns_records, ..HostCertificate::default() }))));
        tokio::task::yield_now().await;
    }

    if !commands.is_empty() {
        store.propose(commands).await?;
    }
    Ok(())
}

/// Returns the local CA, and creates it if the cluster has none.
pub(crate) async fn local_ca(store: &Store) -> Result<Arc<KeyedCertificate>, Error> {
    if let Some(ca) = &store.snapshot().certificates.local_ca {
        return Ok(ca.clone());
    }
    let create = CertificateChange::CreateLocalCa(ca::local::new_ca(now())?);
    let applied = store.propose(vec![Command::ChangeCertificates(create)]).await?;
    applied.after.certificates.local_ca.clone().ok_or_else(|| Error::Ca { reason: "the local CA is missing".into() })
}
