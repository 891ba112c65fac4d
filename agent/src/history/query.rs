//! Averages periods of any length into evenly spaced points. Pure.

use std::sync::Arc;

use api::metrics::{MAX_SAMPLE_AGE_MS, add, usage};
use api::node::MetricsPoint;
use model::access::ReadScope;
use model::{ContainerId, TaskId};

use super::period::{Container, Group, Moment, Period, key};

/// A point is complete if this percentage of its time was recorded.
const COMPLETE_PERCENT: i64 = 90;

/// The object whose values are read.
pub enum Subject {
    Node,
    Stack(String),
    Service(String),
    Task(TaskId),
    Container(ContainerId),
}

/// A valid `ReadMetricsRequest`, and what its sender may read.
pub struct Query {
    pub subject: Subject,
    pub scope: Arc<ReadScope>,
    pub requests: bool,
    pub start_age_ms: u32,
    pub step_ms: u32,
    pub count: u32,
}

impl Query {
    /// Returns the subject's values in `period`, or `None` if they were not recorded.
    fn select(&self, period: &Period) -> Option<MetricsPoint> {
        if self.requests && !period.has_requests {
            return None;
        }

        match &self.subject {
            Subject::Node if self.requests => Some(self.sum(period, |_| true)),
            Subject::Node => Some(self.host(period)),
            Subject::Stack(name) => Some(self.sum(period, |it| it.labels.stack.as_ref() == Some(name))),
            Subject::Service(name) => Some(self.sum(period, |it| it.labels.service.as_ref() == Some(name))),
            Subject::Task(_) | Subject::Container(_) if self.requests => None,
            Subject::Task(id) => Some(self.container(period, |it| it.task == Some(key(id.bits())))),
            Subject::Container(id) => Some(self.container(period, |it| it.id == key(id.leading_bits()))),
        }
    }

    fn may_read(&self, group: &Group) -> bool {
        self.scope.includes(None) || group.labels.readers.iter().any(|reader| self.scope.includes(Some(reader)))
    }

    fn sum(&self, period: &Period, includes: impl Fn(&Group) -> bool) -> MetricsPoint {
        let mut values = Vec::new();
        for group in period.groups.iter().filter(|group| self.may_read(group) && includes(group)) {
            add(&mut values, if self.requests { &group.requests } else { &group.usage }, 1.0);
        }
        MetricsPoint { values, complete: !period.lacks_groups }
    }

    /// A user with stacks gets the sum of their containers and the host's capacity.
    fn host(&self, period: &Period) -> MetricsPoint {
        if *self.scope == ReadScope::All {
            return MetricsPoint { values: period.host.clone(), complete: true };
        }

        let mut point = self.sum(period, |_| true);
        point.values.resize(usage::CPU_LIMIT, 0.0);
        point.values.extend_from_slice(period.host.get(usage::CPU_LIMIT..=usage::MEMORY_LIMIT).unwrap_or_default());
        point
    }

    fn container(&self, period: &Period, is_wanted: impl Fn(&Container) -> bool) -> MetricsPoint {
        let groups = period.groups.iter().filter(|group| self.may_read(group));
        let mut values = Vec::new();
        for container in groups.flat_map(|group| &group.containers).filter(|container| is_wanted(container)) {
            add(&mut values, &container.usage, 1.0);
        }
        MetricsPoint { complete: !values.is_empty() || !period.lacks_containers, values }
    }
}

/// The sums for one point.
#[derive(Default)]
struct Bucket {
    start_age_ms: i64,
    end_age_ms: i64,
    /// Each value, multiplied by the milliseconds for which it applied.
    sums: Vec<f32>,
    recorded_ms: i64,
    complete_ms: i64,
}

impl Bucket {
    fn overlap_ms(&self, start_age_ms: i64, end_age_ms: i64) -> i64 {
        self.start_age_ms.min(start_age_ms).saturating_sub(self.end_age_ms.max(end_age_ms))
    }

    fn average(self) -> MetricsPoint {
        let expected_ms = self.overlap_ms(i64::MAX, MAX_SAMPLE_AGE_MS).max(1);
        MetricsPoint {
            values: self.sums.iter().map(|sum| sum / self.recorded_ms as f32).collect(),
            complete: self.complete_ms * 100 >= expected_ms * COMPLETE_PERCENT,
        }
    }
}

/// The answer to a query while it is computed.
pub struct Averages<'a> {
    query: &'a Query,
    now: Moment,
    buckets: Vec<Bucket>,
    /// The age at which the oldest period of this boot so far starts.
    covered_age_ms: i64,
}

impl<'a> Averages<'a> {
    pub fn new(query: &'a Query, now: Moment) -> Self {
        let age = |index: u32| i64::from(query.start_age_ms) - i64::from(index) * i64::from(query.step_ms);
        let bucket = |index: u32| Bucket { start_age_ms: age(index), end_age_ms: age(index + 1), ..Bucket::default() };
        Self { query, now, buckets: (0..query.count).map(bucket).collect(), covered_age_ms: i64::MIN }
    }

    /// Adds the part of `period` that is older than those added before, so that short periods replace stored ones.
    pub fn add(&mut self, period: &Period) {
        let Some(age_ms) = period.end.age_ms(self.now) else { return };
        let start_age_ms = age_ms.saturating_add(period.length_ms.into());
        let end_age_ms = age_ms.max(self.covered_age_ms);
        // A wrong date in an earlier boot must not hide the periods before it.
        if period.end.boot == self.now.boot {
            self.covered_age_ms = self.covered_age_ms.max(start_age_ms);
        }

        let Some(point) = self.query.select(period) else { return };
        for bucket in &mut self.buckets {
            let overlap_ms = bucket.overlap_ms(start_age_ms, end_age_ms);
            if overlap_ms > 0 {
                add(&mut bucket.sums, &point.values, overlap_ms as f32);
                bucket.recorded_ms += overlap_ms;
                bucket.complete_ms += if point.complete { overlap_ms } else { 0 };
            }
        }
    }

    /// Returns the points, oldest first.
    pub fn finish(self) -> Vec<MetricsPoint> {
        self.buckets.into_iter().map(Bucket::average).collect()
    }
}
