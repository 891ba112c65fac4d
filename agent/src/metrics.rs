//! Metrics for the node and its containers. `docs/reference/metrics.md` lists all of them.

use std::path::Path;

use model::{ContainerPhase, Health, Metric, NetworkMode, Timestamp};
use net::peers::PeerState;

use crate::clock;
use crate::network::NetworkController;
use crate::node::Node;
use crate::record::ContainerView;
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

/// Collects the current metrics for the node, its containers and its WireGuard `peers`. `reader` keeps the many
/// statistics files open between calls.
pub fn metrics(node: &Node, data_dir: &Path, peers: &[PeerState], reader: &mut Reader) -> Vec<Metric> {
    let views = node.containers.list();
    let samples = views.iter().map(|view| {
        let (_, pid, members, mode) = node.containers.stats_target(view.id)?;
        let pid = pid?;
        Some(reader.container(&members, (mode != NetworkMode::Host).then_some(pid)))
    });

    let samples: Vec<Option<Sample>> = samples.collect();
    let mesh = mesh_metrics(&node.networks, peers, reader);
    reader.finish();
    let mut metrics = node_metrics(&views, node, data_dir);
    metrics.extend(mesh);
    metrics.extend(lifecycle_metrics(&views));
    metrics.extend(usage_metrics(&views, &samples));
    metrics
}

fn node_metrics(views: &[ContainerView], node: &Node, data_dir: &Path) -> Vec<Metric> {
    let count = |phase| views.iter().filter(|view| view.status.phase == phase).count();
    let containers_by = PHASES.map(|phase| (phase.to_string(), count(phase)));
    // If the image store cannot be read, omit the metric instead of reporting zero.
    let images = node.images.list().map(|images| images.len());
    let mut metrics = vec![
        Metric::gauge("orca_containers", "Containers by state.").with_labeled_values("state", containers_by),
        Metric::gauge("orca_volumes", "Number of volumes.").with_value(node.volumes.list().len()),
        Metric::gauge("orca_quarantined_containers", "Containers and tasks on which this daemon has crashed.")
            .with_value(node.containers.count_quarantined()),
    ];
    metrics.extend(images.ok().map(|images| Metric::gauge("orca_images", "Number of images.").with_value(images)));
    metrics.push(node.networks.drift().metric());

    let conditions = node.conditions.borrow().all().map(|it| (it.name.to_owned(), it.is_active));
    metrics.push(
        Metric::gauge("orca_node_condition", "Whether this node observes a condition on itself.")
            .with_labeled_values("condition", conditions),
    );

    if let Some((used, max)) = node.networks.conntrack_usage() {
        let limit = "Capacity of the conntrack table. New connections are refused when it is full.";
        metrics.push(
            Metric::gauge("orca_connections", "Number of entries in the host's conntrack table.").with_value(used),
        );
        metrics.push(Metric::gauge("orca_connections_limit", limit).with_value(max));
    }

    if let Ok(disk) = rustix::fs::statvfs(data_dir) {
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        metrics.push(
            Metric::gauge("orca_data_disk_size_bytes", "Size of the disk that the data directory is on.")
                .with_value(bytes(disk.f_blocks)),
        );
        metrics.push(
            Metric::gauge("orca_data_disk_free_bytes", "Free space available to Orca on the data directory's disk.")
                .with_value(bytes(disk.f_bavail)),
        );
    }
    metrics
}

/// Returns the WireGuard mesh metrics, which are empty if the node is not in a cluster.
fn mesh_metrics(networks: &NetworkController, peers: &[PeerState], reader: &mut Reader) -> Vec<Metric> {
    let Some(device) = networks.mesh_device() else { return Vec::new() };
    let assigned = networks.assignments();
    let now = clock::wall();
    let mut keys = Metric::gauge(
        "orca_mesh_handshake_time_seconds",
        "Unix time of the last WireGuard handshake with another node.",
    );
    for (node, endpoint) in &assigned.peers {
        let last_handshake =
            peers.iter().find(|peer| peer.key == endpoint.key).and_then(|peer| peer.last_handshake_age_ms);
        if let Some(ago) = last_handshake.and_then(|ago| i64::try_from(ago).ok()) {
            let labels = vec![("node", node.to_string()), ("address", endpoint.address.to_string())];
            keys.add(labels, seconds(Timestamp(now.0.saturating_sub(ago.saturating_mul(1_000_000)))));
        }
    }

    let (received, sent) = reader.device(&device);
    vec![
        Metric::gauge("orca_mesh_peers", "Number of other nodes in the WireGuard mesh.")
            .with_value(assigned.peers.len()),
        keys,
        Metric::counter("orca_mesh_received_bytes_total", "Bytes received from containers on other nodes.")
            .with_value(received),
        Metric::counter("orca_mesh_sent_bytes_total", "Bytes sent to containers on other nodes.").with_value(sent),
    ]
}

