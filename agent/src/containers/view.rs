//! Builds a container's snapshot from its record and state machine.

use model::{ContainerPhase, ContainerStatus, Health, MacAddress, MountSource, NetworkMode};
use volume::Volumes;

use super::entry::Entry;
use super::state::State;
use super::volumes_from;
use crate::health::Monitor;
use crate::network::NetworkController;
use crate::paths::Paths;
use crate::record::{AttachmentView, ContainerRecord, ContainerView, MountView, container_status};
use crate::task::StateMachine;

/// Builds a snapshot of a container.
pub fn view(
    state: &State,
    entry: &Entry,
    paths: &Paths,
    networks: &NetworkController,
    volumes: &Volumes,
) -> ContainerView {
    let Entry { record, machine, .. } = entry;
    let monitor = machine.monitor().or(entry.last_monitor.as_ref());
    let spec = |name: &str| record.network.attachments().iter().find(|spec| spec.network == name);
    let attachments = record.attachments.iter().enumerate().map(|(index, attachment)| {
        let network = networks.network_plan(attachment.network);
        // The network of a stopped container may have been removed.
        let requested = || record.network.attachments().get(index).map(|spec| spec.network.clone());
        let name = network.as_ref().map(|network| network.name.clone()).or_else(requested);
        let name = name.unwrap_or_else(|| attachment.network.to_string());
        let is_ipvlan =
            network.as_ref().is_some_and(|network| matches!(network.link, model::NetworkDriver::Ipvlan { .. }));

        AttachmentView {
            network_id: attachment.network,
            addresses: attachment.addresses.clone(),
            subnets: network.map(|network| network.subnets).unwrap_or_default(),
            aliases: spec(&name).map(|spec| spec.aliases.clone()).unwrap_or_default(),
            mac: spec(&name)
                .and_then(|spec| spec.mac_address)
                .or_else(|| attachment.addresses.first().copied().map(MacAddress::from_ip))
                // Interfaces on an ipvlan network share the MAC address of the parent interface.
                .filter(|_| !is_ipvlan),
            network: name,
        }
    });

    ContainerView {
        id: record.id,
        name: record.name.clone(),
        spec: record.spec.clone(),
        network: resolved_network(state, record),
        ports: networks.published_ports(record),
        image_id: record.image_id.clone(),
        created_at: record.created_at,
        status: docker_status(record, machine),
        task: record.task,
        is_hidden: record.is_hidden(),
        auto_remove: record.auto_remove,
        publish_all: record.publish_all,
        volumes_from: volumes_from::resolved_sources(state, record),
        attach: record.attach.clone(),
        args: record.args.clone(),
        log_path: paths.log(record.id),
        error: machine.error().cloned().or(machine.passive_reason().map(Into::into)),
        attachments: attachments.collect(),
        mounts: mounts(record, volumes),
        stopped_by_user: machine.is_stopped()
            && (record.intent.stopped || record.task.is_none_or(|task| task.volumes_since.is_none())),
        last_run_oom_killed: machine.last_exit().is_some_and(|exit| exit.oom_killed),
        labels: record.labels.clone(),
        health_log: monitor.map(Monitor::log).unwrap_or_default(),
        failing_streak: monitor.map_or(0, Monitor::failures),
    }
}

/// Returns the network mode, with a service replaced by the ID of its first replica.
fn resolved_network(state: &State, record: &ContainerRecord) -> NetworkMode {
    let NetworkMode::Service(key) = &record.network else { return record.network.clone() };
    let owners = state.service_containers(record, key);
    let first = owners.min_by_key(|it| (it.record.task.map_or(u32::MAX, |task| task.slot), !it.machine.is_active()));
    first.map_or_else(|| record.network.clone(), |owner| NetworkMode::Container(owner.record.id.to_string()))
}

/// Returns the status as Docker shows it. A running container has no exit status, and a container whose health check
/// has stopped running is unhealthy. The managers get the unchanged status, which explains why a task has restarted.
fn docker_status(record: &ContainerRecord, machine: &StateMachine) -> ContainerStatus {
    let mut status = container_status(record, machine);
    if status.pid.is_some() {
        (status.exit_code, status.oom_killed) = (None, false);
    }
    let is_checked = machine.policy().health.is_some() || !machine.policy().probes.is_empty();
    if is_checked && status.started_at.is_set() && status.phase != ContainerPhase::Running {
        status.health = Health::Unhealthy;
    }
    status
}

fn mounts(record: &ContainerRecord, volumes: &Volumes) -> Vec<MountView> {
    let volume = |target: &str| record.volumes.iter().find(|volume| volume.target == target);
    let data = |name: &str| volumes.shown_path(name, &volumes.driver_name(name));
    let listed = record
        .spec
        .mounts
        .iter()
        .filter(|mount| !matches!(mount.source, MountSource::Tmpfs { long_syntax: false, .. }));

    let declared = listed.map(|mount| {
        let (kind, name, source) = match &mount.source {
            MountSource::Volume { .. } => {
                let name = volume(&mount.target).map(|volume| volume.name.clone()).unwrap_or_default();
                ("volume", name.clone(), data(&name))
            }
            MountSource::Bind { path, .. } => ("bind", String::new(), path.clone()),
            MountSource::Tmpfs { .. } => ("tmpfs", String::new(), String::new()),
            MountSource::Scratch { name, .. } => ("scratch", String::new(), name.clone()),
            MountSource::Image { image, .. } => ("image", String::new(), image.clone()),
            MountSource::VolumesOf { container } => ("volumes", String::new(), container.clone()),
        };
        let driver = if kind == "volume" { volumes.driver_name(&name) } else { String::new() };
        MountView { kind, name, driver, source, target: mount.target.clone(), read_only: mount.read_only }
    });

    let of_image =
        record.volumes.iter().filter(|volume| !record.spec.mounts.iter().any(|mount| mount.target == volume.target));
    let of_image = of_image.map(|volume| MountView {
        kind: "volume",
        name: volume.name.clone(),
        driver: volumes.driver_name(&volume.name),
        source: data(&volume.name),
        target: volume.target.clone(),
        read_only: false,
    });
    declared.chain(of_image).collect()
}
