//! Dispatches events to container state machines and executes the resulting actions.

use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, PortSpec};

use super::create::{BUILD_LABEL, complete, doomed_volumes, policy};
use super::state::{Entry, State};
use super::{ContainerEvent, Containers, Record, Shared, inherit};
use crate::events::Kind;
use crate::events::life::{self, Look};
use crate::executor::{Recovered, Run, StartFailure};
use crate::shim_client::ShimClientError;
use crate::task::{Action, Event, Goal, Machine, Stage};
use crate::{Error, Result, clock};

/// The maximum time that the timer sleeps.
const LONGEST_SLEEP: Duration = Duration::from_secs(3600);

/// How long a start waits for the previous run to release its ports.
const PORTS_BACK: Duration = Duration::from_secs(5);

fn has_chosen_ports(record: &Record) -> bool {
    record.ports.iter().any(|port| port.choose_from.is_some())
}

impl Shared {
    /// Applies an event to a container's state machine and spawns the resulting actions.
    pub fn feed(self: &Arc<Self>, id: ContainerId, event: Event) {
        let outcome = {
            let mut state = self.state();
            let Some(entry) = state.entries.get_mut(&id) else { return };
            let before = Look::of(&entry.machine);
            let outcome = entry.step(event, clock::now());
            for (action, more) in life::happened(before, Look::of(&entry.machine)) {
                self.notices.of_container(&entry.record, action, &more);
            }
            if outcome.removed {
                self.notices.of_container(&entry.record, "destroy", &[]);
                if let Some(entry) = state.entries.remove(&id)
                    && let Some(owner) = entry.record.task
                {
                    state.reports.insert(owner.task, entry.record.status);
                }
                self.db.delete_container(id);
            } else if let Some(record) = &outcome.save {
                self.db.save_container(record);
            }
            outcome
        };
        self.announce(id, outcome.removed);
        for action in outcome.actions {
            self.spawn(self.clone().perform(id, action));
        }
    }

    /// Emits the action `network` for each of the container's networks, and the action `volume` for each of its
    /// volumes.
    fn tell_of_parts(&self, record: &Record, network: &str, volume: &str) {
        if record.labels.contains_key(BUILD_LABEL) {
            return;
        }
        let id = record.id.to_string();
        for attachment in &record.attachments {
            let name = self.executor.networks().describe(attachment.network).map(|network| network.name);
            let name = name.unwrap_or_else(|| attachment.network.to_string());
            let more = [("container", id.clone()), ("name", name), ("type", "bridge".into())];
            self.notices.record(Kind::Network, network, attachment.network.to_string(), &more);
        }
        for used in &record.volumes {
            let more = [("container", id.clone()), ("destination", used.target.clone()), ("driver", "local".into())];
            self.notices.record(Kind::Volume, volume, &used.name, &more);
        }
    }

    /// Emits a volume event, such as `create` or `destroy`, for each volume in `names`.
    pub fn tell_of_volumes(&self, action: &str, names: &[String]) {
        for name in names {
            self.notices.record(Kind::Volume, action, name, &[("driver", "local".into())]);
        }
    }

    /// Emits a container event.
    pub fn tell(&self, id: ContainerId, action: &str, more: &[(&str, String)]) {
        if let Some(record) = self.record(id) {
            self.notices.of_container(&record, action, more);
        }
    }

    /// Notifies subscribers, watchers and the timer that a container has changed.
    pub fn announce(&self, id: ContainerId, removed: bool) {
        // It is fine if there are no subscribers.
        let _ = self.events.send(ContainerEvent { id, removed });
        self.changes.send_modify(|count| *count += 1);
        self.wake.notify_one();
    }

    /// Marks a container as paused without emitting an event, because it was paused under the previous daemon.
    fn adopt_pause(&self, id: ContainerId) {
        if let Some(entry) = self.state().entries.get_mut(&id) {
            entry.step(Event::Paused(true), clock::now());
        }
    }

    pub fn record(&self, id: ContainerId) -> Option<Record> {
        self.state().entries.get(&id).map(|entry| entry.record.clone())
    }

