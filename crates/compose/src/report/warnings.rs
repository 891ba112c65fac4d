//! Reports each kind of problem once, however many services have it.
//!
//! Two messages are of one kind if they differ only in their position and in the names of their objects. The loader,
//! the converter of manifests, the nodes and the managers all send text, so the text decides.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::LazyLock;

use parking_lot::Mutex;
use regex::Regex;

use super::reporter::Reporter;
use crate::sops;

/// Matches `FILE:LINE: ` or `FILE:LINE:COLUMN: ` at the start of a message.
static POSITION: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^([^:]*):([0-9]+)(?::[0-9]+)?: ").expect("the pattern is valid"));

/// Captures the name in `services.web`, `service shop_web` and `Deployment/web`.
static NAME: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"\b(?:service|volume|network)(?:s\.| )([A-Za-z0-9_-]+)|\b([A-Z][A-Za-z]+/[a-z0-9.-]+)";
    Regex::new(pattern).expect("the pattern is valid")
});

/// Reports the warnings that this process has not reported yet, grouped by kind.
pub fn report(reporter: &dyn Reporter, warnings: impl IntoIterator<Item = impl ToString>) {
    static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

    let texts = warnings.into_iter().map(|warning| sops::redact(warning.to_string()));
    let new = Vec::from_iter(texts.filter(|text| REPORTED.lock().insert(text.clone())));
    for warning in group(&new) {
        reporter.warn(&warning);
    }
}

/// Formats the errors of Compose files, with one line for each kind.
pub(crate) fn describe_errors(errors: &compose_spec::Errors) -> String {
    let texts = Vec::from_iter(errors.0.iter().map(|error| sops::redact(error.to_string())));
    group(&texts).join("\n")
}

/// Returns the first message of each kind, followed by the objects and lines of the others.
fn group(texts: &[String]) -> Vec<String> {
    let mut groups = Vec::<(Message<'_>, Vec<String>)>::new();
    let mut by_kind = HashMap::new();
    let mut seen = HashSet::new();
    for text in texts.iter().filter(|text| seen.insert(text.as_str())) {
        let message = Message::parse(text);
        let index = *by_kind.entry(message.kind.clone()).or_insert(groups.len());
        match groups.get_mut(index) {
            Some((first, others)) => others.push(message.difference_from(first)),
            None => groups.push((message, Vec::new())),
        }
    }

    let describe = |(first, others): (Message<'_>, Vec<String>)| {
        if others.is_empty() { first.text.to_owned() } else { format!("{} (also {})", first.text, others.join(", ")) }
    };
    groups.into_iter().map(describe).collect()
}

/// A warning or an error.
struct Message<'a> {
    text: &'a str,
    /// The file and the line.
    position: Option<(&'a str, &'a str)>,
    names: Vec<&'a str>,
    /// The text between the names.
    kind: Vec<&'a str>,
}

impl<'a> Message<'a> {
    fn parse(text: &'a str) -> Self {
        let found = POSITION.captures(text).map(|found| found.extract::<2>());
        let position = found.map(|(_, [file, line])| (file, line));
        let body = &text[found.map_or(0, |(prefix, _)| prefix.len())..];

        let mut names = Vec::new();
        let mut kind = Vec::new();
        let mut end = 0;
        for name in NAME.captures_iter(body).filter_map(|found| found.get(1).or(found.get(2))) {
            kind.push(&body[end..name.start()]);
            names.push(name.as_str());
            end = name.end();
        }
        kind.push(&body[end..]);

        Self { text, position, names, kind }
    }

    /// Describes what sets this message apart from `first`, which is of its kind, such as `worker at line 12`.
    fn difference_from(&self, first: &Self) -> String {
        let mut names = Vec::<&str>::new();
        for (name, other) in self.names.iter().zip(&first.names) {
            let is_listed = names.iter().any(|listed| listed.rsplit('/').next() == Some(*name));
            if name != other && !is_listed {
                names.push(name);
            }
        }

        let place = self.position.map(|(file, line)| match first.position {
            Some((first_file, _)) if first_file == file => format!("at line {line}"),
            _ => format!("at {file}:{line}"),
        });
        let difference = format!("{} {}", names.join(" with "), place.unwrap_or_default());
        match difference.trim() {
            "" => "elsewhere".to_owned(),
            difference => difference.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grouped(texts: &[&str]) -> Vec<String> {
        group(&Vec::from_iter(texts.iter().map(ToString::to_string)))
    }

    #[test]
    fn setting_of_several_services_gets_one_warning() {
        let found = grouped(&[
            "a.yml:3:5: services.web.links has no effect: no reason",
            "a.yml:4:5: services.web.expose has no effect: no reason",
            "a.yml:9:5: services.db.links has no effect: no reason",
            "b.yml:2:5: services.cron.links has no effect: no reason",
        ]);

        assert_eq!(
            found,
            [
                "a.yml:3:5: services.web.links has no effect: no reason (also db at line 9, cron at b.yml:2)",
                "a.yml:4:5: services.web.expose has no effect: no reason",
            ]
        );
    }

    #[test]
    fn every_name_that_differs_is_kept() {
        for (first, second, others) in [
            ("service a writes to volume x, so", "service b writes to volume y, so", "b with y"),
            ("service a writes to volume x, so", "service b writes to volume x, so", "b"),
            ("in:1: Job/a: services.a.user: no", "in:7: Pod/b: services.b.user: no", "Pod/b at line 7"),
            ("a.yml:1:2: X is not set", "a.yml:8:2: X is not set", "at line 8"),
        ] {
            assert_eq!(grouped(&[first, second]), [format!("{first} (also {others})")]);
        }
    }

    #[test]
    fn repetition_is_dropped_and_different_advice_is_not() {
        let texts = ["service a: run `orca service rm a`", "service b: run `orca service rm b`"];
        assert_eq!(grouped(&[texts[0], texts[1], texts[0]]), texts);
    }
}
