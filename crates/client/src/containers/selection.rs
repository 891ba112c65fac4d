//! Filters that select the containers of a list.

use std::collections::BTreeSet;

use api::node::{Container, Image};
use api::types::{ContainerPhase, PortSpec};
use docker_types::convert::summary;
use docker_types::filters::{Filters, InvalidFilter};
use tonic::Status;

/// The supported `--filter` keys.
pub const FILTER_KEYS: &[&str] = &[
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
];

/// The criteria for listing containers.
#[derive(Debug)]
pub struct Selection {
    /// Whether to include stopped containers.
    pub all: bool,
    /// Limits the list to this many of the newest containers, in any state.
    pub last: Option<usize>,
    pub filters: Filters,
}

impl Selection {
    /// Validates the filter values.
    pub fn check(&self) -> Result<(), InvalidFilter> {
        let states = ["created", "running", "paused", "restarting", "removing", "exited", "dead"];
        self.filters.check_values("status", &states)?;
        self.filters.check_values("health", &["starting", "healthy", "unhealthy", "none"])?;
        self.filters.check_values("isolation", &["default", "process", "hyperv"])?;
        self.filters.bool_value("is-task")?;

        let bad = |key: &str, value: &str, reason: &str| {
            Err(InvalidFilter {
                filter: format!("{key}={value}"),
                reason: format!("invalid filter '{key}={value}': {reason}"),
            })
        };
        if let Some(value) = self.filters.values("exited").find(|value| value.parse::<i32>().is_err()) {
            return bad("exited", value, "expected an exit code");
        }

        for key in ["publish", "expose"] {
            if let Some(value) = self.filters.values(key).find(|value| ports(value).is_none()) {
                return bad(key, value, "expected PORT[-PORT][/tcp|udp]");
            }
        }
        Ok(())
    }

    /// Returns whether stopped containers must be requested from the daemon.
    pub(super) fn needs_all(&self) -> bool {
        self.all || self.last.is_some() || !self.filters.is_empty()
    }

    /// Returns the matching containers, newest first.
    pub(super) fn apply(&self, mut containers: Vec<Container>, images: &[Image]) -> Result<Vec<Container>, Status> {
        containers.sort_by_key(|container| std::cmp::Reverse(container.created_at));
        let before = self.reference_time("before", &containers)?;
        let since = self.reference_time("since", &containers)?;
        let ancestors = self.ancestors(images);
        let is_unique = |prefix: &str| containers.iter().filter(|it| it.id.starts_with(prefix)).count() == 1;
        let ids: Vec<&str> = self.filters.values("id").filter(|id| !id.is_empty() && is_unique(id)).collect();
        let shows_all = self.all || self.last.is_some() || self.filters.has("status");

        containers.retain(|container| {
            (shows_all || summary::is_up(container))
                && before.is_none_or(|time| container.created_at < time)
                && since.is_none_or(|time| container.created_at > time)
                && (!self.filters.has("ancestor") || ancestors.contains(container.image_id.as_str()))
                && (!self.filters.has("id") || ids.iter().any(|id| container.id.starts_with(*id)))
                && self.matches(container)
        });

        containers.truncate(self.last.unwrap_or(usize::MAX));
        Ok(containers)
    }

    /// Returns the creation time of the container named by the `before` or `since` filter.
    fn reference_time(&self, key: &str, containers: &[Container]) -> Result<Option<i64>, Status> {
        let Some(name) = self.filters.values(key).last() else { return Ok(None) };
        let bare = name.trim_start_matches('/');
        let found = containers.iter().find(|c| c.name == bare || c.id == bare);
        let found = found.or_else(|| containers.iter().find(|c| !bare.is_empty() && c.id.starts_with(bare)));
        match found {
            Some(container) => Ok(Some(container.created_at)),
            None => Err(Status::not_found(format!("No such container: {name}"))),
        }
    }

