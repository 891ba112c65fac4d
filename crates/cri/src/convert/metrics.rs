//! The metrics that a kubelet serves at `/metrics/cadvisor` if its feature `PodAndContainerStatsFromCRI` is on.
//!
//! Names and labels are cAdvisor's, which dashboards and alerts select by. CRI's values are integers.

use agent::Node;
use agent::containers::MemberView;
use agent::pods::{Counters, MemberState, Sandbox, Traffic};
use k8s_cri::v1 as wire;
use wire::MetricType::{Counter, Gauge};

use super::{container, stats};

/// A metric's name, type and help text, and how to get its value from a sample.
struct Definition<T>(&'static str, wire::MetricType, &'static str, fn(&T) -> u64);

const LABELS: [&str; 5] = ["namespace", "pod", "container", "image", "name"];

const OF_CGROUP: &[Definition<Counters>] = &[
    Definition("container_cpu_usage_seconds_total", Counter, "CPU time", |it| it.usage.cpu / 1_000_000_000),
    Definition("container_cpu_cfs_periods_total", Counter, "Periods of the CPU quota", |it| it.periods),
    Definition("container_cpu_cfs_throttled_periods_total", Counter, "Throttled periods", |it| it.throttled_periods),
    Definition("container_memory_usage_bytes", Gauge, "Memory, including the page cache", |it| it.usage.memory),
    Definition("container_memory_working_set_bytes", Gauge, "Memory without inactive files", Counters::working_set),
    Definition("container_memory_rss", Gauge, "Anonymous memory in bytes", |it| it.rss),
    Definition("container_spec_memory_limit_bytes", Gauge, "Memory limit, or 0", |it| {
        it.usage.memory_limit.unwrap_or(0)
    }),
    Definition("container_threads", Gauge, "Processes and threads", |it| it.usage.pids),
    Definition("container_fs_reads_bytes_total", Counter, "Reads from block devices", |it| it.usage.block_read),
    Definition("container_fs_writes_bytes_total", Counter, "Writes to block devices", |it| it.usage.block_written),
];

const OF_INTERFACE: &[Definition<Traffic>] = &[
    Definition("container_network_receive_bytes_total", Counter, "Received bytes", |it| it.received_bytes),
    Definition("container_network_receive_errors_total", Counter, "Errors in receiving", |it| it.receive_errors),
    Definition("container_network_transmit_bytes_total", Counter, "Sent bytes", |it| it.sent_bytes),
    Definition("container_network_transmit_errors_total", Counter, "Errors in sending", |it| it.send_errors),
];

/// Describes all metrics.
pub fn descriptors() -> Vec<wire::MetricDescriptor> {
    describe(OF_CGROUP, None).chain(describe(OF_INTERFACE, Some("interface"))).collect()
}

fn describe<T>(
    definitions: &[Definition<T>],
    extra_label: Option<&str>,
) -> impl Iterator<Item = wire::MetricDescriptor> {
    definitions.iter().map(move |Definition(name, _, help, _)| wire::MetricDescriptor {
        name: (*name).into(),
        help: (*help).into(),
        label_keys: LABELS.into_iter().chain(extra_label).map(String::from).collect(),
    })
}

/// Samples a pod and its running containers. Blocks.
pub fn of_sandbox(node: &Node, sandbox: &Sandbox) -> wire::PodSandboxMetrics {
    let pod = &sandbox.record.spec.pod;
    let pod_sandbox_id = sandbox.record.id.to_string();

    let mut metrics = sample(OF_CGROUP, &node.pods.pod_counters(sandbox), &[&pod.namespace, &pod.name, "", "", ""]);
    for traffic in node.pods.pod_traffic(sandbox) {
        let labels = [pod.namespace.as_str(), &pod.name, "", "", &pod_sandbox_id, &traffic.interface];
        metrics.extend(sample(OF_INTERFACE, &traffic, &labels));
    }

    let of_container = |view: &MemberView| {
        let wire::Container { id, metadata, image, .. } = container::summary(view);
        let name = metadata.unwrap_or_default().name;
        let image = image.unwrap_or_default();
        let image = super::non_empty(image.user_specified_image).unwrap_or(image.image);

        let labels = [pod.namespace.as_str(), &pod.name, &name, &image, &id];
        let metrics = sample(OF_CGROUP, &node.pods.member_counters(view.id), &labels);
        wire::ContainerMetrics { container_id: id, metrics }
    };
    let members = node.pods.members(Some(sandbox.record.id));
    let running = members.iter().filter(|view| MemberState::of(view) == MemberState::Running);

    wire::PodSandboxMetrics { pod_sandbox_id, metrics, container_metrics: running.map(of_container).collect() }
}

fn sample<T>(definitions: &[Definition<T>], counters: &T, labels: &[&str]) -> Vec<wire::Metric> {
    let timestamp = agent::clock::wall().0;
    let metric = |Definition(name, kind, _, value): &Definition<T>| wire::Metric {
        name: (*name).into(),
        timestamp,
        metric_type: (*kind).into(),
        label_values: labels.iter().copied().map(String::from).collect(),
        value: stats::count(value(counters)),
    };
    definitions.iter().map(metric).collect()
}
