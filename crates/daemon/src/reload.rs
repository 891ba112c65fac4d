//! Reloads the configuration on SIGHUP.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use agent::Node;
use agent::managers::CurrentId;
use model::event::EventType;
use tokio::signal::unix::Signal;

/// Omits the error, which may quote values that not every client of `info` may see.
const REJECTED: &str =
    "the last reload found an invalid configuration, with which the daemon cannot restart; see the daemon's log";

/// The origin of a running daemon's configuration. Its methods may block on files.
pub trait ConfigSource: Send + Sync {
    /// Returns the warnings about the configuration that the daemon started with.
    fn initial_warnings(&self) -> Vec<String>;

    /// Checks that a new daemon would accept the configuration as it is now.
    ///
    /// # Errors
    /// Returns a message that says what is invalid.
    fn check(&self) -> Result<(), String>;

    /// Reads the configuration again, and applies its log level.
    ///
    /// # Errors
    /// Returns a message that says what is invalid. Nothing has changed then.
    fn reload(&self) -> Result<Reloaded, String>;
}

/// The settings that take effect without a restart.
pub struct Reloaded {
    /// The node's engine labels.
    pub labels: BTreeMap<String, String>,
    /// Additional OCI runtimes, by name.
    pub runtimes: BTreeMap<String, PathBuf>,
    /// The registry settings, of which the mirrors and the lists of registries are applied.
    pub registries: registry::Settings,
    /// The limits of the logs of removed tasks.
    pub log_retention: agent::LogRetention,
    /// Warnings for the log and for `info`.
    pub warnings: Vec<String>,
}

/// Publishes the initial warnings, and starts the task that reloads the configuration at each of `hangups`.
pub(crate) fn spawn(source: Arc<dyn ConfigSource>, node: Arc<Node>, id: CurrentId, mut hangups: Signal) {
    publish_warnings(&node, source.initial_warnings());

    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            let source = Arc::clone(&source);
            let reloaded = tokio::task::spawn_blocking(move || source.reload()).await;
            match reloaded.map_err(|error| error.to_string()).flatten() {
                Ok(reloaded) => apply(&node, &id, reloaded),
                Err(error) => {
                    tracing::error!(%error, "failed to reload the configuration; keeping the previous one");
                    add_rejection(&mut node.config_warnings.lock());
                }
            }
        }
    });
}

fn apply(node: &Node, id: &CurrentId, reloaded: Reloaded) {
    let Reloaded { labels, runtimes, registries, log_retention, warnings } = reloaded;
    node.image_sources.registries().set_endpoints(registries.mirrors, registries.insecure, registries.for_deployers);
    *node.host.runtimes.write() = runtimes;
    node.retained_logs.set_retention(log_retention);
    node.description.send_modify(|description| description.labels = labels);

    publish_warnings(node, warnings);
    node.events.record(EventType::Daemon, "reload", id.get().to_string(), &[("name", node.host.hostname.clone())]);
    tracing::info!("reloaded the configuration");
}

fn publish_warnings(node: &Node, warnings: Vec<String>) {
    // These are not stored, because `info` looks for the binaries each time.
    let missing = crate::runtime_warnings(&node.host.runtimes.read());
    for warning in warnings.iter().chain(&missing) {
        tracing::warn!("{warning}");
    }
    *node.config_warnings.lock() = warnings;
}

fn add_rejection(warnings: &mut Vec<String>) {
    warnings.retain(|warning| warning != REJECTED);
    warnings.push(REJECTED.into());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_add_one_warning() {
        let mut warnings = vec!["other".to_owned()];
        add_rejection(&mut warnings);
        add_rejection(&mut warnings);
        assert_eq!(warnings, ["other", REJECTED]);
    }
}