    /// Returns the IDs of the images named by the `ancestor` filter and of the images built on them.
    fn ancestors<'a>(&self, images: &'a [Image]) -> BTreeSet<&'a str> {
        let named = |image: &&Image| self.filters.values("ancestor").any(|name| is_named(image, name));
        let bases: Vec<&Image> = images.iter().filter(named).collect();
        let descends = |image: &&Image| {
            bases
                .iter()
                .any(|base| base.id == image.id || (!base.layers.is_empty() && image.layers.starts_with(&base.layers)))
        };
        images.iter().filter(descends).map(|image| image.id.as_str()).collect()
    }

    fn matches(&self, container: &Container) -> bool {
        let filters = &self.filters;
        let status = container.status.clone().unwrap_or_default();
        let health = match summary::health(&status) {
            "" => "none",
            health => health,
        };
        let exited = |code: &str| {
            matches!(status.phase(), ContainerPhase::Exited | ContainerPhase::Dead)
                && status.exit_code.is_some_and(|exit| code.parse() == Ok(exit))
        };

        // A container has ports only while it runs.
        let is_up = summary::is_up(container);
        let is_task = container.task.is_some();
        (filters.matches("name", &container.name) || filters.matches("name", &format!("/{}", container.name)))
            && filters.matches_labels(&container.labels)
            && filters.any("status", |expected| expected == summary::state(&status))
            && filters.any("health", |expected| expected == health)
            && filters.any("exited", exited)
            && filters
                .any("is-task", |expected| matches!(expected, "1" | "t" | "T" | "true" | "TRUE" | "True") == is_task)
            && filters.any("isolation", |expected| expected == "default")
            && filters.any("network", |expected| on_network(container, expected))
            && filters.any("volume", |expected| {
                container.mounts.iter().any(|mount| {
                    mount.target == expected
                        || expected == if mount.name.is_empty() { &mount.source } else { &mount.name }
                })
            })
            && filters.any("publish", |expected| is_up && has_port(container, expected, |port| port.published))
            && filters.any("expose", |expected| {
                is_up && (has_port(container, expected, |port| Some(port.target)) || exposes(container, expected))
            })
    }
}

fn is_named(image: &Image, name: &str) -> bool {
    let tagged = format!("{name}:latest");
    let bare = name.trim_start_matches("sha256:");
    let is_id = bare.len() >= 4 && image.id.trim_start_matches("sha256:").starts_with(bare);
    is_id || image.references.iter().chain(&image.digests).any(|own| own == name || *own == tagged)
}

fn on_network(container: &Container, expected: &str) -> bool {
    let mode = container.network.as_ref().and_then(|network| network.mode.as_ref());
    match mode {
        Some(api::types::network_mode::Mode::None(_)) => expected == "none",
        Some(api::types::network_mode::Mode::Host(_)) => expected == "host",
        _ => container.attachments.iter().any(|own| own.network == expected || own.network_id.starts_with(expected)),
    }
}

fn has_port(container: &Container, expected: &str, number: impl Fn(&PortSpec) -> Option<u32>) -> bool {
    let Some((range, protocol)) = ports(expected) else { return false };
    container
        .ports
        .iter()
        .any(|port| summary::protocol(port) == protocol && number(port).is_some_and(|number| range.contains(&number)))
}

fn exposes(container: &Container, expected: &str) -> bool {
    let Some((range, protocol)) = ports(expected) else { return false };
    summary::exposed(container).iter().filter_map(|text| text.split_once('/')).any(|(number, port_protocol)| {
        port_protocol == protocol && number.parse::<u32>().is_ok_and(|number| range.contains(&number))
    })
}

