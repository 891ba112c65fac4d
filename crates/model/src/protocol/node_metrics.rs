//! Combines the metrics of several nodes into one response for Prometheus.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::metric::write_labels;

/// The label that names the node of a sample. Some metrics already use `node` for another one.
const NODE_LABEL: &str = "orca_node";

/// The metrics of nodes, grouped by family as the text format requires.
#[derive(Debug, Default)]
pub struct NodeMetrics {
    families: BTreeMap<String, Family>,
}

#[derive(Debug, Default)]
struct Family {
    header: String,
    samples: String,
}

/// One family in the text of a node. A sample is its name, its labels without the braces, and its value.
struct Parsed<'a> {
    name: &'a str,
    help: &'a str,
    kind: &'a str,
    samples: Vec<(&'a str, &'a str, f64)>,
}

impl NodeMetrics {
    /// Adds the [`exposition`](crate::exposition) of `node`, and `orca_node_scraped` for it. A worker is untrusted, and
    /// one malformed line would make Prometheus drop all nodes, so such a text counts as missing.
    pub fn add(&mut self, node: &str, text: Option<&str>) {
        let mut own = String::new();
        write_labels(&mut own, &[(NODE_LABEL, node.to_owned())]);
        let own = &own[1..own.len() - 1];

        let parsed = text.and_then(parse);
        let name = "orca_node_scraped";
        let samples = vec![(name, "", f64::from(parsed.is_some()))];
        let status = Parsed { name, help: "Whether the node has sent its metrics.", kind: "gauge", samples };

        for Parsed { name, help, kind, samples } in [status].into_iter().chain(parsed.unwrap_or_default()) {
            let family = self.families.entry(name.to_owned()).or_default();
            if family.header.is_empty() {
                family.header = format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
            }
            for (name, labels, value) in samples {
                let comma = if labels.is_empty() { "" } else { "," };
                // Writing to a `String` cannot fail.
                let _ = writeln!(family.samples, "{name}{{{own}{comma}{labels}}} {value}");
            }
        }
    }

    /// Returns the text format of all that was added.
    pub fn into_text(self) -> String {
        self.families.into_values().flat_map(|family| [family.header, family.samples]).collect()
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|it: char| it.is_ascii_lowercase())
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
}

fn parse(text: &str) -> Option<Vec<Parsed<'_>>> {
    let mut families: Vec<Parsed<'_>> = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(header) = line.strip_prefix("# HELP ") {
            let (name, help) = header.split_once(' ').filter(|(name, help)| is_name(name) && !help.contains('\\'))?;
            let kind = lines.next()?.strip_prefix("# TYPE ")?.strip_prefix(name)?.strip_prefix(' ')?;
            matches!(kind, "counter" | "gauge" | "histogram").then_some(())?;
            families.push(Parsed { name, help, kind, samples: Vec::new() });
            continue;
        }

        let (series, value) = line.rsplit_once(' ')?;
        let (name, labels) = series.strip_suffix('}').map_or(Some((series, "")), |it| it.split_once('{'))?;
        let family = families.last_mut().filter(|family| name.starts_with(family.name) && is_name(name))?;
        check_labels(labels)?;
        family.samples.push((name, labels, value.parse().ok()?));
    }
    Some(families)
}

/// Accepts `NAME="VALUE",…` with distinct names other than [`NODE_LABEL`].
fn check_labels(mut rest: &str) -> Option<()> {
    const LABELS_MAX: usize = 16;
    let mut names = vec![NODE_LABEL];
    while !rest.is_empty() {
        let (name, value) = rest.split_once("=\"")?;
        (is_name(name) && !names.contains(&name) && names.len() <= LABELS_MAX).then(|| names.push(name))?;

        let mut chars = value.chars();
        loop {
            match chars.next()? {
                '"' => break,
                '\\' => drop(chars.next().filter(|it| matches!(it, '\\' | '"' | 'n'))?),
                _ => {}
            }
        }
        rest = chars.as_str();
        rest = if rest.is_empty() { rest } else { rest.strip_prefix(',')? };
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Metric, exposition};

    #[test]
    fn each_family_appears_once_with_the_samples_of_all_nodes() {
        let metric = Metric::gauge("orca_tasks", "Tasks.").with_labeled_values("service", [("a \"b\"}".into(), 2_u32)]);
        let text = exposition(&[metric]);
        let mut all = NodeMetrics::default();
        all.add("n1", Some(&text));
        all.add("n2", Some(&text));
        all.add("n3", None);

        let merged = all.into_text();
        assert_eq!(merged.matches("# TYPE orca_tasks gauge\n").count(), 1);
        assert!(merged.contains("orca_tasks{orca_node=\"n2\",service=\"a \\\"b\\\"}\"} 2\n"), "{merged}");
        assert!(merged.contains("orca_node_scraped{orca_node=\"n1\"} 1\n"), "{merged}");
        assert!(merged.contains("orca_node_scraped{orca_node=\"n3\"} 0\n"), "{merged}");
    }

    #[test]
    fn a_worker_can_neither_pose_as_another_node_nor_break_the_response() {
        for sample in ["a{orca_node=\"n1\"} 1", "a{b=\"1\",b=\"2\"} 1", "a{b=\"} 1", "a x", "b 1", "a{b=\"\\x\"} 1"] {
            let mut all = NodeMetrics::default();
            all.add("n2", Some(&format!("# HELP a A.\n# TYPE a gauge\n{sample}\n")));
            assert!(all.into_text().ends_with("gauge\norca_node_scraped{orca_node=\"n2\"} 0\n"), "{sample}");
        }
    }
}
