//! Container creation: combines a request, an image and the node's defaults into a container record.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use image::store::Image;
use model::{
    AttachConfig, ContainerId, ContainerSpec, HealthTest, Healthcheck, MountSource, NetworkMode, PortSpec, Protocol,
    RestartCondition, RestartPolicy, RunRequest, Setting, Task, TaskState, TaskStatus, VolumeSpec, check_object_name,
    check_port_count,
};
use oci::manifest::RunConfig;
use volume::{VolumeOwner, VolumeRecord, Volumes};

use super::entry::Entry;
use super::index::IndexKey;
use super::links::{resolve_links, with_protocol};
use super::state::State;
use super::{ContainerManagerInner, CreateContainer, CreatedContainer, name_generator, volumes_from};
use crate::health::Check;
use crate::mounts::{image_volume_warnings, image_volumes};
use crate::record::{BUILD_LABEL, ContainerRecord, GroupRole, TaskRef, VolumeUse};
use crate::task::{ContainerState, DesiredState, HookCounts, PersistedState, Policy, Round, StateMachine};
use crate::worker::first_revision;
use crate::{Error, Result, bundle, clock, random};

/// The number of generated names to try before falling back to a random hexadecimal name.
const NAME_ATTEMPTS: u32 = 32;
/// How long to wait for an auto-removal to free a name.
const AUTO_REMOVAL_TIMEOUT: Duration = Duration::from_secs(15);

impl ContainerManagerInner {
    pub async fn create(self: Arc<Self>, request: CreateContainer) -> Result<CreatedContainer> {
        let CreateContainer {
            name,
            mut spec,
            network,
            mut ports,
            auto_remove,
            publish_all,
            attach,
            task,
            pod,
            contents,
        } = request;
        if let Some(name) = &name {
            check_object_name("container", name)?;
            self.wait_for_auto_removal(name).await;
        }
        check_auto_remove(auto_remove, &spec.restart)?;

        unset_empty_settings(&mut spec);
        spec.log = spec.log.with_defaults(self.executor.default_log());
        self.executor.check(&spec, &network).await?;
        // A project's volumes belong to its node, even if a stack uses the same names.
        if !spec.labels.contains_key(model::compose_label::PROJECT) {
            spec.mounts.iter().try_for_each(|mount| self.executor.volumes().check_not_elsewhere(mount))?;
        }

        let mut warnings = check_ports(&network, &mut ports)?;
        let effective = bundle::EffectiveSpec::new(&spec, self.executor.host());
        warnings.extend(effective.discarded.iter().map(ToString::to_string));
        warnings.extend(cgroup::reservation::warning(spec.resources.reservations.memory));

        if let NetworkMode::Networks(specs) = &network {
            warnings.extend(specs.iter().filter_map(|on| self.executor.networks().ignored_address_warning(on)));
            warnings.extend(self.executor.networks().creation_warnings(publish_all || !ports.is_empty()).await);
        }

        let image = self.executor.image(&spec.image).await?;
        spec.exposed.extend(image.config.config.exposed_ports.keys().map(|port| with_protocol(port)));
        spec.exposed.sort();
        spec.exposed.dedup();
        if publish_all && matches!(network, NetworkMode::Networks(_)) {
            publish_exposed(&mut ports, &spec.exposed);
        }
        warnings.extend(self.discard_unreachable_ports(&network, &mut ports));

        check_port_count(ports.len()).map_err(|error| Error::Spec {
            key: Setting::PublishedPorts,
            value: ports.len().to_string(),
            reason: error.to_string(),
        })?;

        let id = ContainerId::from_random(random::bits256()?);
        let mut record = ContainerRecord {
            id,
            name: String::new(),
            network,
            ports,
            ports_with_default_ip: Default::default(),
            required_ports: Default::default(),
            auto_remove,
            publish_all,
            address_version: 0,
            volumes_from: volumes_from::sources(&spec.mounts),
            attach,
            task,
            group: None,
            pod,
            image_id: String::new(),
            args: Vec::new(),
            labels: BTreeMap::new(),
            created_at: clock::wall(),
            attachments: Vec::new(),
            volumes: Vec::new(),
            intent: RunRequest::default(),
            lifecycle: PersistedState {
                desired_state: DesiredState::Created,
                task_state: TaskState::Accepted,
                ..PersistedState::default()
            },
            status: TaskStatus { state: TaskState::Accepted, ..TaskStatus::default() },
            spec,
        };

        record.labels.clone_from(&record.spec.labels);
        let (mut mounts, inherited) = volumes_from::mounts(&self.state.lock(), &record)?;
        record.volumes = inherited;
        self.resolve_image_mounts(&mut mounts).await?;
        warnings.extend(volumes_from::warnings(&mounts, crate::mounts::has_selinux()));
        warnings.extend(mounts.iter().filter_map(|mount| self.executor.volumes().mount_warning(mount)));
        warnings.extend(mounts.iter().filter_map(|it| crate::docker_files::mount_warning(self.executor.paths(), it)));
        record.spec.mounts = mounts;
        warnings.extend(image_volume_warnings(&record.spec, &image.config.config));

        let machine = StateMachine::new(apply_image_config(&mut record, &image)?, DesiredState::Created);
        self.executor.check_paths(&record.spec, image.clone()).await?;
        self.prepare_plugin_volumes(&record.spec).await?;
        let stored = async {
            self.executor.store_payloads(&record, contents).await?;
            self.executor.move_environment_to_memory(&mut record).await
        };
        let registered = match stored.await {
            Ok(()) => self.register(record, name, machine, &image.config.config).await,
            Err(error) => Err(error),
        };
        if registered.is_err() {
            self.executor.discard_payloads(id).await;
        }

        let record = registered?;
        if let Err(error) = self.executor.initialize(&record, image).await {
            warnings.push(format!("{error}; this is tried again when the container starts"));
        }

        self.event_log.record_container(&record, "create", &[]);
        self.notify_changed(id, false);
        Ok(CreatedContainer { id, name: record.name, warnings })
    }

