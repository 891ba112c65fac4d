//! The resource usage of pods and containers. All functions block.

use agent::Node;
use agent::containers::MemberView;
use agent::pods::{Counters, MemberState, Sandbox, Traffic};
use k8s_cri::v1 as wire;

use super::{container, sandbox};

/// Returns a counter's message.
pub fn count(value: u64) -> Option<wire::UInt64Value> {
    Some(wire::UInt64Value { value })
}

/// Describes the use of the file system that has the node's images and containers.
pub fn filesystem(node: &Node, bytes: u64) -> wire::FilesystemUsage {
    wire::FilesystemUsage {
        timestamp: agent::clock::wall().0,
        fs_id: Some(wire::FilesystemIdentifier { mountpoint: node.containers.paths().data().display().to_string() }),
        used_bytes: count(bytes),
        inodes_used: None,
    }
}

/// Samples a container. One that does not run has only a writable layer.
pub fn of_container(node: &Node, view: &MemberView) -> wire::ContainerStats {
    let wire::Container { id, metadata, labels, annotations, .. } = container::summary(view);
    let counters = (MemberState::of(view) == MemberState::Running).then(|| node.pods.member_counters(view.id));
    let timestamp = agent::clock::wall().0;

    wire::ContainerStats {
        attributes: Some(wire::ContainerAttributes { id, metadata, labels, annotations }),
        cpu: counters.map(|counters| cpu(counters, timestamp)),
        memory: counters.map(|counters| memory(counters, timestamp)),
        writable_layer: Some(filesystem(node, node.pods.written_bytes(view.id))),
        swap: None,
    }
}

/// Samples a pod and its containers.
pub fn of_sandbox(node: &Node, pod: &Sandbox) -> wire::PodSandboxStats {
    let wire::PodSandbox { id, metadata, labels, annotations, .. } = sandbox::summary(pod);
    let counters = node.pods.pod_counters(pod);
    let timestamp = agent::clock::wall().0;

    let mut interfaces = Vec::from_iter(node.pods.pod_traffic(pod).into_iter().map(interface));
    let default_interface = interfaces.extract_if(.., |interface| interface.name == "eth0").next();
    // A network without a default interface crashes the kubelet.
    let network =
        default_interface.is_some().then_some(wire::NetworkUsage { timestamp, default_interface, interfaces });

    let linux = wire::LinuxPodSandboxStats {
        cpu: Some(cpu(counters, timestamp)),
        memory: Some(memory(counters, timestamp)),
        network,
        process: Some(wire::ProcessUsage { timestamp, process_count: count(counters.usage.pids) }),
        containers: node.pods.members(Some(pod.record.id)).iter().map(|view| of_container(node, view)).collect(),
    };

    let attributes = wire::PodSandboxAttributes { id, metadata, labels, annotations };
    wire::PodSandboxStats { attributes: Some(attributes), linux: Some(linux), windows: None }
}

/// The kubelet computes the rate from two samples.
fn cpu(counters: Counters, timestamp: i64) -> wire::CpuUsage {
    wire::CpuUsage { timestamp, usage_core_nano_seconds: count(counters.usage.cpu), usage_nano_cores: None }
}

fn memory(counters: Counters, timestamp: i64) -> wire::MemoryUsage {
    let working_set = counters.working_set();
    wire::MemoryUsage {
        timestamp,
        working_set_bytes: count(working_set),
        available_bytes: counters.usage.memory_limit.and_then(|limit| count(limit.saturating_sub(working_set))),
        usage_bytes: count(counters.usage.memory),
        rss_bytes: count(counters.rss),
        page_faults: count(counters.page_faults),
        major_page_faults: count(counters.major_page_faults),
    }
}

fn interface(traffic: Traffic) -> wire::NetworkInterfaceUsage {
    wire::NetworkInterfaceUsage {
        name: traffic.interface,
        rx_bytes: count(traffic.received_bytes),
        rx_errors: count(traffic.receive_errors),
        tx_bytes: count(traffic.sent_bytes),
        tx_errors: count(traffic.send_errors),
    }
}
