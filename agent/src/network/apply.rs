//! The loop that applies the network plan to the kernel and netd.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use model::{ContainerId, PortSpec};
use net::netd::{Reservation, Tables};
use net::nft::Passage;
use net::plan::{Difference, NetworkPlan, NodePlan, Part};

use tokio::time::Instant;

use super::denied::denied;
use super::examine::of_connections;
use super::joining::joining;
use super::obstacles::stranded;
use super::{Networks, OwnedInputs, plan};
use crate::executor::blocking;
use crate::{Error, Result};

/// Interval between full drift checks of the kernel and netd when nothing appears to have changed.
const AUDIT: Duration = Duration::from_secs(30);
/// Interval between cheap polls for changes by other programs. Each poll costs two kernel queries.
const GLANCE: Duration = Duration::from_secs(2);
/// Interval at which a warning that needs the administrator's attention is repeated.
const AGAIN: Duration = Duration::from_secs(3600);
/// After a drift check, polling pauses for this multiple of the check's duration, however often other programs change
/// the network.
const REST: u32 = 100;

/// A fully applied plan, used as the starting point for incremental updates.
struct Basis {
    /// The inputs from which the plan was computed.
    from: OwnedInputs,
    networks: Vec<NetworkPlan>,
}

/// The result of the latest apply pass.
#[derive(Debug, Clone, Default)]
pub struct Applied {
    /// Sequence number of the latest request that this pass covers.
    request: u64,
    /// The error, if the entire pass failed.
    whole: Option<String>,
    /// Error messages for individual containers.
    containers: BTreeMap<ContainerId, String>,
    /// Ports that could not be reserved because another process on the host uses them.
    ports: Vec<(Reservation, String)>,
}

impl Applied {
    /// Returns the error, if any, that affects the container `id` or its published `ports`.
    pub fn verdict(&self, id: ContainerId, ports: &[PortSpec]) -> Result<()> {
        if let Some(reason) = &self.whole {
            return Err(Error::Port(format!("cannot set up the node's network: {reason}")));
        }
        if let Some(reason) = self.containers.get(&id) {
            return Err(Error::Port(reason.clone()));
        }
        let ours = |reservation: &Reservation| {
            ports.iter().any(|port| port.protocol == reservation.protocol && port.published == Some(reservation.port))
        };
        match self.ports.iter().find(|(reservation, _)| ours(reservation)) {
            Some((_, message)) => Err(Error::Port(message.clone())),
            None => Ok(()),
        }
    }
}

impl Networks {
    /// Requests another apply pass and returns the request's sequence number.
    pub(super) fn want(&self) -> u64 {
        self.wanted.send_modify(|request| *request += 1);
        *self.wanted.borrow()
    }

    /// Requests an apply pass and waits for its result.
    pub(super) async fn apply_now(&self) -> Applied {
        let mut applied = self.applied.subscribe();
        let request = self.want();
        match applied.wait_for(|applied| applied.request >= request).await {
            Ok(applied) => applied.clone(),
            // The apply loop exited because the agent is shutting down.
            Err(_) => Applied { whole: Some("the daemon is shutting down".into()), ..Applied::default() },
        }
    }

    /// Returns the sequence number of the latest apply request.
    pub fn requested(&self) -> u64 {
        *self.wanted.borrow()
    }

    /// Waits until `request` or a later request has been applied to the kernel and netd.
    ///
    /// # Errors
    /// Returns [`Error::Session`] if the agent shuts down first.
    pub async fn in_force(&self, request: u64) -> Result<()> {
        let mut applied = self.applied.subscribe();
        let done = applied.wait_for(|applied| applied.request >= request && applied.whole.is_none()).await;
        done.map(|_| ()).map_err(|_| Error::Session("the agent is shutting down".into()))
    }

    /// Waits until the latest request has been attempted, successfully or not, or until `timeout` elapses.
    pub async fn tried(&self, patience: Duration) {
        let mut applied = self.applied.subscribe();
        let request = self.requested();
        let _ = tokio::time::timeout(patience, applied.wait_for(|applied| applied.request >= request)).await;
    }

