//! Event filters. An event passes if, for every filter key, it matches at least one of that key's values. For the
//! `label` key, it must match all values. Pure.

use std::collections::BTreeMap;

use super::{EventType, NodeEvent};

/// A filter key that `docker events` does not define.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown event filter {0:?}: expected one of {known}", known = KEYS.join(", "))]
pub struct UnknownFilter(pub String);

/// A set of event filters: the accepted values for each key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filters(BTreeMap<String, Vec<String>>);

const KEYS: &[&str] = &[
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
];

impl Filters {
    /// The keys that `docker events` defines.
    pub const KEYS: &[&str] = KEYS;

    /// Validates and wraps the given filters.
    ///
    /// # Errors
    /// Returns [`UnknownFilter`] for an unknown key.
    pub fn new(filters: BTreeMap<String, Vec<String>>) -> Result<Self, UnknownFilter> {
        match filters.keys().find(|key| !KEYS.contains(&key.as_str())) {
            Some(key) => Err(UnknownFilter(key.clone())),
            None => Ok(Self(filters)),
        }
    }

    /// Returns whether `event` passes the filters.
    pub fn matches(&self, event: &NodeEvent) -> bool {
        self.0.iter().all(|(key, values)| match key.as_str() {
            "label" => values.iter().all(|value| matches_filter(key, value, event)),
            _ => values.is_empty() || values.iter().any(|value| matches_filter(key, value, event)),
        })
    }
}

fn matches_filter(key: &str, value: &str, event: &NodeEvent) -> bool {
    let attribute = |key: &str| event.attributes.get(key).map(String::as_str);
    let names = |kind: EventType| {
        let name = attribute("name").unwrap_or_default();
        // As in Docker, a name prefix also matches.
        event.kind == kind && (event.id.starts_with(value) || name.starts_with(value.trim_start_matches('/')))
    };

    match key {
        "type" => event.kind.as_str() == value,
        "scope" => value == event.kind.scope(&event.attributes),
        "event" => event.action == value || event.action.split(':').next() == Some(value),
        "container" => names(EventType::Container),
        "volume" => names(EventType::Volume),
        "network" => names(EventType::Network),
        "service" => names(EventType::Service),
        "node" => names(EventType::Node),
        "secret" => names(EventType::Secret),
        "config" => names(EventType::Config),
        "daemon" => names(EventType::Daemon),
        "image" => {
            let untagged = |text: &str| text.rsplit_once(':').map_or(text.to_owned(), |(name, _)| name.to_owned());
            let of_image = if event.kind == EventType::Image { attribute("name") } else { attribute("image") };
            let of_image = of_image.unwrap_or_default();
            of_image == value
                || untagged(of_image) == value
                || event.kind == EventType::Image && event.id.starts_with(value)
        }
        "label" => crate::filter::has_label(&event.attributes, value),
        // The only remaining key is `plugin`, and Orca emits no plugin events.
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamp;

    fn filters(pairs: &[(&str, &str)]) -> Filters {
        let mut map: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, value) in pairs {
            map.entry((*key).into()).or_default().push((*value).into());
        }
        Filters::new(map).unwrap()
    }

    #[test]
    fn every_key_must_match_one_of_its_values() {
        let attributes = [("name", "web"), ("image", "nginx:1.27"), ("tier", "front")];
        let event = NodeEvent {
            at: Timestamp(1),
            kind: EventType::Container,
            action: "health_status: healthy".into(),
            id: "abcdef".into(),
            attributes: attributes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        };

        for good in [
            &[][..],
            &[("type", "container")],
            &[("event", "health_status")],
            &[("event", "start"), ("event", "health_status: healthy")],
            &[("container", "web"), ("image", "nginx")],
            &[("container", "abc"), ("label", "tier"), ("label", "name=web")],
            &[("container", "/we")],
            &[("label", "tier=front"), ("scope", "local")],
        ] {
            assert!(filters(good).matches(&event), "{good:?}");
        }

        for bad in [
            &[("type", "image")][..],
            &[("event", "health")],
            &[("container", "db")],
            &[("container", "web"), ("label", "tier=back")],
            &[("label", "tier"), ("label", "x=y")],
            &[("network", "web")],
            &[("service", "web")],
        ] {
            assert!(!filters(bad).matches(&event), "{bad:?}");
        }
        assert!(Filters::new(BTreeMap::from([("colour".into(), Vec::new())])).is_err());
    }
}
