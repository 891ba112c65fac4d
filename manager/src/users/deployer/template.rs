//! The templates that a deployer may use. The leader and the agents expand them again after every restart, so an
//! expensive one would keep the cluster down.

use model::{MountSource, ServiceSpec};

use super::{Verdict, forbid};

const LABELS: &str = ".Service.Labels";
/// The maximum number of `{{` in a service.
const ACTIONS_MAX: usize = 1_000;
/// The maximum total size in bytes of the texts that contain templates, and of the labels that they may insert.
const BYTES_MAX: usize = 256 << 10;
/// The maximum size in bytes of a hostname or volume name. The leader expands these for every task.
const NAME_MAX: usize = 255;

/// Checks the fields that [`model::TemplateContext::expand_spec`] expands.
pub fn check(spec: &ServiceSpec) -> Verdict {
    let mut names = Vec::from_iter(spec.containers().filter_map(|container| container.hostname.as_ref()));
    let mut texts = Vec::from_iter(spec.containers().flat_map(|container| container.env.values()));
    for mount in spec.mounts() {
        texts.push(&mount.target);
        if let MountSource::Volume { name, spec, .. } = &mount.source {
            names.extend(name);
            texts.extend(spec.labels.values());
        }
    }

    texts.extend(&names);
    texts.retain(|text| text.contains("{{"));
    let starts: Vec<&str> = texts.iter().flat_map(|text| after_each_opening(text)).take(ACTIONS_MAX + 1).collect();
    forbid([
        (
            names.iter().any(|name| name.len() > NAME_MAX),
            "hostname,volumes",
            "a hostname or volume name of more than 255 bytes",
        ),
        (
            names.iter().any(|name| name.contains(LABELS)),
            "hostname,volumes",
            "service labels in a hostname or volume name",
        ),
        (starts.len() > ACTIONS_MAX, "environment", "more than 1,000 templates"),
        (
            texts.iter().map(|text| text.len()).sum::<usize>() > BYTES_MAX,
            "environment",
            "more than 256 KiB of templates",
        ),
    ])?;

    let actions = starts.into_iter().filter_map(|rest| Some(rest.split_once("}}")?.0));
    let lookups: Vec<&str> = actions.filter(|action| action.contains(LABELS)).collect();
    let label_bytes: usize = spec.labels.iter().map(|(key, value)| key.len() + value.len()).sum();
    forbid([
        (!lookups.iter().all(|action| is_lookup(action)), "environment", "template functions other than index"),
        (
            lookups.len() * label_bytes > BYTES_MAX,
            "environment",
            "templates that may insert more than 256 KiB of labels",
        ),
    ])
}

/// Returns the text after each `{{`, including those that overlap.
fn after_each_opening(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices('{').filter_map(|(at, _)| text[at..].strip_prefix("{{"))
}

/// Returns whether an action only reads labels, as `.Service.Labels.tier` and `index .Service.Labels "tier"` do.
fn is_lookup(action: &str) -> bool {
    let action = action.trim();
    action.strip_prefix("index ").unwrap_or(action).trim_start().starts_with(LABELS) && !action.contains(['|', '('])
}