/// Parses a port filter value such as `80`, `80-90` or `53/udp`.
fn ports(text: &str) -> Option<(std::ops::RangeInclusive<u32>, &str)> {
    let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (begin, end) = numbers.split_once('-').unwrap_or((numbers, numbers));
    let number = |text: &str| text.parse::<u16>().ok().filter(|number| *number > 0).map(u32::from);
    let begin = number(begin)?;
    let end = number(end)?;
    (begin <= end && matches!(protocol, "tcp" | "udp" | "sctp")).then_some((begin..=end, protocol))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::types::ContainerStatus;

    fn container(name: &str, created_at: i64, phase: ContainerPhase, code: i32) -> Container {
        let status = ContainerStatus { phase: phase.into(), exit_code: Some(code), ..Default::default() };
        let port = PortSpec { published: Some(8080), target: 80, ..Default::default() };
        Container {
            id: format!("{created_at:064x}"),
            name: name.into(),
            created_at,
            image_id: format!("sha256:{name}"),
            status: Some(status),
            ports: vec![port],
            labels: [("tier".to_owned(), name.to_owned())].into(),
            ..Default::default()
        }
    }

    fn names(all: bool, last: Option<usize>, pairs: &[&str]) -> Vec<String> {
        let pairs: Vec<String> = pairs.iter().map(|pair| (*pair).to_owned()).collect();
        let selection = Selection { all, last, filters: Filters::parse(&pairs, FILTER_KEYS).unwrap() };
        selection.check().unwrap();
        let containers = vec![
            container("old", 1, ContainerPhase::Exited, 3),
            container("web", 2, ContainerPhase::Running, 0),
            container("new", 3, ContainerPhase::Created, 0),
        ];

        let image = |name: &str, layers: &[&str]| Image {
            id: format!("sha256:{name}"),
            references: vec![format!("{name}:latest")],
            layers: layers.iter().map(|layer| (*layer).to_owned()).collect(),
            ..Default::default()
        };

        let images = [image("old", &["a"]), image("web", &["a", "b"]), image("new", &["c"])];
        selection.apply(containers, &images).unwrap().into_iter().map(|container| container.name).collect()
    }

    #[test]
    fn selects_by_state_age_and_filters() {
        assert_eq!(names(false, None, &[]), ["web"]);
        assert_eq!(names(true, None, &[]), ["new", "web", "old"]);
        assert_eq!(names(false, Some(2), &[]), ["new", "web"]);
        assert_eq!(names(false, None, &["status=exited", "status=created"]), ["new", "old"]);
        assert_eq!(names(true, None, &["exited=3"]), ["old"]);
        assert_eq!(names(true, None, &["id=", "id=.", "id=0", "id=2"]), [""; 0]);
        assert_eq!(names(true, None, &[&format!("id={:064x}", 2)]), ["web"]);
        assert_eq!(names(true, None, &["name=e"]), ["new", "web"]);
        assert_eq!(names(true, None, &["name=^/web$"]), ["web"]);
        assert_eq!(names(true, None, &["label=tier=web"]), ["web"]);
        assert_eq!(names(true, None, &["before=web"]), ["old"]);
        assert_eq!(names(true, None, &["since=web"]), ["new"]);
        assert_eq!(names(true, None, &["publish=8000-8100"]), ["web"]);
        assert_eq!(names(true, None, &["publish=80"]), [""; 0]);
        assert_eq!(names(true, None, &["expose=80/tcp"]), ["web"]);
        assert_eq!(names(true, None, &["ancestor=old"]), ["web", "old"], "descendant images also match");
        assert_eq!(names(true, None, &["health=none"]).len(), 3);
        assert_eq!(names(true, None, &["is-task=true"]), [""; 0]);
    }

    #[test]
    fn invalid_filter_values_are_rejected() {
        for bad in ["status=up", "health=ill", "exited=x", "publish=0", "publish=1/icmp", "expose=9-8", "is-task=maybe"]
        {
            let filters = Filters::parse(&[bad.to_owned()], FILTER_KEYS).unwrap();
            assert!(Selection { all: true, last: None, filters }.check().is_err(), "{bad}");
        }
    }
}
