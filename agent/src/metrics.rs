//! Metrics for the node and its containers. `docs/METRICS.md` lists all of them.

use std::path::Path;

use model::{ContainerPhase, Health, Metric, NetworkMode, Timestamp};
use net::peers::PeerState;

use crate::clock;
use crate::containers::{ContainerView, Containers};
use crate::network::Networks;
use crate::stats::{Reader, Sample};

/// The Compose and Swarm labels that identify a container's project and service. The first label that is present is
/// used.
const PROJECT: [&str; 2] = ["com.docker.compose.project", "com.docker.stack.namespace"];
const SERVICE: [&str; 2] = ["com.docker.swarm.service.name", "com.docker.compose.service"];

const PHASES: [ContainerPhase; 7] = [
    ContainerPhase::Created,
    ContainerPhase::Running,
    ContainerPhase::Paused,
    ContainerPhase::Restarting,
    ContainerPhase::Exited,
    ContainerPhase::Removing,
    ContainerPhase::Dead,
];

/// Collects the current metrics for the node, its containers and its WireGuard `peers`. This reads many files, which
/// `reader` keeps open between calls.
pub fn metrics(containers: &Containers, data_dir: &Path, peers: &[PeerState], reader: &mut Reader) -> Vec<Metric> {
    let views = containers.list();
    let samples = views.iter().map(|view| {
        let (_, pid, cgroup, mode) = containers.measured(view.id)?;
        let pid = pid?;
        Some(reader.container(&cgroup, (mode != NetworkMode::Host).then_some(pid)))
    });
    let samples: Vec<Option<Sample>> = samples.collect();
    let mesh = of_mesh(containers.networks(), peers, reader);
    reader.finish();
    let mut metrics = of_node(&views, containers, data_dir);
    metrics.extend(mesh);
    metrics.extend(of_life(&views));
    metrics.extend(of_use(&views, &samples));
    metrics
}

fn of_node(views: &[ContainerView], containers: &Containers, data_dir: &Path) -> Vec<Metric> {
    let count = |phase| views.iter().filter(|view| view.status.phase == phase).count();
    let containers_by = PHASES.map(|phase| (phase.to_string(), count(phase)));
    // If the image store cannot be read, omit the metric instead of reporting zero.
    let images = containers.images().list().map(|images| images.len());
    let mut metrics = vec![
        Metric::gauge("orca_containers", "Containers by state.").of_each("state", containers_by),
        Metric::gauge("orca_volumes", "Volumes.").of(containers.volumes().list().len()),
    ];
    metrics.extend(images.ok().map(|images| Metric::gauge("orca_images", "Images.").of(images)));
    metrics.push(containers.networks().repairs().metric());
    if let Some((used, most)) = net::nft::connections() {
        let limit = "How many it can remember: beyond that new ones are refused.";
        metrics.push(Metric::gauge("orca_connections", "Connections of the host that its kernel remembers.").of(used));
        metrics.push(Metric::gauge("orca_connections_limit", limit).of(most));
    }
    if let Ok(disk) = rustix::fs::statvfs(data_dir) {
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        metrics.push(
            Metric::gauge("orca_data_disk_size_bytes", "Size of the disk that the data directory is on.")
                .of(bytes(disk.f_blocks)),
        );
        metrics
            .push(Metric::gauge("orca_data_disk_free_bytes", "What is free of it to Orca.").of(bytes(disk.f_bavail)));
    }
    metrics
}

/// Returns the WireGuard mesh metrics, which are empty if the node is not in a cluster.
fn of_mesh(networks: &Networks, peers: &[PeerState], reader: &mut Reader) -> Vec<Metric> {
    let Some(device) = networks.mesh_device() else { return Vec::new() };
    let (assigned, now) = (networks.assigned(), clock::wall());
    let mut keys =
        Metric::gauge("orca_mesh_handshake_time_seconds", "When it and another node last agreed on a key, since 1970.");
    for (node, end) in &assigned.peers {
        let heard = peers.iter().find(|peer| peer.key == end.key).and_then(|peer| peer.heard);
        if let Some(ago) = heard.and_then(|ago| i64::try_from(ago).ok()) {
            let labels = vec![("node", node.to_string()), ("address", end.address.to_string())];
            keys.add(labels, seconds(Timestamp(now.0.saturating_sub(ago.saturating_mul(1_000_000)))));
        }
    }
    let (received, sent) = reader.device(&device);
    vec![
        Metric::gauge("orca_mesh_peers", "Other nodes whose containers are reached.").of(assigned.peers.len()),
        keys,
        Metric::counter("orca_mesh_received_bytes_total", "Received from containers of other nodes.").of(received),
        Metric::counter("orca_mesh_sent_bytes_total", "Sent to containers of other nodes.").of(sent),
    ]
}

