//! Dispatches events to container state machines and executes the resulting actions.

use std::sync::Arc;
use std::time::Duration;

use image::store::Image;
use model::event::EventType;
use model::{ContainerId, Mount};
use registry::Requester;
use tracing::Instrument;
use volume::DetachedVolume;
use volume::Volumes;

use super::create::{complete_record, policy, volumes_pending_removal};
use super::entry::{Boot, Entry};
use super::ports::has_dynamic_ports;
use super::shared_volumes::Sharers;
use super::start_order::boot_grace;
use super::state::State;
use super::{ContainerEvent, ContainerManager, ContainerManagerInner, quarantine, volumes_from};
use crate::events::transitions::{self, StateSnapshot};
use crate::executor::{Recovered, StartFailure, StartedRun};
use crate::network::{HeldAddresses, mode_network};
use crate::record::ContainerRecord;
use crate::shim_client::ShimClientError;
use crate::task::{Action, ContainerState, DesiredState, Event, StateMachine};
use crate::{Error, Result, clock};

/// The maximum time that the state machine timer sleeps between deadline checks.
const MAX_SLEEP: Duration = Duration::from_secs(3600);

impl ContainerManagerInner {
    /// Applies an event to a container's state machine and spawns the resulting actions.
    pub(super) fn dispatch_one(self: &Arc<Self>, id: ContainerId, event: Event) {
        let subject = self.subject(id);
        // The actions that are spawned below inherit the subject.
        let _subject = sys::crash::enter(subject);

        let is_periodic = matches!(event, Event::Tick | Event::Probed(_));
        let (outcome, generation) = {
            let mut state = self.state.lock();
            let is_stopping = state.is_stopping;
            let is_confirmed = state.is_confirmed;
            let Some(entry) = state.entries.get_mut(&id) else { return };
            if is_stopping {
                entry.machine.suspend_starts();
            }
            if self.safe_mode {
                entry.machine.enter_safe_mode();
            }
            entry.machine.set_quarantined(subject.is_some_and(quarantine::applies_to));
            entry.machine.set_boot_grace(boot_grace(&entry.record, is_confirmed));

            let before = StateSnapshot::capture(&entry.machine);
            let outcome = entry.step(event, clock::now());
            let generation = entry.machine.generation();
            for (action, attributes) in transitions::events_between(before, StateSnapshot::capture(&entry.machine)) {
                self.event_log.record_container(&entry.record, action, &attributes);
            }

            // The actions run concurrently, so only here is the order of their events certain.
            for signal in outcome.actions.iter().filter_map(Action::signal) {
                self.event_log.record_container(&entry.record, "kill", &[("signal", signal.to_string())]);
            }

            if outcome.removed {
                self.event_log.record_container(&entry.record, "destroy", &[]);
                if let Some(entry) = state.entries.remove(&id)
                    && let Some(owner) = entry.record.task
                    && !entry.record.is_member()
                {
                    state.reports.insert(owner.task, entry.record.status);
                }
                self.db.delete_container(id);
            } else if let Some(record) = &outcome.save {
                self.db.save_container(record);
            }
            (outcome, generation)
        };

        let only_probes = outcome.actions.iter().all(|action| matches!(action, Action::Probe(_)));
        if is_periodic && only_probes && outcome.save.is_none() {
            // Only the deadline has changed. Watchers scan all containers, which is too much work for every probe.
            self.wake.notify_one();
        } else {
            self.notify_changed(id, outcome.removed);
        }

        for action in outcome.actions {
            // Each action leads to the next, so a span with a parent would form an endless chain.
            let span = tracing::info_span!(parent: None, "container", id = %id.short());
            self.spawn(self.clone().perform(id, generation, action).instrument(span));
        }
    }

    /// Emits an event for each of the container's networks and volumes. `network` and `volume` are the event actions,
    /// such as `connect` and `mount`.
    fn emit_resource_events(&self, record: &ContainerRecord, network: &str, volume: &str) {
        if record.is_hidden() {
            return;
        }

        let id = record.id.to_string();
        if let Some(name) = mode_network(&record.network) {
            self.emit_endpoint_event(network, name, record.id);
        }

        for attachment in &record.attachments {
            self.emit_endpoint_event(network, &attachment.network.to_string(), record.id);
        }

        for used in &record.volumes {
            let mut attributes =
                vec![("container", id.clone()), ("driver", self.executor.volumes().driver_name(&used.name))];
            if volume == "mount" {
                let is_read_only =
                    record.spec.mounts.iter().any(|mount| mount.target == used.target && mount.read_only);
                let access = ("read/write", (!is_read_only).to_string());
                attributes.extend([("destination", used.target.clone()), ("propagation", String::new()), access]);
            }
            self.event_log.record(EventType::Volume, volume, &used.name, &attributes);
        }
    }