    /// Runs the apply loop until the agent shuts down.
    pub async fn run(self: Arc<Self>) {
        let mut wanted = self.wanted.subscribe();
        // Also handle requests made before this loop started.
        wanted.mark_changed();
        let (mut audited, mut glance, mut failed) = (Instant::now(), Instant::now() + GLANCE, false);
        let (mut told, mut basis) = (None, None);
        loop {
            let audits = tokio::select! {
                biased;
                changed = wanted.changed() => match changed {
                    Ok(()) => false,
                    Err(_) => return,
                },
                () = tokio::time::sleep_until(glance) => {
                    glance = Instant::now() + GLANCE;
                    self.watch_connections(&mut told);
                    if !is_due(failed, audited.elapsed(), || self.kernel.may_have_drifted()) {
                        continue;
                    }
                    true
                }
            };
            // Until the first request, leave the previous daemon's plan in place.
            let request = *wanted.borrow_and_update();
            let ready = self.settled.load(Ordering::Acquire) && !self.down.load(Ordering::Acquire);
            if request == 0 || !ready {
                continue;
            }
            let begun = Instant::now();
            let applied = self.apply(request, audits, &mut basis).await;
            if audits {
                audited = Instant::now();
                glance = audited + (begun.elapsed() * REST).clamp(GLANCE, AUDIT);
            }
            failed = applied.whole.is_some();
            if let Some(reason) = &applied.whole {
                tracing::error!(%reason, "failed to set up the node's network");
            }
            self.applied.send_replace(applied);
        }
    }

    /// Warns when the conntrack table is nearly full.
    fn watch_connections(&self, told: &mut Option<Instant>) {
        let full = net::nft::connections().and_then(|(used, most)| of_connections(used, most));
        if let Some(finding) = full.filter(|_| told.is_none_or(|at| at.elapsed() >= AGAIN)) {
            *told = Some(Instant::now());
            self.repairs.complain("full", format!("{}; {}", finding.what, finding.advice.unwrap_or_default()));
        }
    }

    async fn apply(self: &Arc<Self>, request: u64, audits: bool, basis: &mut Option<Basis>) -> Applied {
        let _applying = self.applying.lock().await;
        if self.down.load(Ordering::Acquire) {
            return Applied { request, ..Applied::default() };
        }
        if let Some(before) = basis.take().filter(|_| !audits)
            && let Some((after, report)) = self.join(before).await
        {
            *basis = Some(after);
            let mut applied = Applied { request, ..Applied::default() };
            self.note_report(report, &mut applied);
            return applied;
        }
        let networks = self.clone();
        let planned = blocking("planning the node's network", move || {
            let mut from = networks.owned_inputs();
            from.left_out = Arc::new(networks.obstacles(&networks.inputs_of(&from)));
            let inputs = &networks.inputs_of(&from);
            let mut node_plan = plan::plan(inputs);
            // A conflict over one address or port must not prevent the rest of the plan from being applied.
            let (mut containers, denied) = denied(inputs, &node_plan.sift());
            containers.extend(stranded(inputs));
            Ok((Arc::new(node_plan), plan::names(inputs), containers, denied, from))
        });
        let (node_plan, names, containers, denied, from) = match planned.await {
            Ok(planned) => planned,
            Err(error) => return Applied { request, whole: Some(error.to_string()), ..Applied::default() },
        };
        self.state().left_out = from.left_out.clone();
        // An incomplete plan is not used as a baseline, so the missing parts are retried on every change.
        let mut is_complete = from.left_out.is_empty() && denied.is_empty();
        self.note_denied(denied);
        let mut applied = Applied { request, containers, ..Applied::default() };
        let (kernel, wanted) = (self.kernel.clone(), node_plan.clone());
        let done =
            tokio::task::spawn_blocking(move || if audits { kernel.audit(&wanted) } else { kernel.apply(&wanted) });
        match done.await {
            Ok(Ok(report)) => {
                report.drift.iter().for_each(|difference| self.repairs.note(difference));
                if let Some(passage) = report.passage {
                    self.note_passage(passage);
                }
                is_complete &= report.failures.is_empty();
                for failure in report.failures {
                    note(&mut applied, &node_plan, &failure.item, &failure.error.to_string());
                }
            }
            Ok(Err(error)) => applied.whole = Some(error.to_string()),
            Err(_) => applied.whole = Some("worker thread terminated unexpectedly".into()),
        }
        if applied.whole.is_none() {
            self.tell_netd(Tables::new(names, &node_plan), &mut applied).await;
        }
        *basis = (is_complete && applied.whole.is_none()).then(|| Basis { from, networks: node_plan.networks.clone() });
        applied
    }