/// Returns the labels that all metrics of a container have.
fn labels(view: &ContainerView) -> Vec<(&'static str, String)> {
    vec![("container", view.name.clone()), ("id", view.id.to_string())]
}

/// Adds a sample to `metric` for each container for which `number` returns a value.
fn per_container<V: model::MetricValue>(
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

fn lifecycle_metrics(views: &[ContainerView]) -> Vec<Metric> {
    let mut info =
        Metric::gauge("orca_container_info", "Image, project and service of the container. The value is always 1.");
    for view in views {
        let of = |names: [&str; 2]| names.iter().find_map(|name| view.labels.get(*name)).cloned().unwrap_or_default();
        let mut labels = labels(view);
        labels.extend([("image", view.spec.image.clone()), ("project", of(PROJECT)), ("service", of(SERVICE))]);
        info.add(labels, 1_u32);
    }

    let is_up = |view: &ContainerView| matches!(view.status.phase, ContainerPhase::Running | ContainerPhase::Paused);
    vec![
        info,
        per_container(
            Metric::gauge("orca_container_running", "Whether the container is running or paused."),
            views,
            |_, view| Some(is_up(view)),
        ),
        per_container(
            Metric::gauge("orca_container_start_time_seconds", "Unix time at which the container was last started."),
            views,
            |_, view| (view.status.started_at != Timestamp::default()).then(|| seconds(view.status.started_at)),
        ),
        per_container(
            Metric::counter(
                "orca_container_restarts_total",
                "Number of times that the restart policy has restarted the container.",
            ),
            views,
            |_, view| Some(view.status.restart_count),
        ),
        per_container(
            Metric::gauge(
                "orca_container_last_exit_code",
                "Exit code of the container's last run, or 128+n if signal n killed it.",
            ),
            views,
            |_, view| view.status.exit_code,
        ),
        per_container(
            Metric::gauge(
                "orca_container_oom_killed",
                "Whether the container's last run was killed by the OOM killer.",
            ),
            views,
            |_, view| Some(view.last_run_oom_killed),
        ),
        per_container(
            Metric::gauge("orca_container_healthy", "Whether the container's health check passes, if it has one."),
            views,
            |_, view| {
                let is_checked = view.status.health != Health::None && view.status.pid.is_some();
                is_checked.then_some(view.status.health == Health::Healthy)
            },
        ),
    ]
}

#[allow(clippy::cast_precision_loss, reason = "milliseconds are exact until the year 285,000")]
fn seconds(at: Timestamp) -> f64 {
    (at.0 / 1_000_000) as f64 / 1e3
}

#[allow(clippy::cast_precision_loss, reason = "microseconds are exact for up to a century of CPU time")]
fn cpu_seconds(nanoseconds: u64) -> f64 {
    (nanoseconds / 1_000) as f64 / 1e6
}

fn usage_metrics(views: &[ContainerView], samples: &[Option<Sample>]) -> Vec<Metric> {
    let of = |metric: Metric, number: &dyn Fn(&Sample) -> Option<u64>| {
        per_container(metric, views, |index, _| samples[index].as_ref().and_then(number))
    };
    let cpu = Metric::counter("orca_container_cpu_seconds_total", "CPU time used by the container.");
    vec![
        per_container(cpu, views, |index, _| samples[index].as_ref().map(|sample| cpu_seconds(sample.usage.cpu))),
        of(
            Metric::gauge(
                "orca_container_memory_bytes",
                "Memory used by the container, excluding inactive file cache.",
            ),
            &|sample| Some(sample.usage.memory.saturating_sub(sample.usage.inactive_file)),
        ),
        of(
            Metric::gauge("orca_container_memory_limit_bytes", "Memory limit of the container, if it has one."),
            &|sample| sample.usage.memory_limit,
        ),
        of(Metric::gauge("orca_container_pids", "Number of processes and threads in the container."), &|sample| {
            Some(sample.usage.pids)
        }),
        of(
            Metric::counter(
                "orca_container_network_received_bytes_total",
                "Bytes received on the container's network interfaces.",
            ),
            &|sample| Some(sample.received),
        ),
        of(
            Metric::counter(
                "orca_container_network_sent_bytes_total",
                "Bytes sent on the container's network interfaces.",
            ),
            &|sample| Some(sample.sent),
        ),
        of(Metric::counter("orca_container_block_read_bytes_total", "Bytes read from block devices."), &|sample| {
            Some(sample.usage.block_read)
        }),
        of(Metric::counter("orca_container_block_written_bytes_total", "Bytes written to block devices."), &|sample| {
            Some(sample.usage.block_written)
        }),
    ]
}
