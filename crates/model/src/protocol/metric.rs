//! Metrics in the Prometheus text format, version 0.0.4
//! (<https://prometheus.io/docs/instrumenting/exposition_formats/>).

use std::fmt::Write;

/// The Prometheus type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    /// A value that only increases, until the process restarts.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
    /// Observations counted in buckets.
    Histogram,
}

/// One value of a metric, with its labels.
#[derive(Debug, Clone, PartialEq)]
pub struct MetricSample {
    /// Appended to the metric's name, such as `_bucket`. Empty except in histograms.
    pub suffix: &'static str,
    /// The label names and values that identify the sample within its metric.
    pub labels: Vec<(&'static str, String)>,
    /// The value, in the unit given by the suffix of the metric's name.
    pub value: f64,
}

/// A metric family: all samples that share a name.
#[derive(Debug, Clone, PartialEq)]
pub struct Metric {
    pub name: &'static str,
    /// The description for the `# HELP` line.
    pub help: &'static str,
    pub kind: MetricKind,
    pub samples: Vec<MetricSample>,
}

impl Metric {
    /// Creates a counter without samples.
    pub fn counter(name: &'static str, help: &'static str) -> Self {
        Self { name, help, kind: MetricKind::Counter, samples: Vec::new() }
    }

    /// Creates a gauge without samples.
    pub fn gauge(name: &'static str, help: &'static str) -> Self {
        Self { name, help, kind: MetricKind::Gauge, samples: Vec::new() }
    }

    /// Creates a histogram without samples.
    pub fn histogram(name: &'static str, help: &'static str) -> Self {
        Self { name, help, kind: MetricKind::Histogram, samples: Vec::new() }
    }

    /// Adds one series to a histogram. `counts` has the observations in the bucket of each upper bound, followed by
    /// those above the last bound. The counts are not cumulative.
    pub fn add_buckets(&mut self, labels: &[(&'static str, String)], bounds: &[f64], counts: &[u64], sum: f64) {
        let mut total = 0.0;
        for (bound, count) in bounds.iter().map(f64::to_string).chain(["+Inf".into()]).zip(counts) {
            total += count.into_f64();
            let labels = [labels, &[("le", bound)]].concat();
            self.samples.push(MetricSample { suffix: "_bucket", labels, value: total });
        }
        for (suffix, value) in [("_sum", sum), ("_count", total)] {
            self.samples.push(MetricSample { suffix, labels: labels.to_vec(), value });
        }
    }

    /// Adds a single unlabeled sample.
    #[must_use]
    pub fn with_value(mut self, value: impl MetricValue) -> Self {
        self.add(Vec::new(), value);
        self
    }

    /// Adds one sample per item, using the item's string as the value of `label`.
    #[must_use]
    pub fn with_labeled_values<V: MetricValue>(
        mut self,
        label: &'static str,
        each: impl IntoIterator<Item = (String, V)>,
    ) -> Self {
        for (value, number) in each {
            self.add(vec![(label, value)], number);
        }
        self
    }

    /// Adds a sample.
    pub fn add(&mut self, labels: Vec<(&'static str, String)>, value: impl MetricValue) {
        self.samples.push(MetricSample { suffix: "", labels, value: value.into_f64() });
    }
}

/// A number that can be used as a metric value. Integers above 2^53 lose precision, as they do in Prometheus.
pub trait MetricValue {
    /// Converts the value to the `f64` that Prometheus uses.
    fn into_f64(self) -> f64;
}

impl MetricValue for f64 {
    fn into_f64(self) -> f64 {
        self
    }
}

impl MetricValue for bool {
    fn into_f64(self) -> f64 {
        f64::from(u8::from(self))
    }
}

impl MetricValue for u32 {
    fn into_f64(self) -> f64 {
        f64::from(self)
    }
}

impl MetricValue for i32 {
    fn into_f64(self) -> f64 {
        f64::from(self)
    }
}

impl MetricValue for u64 {
    #[allow(clippy::cast_precision_loss, reason = "Prometheus values are always f64")]
    fn into_f64(self) -> f64 {
        self as f64
    }
}

impl MetricValue for usize {
    fn into_f64(self) -> f64 {
        (self as u64).into_f64()
    }
}

/// Renders metrics in the Prometheus text format. Metrics without samples are omitted.
pub fn exposition(metrics: &[Metric]) -> String {
    let mut text = String::new();
    for metric in metrics.iter().filter(|metric| !metric.samples.is_empty()) {
        let kind = match metric.kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Histogram => "histogram",
        };

        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "# HELP {} {}\n# TYPE {} {kind}", metric.name, metric.help, metric.name);
        for sample in &metric.samples {
            text.push_str(metric.name);
            text.push_str(sample.suffix);
            write_labels(&mut text, &sample.labels);
            let _ = writeln!(text, " {}", sample.value);
        }
    }
    text
}

pub(super) fn write_labels(text: &mut String, labels: &[(&str, String)]) {
    for (index, (name, value)) in labels.iter().enumerate() {
        text.push(if index == 0 { '{' } else { ',' });
        text.push_str(name);
        text.push_str("=\"");
        for c in value.chars() {
            match c {
                '\\' => text.push_str("\\\\"),
                '"' => text.push_str("\\\""),
                '\n' => text.push_str("\\n"),
                c => text.push(c),
            }
        }
        text.push('"');
    }

    if !labels.is_empty() {
        text.push('}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_matches_prometheus_text_format() {
        let mut memory = Metric::gauge("orca_container_memory_bytes", "Memory that it uses.");
        memory.add(vec![("container", "a \"b\"\\\n".into()), ("id", "1".into())], 12_345_678_u64);
        memory.add(vec![("container", "c".into()), ("id", "2".into())], 0_u64);
        let metrics = [
            Metric::counter("process_cpu_seconds_total", "CPU time of the daemon.").with_value(1.25),
            memory,
            Metric::gauge("orca_tasks", "Tasks by state.").with_labeled_values::<u64>("state", []),
        ];

        let expected = "# HELP process_cpu_seconds_total CPU time of the daemon.\n\
                        # TYPE process_cpu_seconds_total counter\n\
                        process_cpu_seconds_total 1.25\n\
                        # HELP orca_container_memory_bytes Memory that it uses.\n\
                        # TYPE orca_container_memory_bytes gauge\n\
                        orca_container_memory_bytes{container=\"a \\\"b\\\"\\\\\\n\",id=\"1\"} 12345678\n\
                        orca_container_memory_bytes{container=\"c\",id=\"2\"} 0\n";
        assert_eq!(exposition(&metrics), expected);
    }
}
