//! Executes the decisions of [`Group`], and keeps the network that the containers of a task share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, ContainerSpec, GroupMember, Mount, NetworkMode, Setting, TaskStatus};

use super::entry::{Boot, Entry};
use super::index::IndexKey;
use super::state::State;
use super::{ContainerManagerInner, create};
use crate::bundle::userns::id_map;
use crate::record::{ContainerRecord, GroupRole, round_sandbox};
use crate::task::{ContainerState, DesiredState, Event, MainEvent};
use crate::worker::{Group, GroupAction, member_spec};
use crate::{Error, Result};

/// How long a container waits for another one of its group to be prepared, which includes pulling its image.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(3600);

impl ContainerManagerInner {
    /// Applies an event to a container, and lets the other containers of its group follow.
    pub fn dispatch(self: &Arc<Self>, id: ContainerId, event: Event) {
        let main = self.state.lock().entries.get(&id).and_then(|it| Some(it.record.group.as_ref()?.main(id)));
        let Some(main) = main else { return self.dispatch_one(id, event) };

        let _in_order = self.group_order.lock();
        let _subject = sys::crash::enter(self.subject(id));
        self.dispatch_one(id, event);
        self.follow_adoption(main);

        for _ in 0..Group::MAX_PASSES {
            let actions = self.state.lock().group_actions(main);
            if actions.is_empty() {
                return;
            }
            actions.into_iter().for_each(|action| self.execute_group_action(main, action));
        }
        tracing::error!(container = %main.short(), "failed to bring the containers of a task into a stable state");
    }

    fn execute_group_action(self: &Arc<Self>, main: ContainerId, action: GroupAction) {
        match action {
            GroupAction::Create(name) => match self.create_member(main, &name) {
                Ok(id) => self.dispatch_one(id, Event::Tick),
                Err(error) => self.dispatch_one(main, Event::Main(MainEvent::MemberFailed(error.text()))),
            },
            GroupAction::Main(event) => {
                if event == MainEvent::Closed {
                    self.close_group_network(main);
                }
                self.dispatch_one(main, Event::Main(event));
            }
            GroupAction::Member(id, event) => self.dispatch_one(id, event),
        }
    }

    /// Gives the members to the task that owns their main container.
    fn follow_adoption(&self, main: ContainerId) {
        let mut state = self.state.lock();
        let Some(task) = state.entries.get(&main).map(|entry| entry.record.task) else { return };
        let outdated = Vec::from_iter(state.members(main).filter(|it| it.record.task != task).map(|it| it.record.id));

        for id in outdated {
            let name = state.entries.get(&main).zip(state.entries.get(&id)).and_then(|(main, entry)| {
                let member = main.record.group_spec()?.member(entry.record.member_name()?)?;
                Some(state.member_container_name(&main.record, member, id))
            });
            if let Some((entry, name)) = state.entries.get_mut(&id).zip(name) {
                entry.record.task = task;
                entry.record.name = name;
                self.db.save_container(&entry.record);
            }
        }
    }

    /// Validates the members of a new main container, so that an invalid one rejects the task.
    pub(super) fn check_members(&self, main: &ContainerRecord) -> Result<()> {
        let mut members = main.group_spec().into_iter().flat_map(|group| group.members());
        members.try_for_each(|member| self.member_record(main, member).map(drop))
    }

    fn member_record(&self, main: &ContainerRecord, member: &GroupMember) -> Result<ContainerRecord> {
        let (spec, network) = with_main_network(member_spec(member), main);
        let ids = id_map(&spec, self.executor.host());
        if main.uses_group_network() && ids.is_some() && ids != id_map(&main.spec, self.executor.host()) {
            let reason =
                format!("{} shares the network of a container with other IDs: give both the same mode", member.name);
            return Err(Error::Spec { key: Setting::Userns, value: spec.userns.to_string(), reason });
        }

        let mut record = self.task_record(spec, network, DesiredState::Ready)?;
        record.task = main.task;
        record.group = Some(GroupRole::Member { main: main.id, name: member.name.clone() });
        create::policy(&record, None)?;
        Ok(record)
    }

    fn create_member(&self, main: ContainerId, name: &str) -> Result<ContainerId> {
        let mut state = self.state.lock();
        let main = &state.get(main)?.record;
        let member = main.group_spec().and_then(|group| group.member(name));
        let member = member.ok_or_else(|| Error::NoSuchContainer(name.into()))?;

        let mut record = self.member_record(main, member)?;
        record.name = state.member_container_name(main, member, record.id);
        self.register_for_task(&mut state, record)
    }