    /// Discards the ports if the host cannot forward them to any of the networks, and returns a warning.
    fn discard_unreachable_ports(&self, network: &NetworkMode, ports: &mut Vec<PortSpec>) -> Option<String> {
        if ports.is_empty() {
            return None;
        }

        let name = self.executor.networks().first_if_none_host_routed(network)?;
        ports.clear();
        Some(format!("Published ports are discarded on network {name}: clients connect to the container's own address"))
    }

    /// Waits until `name` is free, if it belongs to a `--rm` container that has exited.
    async fn wait_for_auto_removal(&self, name: &str) {
        let has_exited = |entry: &Entry| match entry.machine.state() {
            // A daemon that has just started may not have recorded the exit yet.
            ContainerState::Running { pid, .. } => !Path::new(&format!("/proc/{pid}")).exists(),
            ContainerState::Exited | ContainerState::Removing => true,
            _ => false,
        };
        let progress = {
            let state = self.state.lock();
            let holder = state.by_name(name).and_then(|id| state.get(id).ok());
            let Some(entry) = holder.filter(|entry| entry.record.auto_remove && has_exited(entry)) else { return };
            entry.progress.subscribe()
        };

        // If the container stays, registering the new one reports the conflict.
        let _ = tokio::time::timeout(AUTO_REMOVAL_TIMEOUT, super::wait::removed(progress, 0)).await;
    }