    async fn perform(self: Arc<Self>, id: ContainerId, action: Action) {
        match action {
            Action::Prepare => {
                let event = match self.prepare(id).await {
                    Ok(()) => Event::Prepared,
                    Err(error) => Event::PrepareFailed(error.to_string()),
                };
                self.feed(id, event);
            }
            Action::Start { generation } => self.run(id, generation).await,
            Action::Signal(signal) => match self.executor.signal(id, signal).await {
                Ok(()) => self.tell(id, "kill", &[("signal", signal.to_string())]),
                // The container has already exited.
                Err(crate::Error::ShimClient(ShimClientError::NotRunning { .. } | ShimClientError::Refused(_))) => {}
                Err(error) => {
                    tracing::warn!(container = %id.short(), signal, %error, "failed to deliver the stop signal");
                }
            },
            Action::Kill => {
                self.tell(id, "kill", &[("signal", crate::signal::KILL.to_string())]);
                self.executor.kill(id).await;
            }
            Action::Resume => {
                // A failure is harmless, because `SIGKILL` also unpauses the container.
                if let Err(error) = self.executor.set_paused(id, false).await {
                    tracing::debug!(container = %id.short(), %error, "failed to unpause the container");
                }
            }
            Action::Probe(check) => {
                let probe = self.executor.probe(id, check).await;
                self.feed(id, Event::Probed(probe));
            }
            Action::Hook { turn, index, thaw } => self.hook(id, turn, index, thaw).await,
            Action::Remove { volumes } => self.remove(id, volumes).await,
        }
    }

    async fn prepare(&self, id: ContainerId) -> Result<()> {
        let Some(record) = self.record(id) else { return Ok(()) };
        let reference = if record.image_id.is_empty() { &record.spec.image } else { &record.image_id };
        let image = match record.task {
            Some(_) => {
                let brought = |name: &image::Reference| self.notices.of_transfer("pull", name);
                self.executor.image_of_task(reference, brought).await?
            }
            None => self.executor.image(reference).await?,
        };
        let (mut mounts, _) = inherit::mounts(&self.state(), &record)?;
        self.name_images(&mut mounts).await?;
        for warning in inherit::warnings(&mounts, crate::mounts::has_selinux()) {
            tracing::warn!(container = %record.name, "{warning}");
        }
        let record = {
            let mut state = self.state();
            let (held, doomed) = (state.entries.held_addresses(id), doomed_volumes(&state));
            let Some(entry) = state.entries.get_mut(&id) else { return Ok(()) };
            entry.record.spec.mounts = mounts;
            let (policy, made) = complete(&mut entry.record, &image, self.executor.volumes(), &doomed)?;
            self.tell_of_volumes("create", &made);
            entry.machine.set_policy(policy);
            entry.record.attachments = self.executor.networks().addresses(&entry.record, &held)?;
            entry.record.clone()
        };
        self.db.save_with_volumes(&record, &self.executor.volumes().of(&record));
        self.executor.prepare(&record, image).await
    }

    /// Assigns free host ports to the container's dynamically published ports.
    pub(super) fn choose_ports(&self, state: &State, id: ContainerId, ports: &mut [PortSpec]) -> Result<()> {
        let others = state.entries.values().filter(|entry| entry.record.id != id);
        let of = |runs| others.clone().filter(move |it| it.has_addresses() == runs).flat_map(|it| &it.record.ports);
        self.executor.networks().choose_ports(ports, of(true), of(false))
    }

    /// Waits until the previous run has released its dynamic ports. Otherwise they would appear to be in use by another
    /// process.
    async fn await_own_ports(&self, id: ContainerId, generation: u64) {
        if generation > 1 && self.state().entries.get(&id).is_some_and(|entry| has_chosen_ports(&entry.record)) {
            drop(self.executor.networks().lock(id).lock().await);
            self.executor.networks().tried(PORTS_BACK).await;
        }
    }

    /// Refreshes a container's addresses and dynamic ports before a start, and returns the updated record. Since the
    /// last run, a network may have been recreated or a port taken.
    fn readdressed(&self, id: ContainerId) -> Option<Result<Record>> {
        let mut state = self.state();
        let held = state.entries.held_addresses(id);
        let entry = state.entries.get_mut(&id)?;
        let attachments = match self.executor.networks().addresses(&entry.record, &held) {
            Ok(attachments) => attachments,
            Err(error) => return Some(Err(error)),
        };
        let mut record = entry.record.clone();
        if has_chosen_ports(&record)
            && let Err(error) = self.choose_ports(&state, id, &mut record.ports)
        {
            return Some(Err(error));
        }
        if record.network.is_shared() {
            match state.partner(&record, self.executor.paths()) {
                Ok(partner) => self.executor.networks().share(id, partner),
                Err(error) => return Some(Err(error)),
            }
        }
        let entry = state.entries.get_mut(&id)?;
        entry.addressed = entry.machine.generation();
        if attachments != entry.record.attachments || record.ports != entry.record.ports {
            (entry.record.attachments, entry.record.ports) = (attachments, record.ports);
            self.db.save_container(&entry.record);
        }
        Some(Ok(entry.record.clone()))
    }