    /// Emits a volume event, such as `create` or `destroy`, for each volume in `names`.
    pub fn emit_volume_events(&self, action: &str, names: &[String]) {
        for name in names {
            self.emit_volume_event(action, name, self.executor.volumes().driver_name(name));
        }
    }

    /// Emits an event for a volume that may no longer exist.
    pub fn emit_volume_event(&self, action: &str, name: &str, driver: String) {
        self.event_log.record(EventType::Volume, action, name, &[("driver", driver)]);
    }

    /// Emits a container event.
    pub fn emit_event(&self, id: ContainerId, action: &str, attributes: &[(&str, String)]) {
        if let Some(entry) = self.state.lock().entries.get(&id) {
            self.event_log.record_container(&entry.record, action, attributes);
        }
    }

    /// Notifies subscribers, watchers and the timer that a container has changed.
    pub fn notify_changed(&self, id: ContainerId, removed: bool) {
        // It is fine if there are no subscribers.
        let _ = self.events.send(ContainerEvent { id, removed });
        self.changes.send_modify(|count| *count += 1);
        self.wake.notify_one();
    }

    /// Records that a container was already paused when the daemon started. Emits no event.
    fn adopt_pause(&self, id: ContainerId) {
        if let Some(entry) = self.state.lock().entries.get_mut(&id) {
            entry.step(Event::Paused(true), clock::now());
        }
    }

    pub fn record(&self, id: ContainerId) -> Option<ContainerRecord> {
        self.state.lock().entries.get(&id).map(|entry| entry.record.clone())
    }

    async fn perform(self: Arc<Self>, id: ContainerId, generation: u64, action: Action) {
        if matches!(action, Action::Prepare | Action::Start { .. }) {
            drop(self.recovery.read().await);
        }

        match action {
            Action::Prepare => {
                let event = match self.prepare(id).await {
                    Ok(()) => Event::Prepared,
                    Err(error) => Event::PrepareFailed(
                        crate::space::explain_text(self.executor.paths().data(), error.text()).await,
                    ),
                };
                self.dispatch(id, event);
            }
            Action::Start { generation } => match self.check_quarantine(id) {
                Ok(()) => self.run(id, generation).await,
                Err(error) => self.fail_start(id, generation, error),
            },
            Action::Signal(signal) => match self.executor.send_stop_signal(id, generation, signal).await {
                // The container may have exited already.
                Ok(())
                | Err(crate::Error::ShimClient(ShimClientError::NotRunning { .. } | ShimClientError::Refused(_))) => {}
                Err(error) => {
                    tracing::warn!(container = %id.short(), signal, %error, "failed to deliver the stop signal");
                }
            },
            Action::Kill => self.executor.kill(id).await,
            Action::Resume => {
                // A failure is harmless, because `SIGKILL` also unpauses the container.
                if let Err(error) = self.executor.set_paused(id, false).await {
                    tracing::debug!(container = %id.short(), %error, "failed to unpause the container");
                }
            }
            Action::Probe(check) => self.probe(id, generation, check).await,
            Action::Hook { phase, index, thaw } => self.hook(id, phase, index, thaw).await,
            Action::Remove { volumes } => self.remove(id, volumes).await,
        }
    }