    /// Assigns a container's name, addresses and ports, and stores its record. The record is on disk when this returns.
    async fn register(
        &self,
        record: ContainerRecord,
        name: Option<String>,
        machine: StateMachine,
        run: &RunConfig,
    ) -> Result<ContainerRecord> {
        let id = record.id;
        let attempt = || {
            let mut state = self.state.lock();
            let mut record = record.clone();
            record.name = choose_name(&state, name.clone())?;
            state.resolve_namespace_owners(&mut record.spec)?;
            record.network = match &record.network {
                NetworkMode::Container(name) => NetworkMode::Container(state.resolve(name)?.to_string()),
                // In a project's one-off container, links refer to services, so do not resolve them to containers.
                other if record.project().is_some() => self.executor.networks().canonicalize(other)?,
                other => resolve_links(&state, self.executor.networks().canonicalize(other)?)?,
            };

            self.executor.networks().allocate_addresses(&mut record, &state.entries.held_addresses(id))?;
            self.executor.networks().apply_host_binding(&mut record);
            check_families(&record)?;
            self.choose_ports(&state, id, &mut record.ports)?;
            let volumes = self.executor.volumes();
            let (uses, created) = ensure_volumes(volumes, required_volumes(&record, run, volumes, &BTreeSet::new())?)?;
            record.volumes = uses;
            state.entries.insert(id, Entry::new(record.clone(), machine.clone()));
            Ok((record, created))
        };
        let (record, created) = self.with_free_addresses(attempt).await?;

        let volumes = self.executor.volumes().get_all(record.volume_names());
        if let Err(error) = self.db.create_container(&record, &volumes).await {
            let mut state = self.state.lock();
            state.entries.remove(&id);
            // Another container may have started using one of the new volumes.
            for name in created.iter().filter(|name| state.users_of_volume(name).next().is_none()) {
                self.executor.volumes().unregister(std::iter::once(name.as_str()));
                self.db.delete_volume(name);
            }
            return Err(error);
        }

        self.emit_volume_events("create", &created);
        Ok(record)
    }

    /// Resolves the image of each image mount and stores its ID in the mount.
    pub async fn resolve_image_mounts(&self, mounts: &mut [model::Mount]) -> Result<()> {
        for mount in mounts {
            if let MountSource::Image { image, id: id @ None, .. } = &mut mount.source {
                *id = Some(self.executor.image(image).await?.id.to_string());
            }
        }
        Ok(())
    }

    /// Creates the container record for a task. The image and networks are looked up later, during preparation, so that
    /// a missing image or network rejects the task.
    pub fn create_for_task(self: &Arc<Self>, task: &Task, desired_state: DesiredState) -> Result<()> {
        let network = model::link_alias::expand(task.spec.network.clone(), Some(task.slot.max(1)));
        let mut record = ContainerRecord {
            name: task.name.clone(),
            ports: task.spec.ports.clone(),
            required_ports: task.spec.required_ports.clone(),
            task: Some(TaskRef::from_task(task)),
            group: GroupRole::main_of(&task.spec.group),
            intent: task.intent,
            ..self.task_record(task.spec.container.clone(), network, desired_state)?
        };
        record.lifecycle.round = record.group.is_some().then(Round::default);
        record.lifecycle.stopped = task.intent.stopped;
        record.lifecycle.restarts_done = task.intent.restarts;
        record.status.revision = first_revision(task, clock::wall());

        self.check_members(&record)?;
        self.register_for_task(&mut self.state.lock(), record).map(drop)
    }

    /// Validates a spec, and returns a record with the settings that all containers of a task have.
    pub(super) fn task_record(
        &self,
        mut spec: ContainerSpec,
        network: NetworkMode,
        desired_state: DesiredState,
    ) -> Result<ContainerRecord> {
        let id = ContainerId::from_random(random::bits256()?);
        check_labels(&spec.labels)?;
        unset_empty_settings(&mut spec);
        bundle::EffectiveSpec::new(&spec, self.executor.host()).spec.validate(&network)?;
        spec.log = spec.log.with_defaults(self.executor.default_log());

        Ok(ContainerRecord {
            id,
            name: String::new(),
            network,
            ports: Vec::new(),
            ports_with_default_ip: Default::default(),
            required_ports: Default::default(),
            auto_remove: false,
            publish_all: false,
            address_version: 0,
            volumes_from: volumes_from::sources(&spec.mounts),
            // Docker Compose sets these flags on the containers that it starts.
            attach: AttachConfig { stdin: spec.needs_client(), stdout: true, stderr: true, ..AttachConfig::default() },
            task: None,
            group: None,
            pod: None,
            image_id: String::new(),
            args: Vec::new(),
            labels: spec.labels.clone(),
            created_at: clock::wall(),
            attachments: Vec::new(),
            volumes: Vec::new(),
            intent: RunRequest::default(),
            lifecycle: PersistedState { desired_state, task_state: TaskState::Accepted, ..PersistedState::default() },
            status: TaskStatus::default(),
            spec,
        })
    }

