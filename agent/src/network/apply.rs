//! The loop that applies the network plan to the kernel and netd.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use model::{ContainerId, PortSpec};
use net::netd::{Reservation, Tables};
use net::nft::ForwardPolicy;
use net::plan::{Drift, DriftKind, NetworkPlan, NodePlan};

use tokio::time::Instant;

use super::conflicts::containers_on_excluded_networks;
use super::doctor::check_conntrack;
use super::incremental::incremental_plan;
use super::rejected::describe_rejections;
use super::{InputsSnapshot, NetworkController, plan};
use crate::offload::blocking;
use crate::{Error, Result};

/// Interval between full drift checks of the kernel and netd when nothing appears to have changed.
const DRIFT_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between cheap polls for changes by other programs. Each poll costs two kernel queries.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which a warning that needs the administrator's attention is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// After a drift check, polling pauses for this multiple of the check's duration, however often other programs change
/// the network.
const DRIFT_CHECK_COOLDOWN_FACTOR: u32 = 100;

/// A fully applied plan, used as the starting point for incremental updates.
struct Baseline {
    /// The inputs from which the plan was computed.
    inputs: InputsSnapshot,
    networks: Vec<NetworkPlan>,
}

/// The result of the latest apply pass.
#[derive(Debug, Clone, Default)]
pub struct ApplyResult {
    /// Sequence number of the latest request that this pass covers.
    request: u64,
    /// The error, if the entire pass failed.
    fatal_error: Option<String>,
    /// Error messages for individual containers.
    containers: BTreeMap<ContainerId, String>,
    /// Ports that could not be reserved because another process on the host uses them.
    ports: Vec<(Reservation, String)>,
}