    /// Waits for the containers of the group whose volumes the container `id` needs.
    pub(super) async fn await_group_volumes(&self, id: ContainerId) {
        self.wait_while(PREPARATION_TIMEOUT, |state| state.awaits_group_volumes(id)).await;
    }

    /// Performs the part of a main container's start that comes before its members start.
    pub(super) async fn open_round(self: &Arc<Self>, record: &ContainerRecord, generation: u64) -> Result<()> {
        let open = record.lifecycle.round.map(|round| round.number).filter(|number| *number > 0);
        let sandbox = round_sandbox(open.unwrap_or(generation));
        let is_unused = !self.state.lock().members(record.id).any(|member| member.machine.is_active());

        let must_create = open.is_none() || is_unused && self.executor.is_group_network_outdated(record, sandbox);
        if must_create && record.uses_group_network() {
            self.executor.create_group_network(record, sandbox).await?;
        }
        self.dispatch(record.id, Event::Main(MainEvent::Opened));
        Ok(())
    }

    fn close_group_network(self: &Arc<Self>, main: ContainerId) {
        let round = self.state.lock().entries.get(&main).and_then(|entry| entry.machine.round());
        let Some(sandbox) = round.map(|round| round_sandbox(round.number)) else { return };

        // The ports and addresses must be free before anyone learns that the group has stopped.
        self.executor.networks().unregister_sandbox(main, sandbox);
        let executor = self.executor.clone();
        self.spawn(async move { executor.release_network(main, sandbox).await });
    }

    /// Takes over the networks of the previous daemon's groups. After a reboot, ends their rounds instead, so that the
    /// init steps run again.
    pub(super) async fn recover_rounds(&self, records: &mut [ContainerRecord]) {
        let mut continues = BTreeMap::new();
        for record in records.iter() {
            let Some(round) = record.lifecycle.round.filter(|round| round.number > 0) else { continue };
            continues.insert(record.id, self.executor.adopt_group_network(record, round_sandbox(round.number)));
        }

        let mut has_changed = false;
        for record in records.iter_mut().filter(|it| it.group.is_some()) {
            if continues.get(&record.group_main()) != Some(&true) {
                record.lifecycle.end_round();
                self.db.save_container(record);
                has_changed = true;
            }
        }
        if has_changed {
            self.db.checkpoint().await;
        }
    }

    /// Returns the status of the task whose main or only container is `record`.
    pub(super) fn task_report(&self, state: &State, record: &ContainerRecord) -> TaskStatus {
        let volumes = self.executor.volumes();
        let own = volumes.ids_of(record.volumes.iter().map(|volume| &volume.name));
        let mut status = TaskStatus { volumes: own, ..record.status.clone() };
        if record.group.is_none() {
            return status;
        }

        // The container of an init step may have been pruned.
        let mut names = Vec::from_iter(record.group_mounts().filter_map(Mount::writable_volume).map(str::to_owned));
        for volume in state.members(record.id).flat_map(|entry| &entry.record.volumes) {
            names.push(volume.name.clone());
            status.has_anonymous_volume |= volume.anonymous;
            status.anonymous_paths.extend(volume.anonymous.then(|| volume.target.clone()));
        }
        status.volumes.extend(volumes.ids_of(names.iter()));
        status
    }
}

/// Returns a member's spec and network mode with the network settings of its main container.
fn with_main_network(mut spec: ContainerSpec, main: &ContainerRecord) -> (ContainerSpec, NetworkMode) {
    // The runtime sets these, and the main container starts too late for its members.
    for (name, value) in main.spec.sysctls.iter().filter(|(name, _)| name.starts_with("net")) {
        spec.sysctls.entry(name.clone()).or_insert_with(|| value.clone());
    }

    // In any other mode, the containers mount the same `/etc` files.
    let unset = ContainerSpec::default();
    let names = if main.network == NetworkMode::Host { &main.spec } else { &unset };
    spec.extra_hosts.clone_from(&names.extra_hosts);
    spec.dns.clone_from(&names.dns);
    spec.dns_search.clone_from(&names.dns_search);
    spec.dns_options.clone_from(&names.dns_options);

    let has_own_uts = spec.uts != model::NamespaceMode::Host;
    spec.hostname = names.hostname.clone().filter(|_| has_own_uts);
    spec.domainname = main.spec.domainname.clone().filter(|_| has_own_uts);

    let network =
        if main.uses_group_network() { NetworkMode::Container(main.id.to_string()) } else { main.network.clone() };
    (spec, network)
}