    pub(super) fn register_for_task(&self, state: &mut State, mut record: ContainerRecord) -> Result<ContainerId> {
        let id = record.id;
        let machine = StateMachine::resume(policy(&record, None)?, record.lifecycle.clone());
        record.name = choose_name(state, Some(record.name))?;

        let mut entry = Entry::new(record, machine);
        entry.refresh(clock::now());
        self.db.save_container(&entry.record);
        self.event_log.record_container(&entry.record, "create", &[]);
        state.entries.insert(id, entry);
        Ok(id)
    }
}

/// Rejects the label that Orca reserves for build containers, because containers with that label are removed when the
/// daemon restarts.
///
/// # Errors
/// Returns [`Error::Spec`] with the label as its value.
pub fn check_labels(labels: &BTreeMap<String, String>) -> Result<()> {
    match labels.get(BUILD_LABEL) {
        None => Ok(()),
        Some(value) => {
            let reason = "Orca reserves this label for the steps of builds: remove it".to_owned();
            Err(Error::Spec { key: Setting::ContainerLabel, value: format!("{BUILD_LABEL}={value}"), reason })
        }
    }
}

/// Fills in the record's image ID, arguments, labels and volumes from the image. Returns the container's policy and the
/// names of newly created volumes. Volumes in `pending_removal` are not reused.
pub fn complete_record(
    record: &mut ContainerRecord,
    image: &Image,
    volumes: &Volumes,
    pending_removal: &BTreeSet<String>,
) -> Result<(Policy, Vec<String>)> {
    let policy = apply_image_config(record, image)?;
    let (uses, created) =
        ensure_volumes(volumes, required_volumes(record, &image.config.config, volumes, pending_removal)?)?;
    record.volumes = uses;
    Ok((policy, created))
}

/// Fills in the record's image ID, arguments and labels from the image, and returns the container's policy.
fn apply_image_config(record: &mut ContainerRecord, image: &Image) -> Result<Policy> {
    let run = &image.config.config;
    record.image_id = image.id.to_string();
    record.args = bundle::args(&record.spec, run)?;
    record.labels = super::confinement::inherited_labels(&record.spec.labels, &run.labels);
    record.labels.remove(BUILD_LABEL);
    record.labels.remove(model::GROUP_MEMBER_LABEL);
    record.labels.extend(record.own_labels());
    policy(record, Some(run))
}

/// Returns the volumes that a container needs, each with its mount target.
///
/// An anonymous volume is chosen once and then stays in the record. A task's container reuses the anonymous volumes of
/// its predecessor in the same slot.
fn required_volumes(
    record: &ContainerRecord,
    run: &RunConfig,
    volumes: &Volumes,
    pending_removal: &BTreeSet<String>,
) -> Result<Vec<(String, VolumeRecord)>> {
    let created_at = clock::wall();
    let anonymous = |target: &str, spec: &VolumeSpec| -> Result<VolumeRecord> {
        let heir = record.task.filter(TaskRef::keeps_volumes);
        let member = record.member_name().map(str::to_owned);
        let owner = heir.map(|task| VolumeOwner { member, ..task.volume_owner(target) });
        let existing = record.volumes.iter().find(|volume| volume.target == target).map(|volume| volume.name.clone());
        let since = record.task.and_then(|task| task.volumes_since).unwrap_or(0);
        let from_predecessor = || owner.as_ref().and_then(|owner| volumes.find_reusable(owner, since, pending_removal));
        let name = match existing.or_else(from_predecessor) {
            Some(name) => name,
            None => volume::anonymous_name()?,
        };
        Ok(VolumeRecord { name, spec: spec.clone(), created_at, anonymous: true, owner })
    };

    let mut wanted = Vec::new();
    for mount in &record.spec.mounts {
        let MountSource::Volume { name, spec, .. } = &mount.source else { continue };
        let volume = match name.clone() {
            Some(name) => {
                let is_same = |own: &VolumeUse| own.anonymous && (&own.target, &own.name) == (&mount.target, &name);
                let anonymous = record.volumes.iter().any(is_same);
                VolumeRecord { name, spec: spec.clone(), created_at, anonymous, owner: None }
            }
            None => anonymous(&mount.target, spec)?,
        };
        wanted.push((mount.target.clone(), volume));
    }

    for target in image_volumes(&record.spec, run) {
        let volume = anonymous(&target, &VolumeSpec::default())?;
        wanted.push((target, volume));
    }

    for (_, volume) in &mut wanted {
        if let Some(stack) = record.spec.labels.get(model::confinement::CONFINED_LABEL) {
            volumes.restore_owner(&volume.name, stack);
            // A replica's own volume has no label if an admin deployed the service first.
            let is_replica = record.task.is_some_and(|task| task.is_replica);
            let is_own = is_replica && volume.owner.is_some();
            let existing = volumes.get(&volume.name).filter(|it| !(is_own && it.spec.is_plain()));
            super::confinement::confine_volume(stack, volume, existing)?;
            let preview = record.spec.labels.get_key_value(model::preview::LABEL);
            volume.spec.labels.extend(preview.map(|(key, stack)| (key.clone(), stack.clone())));
        } else {
            super::confinement::check_creator(&record.spec.labels, volume, volumes.get(&volume.name))?;
            volumes.resolve_driver(volume);
        }
    }
    Ok(wanted)
}