    async fn prepare(&self, id: ContainerId) -> Result<()> {
        self.check_quarantine(id)?;
        let Some(record) = self.record(id) else { return Ok(()) };
        if record.image_id.is_empty() {
            self.executor.check_image_names(&record.spec).await?;
        }

        let reference = if record.image_id.is_empty() { &record.spec.image } else { &record.image_id };
        let image = match record.task {
            Some(owner) => {
                let on_pulled = |name: &oci::Reference| self.event_log.record_image_transfer("pull", name);
                let requester = Requester::of_container(&record.spec.labels);
                let credentials = self.executor.pull_credentials(owner.task, reference);
                self.executor.get_or_pull_image(reference, requester, credentials, on_pulled).await?
            }
            None => self.executor.image(reference).await?,
        };

        self.await_group_volumes(id).await;
        self.await_volume_sharers(id, Sharers::Sources).await;
        // This comes before volumes are created, so that a missing volume is not replaced by an empty one.
        self.check_volumes(id, Volumes::verify).await?;
        if record.image_id.is_empty() {
            self.prepare_plugin_volumes(&record.spec).await?;
        }

        let (mut mounts, _) = volumes_from::mounts(&self.state.lock(), &record)?;
        self.resolve_image_mounts(&mut mounts).await?;
        for warning in volumes_from::warnings(&mounts, crate::mounts::has_selinux()) {
            tracing::warn!(container = %record.name, "{warning}");
        }

        let completed = self.with_free_addresses(|| self.complete(id, &image, &mounts)).await?;
        let Some(record) = completed else { return Ok(()) };

        self.db.save_with_volumes(&record, &self.executor.volumes().get_all(record.volume_names()));
        self.check_data_locations(&record).await?;
        self.await_volume_sharers(id, Sharers::Dependencies).await;
        self.executor.prepare(&record, image.clone()).await?;
        if self.executor.detects_systemd(&record).await?
            && let Some(entry) = self.state.lock().entries.get_mut(&id)
        {
            entry.record.spec.systemd = model::SystemdMode::Always;
            entry.machine.set_policy(policy(&entry.record, Some(&image.config.config))?);
            self.db.save_container(&entry.record);
        }
        Ok(())
    }

    /// Gives a container its mounts, volumes and addresses, and returns its record. Returns `None` if it is gone.
    fn complete(&self, id: ContainerId, image: &Image, mounts: &[Mount]) -> Result<Option<ContainerRecord>> {
        let mut state = self.state.lock();
        let held = state.entries.held_addresses(id);
        let pending_removal = volumes_pending_removal(&state);
        let Some(entry) = state.entries.get_mut(&id) else { return Ok(None) };
        entry.record.spec.mounts = mounts.to_vec();

        let (policy, created) = complete_record(&mut entry.record, image, self.executor.volumes(), &pending_removal)?;
        self.emit_volume_events("create", &created);
        entry.machine.set_policy(policy);
        self.executor.networks().allocate_addresses(&mut entry.record, &held)?;
        self.executor.networks().apply_host_binding(&mut entry.record);
        Ok(Some(entry.record.clone()))
    }

    /// Refreshes a container's addresses and dynamic ports before a start, and returns the updated record. Since the
    /// last run, a network may have been recreated or a port taken.
    fn refresh_addresses(&self, id: ContainerId, may_defer: bool) -> Option<Result<ContainerRecord>> {
        let mut state = self.state.lock();
        let held = HeldAddresses { is_starting: true, ..state.entries.held_addresses(id) };
        let entry = state.entries.get(&id)?;
        let mut record = entry.record.clone();
        // A group keeps its addresses and ports for the whole round.
        if entry.machine.round().is_some() && record.uses_group_network() {
            let owner = state.netns_owner(&record, self.executor.paths());
            return Some(owner.map(|owner| self.executor.networks().set_netns_owner(id, owner)).map(|()| record));
        }

        let allocated = if may_defer {
            self.allocate_or_defer(&state, &mut record, &held)
        } else {
            self.executor.networks().allocate_addresses(&mut record, &held)
        };
        if let Err(error) = allocated {
            return Some(Err(error));
        }

        // The daemon's `ip` may have changed since the container was created.
        self.executor.networks().apply_host_binding(&mut record);
        if has_dynamic_ports(&record)
            && let Err(error) = self.choose_ports(&state, id, &mut record.ports)
        {
            return Some(Err(error));
        }

        if record.network.is_shared() {
            match state.netns_owner(&record, self.executor.paths()) {
                Ok(netns_owner) => self.executor.networks().set_netns_owner(id, netns_owner),
                Err(error) => return Some(Err(error)),
            }
        }

        let entry = state.entries.get_mut(&id)?;
        entry.addressed_generation = entry.machine.generation();
        if record != entry.record {
            entry.record = record;
            self.db.save_container(&entry.record);
        }
        Some(Ok(entry.record.clone()))
    }