    /// Starts a container and supervises the run until it exits.
    async fn run(self: Arc<Self>, id: ContainerId, generation: u64) {
        self.await_contents(id).await;
        self.await_owners(id).await;
        self.await_own_ports(id, generation).await;
        let addressed = match self.await_addresses(id).await {
            Ok(()) => self.readdressed(id),
            Err(error) => Some(Err(error)),
        };
        let record = match addressed {
            None => return,
            Some(Ok(record)) => record,
            Some(Err(error)) => {
                self.hooks().remove(&id);
                let StartFailure { code, message } = error.into();
                return self.feed(id, Event::StartFailed { generation, code, error: message });
            }
        };
        let attach = self.hooks().remove(&id);
        let started = match self.peers(&record) {
            Ok(peers) => self.executor.start(&record, peers, generation, attach).await,
            Err(error) => Err(error.into()),
        };
        match started {
            Ok(Run { pid, started_at, child }) => {
                self.tell_of_parts(&record, "connect", "mount");
                self.feed(id, Event::Started { generation, pid, started_at });
                self.restart_sharers();
                self.follow(id, generation, child).await;
            }
            Err(failure) => {
                self.hold_without_lease(&record);
                self.executor.release_mounts(id).await;
                let event = Event::StartFailed { generation, code: failure.code, error: failure.message };
                self.feed(id, event);
            }
        }
    }

    /// Puts a container on hold if it failed to start or exited because the node has no lease. This is not a failure:
    /// the container resumes with the next lease.
    fn hold_without_lease(self: &Arc<Self>, record: &Record) {
        let runs = || self.state().entries.get(&record.id).is_some_and(|entry| entry.machine.goal() == Goal::Run);
        if record.is_leased() && !self.lease.is_held() && runs() {
            self.feed(record.id, Event::Goal(Goal::Hold));
        }
    }

    /// Waits for a run to exit, reports the exit, and tears down the run's network. The next run's network setup waits
    /// for the teardown.
    async fn follow(self: Arc<Self>, id: ContainerId, generation: u64, child: Option<tokio::process::Child>) {
        let exit = self.executor.watch(id, generation, child).await;
        self.deliver(id, generation).await;
        let lock = self.executor.networks().lock(id);
        let _removing = lock.lock().await;
        let record = self.record(id);
        // Release the mounts before the container can restart, because the next run holds its mounts under the same
        // name.
        self.executor.release_mounts(id).await;
        if let Some(record) = &record {
            self.hold_without_lease(record);
        }
        self.feed(id, Event::Exited { generation, exit });
        // A replacement container may have started before this container exited.
        self.restart_sharers();
        self.executor.networks().remove(id, generation).await;
        if let Some(record) = record {
            self.tell_of_parts(&record, "disconnect", "unmount");
        }
    }

    async fn remove(self: &Arc<Self>, id: ContainerId, volumes: bool) {
        let Some(record) = self.record(id) else { return };
        let removed = async {
            self.executor.remove(&record).await?;
            for volume in record.volumes.iter().filter(|volume| volumes && volume.anonymous) {
                match self.remove_volume(&volume.name, Some(id)).await {
                    Ok(()) => self.tell_of_volumes("destroy", std::slice::from_ref(&volume.name)),
                    // Keep a volume that another container has inherited.
                    Err(Error::NoSuchVolume(_) | Error::VolumeInUse { .. }) => {}
                    done => done?,
                }
            }
            Ok::<(), Error>(())
        };
        let event = match removed.await {
            Ok(()) => Event::Removed,
            Err(error) => Event::RemoveFailed(error.to_string()),
        };
        self.feed(id, event);
    }

    /// Removes an unused volume. If `except` is given, that container and any others that are being removed do not
    /// count as users.
    ///
    /// The check and the removal of the name happen under the container state lock. Containers are registered and
    /// inherit volumes under the same lock, so none can start using the volume in between.
    ///
    /// # Errors
    /// Returns [`Error::VolumeInUse`], [`Error::NoSuchVolume`] or [`Error::Io`].
    pub async fn remove_volume(&self, name: &str, but: Option<ContainerId>) -> Result<()> {
        let volumes = self.executor.volumes();
        let taken = {
            let state = self.state();
            let is_leaving =
                |id| but.is_some() && state.get(id).is_ok_and(|entry| entry.machine.stage() == Stage::Removing);
            let users: Vec<_> =
                state.users_of_volume(name).filter(|user| Some(*user) != but && !is_leaving(*user)).collect();
            if !users.is_empty() {
                let containers = users.iter().map(ContainerId::short).collect();
                return Err(Error::VolumeInUse { name: name.into(), containers });
            }
            let taken = volumes.take(name)?;
            // Queue the deletion before any write for a new volume with the same name.
            self.db.delete_volume(name);
            taken
        };
        let discarded = volumes.discard(taken).await;
        if discarded.is_err()
            && let Some(record) = volumes.get(name)
        {
            self.db.save_volume(&record);
        }
        discarded
    }
}

