//! The loop that applies the network plan to the kernel and netd.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::{NetworkId, NodeId, WireGuardEndpoint};
use net::netd::{MeshReport, Reservation, Tables};
use net::nft::ForwardPolicy;
use net::plan::{Drift, DriftKind, NetworkPlan, NodePlan};
use net::ruleset::Protected;

use tokio::time::Instant;

use super::blocked::BlockedTraffic;
use super::closed_ports::{self, ServerSearch};
use super::conflicts::containers_on_excluded_networks;
use super::doctor::check_conntrack;
use super::host_ports::{self, FailedPorts};
use super::incremental::incremental_plan;
use super::names::dns_tables;
use super::rejected::describe_rejections;
use super::state::{Phase, Ports};
use super::status::{ApplyResult, NetworkStatus};
use super::{InputsSnapshot, NetworkController, plan};
use crate::offload::blocking;
use crate::{Error, Result};

/// Interval between full drift checks of the kernel and netd when nothing appears to have changed.
const DRIFT_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between cheap polls for changes by other programs. Each poll costs two kernel queries.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which a warning that needs the administrator's attention is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// A drift check that a change has caused adds its duration, multiplied by this factor, to the [`Cooldown`].
const DRIFT_CHECK_COOLDOWN_FACTOR: u32 = 100;
/// How much cooldown may accumulate before polling pauses. This allows at least ten checks in a row.
const COOLDOWN_ALLOWANCE: Duration = Duration::from_secs(300);

/// Limits the cost of drift checks when the network changes constantly. Occasional changes are not delayed, because
/// containers are neither isolated nor reachable while their rules are missing.
struct Cooldown {
    until: Instant,
}

impl Cooldown {
    /// Records a check that ended at `now` after `duration`, and returns the delay before the next poll.
    fn record_check(&mut self, now: Instant, duration: Duration) -> Duration {
        self.until = self.until.max(now) + (duration * DRIFT_CHECK_COOLDOWN_FACTOR).min(DRIFT_CHECK_INTERVAL);
        (self.until - now).saturating_sub(COOLDOWN_ALLOWANCE).clamp(POLL_INTERVAL, DRIFT_CHECK_INTERVAL)
    }
}

/// A fully applied plan, used as the starting point for incremental updates.
struct Baseline {
    /// The inputs from which the plan was computed.
    inputs: InputsSnapshot,
    networks: Vec<NetworkPlan>,
}

/// The apply loop and the state that only it uses.
struct ApplyLoop {
    controller: Arc<NetworkController>,
    /// The loop's working copy. Other tasks see changes after [`Self::publish`].
    status: NetworkStatus,
    baseline: Option<Baseline>,
    /// The connection to netd, unless none has been opened yet or the last call failed.
    netd: Option<net::netd::Client>,
    /// PID of the netd process that was last configured, or 0 if there has been none.
    netd_pid: u32,
    /// The same for pasta.
    pasta_pid: u32,
    /// Another node that advertises the same endpoint as this node.
    duplicate_addr_node: Option<NodeId>,
    last_conntrack_warning: Option<Instant>,
    blocked: [BlockedTraffic; 2],
    servers: ServerSearch,
    /// Whether a closed port has not been stored yet.
    has_unsaved_ports: bool,
}

impl NetworkController {
    /// Runs the apply loop until the agent shuts down. Call this only once.
    pub async fn run(self: Arc<Self>) {
        let apply_loop = ApplyLoop {
            controller: self,
            status: NetworkStatus::default(),
            baseline: None,
            netd: None,
            netd_pid: 0,
            pasta_pid: 0,
            duplicate_addr_node: None,
            last_conntrack_warning: None,
            blocked: Protected::ALL.map(BlockedTraffic::new),
            servers: ServerSearch::default(),
            has_unsaved_ports: false,
        };
        apply_loop.run().await;
    }

    fn phase(&self) -> Phase {
        self.state.lock().phase
    }