/// Returns the labels that all metrics of a container have.
fn labels(view: &ContainerView) -> Vec<(&'static str, String)> {
    vec![("container", view.name.clone()), ("id", view.id.to_string())]
}

/// Adds a sample to `metric` for each container for which `number` returns a value.
fn each<V: model::Measure>(
    metric: Metric,
    views: &[ContainerView],
    mut number: impl FnMut(usize, &ContainerView) -> Option<V>,
) -> Metric {
    let mut metric = metric;
    for (index, view) in views.iter().enumerate() {
        if let Some(number) = number(index, view) {
            metric.add(labels(view), number);
        }
    }
    metric
}

fn of_life(views: &[ContainerView]) -> Vec<Metric> {
    let mut info = Metric::gauge("orca_container_info", "What a container is of; always 1.");
    for view in views {
        let of = |names: [&str; 2]| names.iter().find_map(|name| view.labels.get(*name)).cloned().unwrap_or_default();
        let mut labels = labels(view);
        labels.extend([("image", view.spec.image.clone()), ("project", of(PROJECT)), ("service", of(SERVICE))]);
        info.add(labels, 1_u32);
    }
    let is_up = |view: &ContainerView| matches!(view.status.phase, ContainerPhase::Running | ContainerPhase::Paused);
    vec![
        info,
        each(Metric::gauge("orca_container_running", "Whether it runs, paused or not."), views, |_, view| {
            Some(is_up(view))
        }),
        each(
            Metric::gauge("orca_container_start_time_seconds", "When it was last started, since 1970."),
            views,
            |_, view| (view.status.started_at != Timestamp::default()).then(|| seconds(view.status.started_at)),
        ),
        each(
            Metric::counter("orca_container_restarts_total", "How often its restart policy has run it again."),
            views,
            |_, view| Some(view.status.restart_count),
        ),
        each(
            Metric::gauge("orca_container_last_exit_code", "Code of its last run, 128+n for a signal."),
            views,
            |_, view| view.status.exit_code,
        ),
        each(
            Metric::gauge("orca_container_oom_killed", "Whether its last run ended for want of memory."),
            views,
            |_, view| Some(view.status.oom_killed),
        ),
        each(
            Metric::gauge("orca_container_healthy", "Whether its health check passes, where it has one."),
            views,
            |_, view| (view.status.health != Health::None).then_some(view.status.health == Health::Healthy),
        ),
    ]
}

#[allow(clippy::cast_precision_loss, reason = "milliseconds are exact until the year 285,000")]
fn seconds(at: Timestamp) -> f64 {
    (at.0 / 1_000_000) as f64 / 1e3
}

#[allow(clippy::cast_precision_loss, reason = "of a century of CPU time, microseconds are exact")]
fn cpu_seconds(nanoseconds: u64) -> f64 {
    (nanoseconds / 1_000) as f64 / 1e6
}

fn of_use(views: &[ContainerView], samples: &[Option<Sample>]) -> Vec<Metric> {
    let of = |metric: Metric, number: &dyn Fn(&Sample) -> Option<u64>| {
        each(metric, views, |index, _| samples[index].as_ref().and_then(number))
    };
    let cpu = Metric::counter("orca_container_cpu_seconds_total", "CPU time that it has used.");
    vec![
        each(cpu, views, |index, _| samples[index].as_ref().map(|sample| cpu_seconds(sample.cpu))),
        of(
            Metric::gauge("orca_container_memory_bytes", "Memory that it uses, without inactive file cache."),
            &|sample| Some(sample.memory.saturating_sub(sample.inactive_file)),
        ),
        of(
            Metric::gauge("orca_container_memory_limit_bytes", "Memory that it may use, where there is a limit."),
            &|sample| sample.memory_limit,
        ),
        of(Metric::gauge("orca_container_pids", "Its processes and threads."), &|sample| Some(sample.pids)),
        of(Metric::counter("orca_container_network_received_bytes_total", "Received on its interfaces."), &|sample| {
            Some(sample.received)
        }),
        of(Metric::counter("orca_container_network_sent_bytes_total", "Sent on its interfaces."), &|sample| {
            Some(sample.sent)
        }),
        of(Metric::counter("orca_container_block_read_bytes_total", "Read from block devices."), &|sample| {
            Some(sample.block_read)
        }),
        of(Metric::counter("orca_container_block_written_bytes_total", "Written to block devices."), &|sample| {
            Some(sample.block_written)
        }),
    ]
}