impl Containers {
    /// Loads the previous daemon's container records, determines the actual state of each container, and resumes
    /// managing it.
    pub(crate) async fn recover(&self, records: Vec<Record>) {
        let shared = &self.shared;
        for record in records {
            let image = match record.image_id.as_str() {
                "" => None,
                id => shared.executor.image(id).await.ok(),
            };
            let made =
                policy(&record, image.as_ref().map(|image| &image.config.config)).or_else(|_| policy(&record, None));
            match made {
                Ok(policy) => {
                    let mut record = record;
                    // Skip past the revisions of any reports that the previous daemon sent but did not save.
                    record.status.revision += 1 << 20;
                    if record.is_leased() && record.life.goal == Goal::Run && !shared.lease.is_held() {
                        record.life.goal = Goal::Hold;
                    }
                    let machine = Machine::resume(policy, record.life.clone());
                    shared.state().entries.insert(record.id, Entry::new(record, machine));
                }
                Err(error) => tracing::error!(container = %record.name, %error, "ignoring an invalid container record"),
            }
        }
        let ids: Vec<ContainerId> = shared.state().entries.keys().copied().collect();
        futures::future::join_all(ids.into_iter().map(|id| self.recover_one(id))).await;
        shared.executor.settle_mounts().await;
        shared.restart_sharers();
        self.sweep();
    }

    async fn recover_one(&self, id: ContainerId) {
        let shared = &self.shared;
        let Some(record) = shared.record(id) else { return };
        match shared.executor.recover(id).await {
            Recovered::Nothing => {}
            Recovered::Running { generation, pid, started_at, paused } => {
                let paused = paused && !self.thaw_left_frozen(id).await;
                shared.executor.adopt_mounts(&record);
                shared.executor.networks().adopt(&record, generation);
                shared.executor.networks().shed(&record, generation).await;
                shared.feed(id, Event::Started { generation, pid, started_at });
                if paused {
                    shared.adopt_pause(id);
                }
                shared.spawn(shared.clone().follow(id, generation, None));
            }
            Recovered::Ended { generation, exit } => {
                shared.executor.release(id, generation).await;
                shared.feed(id, Event::Exited { generation, exit });
            }
            Recovered::Failed { generation } => shared.executor.release(id, generation).await,
        }
        let again = {
            let state = shared.state();
            let Some(entry) = state.entries.get(&id) else { return };
            entry.record.task.is_none()
                && entry.machine.is_stopped()
                && entry.machine.policy().starts_with_daemon()
                && !entry.machine.is_active()
        };
        shared.feed(id, if again { Event::Run } else { Event::Tick });
    }

    /// Removes container directories that have no record. They remain if a creation was never acknowledged or a removal
    /// was interrupted.
    fn sweep(&self) {
        let root = self.shared.executor.paths().containers();
        let Ok(entries) = std::fs::read_dir(&root) else { return };
        for entry in entries.flatten() {
            let id = entry.file_name().to_str().and_then(|name| name.parse::<ContainerId>().ok());
            let Some(id) = id.filter(|id| !self.shared.state().entries.contains_key(id)) else { continue };
            let shared = self.shared.clone();
            self.shared.spawn(async move {
                tracing::warn!(container = %id.short(), "removing leftover files of a container that has no record");
                shared.executor.remove_remains(id).await;
            });
        }
    }

    /// Sends ticks to state machines when their deadlines are due. Runs until the agent shuts down.
    pub(crate) async fn run_timer(self) {
        loop {
            let now = clock::now();
            let (due, next) = {
                let state = self.shared.state();
                (state.entries.due(now.monotonic), state.entries.deadline())
            };
            for id in due {
                self.shared.feed(id, Event::Tick);
            }
            let next = match next {
                // The tick that was just sent has moved this deadline, so check again shortly.
                Some(at) if at <= now.monotonic => Duration::from_millis(1),
                Some(at) => (at - now.monotonic).min(LONGEST_SLEEP),
                None => LONGEST_SLEEP,
            };
            tokio::select! {
                () = tokio::time::sleep(next) => {}
                () = self.shared.wake.notified() => {}
            }
        }
    }
}