/// Creates all missing volumes, or none if one fails. Also returns the names of the new volumes.
///
/// The caller must hold the container state lock until the container is registered as a user of the volumes.
fn ensure_volumes(volumes: &Volumes, wanted: Vec<(String, VolumeRecord)>) -> Result<(Vec<VolumeUse>, Vec<String>)> {
    let mut uses = Vec::new();
    let mut created = Vec::new();
    for (target, volume) in wanted {
        uses.push(VolumeUse { target, name: volume.name.clone(), anonymous: volume.anonymous });
        let name = volume.name.clone();
        match volumes.ensure(volume) {
            Ok(true) => created.push(name),
            Ok(false) => {}
            Err(error) => {
                volumes.unregister(created.iter().map(String::as_str));
                return Err(error.into());
            }
        }
    }
    Ok((uses, created))
}

/// Returns the volumes of containers that are being removed together with their volumes.
pub fn volumes_pending_removal(state: &State) -> BTreeSet<String> {
    let pending_removal = state.entries.with_key(&IndexKey::RemovingVolumes);
    pending_removal.flat_map(|entry| &entry.record.volumes).map(|volume| volume.name.clone()).collect()
}

/// Builds a container's restart, stop and health check policy.
pub fn policy(record: &ContainerRecord, image: Option<&RunConfig>) -> Result<Policy> {
    let spec = &record.spec;
    let of_image = image.and_then(|run| run.healthcheck.as_ref()).map(healthcheck);
    let mut policy = Policy {
        restart: spec.restart.clone(),
        stop_signal: bundle::stop_signal(spec, image)?,
        grace: spec.stop_grace(),
        health: Check::resolve(spec.healthcheck.as_ref(), of_image.as_ref()).filter(|_| spec.probes.is_empty()),
        probes: spec.probes.iter().map(|(kind, probe)| Check::of_probe(*kind, probe)).collect(),
        // Any task may get a route while it runs, and must then be drained from the proxy.
        hooks: HookCounts::from_spec(spec, record.task.is_some() && !record.is_member()),
        stops_together: record.group_spec().is_some_and(|group| group.stops_together),
        auto_remove: record.auto_remove,
        standalone: record.task.is_none(),
    };

    if spec.labels.contains_key(model::confinement::CONFINED_LABEL) {
        super::confinement::limit_rates(&mut policy.restart, policy.health.iter_mut().chain(&mut policy.probes));
    }
    Ok(policy)
}

