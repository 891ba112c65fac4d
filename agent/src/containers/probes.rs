//! Runs health checks and probes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, NetworkMode, ProbeTest};

use super::readiness::hides_sockets;
use super::{ContainerManager, ContainerManagerInner};
use crate::clock;
use crate::health::{Check, INCONCLUSIVE, Probe};
use crate::network_probe::{READ_MAX_BYTES, Target};
use crate::task::Event;

impl ContainerManagerInner {
    /// Runs a check and reports its result. As in Docker, a command emits the events of an exec.
    pub(super) async fn probe(self: &Arc<Self>, id: ContainerId, generation: u64, check: Check) {
        // A container that is paused for a snapshot would fail the probe.
        let _not_paused = self.share_volumes(id).await;
        let start = clock::wall();

        let (exit_code, output) = if let ProbeTest::Command(args) = &check.test {
            let exec = ("execID", ContainerId::from_random(crate::random::bits256().unwrap_or_default()).to_string());
            for action in ["exec_create", "exec_start"] {
                self.emit_event(id, &format!("{action}: {}", args.join(" ")), std::slice::from_ref(&exec));
            }

            let (exit_code, output) = self.executor.probe(id, args.clone(), check.timeout).await;
            self.emit_event(id, "exec_die", &[exec, ("exitCode", exit_code.to_string())]);
            (exit_code, output)
        } else {
            self.run_network_test(id, &check.test, check.timeout, READ_MAX_BYTES).await
        };

        let is_same_run = self.state.lock().entries.get(&id).is_some_and(|it| it.machine.generation() == generation);
        if is_same_run {
            // The result may stop the container, and its sharers can die before the dispatch returns.
            let sharers = if exit_code == 0 { Vec::new() } else { self.pid_sharers(id) };
            self.dispatch(id, Event::Probed(Probe { kind: check.kind, start, end: clock::wall(), exit_code, output }));
            self.restart_pid_sharers(id, sharers);
        }
    }

    /// Returns the exit code and the public output of a network test.
    pub(super) async fn run_network_test(
        self: &Arc<Self>,
        id: ContainerId,
        test: &ProbeTest,
        timeout: Duration,
        read_limit: u64,
    ) -> (i32, String) {
        match self.probe_target(id, read_limit) {
            // Every action shares one future type, which should not grow by that of a TLS connection.
            Some(target) => Box::pin(target.probe(test, timeout)).await,
            None => (INCONCLUSIVE, "the container is not running".to_owned()),
        }
    }

    /// Returns the network of the container, or `None` if it is not running.
    pub(super) fn probe_target(self: &Arc<Self>, id: ContainerId, read_limit: u64) -> Option<Target<'_>> {
        let mut namespace = ContainerManager { shared: self.clone() }.network_namespace(id).ok()?;
        let state = self.state.lock();
        let entry = state.entries.get(&id)?;

        let owners = if let NetworkMode::Container(owner) = &entry.record.network {
            // The mounted namespace is safer than that of a PID, which another process may get after an exit.
            namespace = state.netns_owner(&entry.record, self.executor.paths()).map_or(namespace, |it| it.netns);
            Vec::from_iter(state.resolve(owner).ok().and_then(|owner| state.entries.get(&owner)))
        } else {
            state.network_owners(&entry.record).unwrap_or_default()
        };
        let records = || std::iter::once(entry).chain(owners.iter().copied()).map(|it| &it.record);

        let is_on_host = records().any(|it| it.network == NetworkMode::Host);
        let has_own_stack = entry.record.spec.runtime.as_deref().is_some_and(hides_sockets) && owners.is_empty();
        let addresses = records().flat_map(|it| &it.attachments).flat_map(|on| on.addresses.iter().copied()).collect();
        Some(Target {
            sockets: &self.probe_sockets,
            namespace: (!is_on_host).then_some(namespace),
            addresses,
            has_own_stack,
            node_namespace: self.executor.networks().netns().path().map(Path::to_owned),
            read_limit,
        })
    }
}
