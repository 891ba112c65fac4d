//! Benchmarks applying a network plan of 1,000 services with ten tasks each, and prints the result as one JSON line.
//! Must run as root in a separate network namespace.
//!
//! `make bench-net ARGS=thousand_services`
#![allow(clippy::unwrap_used)]

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use model::{NetworkId, NodeId};
use net::Network;
use net::plan::{NetworkPlan, NodeKey, NodePlan, SubnetPlan, VipPlan};

const SERVICES: u32 = 1_000;
const BACKENDS: u32 = 10;
const ROUNDS: u32 = 20;
/// Performance targets: the kernel time of one change and the total time of 1,000 changes in one batch (both in
/// milliseconds), and memory use in MiB.
const TARGET_KERNEL_MS: u32 = 20;
const TARGET_BURST_MS: u32 = 300;
const TARGET_MIB: u32 = 50;

fn address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from(0x0a01_0000 + number)
}

fn plan() -> NodePlan {
    let network = NetworkPlan {
        id: NetworkId::from_random(1),
        name: "front".into(),
        subnets: vec![SubnetPlan::new("10.1.0.0/16".parse().unwrap(), address(1).into())],
        internal: false,
        mtu: None,
        link: model::NetworkDriver::Routed,
        isolate_containers: false,
        disable_masquerade: false,
    };

    let vip = |service| VipPlan {
        ports: Vec::new(),
        network: network.id,
        address: address(2 + service).into(),
        backends: (0..BACKENDS).map(|task| address(0x1000 + service * BACKENDS + task).into()).collect(),
        affinity: false,
    };

    let vips = (0..SERVICES).map(vip).collect();
    NodePlan { networks: vec![network], vips, ..NodePlan::empty(NodeKey::from_node_id(NodeId::from_random(1))) }
}

/// Changes the address of one backend of a service, as if its task had been rescheduled.
fn move_task(plan: &mut NodePlan, service: u32, round: u32) {
    plan.vips[service as usize].backends[0] = address(0x8000 + service * 16 + round % 16).into();
}

/// Returns the CPU time that this process has spent in the kernel (getrusage(2)).
fn kernel_time() -> Duration {
    let time = nix::sys::resource::getrusage(nix::sys::resource::UsageWho::RUSAGE_SELF).unwrap().system_time();
    Duration::new(time.tv_sec() as u64, time.tv_usec() as u32 * 1000)
}

/// Returns a memory field of proc_pid_status(5), in bytes.
fn memory(field: &str) -> u64 {
    let text = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = text.lines().find(|line| line.starts_with(field)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
}

fn main() {
    let before = memory("VmRSS");
    let network = Network::new(NodeKey::from_node_id(NodeId::from_random(1)));
    let mut plan = plan();
    let start = Instant::now();
    network.apply(&plan).unwrap();
    let first = start.elapsed();

    let mut apply = |change: &mut dyn FnMut(&mut NodePlan)| {
        change(&mut plan);
        let start = Instant::now();
        let report = network.apply(&plan).unwrap();
        assert!(!report.table_replaced, "{report:?}");
        assert!(report.failures.is_empty(), "{report:?}");
        start.elapsed()
    };
    let kernel = kernel_time();
    let one: Vec<_> = (0..ROUNDS).map(|round| apply(&mut |plan| move_task(plan, round * 7, round))).collect();
    let kernel = (kernel_time() - kernel) / ROUNDS;
    let all = |plan: &mut NodePlan, round| (0..SERVICES).for_each(|service| move_task(plan, service, round));
    let burst: Vec<_> = (0..ROUNDS / 4).map(|round| apply(&mut |plan| all(plan, round + 8))).collect();

    let ms = |time: Duration| (time.as_secs_f64() * 1e5).round() / 1e2;
    let mib = |bytes: u64| (bytes as f64 / f64::from(1 << 20) * 10.0).round() / 10.0;
    let line = serde_json::json!({
        "services": SERVICES, "backends": BACKENDS, "whole_ms": ms(first),
        "change_ms": ms(*one.iter().min().unwrap()), "change_kernel_ms": ms(kernel), "target_kernel_ms": TARGET_KERNEL_MS,
        "burst_ms": ms(*burst.iter().min().unwrap()), "target_burst_ms": TARGET_BURST_MS,
        "memory_mib": mib(memory("VmRSS").saturating_sub(before)), "target_mib": TARGET_MIB,
    });
    println!("{line}");
}