    /// Adds new containers incrementally, if nothing else has changed. Returns `None` on any failure so that a full
    /// pass runs, which either repairs the problem or reports it for the affected containers.
    async fn join(&self, before: Basis) -> Option<(Basis, net::netd::Report)> {
        let from = self.owned_inputs();
        let (part, names) = joining(&self.inputs_of(&before.from), &before.networks, &self.inputs_of(&from))?;
        let (kernel, more) = (self.kernel.clone(), Tables::new(names, &part));
        let joined =
            tokio::task::spawn_blocking(move || kernel.join(part.networks, part.attachments, part.ports)).await;
        if !matches!(joined, Ok(Ok(true))) {
            return None;
        }
        let mut slot = self.netd.lock().await;
        let mut client = slot.take()?;
        let report = client.add(more).await.ok()?;
        *slot = Some(client);
        Some((Basis { from, networks: before.networks }, report))
    }

    fn note_passage(&self, passage: Passage) {
        for chain in &passage.opened {
            tracing::info!(
                chain,
                "the host drops forwarded packets by default; added rules marked \"orca\" to allow container traffic"
            );
        }
        let before = std::mem::replace(&mut *self.passage.lock().unwrap_or_else(PoisonError::into_inner), passage);
        for warning in self.warnings().iter().filter(|_| before.closed != self.closed_chains()) {
            tracing::warn!("{warning}");
        }
    }

    fn closed_chains(&self) -> BTreeSet<String> {
        self.passage.lock().unwrap_or_else(PoisonError::into_inner).closed.clone()
    }

    /// Returns the warnings for a user who creates a container, including those about published ports if `publishes` is
    /// set.
    ///
    /// The host's firewall is first examined when the network is first applied, so this waits for that.
    pub async fn creation_warnings(&self, publishes: bool) -> Vec<String> {
        if self.applied.borrow().request == 0 {
            self.apply_now().await;
        }
        self.warnings().into_iter().chain(self.port_warning().filter(|_| publishes)).collect()
    }

    /// Returns warnings about conditions that limit container connectivity, shown when a container is created.
    fn warnings(&self) -> Vec<String> {
        self.refusals().into_iter().chain(self.shortcomings()).collect()
    }

    /// Returns warnings about blocked traffic: host firewall chains that drop forwarded packets, and a mesh that is
    /// down.
    pub(super) fn refusals(&self) -> Vec<String> {
        let warning = |chain: &String| super::obstacles::refusal(chain, &self.key.device_prefix());
        let failure = self.mesh_failure.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let failure =
            failure.map(|reason| format!("containers on this node cannot reach containers on other nodes: {reason}"));
        self.closed_chains().iter().map(warning).chain(failure).collect()
    }

    /// Returns a warning if the host firewall blocks published ports until the administrator allows them.
    pub(super) fn port_warning(&self) -> Option<String> {
        let passage = self.passage.lock().unwrap_or_else(PoisonError::into_inner);
        let chains = passage.guarded.iter().cloned().collect::<Vec<_>>().join(", ");
        (!chains.is_empty()).then(|| {
            format!(
                "the host firewall rejects incoming traffic by default ({chains}), including to published ports: allow each port, for example with `ufw allow 8080/tcp` or `firewall-cmd --add-port=8080/tcp`"
            )
        })
    }