impl ApplyResult {
    /// Returns the error, if any, that affects the container `id` or its published `ports`.
    pub fn check_container(&self, id: ContainerId, ports: &[PortSpec]) -> Result<()> {
        if let Some(reason) = &self.fatal_error {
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

impl NetworkController {
    /// Requests another apply pass and returns the request's sequence number.
    pub(super) fn request_apply(&self) -> u64 {
        self.apply_requests.send_modify(|request| *request += 1);
        *self.apply_requests.borrow()
    }

    /// Requests an apply pass and waits for its result.
    pub(super) async fn apply_now(&self) -> ApplyResult {
        let mut applied = self.applied.subscribe();
        let request = self.request_apply();
        match applied.wait_for(|applied| applied.request >= request).await {
            Ok(applied) => applied.clone(),
            // The apply loop exited because the agent is shutting down.
            Err(_) => ApplyResult { fatal_error: Some("the daemon is shutting down".into()), ..ApplyResult::default() },
        }
    }

    /// Returns the sequence number of the latest apply request.
    pub fn last_request(&self) -> u64 {
        *self.apply_requests.borrow()
    }

    /// Waits until `request` or a later request has been applied to the kernel and netd.
    ///
    /// # Errors
    /// Returns [`Error::Session`] if the agent shuts down first.
    pub async fn wait_applied(&self, request: u64) -> Result<()> {
        let mut applied = self.applied.subscribe();
        let done = applied.wait_for(|applied| applied.request >= request && applied.fatal_error.is_none()).await;
        done.map(|_| ()).map_err(|_| Error::Session("the agent is shutting down".into()))
    }

    /// Waits until the latest request has been attempted, successfully or not, or until `timeout` elapses.
    pub async fn wait_attempted(&self, timeout: Duration) {
        let mut applied = self.applied.subscribe();
        let request = self.last_request();
        let _ = tokio::time::timeout(timeout, applied.wait_for(|applied| applied.request >= request)).await;
    }

    /// Runs the apply loop until the agent shuts down.
    pub async fn run(self: Arc<Self>) {
        let mut wanted = self.apply_requests.subscribe();
        // Also handle requests made before this loop started.
        wanted.mark_changed();
        let (mut last_drift_check, mut next_poll, mut failed) = (Instant::now(), Instant::now() + POLL_INTERVAL, false);
        let (mut last_warning, mut baseline) = (None, None);
        loop {
            let check_drift = tokio::select! {
                biased;
                changed = wanted.changed() => match changed {
                    Ok(()) => false,
                    Err(_) => return,
                },
                () = tokio::time::sleep_until(next_poll) => {
                    next_poll = Instant::now() + POLL_INTERVAL;
                    self.check_conntrack(&mut last_warning);
                    if !is_drift_check_due(failed, last_drift_check.elapsed(), || self.kernel.may_have_drifted()) {
                        continue;
                    }
                    true
                }
            };
            // Until the first request, leave the previous daemon's plan in place.
            let request = *wanted.borrow_and_update();
            let ready = self.restored.load(Ordering::Acquire) && !self.torn_down.load(Ordering::Acquire);
            if request == 0 || !ready {
                continue;
            }
            let started = Instant::now();
            let applied = self.apply(request, check_drift, &mut baseline).await;
            if check_drift {
                last_drift_check = Instant::now();
                next_poll = last_drift_check
                    + (started.elapsed() * DRIFT_CHECK_COOLDOWN_FACTOR).clamp(POLL_INTERVAL, DRIFT_CHECK_INTERVAL);
            }
            failed = applied.fatal_error.is_some();
            if let Some(reason) = &applied.fatal_error {
                tracing::error!(%reason, "failed to set up the node's network");
            }
            self.applied.send_replace(applied);
        }
    }

    /// Warns when the conntrack table is nearly full.
    fn check_conntrack(&self, last_warning: &mut Option<Instant>) {
        let full = net::nft::conntrack_usage().and_then(|(used, max)| check_conntrack(used, max));
        if let Some(finding) = full.filter(|_| last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)) {
            *last_warning = Some(Instant::now());
            self.drift.report_problem("full", format!("{}; {}", finding.message, finding.advice.unwrap_or_default()));
        }
    }

    async fn apply(self: &Arc<Self>, request: u64, check_drift: bool, baseline: &mut Option<Baseline>) -> ApplyResult {
        let _applying = self.applying.lock().await;
        if self.torn_down.load(Ordering::Acquire) {
            return ApplyResult { request, ..ApplyResult::default() };
        }
        if let Some(before) = baseline.take().filter(|_| !check_drift)
            && let Some((after, report)) = self.apply_incremental(before).await
        {
            *baseline = Some(after);
            let mut applied = ApplyResult { request, ..ApplyResult::default() };
            self.record_netd_report(report, &mut applied);
            return applied;
        }
        let networks = self.clone();
        let planned = blocking("planning the node's network", move || {
            let mut from = networks.snapshot_inputs();
            from.excluded = Arc::new(networks.excluded_networks(&networks.borrow_inputs(&from)));
            let inputs = &networks.borrow_inputs(&from);
            let mut node_plan = plan::plan(inputs);
            // A conflict over one address or port must not prevent the rest of the plan from being applied.
            let (mut containers, denied) = describe_rejections(inputs, &node_plan.sanitize());
            containers.extend(containers_on_excluded_networks(inputs));
            Ok((Arc::new(node_plan), plan::dns_tables(inputs), containers, denied, from))
        });
        let (node_plan, names, containers, denied, from) = match planned.await {
            Ok(planned) => planned,
            Err(error) => {
                return ApplyResult { request, fatal_error: Some(error.to_string()), ..ApplyResult::default() };
            }
        };
        self.state().excluded = from.excluded.clone();
        // An incomplete plan is not used as a baseline, so the missing parts are retried on every change.
        let mut is_complete = from.excluded.is_empty() && denied.is_empty();
        self.record_rejections(denied);
        let mut applied = ApplyResult { request, containers, ..ApplyResult::default() };
        let (kernel, wanted) = (self.kernel.clone(), node_plan.clone());
        let done =
            tokio::task::spawn_blocking(
                move || if check_drift { kernel.repair_drift(&wanted) } else { kernel.apply(&wanted) },
            );
        match done.await {
            Ok(Ok(report)) => {
                report.drift.iter().for_each(|difference| self.drift.record_repair(difference));
                if let Some(passage) = report.forward_policy {
                    self.record_forward_policy(passage);
                }
                is_complete &= report.failures.is_empty();
                for failure in report.failures {
                    record_failure(&mut applied, &node_plan, &failure.item, &failure.error.to_string());
                }
            }
            Ok(Err(error)) => applied.fatal_error = Some(error.to_string()),
            Err(_) => applied.fatal_error = Some("worker thread terminated unexpectedly".into()),
        }
        if applied.fatal_error.is_none() {
            self.update_netd(Tables::new(names, &node_plan), &mut applied).await;
        }
        *baseline = (is_complete && applied.fatal_error.is_none())
            .then(|| Baseline { inputs: from, networks: node_plan.networks.clone() });
        applied
    }

    /// Adds new containers incrementally, if nothing else has changed. Returns `None` on any failure so that a full
    /// pass runs, which either repairs the problem or reports it for the affected containers.
    async fn apply_incremental(&self, before: Baseline) -> Option<(Baseline, net::netd::Report)> {
        let inputs = self.snapshot_inputs();
        let (part, names) =
            incremental_plan(&self.borrow_inputs(&before.inputs), &before.networks, &self.borrow_inputs(&inputs))?;
        let (kernel, more) = (self.kernel.clone(), Tables::new(names, &part));
        let joined =
            tokio::task::spawn_blocking(move || kernel.add_containers(part.networks, part.attachments, part.ports))
                .await;
        if !matches!(joined, Ok(Ok(true))) {
            return None;
        }
        let mut slot = self.netd.lock().await;
        let mut client = slot.take()?;
        let report = client.add(more).await.ok()?;
        *slot = Some(client);
        Some((Baseline { inputs, networks: before.networks }, report))
    }

    fn record_forward_policy(&self, passage: ForwardPolicy) {
        for chain in &passage.opened {
            tracing::info!(
                chain,
                "the host drops forwarded packets by default; added rules marked \"orca\" to allow container traffic"
            );
        }
        let before =
            std::mem::replace(&mut *self.forward_policy.lock().unwrap_or_else(PoisonError::into_inner), passage);
        for warning in self.warnings().iter().filter(|_| before.blocking != self.closed_chains()) {
            tracing::warn!("{warning}");
        }
    }

    fn closed_chains(&self) -> BTreeSet<String> {
        self.forward_policy.lock().unwrap_or_else(PoisonError::into_inner).blocking.clone()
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
        self.connectivity_warnings().into_iter().chain(self.assignment_warnings()).collect()
    }

    /// Returns warnings about blocked traffic: host firewall chains that drop forwarded packets, and a mesh that is
    /// down.
    pub(super) fn connectivity_warnings(&self) -> Vec<String> {
        let warning = |chain: &String| super::conflicts::firewall_warning(chain, &self.key.device_prefix());
        let failure = self.mesh_failure.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let failure =
            failure.map(|reason| format!("containers on this node cannot reach containers on other nodes: {reason}"));
        self.closed_chains().iter().map(warning).chain(failure).collect()
    }

    /// Returns a warning if the host firewall blocks published ports until the administrator allows them.
    pub(super) fn port_warning(&self) -> Option<String> {
        let passage = self.forward_policy.lock().unwrap_or_else(PoisonError::into_inner);
        let chains = passage.default_deny_input.iter().cloned().collect::<Vec<_>>().join(", ");
        (!chains.is_empty()).then(|| {
            format!(
                "the host firewall rejects incoming traffic by default ({chains}), including to published ports: allow each port, for example with `ufw allow 8080/tcp` or `firewall-cmd --add-port=8080/tcp`"
            )
        })
    }

    async fn update_netd(&self, tables: Tables, applied: &mut ApplyResult) {
        let report = match self.set_tables(&tables).await {
            // Retry once, because netd may have been replaced since the last call.
            Err(_) => self.set_tables(&tables).await,
            done => done,
        };
        match report {
            Ok(report) => self.record_netd_report(report, applied),
            Err(error) => applied.fatal_error = Some(error.to_string()),
        }
    }

    fn record_netd_report(&self, report: net::netd::Report, applied: &mut ApplyResult) {
        for failure in report.containers {
            applied.containers.insert(failure.container, failure.message);
        }
        let names = report.names.into_iter().map(|message| (DriftKind::Names, message));
        for (kind, message) in report.mended.into_iter().map(|message| (DriftKind::Peer, message)).chain(names) {
            self.drift.record_repair(&Drift { kind, message });
        }
        self.record_mesh_status(report.mesh);
        applied.ports = report.ports.into_iter().map(|failure| (failure.reservation, failure.message)).collect();
    }

    async fn set_tables(&self, tables: &Tables) -> Result<net::netd::Report> {
        let mut slot = self.netd.lock().await;
        if self.torn_down.load(Ordering::Acquire) {
            return Ok(net::netd::Report::default());
        }
        let mut client = match slot.take() {
            Some(client) => client,
            None => {
                let command = self.programs.netd(self.paths.run());
                let client = net::netd::Client::connect_or_spawn(self.paths.run(), command.into()).await?;
                self.watch_netd();
                let before = self.netd_pid.swap(client.pid(), Ordering::Relaxed);
                if before != 0 && before != client.pid() {
                    let message = format!(
                        "netd (PID {before}) exited; a new netd process now serves DNS and holds the published ports"
                    );
                    self.drift.record_repair(&Drift { kind: DriftKind::Names, message });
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
        let (wanted, run_dir) = (self.apply_requests.clone(), self.paths.run().to_path_buf());
        tokio::spawn(async move {
            if let Ok(client) = net::netd::Client::connect(&run_dir).await {
                client.wait_for_exit().await;
            }
            wanted.send_modify(|request| *request += 1);
        });
    }

    /// Removes all of this node's network state from the kernel and shuts down netd.
    ///
    /// # Errors
    /// Returns the error for the first item that could not be removed.
    pub async fn teardown(&self) -> Result<()> {
        self.torn_down.store(true, Ordering::Release);
        self.state().sandboxes.clear();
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
fn is_drift_check_due(failed: bool, since: Duration, may_have_drifted: impl FnOnce() -> bool) -> bool {
    failed || since >= DRIFT_CHECK_INTERVAL || may_have_drifted()
}

/// Records a failure against the container whose ID appears in `item`, or logs it if there is none.
fn record_failure(applied: &mut ApplyResult, plan: &NodePlan, item: &str, error: &str) {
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
    fn failed_apply_is_retried_on_next_poll() {
        assert!(is_drift_check_due(true, POLL_INTERVAL, || false));
        assert!(!is_drift_check_due(false, POLL_INTERVAL, || false));
        assert!(
            is_drift_check_due(false, POLL_INTERVAL, || true)
                && is_drift_check_due(false, DRIFT_CHECK_INTERVAL, || false)
        );
    }
}
