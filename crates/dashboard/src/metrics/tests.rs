use api::metrics::{MAX_POINTS, MAX_SAMPLE_AGE_MS, REQUEST_VALUES, STATUS_CLASSES, usage};
use api::node::{MetricsPoint, ReadMetricsRequest};

use super::series::{Range, Requests, Share, Usage, Values, Window, is_valid, sum};

const WINDOW: Window = Window { start_ms: 600_000, step_ms: 60_000, count: 3, now_ms: 770_000 };

/// Returns the share of a node whose points have one value each. `None` is a gap.
fn share(values: [Option<f32>; 3]) -> Share {
    let points = values.map(|value| MetricsPoint { values: Vec::from_iter(value), complete: value.is_some() });
    let mut share = Share { joined_ms: Some(0), ..Share::default() };
    share.update(WINDOW, points.to_vec());
    share
}

fn cpu(window: Window, shares: &[&Share]) -> Vec<(Option<f32>, bool)> {
    sum::<Usage>(window, shares).iter().map(|point| (point.values.cpu, point.partial)).collect()
}

#[test]
fn gap_marks_only_the_sums_that_the_node_belongs_to() {
    let first = share([Some(1.0), Some(1.0), None]);
    let mut second = share([None, Some(2.0), None]);
    let unrelated = share([None; 3]);
    assert_eq!(cpu(WINDOW, &[&first, &second, &unrelated]), [(Some(1.0), true), (Some(3.0), false), (None, true)]);

    second.joined_ms = Some(650_000);
    assert_eq!(cpu(WINDOW, &[&first, &second])[0], (Some(1.0), false));
}

#[test]
fn failed_node_keeps_its_past() {
    let later = Window { start_ms: 660_000, ..WINDOW };
    let failed = share([1.0, 2.0, 3.0].map(Some));
    assert_eq!(cpu(later, &[&failed]), [(Some(2.0), false), (Some(3.0), false), (None, true)]);
}

#[test]
fn sum_has_a_limit_only_if_every_container_has_one() {
    let mut values = vec![64.0; usage::DISK];
    values[usage::CPU_LIMIT] = f32::INFINITY;
    api::metrics::add(&mut values, &[64.0; usage::DISK], 1.0);

    let total = Usage::from_sum(&values);
    assert_eq!(total.cpu_limit, None);
    assert_eq!(total.memory_limit, Some(128.0));
}

#[test]
fn latency_is_interpolated_and_unknown_without_requests() {
    let mut values = [0.0; REQUEST_VALUES];
    values[4] = 1.0;
    values[STATUS_CLASSES + 2] = 1.0;
    assert_eq!(Requests::from_sum(&values).p50, Some(1.5));
    assert_eq!(Requests::from_sum(&values).server_errors, Some(1.0));

    assert_eq!(Requests::from_sum(&[]).p50, None);
    assert_eq!(Requests::from_sum(&[]).requests, Some(0.0));
    assert_eq!(sum::<Requests>(WINDOW, &[&share([None; 3])])[0].values.requests, None);
}

#[test]
fn hostile_responses_are_rejected() {
    let request = ReadMetricsRequest { count: 1, ..ReadMetricsRequest::default() };
    let accepts = |values: Vec<f32>, count| is_valid(&request, &vec![MetricsPoint { values, complete: true }; count]);
    let mut unlimited = vec![1.0; usage::DISK];
    unlimited[usage::CPU_LIMIT] = f32::INFINITY;
    assert!(accepts(unlimited, 1));

    assert!(!accepts(vec![1.0], 2));
    assert!(!accepts(vec![1.0; 1000], 1));
    for value in [f32::NAN, f32::INFINITY, f32::MAX, -1.0] {
        assert!(!accepts(vec![value], 1), "{value}");
    }
}

#[test]
fn window_covers_the_range_and_its_last_point_has_a_sample() {
    for (range, minutes) in [(Range::QuarterHour, 15), (Range::Hour, 60), (Range::SixHours, 360), (Range::Day, 1440)] {
        for now_ms in (900_000_000..900_010_000).step_by(500) {
            let window = range.window(now_ms);
            assert_eq!(window.count * window.step_ms, minutes * 60_000);
            assert!(window.count <= MAX_POINTS);
            assert!(now_ms - window.start_of(window.count - 1) > MAX_SAMPLE_AGE_MS);
        }
    }
}

#[test]
fn interval_grows_with_the_cluster() {
    assert_eq!([3, 100, 500].map(|nodes| Range::QuarterHour.poll_interval(nodes).as_secs()), [5, 30, 150]);
}