    async fn tell_netd(&self, tables: Tables, applied: &mut Applied) {
        let report = match self.set_tables(&tables).await {
            // Retry once, because netd may have been replaced since the last call.
            Err(_) => self.set_tables(&tables).await,
            done => done,
        };
        match report {
            Ok(report) => self.note_report(report, applied),
            Err(error) => applied.whole = Some(error.to_string()),
        }
    }

    fn note_report(&self, report: net::netd::Report, applied: &mut Applied) {
        for failure in report.containers {
            applied.containers.insert(failure.container, failure.message);
        }
        let names = report.names.into_iter().map(|what| (Part::Names, what));
        for (part, what) in report.mended.into_iter().map(|what| (Part::Peer, what)).chain(names) {
            self.repairs.note(&Difference { part, what });
        }
        self.note_mesh(report.mesh);
        applied.ports = report.ports.into_iter().map(|failure| (failure.reservation, failure.message)).collect();
    }

    async fn set_tables(&self, tables: &Tables) -> Result<net::netd::Report> {
        let mut slot = self.netd.lock().await;
        if self.down.load(Ordering::Acquire) {
            return Ok(net::netd::Report::default());
        }
        let mut client = match slot.take() {
            Some(client) => client,
            None => {
                let command = self.programs.netd(self.paths.run());
                let client = net::netd::Client::connect_or_spawn(self.paths.run(), command.into()).await?;
                self.watch_netd();
                let before = self.netd_process.swap(client.pid(), Ordering::Relaxed);
                if before != 0 && before != client.pid() {
                    let what = format!(
                        "netd (PID {before}) exited; a new netd process now serves DNS and holds the published ports"
                    );
                    self.repairs.note(&Difference { part: Part::Names, what });
                }
                client
            }
        };
        let report = client.set_tables(tables).await?;
        *slot = Some(client);
        Ok(report)
    }

    /// Requests an apply pass when netd exits for any reason. DNS and published ports are unavailable until that pass
    /// starts a new netd.
    fn watch_netd(&self) {
        let (wanted, run_dir) = (self.wanted.clone(), self.paths.run().to_path_buf());
        tokio::spawn(async move {
            if let Ok(client) = net::netd::Client::connect(&run_dir).await {
                client.ended().await;
            }
            wanted.send_modify(|request| *request += 1);
        });
    }

    /// Removes all of this node's network state from the kernel and shuts down netd.
    ///
    /// # Errors
    /// Returns the error for the first item that could not be removed.
    pub async fn teardown(&self) -> Result<()> {
        self.down.store(true, Ordering::Release);
        self.state().active.clear();
        // Wait for any apply pass in progress. No further pass will run.
        let _applying = self.applying.lock().await;
        let mut slot = self.netd.lock().await;
        *slot = None;
        let kernel = self.kernel.clone();
        let done = tokio::task::spawn_blocking(move || kernel.teardown_all());
        let report = done.await.map_err(|_| Error::Thread("tearing down the network"))??;
        if let Ok(client) = net::netd::Client::connect(self.paths.run()).await {
            client.shutdown().await?;
        }
        match report.failures.into_iter().next() {
            Some(failure) => Err(failure.error.into()),
            None => Ok(()),
        }
    }
}

/// Returns whether a poll should trigger a full drift check. A failed pass is retried on the next poll, because until
/// it succeeds clients are still routed by the old rules, possibly to backends that no longer exist.
fn is_due(failed: bool, since: Duration, may_have_drifted: impl FnOnce() -> bool) -> bool {
    failed || since >= AUDIT || may_have_drifted()
}

/// Records a failure against the container whose ID appears in `item`, or logs it if there is none.
fn note(applied: &mut Applied, plan: &NodePlan, item: &str, error: &str) {
    for attachment in &plan.attachments {
        if item.contains(&attachment.container.short()) {
            applied.containers.insert(attachment.container, format!("{item}: {error}"));
            return;
        }
    }
    tracing::warn!(item, error, "failed to set up part of the node's network");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_failed_is_tried_again_before_the_next_audit() {
        assert!(is_due(true, GLANCE, || false));
        assert!(!is_due(false, GLANCE, || false));
        assert!(is_due(false, GLANCE, || true) && is_due(false, AUDIT, || false));
    }
}
