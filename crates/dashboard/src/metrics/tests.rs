use api::node::{ContainerCounters, ProxyCounters, ReadCountersResponse, RouteCounters};
use model::proxy::RequestCounts;
use model::{ContainerId, NodeId, TaskId};

use super::history::{History, MAX_BYTES, Owner, RETENTION_MS, Round, ServiceName};
use super::rates::{Baseline, Reading, Traffic};
use super::{Source, traffic, usage};

const SECOND: u64 = 1_000_000_000;

/// The PID of a node's container and proxy, and a counter for CPU seconds and requests. `None` if the node is down.
type Counter = Option<(u32, u64)>;

fn name() -> ServiceName {
    ServiceName { name: "web".into(), stack: Some("shop".into()) }
}

fn web() -> Source {
    Source::Service { id: "web".into() }
}

/// Returns the reading of a node with one task of `web`. Only the task on node 0 has a CPU limit.
fn reading(node: u8, seconds: u64, counter: Counter) -> Reading {
    let container = ContainerId::from_random([node; 32]);
    let counters = counter.ok_or_else(|| "down".to_owned()).map(|(pid, count)| {
        let mut counts = RequestCounts::default();
        (counts.responses[4], counts.latencies[2]) = (count, count);
        let routes = vec![RouteCounters { service: "web".into(), route: "a".into(), counts: Some(counts.into()) }];
        let id = container.to_string();
        let cpu = count * SECOND;
        let cpu_limit = (node == 0).then_some(SECOND);
        let containers = vec![ContainerCounters { id, pid, cpu, memory: 10, cpu_limit, memory_limit: Some(64) }];

        ReadCountersResponse {
            uptime: seconds * SECOND,
            cpus: 8,
            memory: 1000,
            containers,
            proxy: Some(ProxyCounters { pid, routes }),
        }
    });

    let owner = Owner { container, task: Some((TaskId::from_random(node.into()), name())) };
    Reading {
        id: NodeId::from_random(node.into()),
        name: format!("n{node}"),
        tasks: [(container, owner)].into(),
        counters,
    }
}

/// Records rounds that are 4 seconds apart.
fn record<const NODES: usize>(rounds: &[[Counter; NODES]]) -> History {
    let mut history = History::default();
    let mut baselines: [Baseline; NODES] = std::array::from_fn(|_| Baseline::default());
    for (counters, number) in rounds.iter().zip(1_u32..) {
        let mut traffic = Traffic::new();
        let readings = counters.iter().zip(0..).map(|(counter, node)| reading(node, u64::from(number) * 4, *counter));
        let nodes = readings.zip(&mut baselines).map(|(reading, it)| it.advance(reading, &mut traffic)).collect();
        let traffic = traffic.into_values().map(|rates| (name(), rates)).collect();
        history.push(Round { at: i64::from(number) * 4000, nodes, traffic });
    }
    history
}

fn cpu(history: &History) -> Vec<Option<f32>> {
    usage(history, &web()).points.iter().map(|point| point.values.cpu).collect()
}

fn requests(history: &History) -> Vec<Option<f32>> {
    traffic(history, &web()).points.iter().map(|point| point.values.requests).collect()
}

#[test]
fn counters_start_from_zero_after_a_restart_or_a_decrease() {
    let history = record(&[(1, 100), (1, 104), (1, 2), (2, 8), (2, 8)].map(|counter| [Some(counter)]));
    let expected = [None, Some(1.0), Some(0.5), Some(2.0), Some(0.0)];
    assert_eq!(cpu(&history), expected);
    assert_eq!(requests(&history), expected);
}

#[test]
fn outage_leaves_a_gap_and_no_spike() {
    let history = record(&[[Some((1, 0))], [None], [Some((1, 900))], [Some((1, 904))]]);
    assert_eq!(cpu(&history), [None, None, None, Some(1.0)]);
    assert_eq!(requests(&history), cpu(&history));
}

#[test]
fn unreachable_node_marks_only_the_sums_that_it_belongs_to() {
    let history = record(&[[Some((1, 0)); 2], [Some((1, 4)); 2], [Some((1, 8)), None]]);
    assert_eq!(cpu(&history), [None, Some(2.0), Some(1.0)]);
    let service = usage(&history, &web());
    assert_eq!(Vec::from_iter(service.points.iter().map(|point| point.partial)), [false, false, true]);
    assert_eq!(service.missing[0].node, "n1");
    assert!(traffic(&history, &web()).points[2].partial);
    assert!(usage(&history, &Source::Task { id: TaskId::from_random(0) }).missing.is_empty());
}

#[test]
fn sum_has_a_limit_only_if_every_container_has_one() {
    let history = record(&[[Some((1, 0)); 2]]);
    let limits =
        |source| usage(&history, &source).points.pop().map(|it| (it.values.cpu_limit, it.values.memory_limit)).unwrap();
    assert_eq!(limits(Source::Stack { id: "shop".into() }), (None, Some(128.0)));
    assert_eq!(limits(Source::Stack { id: "other".into() }), (None, None));
    assert_eq!(limits(Source::Container { id: ContainerId::from_random([0; 32]) }), (Some(1.0), Some(64.0)));
    assert_eq!(limits(Source::Node { id: NodeId::from_random(1) }), (Some(8.0), Some(1000.0)));
}

#[test]
fn latency_is_interpolated_and_unknown_without_requests() {
    let points = traffic(&record(&[0, 4, 4].map(|count| [Some((1, count))])), &Source::Cluster).points;
    assert_eq!((points[1].values.p50, points[1].values.server_errors), (Some(1.5), Some(1.0)));
    assert_eq!(points[2].values.p50, None);
}

#[test]
fn interval_grows_with_the_cluster() {
    assert_eq!(usage(&record(&[[None; 3]]), &web()).interval, 5);
    assert_eq!(usage(&record(&[[None; 100]]), &web()).interval, 30);
}

#[test]
fn history_is_ordered_and_bounded_by_age_and_size() {
    let times = |history: &History| Vec::from_iter(history.rounds.iter().map(|round| round.at));
    let mut history = History::default();
    for at in [1, 9, RETENTION_MS + 5, RETENTION_MS + 2] {
        history.push(Round { at, ..Round::default() });
    }

    assert_eq!(times(&history), [9, RETENTION_MS + 2]);
    assert_eq!(cpu(&history).len(), 3, "an empty point separates distant rounds");
    for at in 1..=5 {
        let mut node = Baseline::default().advance(reading(0, 1, None), &mut Traffic::new());
        node.new_owners = MAX_BYTES / 600;
        history.push(Round { at, nodes: vec![node], traffic: Vec::new() });
    }
    assert_eq!(times(&history), [4, 5]);
}