    /// Starts a container and supervises the run until it exits.
    async fn run(self: Arc<Self>, id: ContainerId, generation: u64) {
        self.await_payloads(id).await;
        self.await_start_order(id).await;
        if generation == 1 {
            self.await_volume_sharers(id, Sharers::All).await;
        }

        self.await_scratch_removal(id).await;
        self.await_owners(id).await;
        self.await_port_release(id, generation).await;
        self.end_drain(id);
        let ready = async {
            self.find_dataless_paths(id).await;
            self.await_confirmation(id).await?;
            // A stop of the node cuts the waits short.
            if self.state.lock().is_stopping {
                return Err(Error::NodeStopping);
            }

            self.check_proxy_ports(id).await?;
            self.check_second_writer(id)?;
            self.check_volumes(id, Volumes::identify).await?;
            self.record_data_locations(id).await;
            self.await_addresses(id).await
        };

        let addressed = match ready.await {
            Ok(may_defer) => {
                self.with_free_addresses(|| self.refresh_addresses(id, may_defer).transpose()).await.transpose()
            }
            Err(error) => Some(Err(error)),
        };
        let linked = match addressed {
            None => return,
            Some(Ok(record)) => self.with_links(record).await.map(|record| self.with_addresses(record)),
            Some(Err(error)) => Err(error),
        };

        let record = match linked {
            Ok(record) => record,
            Err(error) => return self.fail_start(id, generation, error),
        };
        sys::crash::inject("start", &record.spec.labels);

        if record.group.is_some() && self.state.lock().get(id).is_ok_and(|entry| entry.machine.needs_admission()) {
            if let Err(error) = self.open_round(&record, generation).await {
                self.fail_start(id, generation, error);
            }
            return;
        }

        let volumes = self.share_volumes(id).await;
        self.announce_writer(&record);
        let attach = self.unless_shut_down(id, self.take_attach_hook(id));
        let started = match self.namespace_owners(&record) {
            Ok(peers) => self.executor.start(&record, peers, generation, self.db.checkpoint(), attach).await,
            Err(error) => Err(error.into()),
        };

        match started {
            Ok(StartedRun { pid, started_at, child }) => {
                if generation > 1 {
                    self.update_links_to(&record).await;
                }
                self.emit_resource_events(&record, "connect", "mount");
                self.report_started(&record, generation, pid, started_at);
                drop(volumes);
                self.restart_sharers();
                self.supervise(id, generation, child).await;
            }
            Err(failure) => {
                self.hold_without_lease(&record);
                self.executor.release_mounts(id).await;
                let error = crate::space::explain_text(self.executor.paths().data(), failure.message).await;
                let event = Event::StartFailed { generation, code: failure.code, error };
                self.dispatch(id, event);
            }
        }
    }

    /// Reports a start that has failed before it acquired anything.
    fn fail_start(self: &Arc<Self>, id: ContainerId, generation: u64, error: Error) {
        self.hooks.lock().remove(&id);
        let StartFailure { code, message } = error.into();
        self.dispatch(id, Event::StartFailed { generation, code, error: message });
    }

    /// Makes a container wait for the node's lease, if the container needs the lease and the node does not hold it.
    /// Called after an exit or a failed start, which then does not count as a failure. The container starts again once
    /// the node has a lease.
    fn hold_without_lease(self: &Arc<Self>, record: &ContainerRecord) {
        let runs = || {
            self.state
                .lock()
                .entries
                .get(&record.id)
                .is_some_and(|entry| entry.machine.desired_state() == DesiredState::Run)
        };
        if record.needs_lease() && !self.lease.is_held() && runs() {
            self.dispatch(record.id, Event::SetDesiredState(DesiredState::AwaitLease));
        }
    }

    /// Waits for a run to exit, reports the exit, and tears down the run's network. The next run's network setup waits
    /// for the teardown.
    async fn supervise(self: Arc<Self>, id: ContainerId, generation: u64, child: Option<tokio::process::Child>) {
        let serve_api = async {
            if let Some(record) = self.record(id) {
                self.executor.serve_api_socket(&record).await;
            }
            std::future::pending().await
        };

        let exit = tokio::select! {
            exit = self.executor.watch(id, generation, child) => exit,
            never = serve_api => never,
        };
        self.wait_for_delivery(id, generation).await;

        let lock = self.executor.networks().lock(id);
        let _removing = lock.lock().await;
        let record = self.record(id);

        // Release the mounts before the container can restart, because the next run holds its mounts under the same
        // name.
        self.executor.release_mounts(id).await;
        if let Some(record) = &record {
            self.hold_without_lease(record);
            self.emit_resource_events(record, "disconnect", "unmount");
        }

        self.dispatch(id, Event::Exited { generation, exit });
        // A replacement container may have started before this container exited.
        self.restart_sharers();
        self.executor.networks().remove_sandbox(id, generation).await;
    }

