//! Finds the position of a service's setting in the Compose files, for problems that only the daemon can detect.

use crate::error::Position;
use crate::node::Node;
use crate::project::Project;

/// A top-level section of a Compose file whose entries services refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceKind {
    Network,
    Volume,
    Secret,
    Config,
}

impl Project {
    /// Returns the position of a setting and its key path, such as `services.web.cap_add[0]`.
    ///
    /// `paths` are the dotted key paths, relative to the service, that may hold the setting. An entry of a list or
    /// mapping that matches `value` is preferred. Falls back to the first path that is set, and then to the service.
    pub fn locate(&self, service: &str, paths: &[&str], value: &str) -> (Position, String) {
        let root = format!("services.{service}");
        let Some(service) = self.any_service(service) else { return (Position::default(), root) };
        let set = || {
            paths.iter().filter_map(|path| {
                let keys: Vec<&str> = path.split('.').collect();
                Some((*path, service.node.get_path(&keys)?))
            })
        };

        let entry = set().find_map(|(path, node)| {
            if let Some(entry) = node.get(value) {
                return Some((format!("{root}.{path}.{value}"), entry));
            }
            let (index, item) =
                node.as_list()?.iter().enumerate().find(|(_, item)| self.refers_to(path, item, value))?;
            Some((format!("{root}.{path}[{index}]"), item))
        });

        let key = || set().next().map(|(path, node)| (format!("{root}.{path}"), node));
        let (path, node) = entry.or_else(key).unwrap_or_else(|| (root.clone(), service.node));
        (Position::new(node.key_span, &self.sources), path)
    }

    /// Returns the position and key path of the top-level resource whose full name is `name`, if the files declare it.
    pub fn locate_resource(&self, kind: ResourceKind, name: &str) -> Option<(Position, String)> {
        let (section, resources) = match kind {
            ResourceKind::Network => ("networks", &self.networks),
            ResourceKind::Volume => ("volumes", &self.volumes),
            ResourceKind::Secret => ("secrets", &self.secrets),
            ResourceKind::Config => ("configs", &self.configs),
        };
        let (key, node) =
            resources.iter().find(|(key, node)| node.get("name").and_then(Node::as_str).unwrap_or(key) == name)?;
        Some((Position::new(node.key_span, &self.sources), format!("{section}.{key}")))
    }

    /// Returns whether an item of the list at `path` contains `value`, has it as its source, target or published port,
    /// or mounts that file.
    fn refers_to(&self, path: &str, item: &Node, value: &str) -> bool {
        let has = |node: &Node, key: &str| node.get(key).and_then(Node::as_str) == Some(value);
        let objects = match path {
            "secrets" => &self.secrets,
            "configs" => &self.configs,
            model::ROUTES_ATTRIBUTE => return crate::routes::name(item).is_some_and(|name| name == value),
            _ => {
                return item.as_str().is_some_and(|text| text.contains(value))
                    || has(item, "source")
                    || has(item, "target")
                    || has(item, "published");
            }
        };

        item.get("source")
            .and_then(Node::as_str)
            .and_then(|key| objects.get(key))
            .is_some_and(|object| has(object, "file"))
    }
}