    /// Removes all of this node's network state from the kernel and shuts down netd.
    ///
    /// # Errors
    /// Returns the error for the first item that could not be removed.
    pub async fn teardown(&self) -> Result<()> {
        {
            let mut state = self.state.lock();
            state.phase = Phase::TornDown;
            state.sandboxes.clear();
        }

        // Wait for any apply pass in progress. No further pass will run.
        let _applying = self.applying.lock().await;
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

impl ApplyLoop {
    async fn run(mut self) {
        let mut wanted = self.controller.apply_requests.subscribe();
        // Also handle requests made before this loop started.
        wanted.mark_changed();
        let mut last_drift_check = Instant::now();
        let mut next_poll = Instant::now() + POLL_INTERVAL;
        let mut cooldown = Cooldown { until: last_drift_check };
        loop {
            let check_drift = tokio::select! {
                biased;
                changed = wanted.changed() => match changed {
                    Ok(()) => false,
                    Err(_) => return,
                },
                () = tokio::time::sleep_until(next_poll) => {
                    next_poll = Instant::now() + POLL_INTERVAL;
                    self.check_conntrack();
                    if self.status.applied.request > 0 {
                        self.blocked.iter_mut().for_each(|blocked| blocked.poll(&self.controller.kernel));
                    }
                    if self.should_retry_ports() {
                        self.controller.request_apply();
                    }
                    let failed = self.status.applied.fatal_error.is_some();
                    let kernel = &self.controller.kernel;
                    if !is_drift_check_due(failed, last_drift_check.elapsed(), || kernel.may_have_drifted()) {
                        continue;
                    }
                    true
                }
            };

            // Until the first request, leave the previous daemon's plan in place.
            let request = *wanted.borrow_and_update();
            if request == 0 || self.controller.phase() != Phase::Running {
                continue;
            }

            let started = Instant::now();
            let applied = self.apply(request, check_drift).await;
            if check_drift {
                let is_periodic = started - last_drift_check >= DRIFT_CHECK_INTERVAL;
                let duration = if is_periodic { Duration::ZERO } else { started.elapsed() };
                last_drift_check = Instant::now();
                next_poll = last_drift_check + cooldown.record_check(last_drift_check, duration);
            }

            if let Some(reason) = &applied.fatal_error {
                tracing::error!(%reason, "failed to set up the node's network");
            }

            self.status.applied = applied;
            self.publish();
        }
    }

    fn publish(&self) {
        self.controller.status.send_replace(self.status.clone());
    }

    /// Warns when the conntrack table is nearly full.
    fn check_conntrack(&mut self) {
        let full = self.controller.conntrack_usage().and_then(|(used, max)| check_conntrack(used, max));
        if let Some(finding) =
            full.filter(|_| self.last_conntrack_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL))
        {
            self.last_conntrack_warning = Some(Instant::now());
            self.controller
                .drift
                .report_problem("full", format!("{}; {}", finding.message, finding.advice.unwrap_or_default()));
        }
    }

    async fn apply(&mut self, request: u64, check_drift: bool) -> ApplyResult {
        let networks = self.controller.clone();
        let _applying = networks.applying.lock().await;
        if self.controller.phase() == Phase::TornDown {
            return ApplyResult { request, ..ApplyResult::default() };
        }

        self.close_used_ports().await;
        if let Some(before) = self.baseline.take().filter(|_| !check_drift)
            && let Some((after, report)) = self.apply_incremental(before).await
        {
            self.baseline = Some(after);
            let mut applied = ApplyResult { request, ..ApplyResult::default() };
            self.record_netd_report(report, &mut applied);
            return applied;
        }

        let networks = networks.clone();
        let planned = blocking("planning the node's network", move || {
            let mut from = networks.snapshot_inputs();
            from.excluded = Arc::new(networks.excluded_networks(&networks.borrow_inputs(&from)));
            let inputs = &networks.borrow_inputs(&from);
            let mut node_plan = NodePlan { daemon_ports: from.daemon_ports.clone(), ..plan::plan(inputs) };
            // A conflict over one address or port must not prevent the rest of the plan from being applied.
            let (mut containers, denied) = describe_rejections(inputs, &node_plan.sanitize());
            containers.extend(containers_on_excluded_networks(inputs));
            Ok((node_plan, dns_tables(inputs), containers, denied, from))
        });

        let (mut node_plan, names, containers, mut denied, from) = match planned.await {
            Ok(planned) => planned,
            Err(error) => {
                return ApplyResult { request, fatal_error: Some(error.to_string()), ..ApplyResult::default() };
            }
        };

        let ports = Tables::new(Default::default(), &node_plan).ports;
        let withheld = self.reserve_ports(&ports).await;
        host_ports::withhold(&mut node_plan, &withheld);

        // Rules that follow a change of the reservations are not a repair.
        let check_drift = check_drift && withheld.keys().eq(self.status.withheld_ports.keys());
        denied.extend(self.record_withheld_ports(&from, withheld));
        let mut node_plan = Arc::new(node_plan);

        // An incomplete plan is not used as a baseline, so the missing parts are retried on every change.
        let mut is_complete = from.excluded.keys().all(|id| *id == self.controller.bridge.id)
            && denied.is_empty()
            && self.status.withheld_ports.is_empty();
        self.record_omissions(from.excluded.clone(), denied);

        let mut applied =
            ApplyResult { request, containers, ports: self.status.withheld_ports.clone(), ..ApplyResult::default() };
        let kernel = self.controller.kernel.clone();
        let wanted = node_plan.clone();
        let done =
            tokio::task::spawn_blocking(
                move || if check_drift { kernel.repair_drift(&wanted) } else { kernel.apply(&wanted) },
            );

        match done.await {
            Ok(Ok(report)) => {
                report.drift.iter().for_each(|difference| self.controller.drift.record_repair(difference));
                if let Some(passage) = report.forward_policy {
                    self.record_forward_policy(passage);
                }
                is_complete &= report.failures.is_empty();
                for failure in report.failures {
                    record_failure(&mut applied, &node_plan, &failure.item, &failure.error.to_string());
                }
            }
            Ok(Err(error)) => applied.fatal_error = Some(error.to_string()),
            Err(_) => {
                applied.fatal_error =
                    Some("the worker thread that applies the network plan terminated unexpectedly".into())
            }
        }

        applied.port_refusal = self.status.port_refusal();
        if applied.port_refusal.is_some() {
            Arc::make_mut(&mut node_plan).close_public_ports();
            is_complete = false;
        }

        if applied.fatal_error.is_none() {
            let tables = Tables { ports, ..Tables::for_netns(self.controller.netns(), names, &node_plan) };
            self.update_netd(tables, &mut applied).await;
        }

        self.baseline = (is_complete && applied.fatal_error.is_none())
            .then(|| Baseline { inputs: from, networks: node_plan.networks.clone() });
        applied
    }

    /// Closes the ports that confined services want while the host or one of its containers uses them.
    async fn close_used_ports(&mut self) {
        let wanted = self.controller.state.lock().ungranted_ports();
        let served = self.find_servers(&wanted).await.unwrap_or_default();
        self.has_unsaved_ports |= self.controller.state.lock().close_used_ports(&wanted, served);

        if self.has_unsaved_ports {
            let path = self.controller.paths.closed_ports();
            let ports = self.controller.state.lock().closed_ports.clone();
            let saved = blocking("storing closed ports", move || Ok(closed_ports::save(&path, &ports))).await;
            self.has_unsaved_ports = !saved.unwrap_or(false);
        }
    }

    /// Returns the ports of the host's servers, if a `wanted` port may be among them. The next pass retries a failure.
    async fn find_servers(&mut self, wanted: &Ports) -> Option<Ports> {
        if !self.servers.refresh(wanted, &self.status.withheld_ports) {
            return None;
        }

        let netd = self.take_netd().await.ok()?;
        let pid = netd.pid();
        self.netd = Some(netd);

        // A socket that only tests whether a port is free is not in both lists.
        let list = move || Ok(net::netd::host_servers(pid).zip(net::netd::host_servers(pid)));
        let (mut sockets, again) = blocking("listing the host's sockets", list).await.ok()??;
        sockets.retain(|socket| again.contains(socket));
        Some(self.servers.record(wanted, &sockets, Instant::now().into_std()))
    }

    /// Reserves `ports` before they get rules, and returns those that are unavailable.
    async fn reserve_ports(&mut self, ports: &[Reservation]) -> FailedPorts {
        let known = self.status.applied.ports.clone();
        if ports.is_empty() || known.is_empty() && self.netd.as_ref().is_some_and(|netd| netd.has_sent_ports(ports)) {
            return FailedPorts::new();
        }

        // Retry once, because netd may have been replaced since the last call.
        for _ in 0..2 {
            let Ok(mut client) = self.take_netd().await else { break };
            if let Ok(report) = client.reserve(ports).await {
                self.netd = Some(client);
                return report.ports.into_iter().map(|failure| (failure.reservation, failure.message)).collect();
            }
        }

        // The table update at the end of the pass reports why netd is unavailable.
        known
    }

    /// Records the unavailable ports, and returns a message for each service that publishes one.
    fn record_withheld_ports(&mut self, from: &InputsSnapshot, withheld: FailedPorts) -> Vec<String> {
        let closed = self.controller.state.lock().closed_port_conflicts();
        self.status.port_conflicts = host_ports::conflicts(&self.controller.borrow_inputs(from), &withheld);
        self.status.port_conflicts.extend(closed);
        self.status.withheld_ports = withheld;
        let messages = self.status.port_conflicts.iter().filter_map(|(id, reason)| {
            Some(format!(
                "service {} cannot publish a port on this node: {reason}",
                from.assigned.endpoints.get(id)?.name
            ))
        });
        let messages = messages.collect();

        // The node logs a refusal of all ports only once.
        if let Some(reason) = self.status.port_refusal() {
            let refused = host_ports::public_services(&self.controller.borrow_inputs(from));
            self.status.port_conflicts.extend(refused.into_iter().map(|service| (service, reason.clone())));
        }
        messages
    }

    /// Returns whether a withheld port has become free, or netd's reservations have changed since the rules were set.
    fn should_retry_ports(&self) -> bool {
        let NetworkStatus { withheld_ports, applied, .. } = &self.status;
        withheld_ports.keys().ne(applied.ports.keys()) || withheld_ports.keys().copied().any(net::netd::can_reserve)
    }

    /// Applies only the additions for new containers, if nothing else has changed. Returns `None` on any failure. The
    /// caller then runs a full pass, which either repairs the problem or reports it for the affected containers.
    async fn apply_incremental(&mut self, before: Baseline) -> Option<(Baseline, net::netd::Report)> {
        let inputs = self.controller.snapshot_inputs();
        if inputs.daemon_ports != before.inputs.daemon_ports {
            return None;
        }

        let (part, names) = incremental_plan(
            &self.controller.borrow_inputs(&before.inputs),
            &before.networks,
            &self.controller.borrow_inputs(&inputs),
        )?;

        let kernel = self.controller.kernel.clone();
        let more = Tables::for_netns(kernel.netns(), names, &part);
        let joined =
            tokio::task::spawn_blocking(move || kernel.add_containers(part.networks, part.attachments, part.ports))
                .await;
        if !matches!(joined, Ok(Ok(true))) {
            return None;
        }

        let mut client = self.netd.take()?;
        let report = client.add(more).await.ok()?;
        self.netd = Some(client);
        Some((Baseline { inputs, networks: before.networks }, report))
    }

    /// Publishes the networks and other items that were dropped from the plan, and logs the new ones.
    fn record_omissions(&mut self, excluded: Arc<BTreeMap<NetworkId, String>>, rejected: Vec<String>) {
        let networks = excluded.iter().filter(|(id, _)| !self.status.excluded.contains_key(id));
        let others = rejected.iter().filter(|reason| !self.status.rejected.contains(reason));
        for reason in networks.map(|(_, reason)| reason).chain(others) {
            tracing::error!("{reason}");
        }
        (self.status.excluded, self.status.rejected) = (excluded, rejected);
        self.publish();
    }

    fn record_forward_policy(&mut self, passage: ForwardPolicy) {
        for chain in &passage.opened {
            tracing::info!(
                chain,
                "the host drops forwarded packets by default; added rules marked \"orca\" to allow container traffic"
            );
        }

        // The next pass reports the services whose ports are refused.
        if self.status.forward_policy.forward_rules.conflict() != passage.forward_rules.conflict() {
            if let Some(conflict) = passage.forward_rules.conflict() {
                tracing::error!("published ports are closed to other machines: {conflict}; {}", conflict.remedy());
            }
            self.controller.request_apply();
        }

        let has_changed = self.status.forward_policy.blocking != passage.blocking;
        self.status.forward_policy = passage;
        self.publish();
        for warning in self.controller.warnings().iter().filter(|_| has_changed) {
            tracing::warn!("{warning}");
        }
    }

    async fn update_netd(&mut self, tables: Tables, applied: &mut ApplyResult) {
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

    fn record_netd_report(&mut self, report: net::netd::Report, applied: &mut ApplyResult) {
        for failure in report.containers {
            applied.containers.insert(failure.container, failure.message);
        }
        let names = report.names.into_iter().map(|message| (DriftKind::Names, message));
        for (kind, message) in report.repairs.into_iter().map(|message| (DriftKind::Peer, message)).chain(names) {
            self.controller.drift.record_repair(&Drift { kind, message });
        }
        self.record_mesh_status(report.mesh);
        match report.pasta {
            Some(Ok(pid)) if pid != self.pasta_pid => {
                self.pasta_pid = pid;
                crate::reexec::move_to_scope("pasta", pid);
            }
            Some(Err(reason)) => applied.uplink_error = Some(reason),
            _ => {}
        }
        applied.ports = report.ports.into_iter().map(|failure| (failure.reservation, failure.message)).collect();
    }

    /// Warns if another node advertises the same endpoint as this node.
    fn check_duplicate_endpoint(&mut self, own: Option<WireGuardEndpoint>) {
        let assigned = self.controller.assignments();
        let at = own.map(|own| own.endpoint());
        let duplicate = assigned.peers.iter().find(|(_, end)| Some(end.endpoint()) == at).map(|(node, _)| *node);
        let before = std::mem::replace(&mut self.duplicate_addr_node, duplicate);
        if let Some((node, at)) = duplicate.zip(at).filter(|_| before != duplicate) {
            self.controller.drift.report_problem("conflict", format!(
                "node {node} advertises the same address as this node, {at}, so other nodes can reach at most one of \
                 the two. If that node no longer exists, remove it (`orca node rm {node}`). Otherwise give each \
                 machine a unique address, or set `--data-path-addr` when joining"
            ));
        }
    }

    /// Records the mesh status reported by netd and publishes this node's endpoint.
    fn record_mesh_status(&mut self, report: Option<MeshReport>) {
        let port = self.controller.assignments().data_path_port;
        let (end, failure) = match (report, port, self.controller.advertise_addr()) {
            (Some(MeshReport::Up(key)), Some(port), Some(address)) => (
                Some(WireGuardEndpoint {
                    key,
                    address,
                    port,
                    images: None,
                    mtu: Some(self.controller.mesh_mtu()),
                    stale_since: None,
                    terminates_tls: false,
                }),
                None,
            ),
            (Some(MeshReport::Down(reason)), ..) => (None, Some(reason)),
            _ => (None, None),
        };

        self.check_duplicate_endpoint(end);
        self.controller.mesh_endpoint.send_if_modified(|known| std::mem::replace(known, end) != end);
        let before = std::mem::replace(&mut self.status.mesh_failure, failure.clone());
        if let Some(reason) = failure.filter(|reason| before.as_ref() != Some(reason)) {
            tracing::error!(reason, "containers on this node cannot reach containers on other nodes");
        }
    }

    async fn set_tables(&mut self, tables: &Tables) -> Result<net::netd::Report> {
        if self.controller.phase() == Phase::TornDown {
            return Ok(net::netd::Report::default());
        }
        let mut client = self.take_netd().await?;
        let report = client.set_tables(tables).await?;
        self.netd = Some(client);
        Ok(report)
    }

    /// Takes the connection to netd, and starts netd if necessary. The caller puts it back after a successful call.
    async fn take_netd(&mut self) -> Result<net::netd::Client> {
        Ok(match self.netd.take() {
            Some(client) => client,
            None => {
                let command = self.controller.programs.netd(self.controller.paths.run());
                let client = net::netd::Client::connect_or_spawn(self.controller.paths.run(), command.into()).await?;
                self.watch_netd();
                let before = std::mem::replace(&mut self.netd_pid, client.pid());
                if before != client.pid() {
                    crate::reexec::move_to_scope("netd", client.pid());
                }
                if before != 0 && before != client.pid() {
                    let message = format!(
                        "netd (PID {before}) exited; a new netd process now serves DNS and holds the published ports"
                    );
                    self.controller.drift.record_repair(&Drift { kind: DriftKind::Names, message });
                }
                client
            }
        })
    }

    /// Requests an apply pass when netd exits for any reason. DNS and published ports are unavailable until that pass
    /// starts a new netd.
    fn watch_netd(&self) {
        let wanted = self.controller.apply_requests.clone();
        let run_dir = self.controller.paths.run().to_path_buf();
        tokio::spawn(async move {
            if let Ok(client) = net::netd::Client::connect(&run_dir).await {
                client.wait_for_exit().await;
            }
            wanted.send_modify(|request| *request += 1);
        });
    }
}

/// Returns whether a poll should trigger a full drift check. Always true after a failed pass, because traffic follows
/// the old rules until a pass succeeds, possibly to backends that no longer exist.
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
    fn polling_slows_down_only_while_changes_continue() {
        let mut now = Instant::now();
        let duration = Duration::from_millis(200);
        let mut cooldown = Cooldown { until: now };
        let delays = [(); 30].map(|()| {
            let delay = cooldown.record_check(now, duration);
            now += delay;
            delay
        });
        assert_eq!(delays[..10], [POLL_INTERVAL; 10]);
        assert_eq!(delays[29], duration * DRIFT_CHECK_COOLDOWN_FACTOR);
        assert_eq!(cooldown.record_check(now + DRIFT_CHECK_INTERVAL, duration), POLL_INTERVAL);
    }

    #[test]
    fn failed_apply_is_retried_on_next_poll() {
        assert!(is_drift_check_due(true, POLL_INTERVAL, || false));
        assert!(!is_drift_check_due(false, POLL_INTERVAL, || false));
        assert!(is_drift_check_due(false, POLL_INTERVAL, || true));
        assert!(is_drift_check_due(false, DRIFT_CHECK_INTERVAL, || false));
    }
}