/// Converts an image's health check to the model type.
fn healthcheck(image: &oci::manifest::Healthcheck) -> Healthcheck {
    // The minimum that Docker and the Dockerfile parser accept. A hand-made config bypasses both.
    const MIN_DURATION: std::time::Duration = std::time::Duration::from_millis(1);
    let duration =
        |nanos: i64| (nanos > 0).then(|| std::time::Duration::from_nanos(nanos.unsigned_abs()).max(MIN_DURATION));
    Healthcheck {
        test: HealthTest::from_words(&image.test),
        interval: duration(image.interval),
        timeout: duration(image.timeout),
        retries: u32::try_from(image.retries).ok().filter(|retries| *retries > 0),
        start_period: duration(image.start_period),
        start_interval: duration(image.start_interval),
    }
}

/// Treats empty settings as absent, as Docker does. An unset variable in `--user "$USER"` must select the image's
/// user, and never root.
fn unset_empty_settings(spec: &mut ContainerSpec) {
    let ContainerSpec { user, working_dir, hostname, domainname, stop_signal, runtime, cgroup_parent, .. } = spec;
    for setting in [user, working_dir, hostname, domainname, stop_signal, runtime, cgroup_parent] {
        setting.take_if(|text| text.is_empty());
    }
}

/// Rejects a restart policy for a container that is removed when it exits.
pub(super) fn check_auto_remove(auto_remove: bool, restart: &RestartPolicy) -> Result<()> {
    if !auto_remove || restart.condition == RestartCondition::No {
        return Ok(());
    }

    let reason = "a container that is removed on exit cannot be restarted".into();
    Err(Error::Spec { key: Setting::RestartPolicy, value: "with --rm".into(), reason })
}

/// Adds every exposed port that is not yet published to `ports`.
fn publish_exposed(ports: &mut Vec<PortSpec>, all: &[String]) {
    for (target, protocol) in all.iter().filter_map(|text| model::port::parse_single(text)) {
        if check_port_count(ports.len()).is_err() {
            // The caller rejects this many ports, so there is no need to add more.
            return;
        }
        if !ports.iter().any(|port| port.target == target && port.protocol == protocol) {
            let mode = model::PublishMode::Host;
            ports.push(PortSpec { target, protocol, mode, ..PortSpec::default() });
        }
    }
}

fn check_ports(network: &NetworkMode, ports: &mut Vec<PortSpec>) -> Result<Vec<String>> {
    let is_local = |port: &&PortSpec| port.host_ip.is_some_and(|address| address.is_ipv6() && address.is_loopback());
    if let Some(port) = ports.iter().filter(|port| port.protocol == Protocol::Sctp).find(is_local) {
        let value = format!("[::1]:{}/{}", port.target, port.protocol);
        let reason = "SCTP ports cannot be published on ::1: use 127.0.0.1 or another address of the node".into();
        return Err(Error::Spec { key: Setting::PublishedAddress, value, reason });
    }

    let any = SocketAddr::from(([0, 0, 0, 0], 0));
    if ports.iter().any(|port| port.protocol == Protocol::Sctp)
        && net::netd::can_bind(Protocol::Sctp, any).is_err_and(|error| error.kind() == ErrorKind::Unsupported)
    {
        let value = "sctp".to_owned();
        let reason = "this host's kernel has no SCTP support: load the sctp module".into();
        return Err(Error::Spec { key: Setting::PublishedPortProtocol, value, reason });
    }

    match network {
        NetworkMode::Networks(_) => Ok(Vec::new()),
        _ if ports.is_empty() => Ok(Vec::new()),
        NetworkMode::Container(_) | NetworkMode::Service(_) => Err(Error::PortsWithoutNetwork("container")),
        NetworkMode::None => {
            ports.clear();
            Ok(vec!["Published ports are discarded when using network mode none".into()])
        }
        NetworkMode::Host => {
            ports.clear();
            Ok(vec!["Published ports are discarded when using host network mode".into()])
        }
    }
}