impl State {
    /// Returns the containers of the init steps and sidecars of `main`.
    pub(super) fn members(&self, main: ContainerId) -> impl Iterator<Item = &Entry> {
        self.entries.with_key(&IndexKey::MemberOf(main))
    }

    fn member(&self, main: ContainerId, name: &str) -> Option<&Entry> {
        self.members(main).find(|entry| entry.record.member_name() == Some(name))
    }

    /// Resolves `service:NAME` within the group of `record`.
    pub(super) fn group_peer(&self, record: &ContainerRecord, reference: &str) -> Option<&Entry> {
        let name = reference.strip_prefix("service:")?;
        let main = self.entries.get(&record.group_main())?;
        if main.record.group_spec()?.member(name).is_some() {
            return self.member(main.record.id, name);
        }

        let is_main = record.is_balanced() || main.record.service() == Some(name);
        (record.is_member() && is_main).then_some(main)
    }

    fn member_container_name(&self, main: &ContainerRecord, member: &GroupMember, id: ContainerId) -> String {
        let name = member.container_name(&main.name);
        if self.by_name(&name).is_none_or(|holder| holder == id) { name } else { format!("{name}.{}", id.short()) }
    }

    fn group_actions(&self, id: ContainerId) -> Vec<GroupAction> {
        let members = Vec::from_iter(self.members(id));
        let main = self.entries.get(&id);
        if members.iter().chain(&main).any(|entry| entry.boot == Boot::Recovering) {
            return Vec::new();
        }

        let Some((main, spec)) = main.and_then(|main| Some((main, main.record.group_spec()?))) else {
            // The record of the main container was lost, so nothing else would end these.
            let removal = DesiredState::Remove { volumes: false, force: true };
            let strays = members.iter().filter(|entry| entry.machine.desired_state() != removal);
            return strays.map(|entry| GroupAction::Member(entry.record.id, Event::SetDesiredState(removal))).collect();
        };

        let find = |name: &str| {
            let entry = members.iter().copied().find(|entry| entry.record.member_name() == Some(name))?;
            Some((entry.record.id, &entry.machine))
        };
        Group::new(spec, &main.machine, find).next_actions()
    }

    /// A container waits for those in its `volumes_from`. Otherwise the main container is prepared first, so that its
    /// image populates the volumes.
    fn awaits_group_volumes(&self, id: ContainerId) -> bool {
        let Some(own) = self.entries.get(&id).filter(|entry| !entry.machine.is_ending()) else { return false };
        let Some(main) = self.entries.get(&own.record.group_main()) else { return false };
        let Some(spec) = main.record.group_spec().filter(|_| !main.machine.is_ending()) else { return false };

        let is_pending = |it: &Entry| matches!(it.machine.state(), ContainerState::New | ContainerState::Preparing);
        let has_pending_source = spec.members().any(|member| {
            takes_volumes(&own.record, member) && self.member(main.record.id, &member.name).is_none_or(is_pending)
        });

        let is_main_first = !spec.members().any(|member| takes_volumes(&main.record, member));
        let is_main = |source: &String| {
            self.group_peer(&own.record, source.trim_end_matches(":ro")).is_some_and(|it| !it.record.is_member())
        };
        let needs_main = own.record.is_member() && (is_main_first || own.record.volumes_from.iter().any(is_main));
        has_pending_source || needs_main && is_pending(main)
    }
}

fn takes_volumes(record: &ContainerRecord, from: &GroupMember) -> bool {
    let mut services = record.volumes_from.iter().filter_map(|source| source.strip_prefix("service:"));
    services.any(|service| service.trim_end_matches(":ro") == from.name)
}

impl Entry {
    /// Checks that a user may start the container. Only its group starts an init step or a sidecar.
    pub(super) fn check_startable(&self) -> Result<()> {
        let name = &self.record.name;
        if self.record.is_member() && !self.machine.is_active() {
            let message = format!("container {name} starts with the main container of its task: start that one");
            return Err(Error::Start { code: 125, message });
        }
        if self.record.task.is_some() && self.machine.task_state().is_terminal() {
            return Err(Error::TaskEnded { name: name.clone() });
        }
        Ok(())
    }
}