    async fn remove(self: &Arc<Self>, id: ContainerId, volumes: bool) {
        let Some(record) = self.record(id) else { return };
        let removed = async {
            self.executor.remove(&record).await?;
            for volume in record.volumes.iter().filter(|volume| volumes && volume.anonymous) {
                if !self.remove_anonymous_from_plugin(&volume.name, id).await {
                    continue;
                }

                let driver = self.executor.volumes().driver_name(&volume.name);
                match self.remove_volume(&volume.name, Some(id)).await {
                    Ok(()) => self.emit_volume_event("destroy", &volume.name, driver),
                    // Keep a volume that another container has inherited.
                    Err(Error::NoSuchVolume(_) | Error::VolumeInUse { .. }) => {}
                    done => done?,
                }
            }
            Ok::<(), Error>(())
        };

        let event = match removed.await {
            Ok(()) => Event::Removed,
            Err(error) => Event::RemoveFailed(error.text()),
        };
        self.dispatch(id, event);
    }

    /// Removes an unused volume. If `except` is given, neither that container nor any container that is being removed
    /// counts as a user.
    ///
    /// The volume is checked and unregistered under the container state lock. Containers acquire volumes under the same
    /// lock, so no container can start using the volume between the two steps.
    ///
    /// # Errors
    /// Returns [`Error::VolumeInUse`], [`Error::NoSuchVolume`] or [`Error::Io`].
    pub async fn remove_volume(&self, name: &str, except: Option<ContainerId>) -> Result<()> {
        let detached = self.detach_volume(name, except)?;

        // The next daemon resumes a removal from the container, or else from the directory, which must go last.
        if except.is_none() {
            self.db.checkpoint().await;
        }
        self.discard_volumes(vec![detached]).await.into_iter().collect()
    }

    /// The first half of [`remove_volume`](Self::remove_volume), which frees the name.
    pub(super) fn detach_volume(&self, name: &str, except: Option<ContainerId>) -> Result<DetachedVolume> {
        let state = self.state.lock();
        state.check_volume_unused(name, except)?;

        let mut detached = self.executor.volumes().detach(name)?;
        self.announce_replacement(name);
        if except.is_some_and(|id| state.get(id).is_ok_and(|entry| entry.record.is_disposable())) {
            detached.durability = sys::fs::Durability::Unsynced;
        }

        // Queue the deletion before any write for a new volume with the same name.
        self.db.delete_volume(name);
        Ok(detached)
    }

    /// The second half, which deletes the files. Returns the result for each volume.
    pub(super) async fn discard_volumes(&self, detached: Vec<DetachedVolume>) -> Vec<Result<()>> {
        let volumes = self.executor.volumes();
        let names = Vec::from_iter(detached.iter().map(|volume| volume.name().to_owned()));
        let results = volumes.discard(detached).await;

        let failed = names.iter().zip(&results).filter(|(_, result)| result.is_err());
        for record in failed.filter_map(|(name, _)| volumes.get(name)) {
            self.db.save_volume(&record);
        }
        results.into_iter().map(|result| Ok(result?)).collect()
    }
}

impl State {
    /// Checks that a volume has no users, as [`ContainerManagerInner::remove_volume`] counts them.
    pub(super) fn check_volume_unused(&self, name: &str, except: Option<ContainerId>) -> Result<()> {
        let is_leaving =
            |id| except.is_some() && self.get(id).is_ok_and(|entry| entry.machine.state() == ContainerState::Removing);
        let users: Vec<_> =
            self.users_of_volume(name).filter(|user| Some(*user) != except && !is_leaving(*user)).collect();

        if !users.is_empty() {
            let containers = users.iter().map(ContainerId::short).collect();
            return Err(Error::VolumeInUse { name: name.into(), containers });
        }

        Ok(())
    }
}

