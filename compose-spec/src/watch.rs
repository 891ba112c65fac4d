//! Parses `develop.watch`: which local files are watched, and what happens to a service when they change.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::error::{Error, Errors};
use crate::node::Node;
use crate::project::Project;
use crate::service::Service;

/// The action taken when a watched file changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Copy the changed files into the containers.
    Sync,
    /// Rebuild the image and recreate the containers.
    Rebuild,
    /// Restart the containers.
    Restart,
    /// Copy the changed files into the containers, then restart them.
    SyncRestart,
    /// Copy the changed files into the containers, then run a command in them.
    SyncExec,
}

impl Action {
    /// Returns whether the action copies files into containers.
    pub fn syncs(self) -> bool {
        matches!(self, Self::Sync | Self::SyncRestart | Self::SyncExec)
    }

    fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "sync" => Self::Sync,
            "rebuild" => Self::Rebuild,
            "restart" => Self::Restart,
            "sync+restart" => Self::SyncRestart,
            "sync+exec" => Self::SyncExec,
            _ => return None,
        })
    }
}

/// One rule of `develop.watch`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trigger {
    /// Name of the service that the rule belongs to.
    pub service: String,
    pub action: Action,
    /// Absolute path of the watched local file or directory.
    pub path: PathBuf,
    /// The destination path in the containers. Always set if the action syncs files.
    pub target: Option<String>,
    /// Patterns of the files under `path` to ignore.
    pub ignore: Vec<String>,
    /// Patterns of the files to watch. If empty, all files are watched.
    pub include: Vec<String>,
    /// Whether to sync the files once when watching starts.
    pub initial_sync: bool,
    /// The command to run after a sync.
    pub exec: Option<Hook>,
}

/// A command that runs in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hook {
    /// The executable and its arguments.
    pub command: Vec<String>,
    /// Overrides the container's user and group.
    pub user: Option<String>,
    /// Whether the command runs with all capabilities.
    pub privileged: bool,
    /// Overrides the container's working directory.
    pub working_dir: Option<String>,
    /// Additional environment variables. `None` marks a variable declared without a value.
    pub environment: BTreeMap<String, Option<String>>,
}

impl Service<'_> {
    /// Returns the key that has the service's watch rules. Docker Compose still honours its earlier name.
    pub fn develop_key(&self) -> &'static str {
        if self.node.get("develop").is_some() { "develop" } else { "x-develop" }
    }
}

impl Project {
    /// Returns the watch rules of the enabled services, in file order.
    ///
    /// # Errors
    /// Reports every invalid rule with its position.
    pub fn watch_triggers(&self) -> Result<Vec<Trigger>, Errors> {
        let mut triggers = Vec::new();
        let mut errors = Errors::default();
        for service in self.services() {
            for (index, item) in service.list(&[service.develop_key(), "watch"]).iter().enumerate() {
                match trigger(&service, item) {
                    Ok(trigger) => triggers.push(trigger),
                    Err(reason) => {
                        let path = format!("services.{}.{}.watch[{index}]", service.name, service.develop_key());
                        errors.0.push(Error::invalid(item.span, path, reason));
                    }
                }
            }
        }
        errors.with_file_names(&self.sources).into_result().map(|()| triggers)
    }
}

fn trigger(service: &Service<'_>, item: &Node) -> Result<Trigger, &'static str> {
    let text = |key: &str| item.get(key).and_then(Node::as_str).map(str::to_owned);
    let texts = |key: &str| {
        let items = item.items(key);
        items.iter().filter_map(Node::as_str).map(str::to_owned).collect()
    };
    let action = text("action").as_deref().and_then(Action::parse).ok_or("action is required")?;
    let exec = item.get("exec").and_then(hook);

    // Loading the project does not validate `x-develop`.
    if action.syncs() && text("target").is_none() {
        return Err("target is required to sync files");
    }

    match (action, &exec) {
        (Action::SyncExec, None) => return Err("exec is required for the action sync+exec"),
        (Action::SyncExec, Some(_)) | (_, None) => {}
        (_, Some(_)) => return Err("exec is allowed only with the action sync+exec"),
    }

    Ok(Trigger {
        service: service.name.to_owned(),
        action,
        path: text("path").ok_or("path is required")?.into(),
        target: text("target"),
        ignore: texts("ignore"),
        include: texts("include"),
        // Docker Compose still honours the earlier name of the attribute.
        initial_sync: ["initial_sync", "x-initialSync"]
            .iter()
            .any(|key| item.get(key).and_then(Node::as_bool) == Some(true)),
        exec,
    })
}

fn hook(node: &Node) -> Option<Hook> {
    let command: Vec<String> =
        node.get("command")?.as_list()?.iter().filter_map(Node::as_str).map(str::to_owned).collect();
    let text = |key: &str| node.get(key).and_then(Node::as_str).map(str::to_owned);
    let variables = node.entries("environment");
    (!command.is_empty()).then(|| Hook {
        command,
        user: text("user"),
        privileged: node.get("privileged").and_then(Node::as_bool).unwrap_or(false),
        working_dir: text("working_dir"),
        environment: variables.map(|(key, value)| (key.clone(), value.scalar_text())).collect(),
    })
}