/// Rejects a port that is published on an IPv4 or IPv6 host address if the container has no address of the same family.
/// TCP and UDP ports on IPv6 are always allowed, because they are proxied to IPv4.
fn check_families(record: &ContainerRecord) -> Result<()> {
    let has = |v4: bool| record.attachments.iter().flat_map(|on| &on.addresses).any(|address| address.is_ipv4() == v4);
    let is_unroutable = |port: &&PortSpec| match port.host_ip {
        Some(IpAddr::V4(_)) => !has(true),
        Some(IpAddr::V6(_)) => !has(false) && port.protocol == Protocol::Sctp,
        None => false,
    };

    match record.ports.iter().find(is_unroutable).filter(|_| !record.attachments.is_empty()) {
        None => Ok(()),
        Some(port) => {
            let value = port.host_ip.map(|address| address.to_string()).unwrap_or_default();
            let reason =
                "the container has no address of that family: connect it to a network that supports the family".into();
            Err(Error::Spec { key: Setting::PublishedAddress, value, reason })
        }
    }
}

fn choose_name(state: &State, name: Option<String>) -> Result<String> {
    let Some(name) = name else {
        for attempt in 0..NAME_ATTEMPTS {
            let bits = random::bits128()?;
            let name = name_generator::generate(u64::try_from(bits & u128::from(u64::MAX)).unwrap_or(0), attempt);
            if state.by_name(&name).is_none() {
                return Ok(name);
            }
        }
        return Ok(format!("container_{:032x}", random::bits128()?));
    };

    match state.by_name(&name) {
        None => Ok(name),
        Some(holder) => Err(Error::NameInUse { name, holder: holder.short() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_are_created_all_or_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().into(), dir.path().join("mounts"), BTreeMap::new());
        let wanted = |name: &str, external: bool| {
            let spec = VolumeSpec { external, ..VolumeSpec::default() };
            let created_at = clock::wall();
            (format!("/{name}"), VolumeRecord { name: name.into(), spec, created_at, anonymous: false, owner: None })
        };

        let (uses, created) = ensure_volumes(&volumes, vec![wanted("old", false)]).unwrap();
        assert_eq!((uses[0].target.as_str(), created), ("/old", vec!["old".to_owned()]));
        assert!(ensure_volumes(&volumes, vec![wanted("new", false), wanted("missing", true)]).is_err());
        assert!(volumes.get("new").is_none());
        assert_eq!(ensure_volumes(&volumes, vec![wanted("old", true), wanted("new", false)]).unwrap().1, ["new"]);
    }

    #[test]
    fn image_health_check_values_are_clamped_or_ignored_if_out_of_range() {
        let image = oci::manifest::Healthcheck { interval: 1, timeout: -1, retries: i64::MAX, ..Default::default() };
        let check = healthcheck(&image);
        assert_eq!(
            (check.interval, check.timeout, check.retries),
            (Some(std::time::Duration::from_millis(1)), None, None)
        );
    }

    #[test]
    fn image_labels_do_not_make_a_container_part_of_a_project() {
        let labels = [("project", "shop"), ("service", "db"), ("oneoff", "True")];
        let labels = BTreeMap::from(labels.map(|(key, value)| (format!("com.docker.compose.{key}"), value.to_owned())));
        let mut record = ContainerRecord { labels: labels.clone(), ..crate::db::tests::record() };
        assert_eq!((record.project(), record.service(), record.is_one_off()), (None, None, false));
        record.spec.labels = labels;
        assert_eq!((record.project(), record.service(), record.is_one_off()), (Some("shop"), Some("db"), true));
    }

    #[test]
    fn image_volume_on_dev_or_sys_is_ignored() {
        let volumes_and_warnings = |target: &str| {
            let image: RunConfig = serde_json::from_value(serde_json::json!({"Volumes": {target: {}}})).unwrap();
            let spec = ContainerSpec::default();
            (image_volumes(&spec, &image).len(), image_volume_warnings(&spec, &image).len())
        };

        for target in ["/dev", "/sys/", "dev", "//dev/.", "/data/../sys", "/../dev"] {
            assert_eq!(volumes_and_warnings(target), (0, 1), "{target}");
        }
        for target in ["/devices", "/dev/shm", "/sys/fs/cgroup", "/data/dev"] {
            assert_eq!(volumes_and_warnings(target), (1, 0), "{target}");
        }
    }
}
