//! The options of a build's outputs and external caches, as BuildKit's exporters name them.

use std::collections::BTreeMap;

use api::image::BuildStart;
use oci::Reference;

use super::error::{Error, Result};

type Attrs = BTreeMap<String, String>;

/// The options that Orca or buildx implements, or that do not affect the result.
const KNOWN_OPTIONS: &str = "name push push-by-digest platform-split tar dest src ref mode reset ignore-error load \
    unpack name-canonical image-manifest prefer-image-digest rewrite-timestamp";

/// The values that describe what Orca always does.
const FIXED_OPTIONS: [(&str, &str); 4] =
    [("oci-mediatypes", "true"), ("compression", "gzip"), ("store", "true"), ("tag", "latest")];

/// The options of one output, other than its type and destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutputOptions {
    /// The names of the image, if the build has no tags.
    pub names: Vec<String>,
    /// Whether to push the image.
    pub push: bool,
    /// Whether to push it without a tag.
    pub by_digest: bool,
    /// Annotations in the syntax of `--annotation`.
    pub annotations: Vec<String>,
    /// Whether each platform's files get a directory.
    pub platform_split: Option<bool>,
    /// The warning about the options that have no effect.
    pub warning: Option<String>,
}

impl OutputOptions {
    /// Parses the options of an exporter.
    ///
    /// # Errors
    /// Fails if a name or a boolean is invalid.
    pub fn parse(attrs: &Attrs) -> Result<OutputOptions> {
        let names = attrs.get("name").into_iter().flat_map(|names| names.split(','));
        let names: Vec<String> = names.filter(|name| !name.is_empty()).map(str::to_owned).collect();
        for name in &names {
            name.parse::<Reference>()?;
        }

        Ok(OutputOptions {
            names,
            push: flag(attrs, "push")? == Some(true),
            by_digest: flag(attrs, "push-by-digest")? == Some(true),
            annotations: attrs.iter().filter_map(|(key, value)| annotation(key, value)).collect(),
            platform_split: flag(attrs, "platform-split")?,
            warning: ignored_options("output", attrs),
        })
    }

    /// Adds the options to a request.
    pub fn apply(self, start: &mut BuildStart) {
        if start.tags.is_empty() {
            start.tags = self.names;
        }
        start.push = self.push;
        start.push_by_digest = self.push && self.by_digest;
        start.annotations.extend(self.annotations);
        start.platform_split = self.platform_split;
    }
}

/// Converts the option `annotation[-LEVEL].KEY` to the syntax of `--annotation`.
fn annotation(key: &str, value: &str) -> Option<String> {
    let (level, key) = key.strip_prefix("annotation")?.split_once('.')?;
    Some(format!("{}:{key}={value}", level.trim_start_matches('-')))
}

/// Returns the warning for an external cache of type `kind`, if Orca ignores the cache or some of its options.
pub fn cache_warning(kind: &str, attrs: &Attrs) -> Option<String> {
    match kind {
        "registry" | "local" | "inline" => ignored_options("cache", attrs),
        _ => Some(format!("the cache type {kind} is ignored: use registry, local or inline")),
    }
}

/// Names only the keys, because values can be credentials.
fn ignored_options(what: &str, attrs: &Attrs) -> Option<String> {
    let is_known = |key: &str, value: &str| {
        KNOWN_OPTIONS.split(' ').any(|known| known == key)
            || FIXED_OPTIONS.contains(&(key, value))
            || annotation(key, value).is_some()
    };
    let keys: Vec<&str> =
        attrs.iter().filter(|(key, value)| !is_known(key, value)).map(|(key, _)| key.as_str()).collect();
    (!keys.is_empty()).then(|| format!("these {what} options are ignored: {}", keys.join(", ")))
}

/// Parses a boolean option as Go does. A key without a value is true.
pub fn flag(attrs: &Attrs, key: &str) -> Result<Option<bool>> {
    let Some(value) = attrs.get(key) else { return Ok(None) };
    let parsed = if value.is_empty() { Some(true) } else { model::parse_go_bool(value) };
    parsed.map(Some).ok_or_else(|| Error::Input(format!("invalid {key} {value:?}: expected true or false")))
}
