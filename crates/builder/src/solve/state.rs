//! The intermediate state of a build stage.

use image::store::{BuiltLayer, CacheKey};
use oci::Digest;
use oci::manifest::{History, ImageConfig, Platform};

use crate::dockerfile::Scope;
use crate::layer::{KeyWriter, inline_cache};

/// The `PATH` variable for an image built from `scratch` or from a base image that sets none.
const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The image that a stage has built so far, and the stage's variables.
#[derive(Debug, Clone)]
pub struct StageState {
    pub config: ImageConfig,
    /// The image's layers, lowest first.
    pub layers: Vec<BuiltLayer>,
    /// The variables declared with `ARG`.
    pub scope: Scope,
    /// Creation time of the last layer, in seconds since the Unix epoch.
    pub created: i64,
    /// Whether this stage has a `CMD` instruction.
    pub has_cmd: bool,
}

impl StageState {
    /// Creates the state for `FROM scratch`.
    pub fn scratch(platform: &Platform, now: i64) -> StageState {
        let mut config = ImageConfig {
            architecture: platform.architecture.clone(),
            os: platform.os.clone(),
            variant: platform.variant.clone(),
            ..ImageConfig::default()
        };
        config.config.env = vec![DEFAULT_PATH.to_owned()];
        config.config.working_dir = "/".to_owned();
        StageState { config, layers: Vec::new(), scope: Scope::default(), created: now, has_cmd: false }
    }

    /// Creates the state for a base image. As in BuildKit, an image that does not set `PATH`, such as an imported one,
    /// gets [`DEFAULT_PATH`].
    pub fn from_image(mut config: ImageConfig, layers: Vec<BuiltLayer>, created: i64) -> StageState {
        if config.config.env_value("PATH").is_none() {
            config.config.env.push(DEFAULT_PATH.to_owned());
        }
        StageState { config, layers, scope: Scope::default(), created, has_cmd: false }
    }

    /// Estimates the memory that the settings, variables and history use, in bytes.
    pub fn weight(&self) -> usize {
        const ENTRY_BYTES: usize = 64;
        const HISTORY_ENTRY_BYTES: usize = 256;

        let run = &self.config.config;
        let commands = [&run.cmd, &run.entrypoint, &run.shell].into_iter().flatten().flatten();
        let lists = run.env.iter().chain(&run.on_build).chain(run.volumes.keys()).chain(commands);
        let labels = run.labels.iter().flat_map(|(name, value)| [name, value]);
        let texts = lists.chain(labels).chain([&run.user, &run.working_dir]).map(String::as_str);
        let arguments = self.scope.names().chain(self.scope.values().map(|(_, value)| value));
        let history = self.config.history.iter().map(|entry| entry.created_by.as_ref().map_or(0, String::len));

        texts.chain(arguments).map(|text| text.len() + ENTRY_BYTES).sum::<usize>()
            + history.map(|bytes| bytes + HISTORY_ENTRY_BYTES).sum::<usize>()
            + run.exposed_ports.len() * ENTRY_BYTES
    }

    /// Returns the chain ID of the layers.
    pub fn chain(&self) -> Option<Digest> {
        self.chain_with(None)
    }

    /// Returns the chain ID that the layers would have with `layer` added on top.
    pub fn chain_with(&self, layer: Option<&BuiltLayer>) -> Option<Digest> {
        let diff_ids: Vec<Digest> = self.layers.iter().chain(layer).map(|layer| layer.diff_id).collect();
        oci::chain_ids(&diff_ids).pop()
    }

    /// Starts a cache key that depends on the layers built so far.
    pub fn key(&self, kind: &str) -> KeyWriter {
        let mut key = KeyWriter::new(kind);
        key.field(self.chain().map(|chain| chain.to_string()).unwrap_or_default());
        key
    }

    /// Appends a step's result. The cache key is recorded in the image history so that other builds can use the image
    /// as a cache.
    pub fn push(&mut self, layer: Option<BuiltLayer>, created: i64, created_by: String, key: Option<&CacheKey>) {
        let empty_layer = layer.is_none().then_some(true);
        self.layers.extend(layer);
        self.created = created;
        self.add_history(created_by, empty_layer, key.map(inline_cache::history_comment));
    }

    /// Appends a history entry for an instruction that creates no layer.
    pub fn push_empty(&mut self, created_by: String) {
        self.add_history(created_by, Some(true), None);
    }

    fn add_history(&mut self, created_by: String, empty_layer: Option<bool>, comment: Option<String>) {
        let created = Some(model::rfc3339::format_utc(self.created, 0));
        self.config.history.push(History { created, created_by: Some(created_by), author: None, comment, empty_layer });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_without_path_variable_gets_default_path() {
        let env = |own: &[&str]| {
            let mut config = ImageConfig::default();
            config.config.env = own.iter().map(|entry| (*entry).to_owned()).collect();
            StageState::from_image(config, Vec::new(), 0).config.config.env
        };
        assert_eq!(env(&["A=b"]), ["A=b", DEFAULT_PATH]);
        assert_eq!(env(&["PATH=/opt"]), ["PATH=/opt"]);
    }
}