impl ContainerManager {
    /// Loads the previous daemon's container records, determines the actual state of each container, and resumes
    /// managing it.
    pub(crate) async fn recover(&self, mut records: Vec<ContainerRecord>) {
        let shared = &self.shared;
        shared.recover_rounds(&mut records).await;

        for record in records {
            let image = match record.image_id.as_str() {
                "" => None,
                id => shared.executor.image(id).await.ok(),
            };
            let created =
                policy(&record, image.as_ref().map(|image| &image.config.config)).or_else(|_| policy(&record, None));

            match created {
                Ok(policy) => {
                    let mut record = record;
                    // Skip past the revisions of any reports that the previous daemon sent but did not save.
                    record.status.revision += 1 << 20;
                    if record.needs_lease()
                        && record.lifecycle.desired_state == DesiredState::Run
                        && !shared.lease.is_held()
                    {
                        record.lifecycle.desired_state = DesiredState::AwaitLease;
                    }

                    let machine = StateMachine::resume(policy, record.lifecycle.clone());
                    let entry = Entry { boot: Boot::Recovering, ..Entry::new(record, machine) };
                    shared.state.lock().entries.insert(entry.record.id, entry);
                }
                Err(error) => tracing::error!(container = %record.name, %error, "ignoring an invalid container record"),
            }
        }

        // Recovery restarts containers, so unknown writers must be gone first.
        let ids = shared.state.lock().entries.keys().copied().collect();
        let orphans = if shared.safe_mode { Default::default() } else { shared.executor.kill_strays(&ids).await };

        let recovery = shared.recovery.write().await;
        futures::future::join_all(
            ids.into_iter().map(|id| sys::crash::scope(shared.subject(id), self.recover_one(id))),
        )
        .await;
        drop(recovery);

        shared.executor.finish_recovery().await;
        shared.executor.unmount_unused().await;
        shared.restart_sharers();
        self.remove_orphaned_dirs(orphans);
    }

    async fn recover_one(&self, id: ContainerId) {
        let shared = &self.shared;
        let Some(record) = shared.record(id) else { return };
        let recovered = shared.executor.recover_recorded(&record).await;
        if !matches!(recovered, Recovered::Running { .. }) {
            // A start that was interrupted before it was saved may have created the namespace of the next run.
            shared.executor.release_network(id, record.lifecycle.generation + 1).await;
        }

        match recovered {
            Recovered::NeverStarted => {}
            Recovered::Running { generation, pid, started_at, paused } => {
                shared.executor.adopt_mounts(&record);
                let sandbox = record.sandbox_number(generation);
                shared.executor.networks().adopt(&record, sandbox);
                shared.executor.networks().remove_stale_interfaces(&record, sandbox).await;
                if shared.executor.was_stop_signal_sent(id, generation).await
                    && let Some(entry) = shared.state.lock().entries.get_mut(&id)
                {
                    entry.machine.adopt_stop_signal(generation);
                }

                shared.report_started(&record, generation, pid, started_at);
                if paused {
                    shared.adopt_pause(id);
                }
                shared.spawn(shared.clone().supervise(id, generation, None));
            }
            Recovered::Exited { generation, exit } => {
                shared.executor.release_network(id, generation).await;
                shared.dispatch(id, Event::Exited { generation, exit });
            }
            Recovered::Failed { generation } => shared.executor.release_network(id, generation).await,
        }

        let is_superseded = shared.state.lock().is_superseded(id);
        shared.dispatch(id, if is_superseded { Event::Stop(Default::default()) } else { Event::Recovered });
        if let Some(entry) = shared.state.lock().entries.get_mut(&id).filter(|entry| entry.boot == Boot::Recovering) {
            entry.boot = Boot::Recovered;
        }
        // A group changes only once all its containers have been recovered.
        if record.group.is_some() {
            shared.dispatch(id, Event::Tick);
        }
        shared.notify_changed(id, false);
    }

    /// Removes container directories that have no record. Such directories are left behind if a creation was never
    /// acknowledged or a removal was interrupted.
    fn remove_orphaned_dirs(&self, orphans: impl IntoIterator<Item = ContainerId>) {
        for id in orphans {
            let shared = self.shared.clone();
            self.shared.spawn(async move {
                tracing::warn!(container = %id.short(), "removing leftover files of a container that has no record");
                shared.executor.remove_orphan(id).await;
            });
        }
    }

    /// Sends ticks to state machines when their deadlines are due. Runs until the agent shuts down.
    pub(crate) async fn run_timer(self) {
        loop {
            let now = clock::now();
            let (due, next) = {
                let state = self.shared.state.lock();
                (state.entries.due(now.monotonic), state.entries.deadline())
            };
            for id in due {
                self.shared.dispatch(id, Event::Tick);
            }

            let next = match next {
                // The tick that was just sent has moved this deadline, so check again shortly.
                Some(at) if at <= now.monotonic => Duration::from_millis(1),
                Some(at) => (at - now.monotonic).min(MAX_SLEEP),
                None => MAX_SLEEP,
            };

            tokio::select! {
                () = tokio::time::sleep(next) => {}
                () = self.shared.wake.notified() => {}
            }
        }
    }
}
