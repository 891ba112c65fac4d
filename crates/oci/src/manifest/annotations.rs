//! The annotations that a user adds to a new image.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::{Descriptor, Platform, parse_json, to_json};
use crate::digest::Digest;
use crate::error::{Error, Result};

/// The maximum number of levels in one annotation, each of which stores a copy of the value.
const LEVELS_MAX: usize = 16;

/// The part of an image that an annotation is added to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnnotationLevel {
    Manifest,
    ManifestDescriptor,
    Index,
    IndexDescriptor,
}

/// Annotations for the manifests, the index and the descriptors of an image.
#[derive(Clone, Debug, Default)]
pub struct Annotations(Vec<Annotation>);

#[derive(Clone, Debug)]
struct Annotation {
    level: AnnotationLevel,
    /// `None` selects every platform.
    platform: Option<Platform>,
    key: String,
    value: String,
}

impl Annotations {
    /// Parses values of buildx's `--annotation`, such as `a=b` and `index,manifest[linux/arm64]:a=b`.
    ///
    /// # Errors
    /// Returns [`Error::InvalidDocument`] if a value has another form.
    pub fn parse(texts: &[String]) -> Result<Annotations> {
        let mut all = Vec::new();
        for text in texts.iter().filter(|text| !text.is_empty()) {
            let invalid = |reason: &str| Error::document(format!("annotation {text:?}"), reason);
            let (name, value) = text.split_once('=').ok_or_else(|| invalid("expected [LEVEL:]KEY=VALUE"))?;
            let (levels, key) = name.split_once(':').unwrap_or(("manifest", name));

            for level in levels.splitn(LEVELS_MAX, ',') {
                let (level, platform) = parse_level(level).ok_or_else(|| {
                    invalid("the level must be manifest, manifest-descriptor, index or index-descriptor")
                })?;
                let platform = platform.map(str::parse::<Platform>).transpose()?.map(Platform::normalize);
                all.push(Annotation { level, platform, key: key.to_owned(), value: value.to_owned() });
            }
        }
        Ok(Annotations(all))
    }

    /// Returns whether there are no annotations.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether there is an annotation for `level`.
    pub fn has(&self, level: AnnotationLevel) -> bool {
        self.0.iter().any(|annotation| annotation.level == level)
    }

    /// Returns the annotations for one part of an image.
    pub fn select(&self, level: AnnotationLevel, platform: Option<&Platform>) -> BTreeMap<String, String> {
        let platform = platform.cloned().map(Platform::normalize);
        let selected =
            self.0.iter().filter(|it| it.level == level && (it.platform.is_none() || it.platform == platform));
        selected.map(|it| (it.key.clone(), it.value.clone())).collect()
    }

    /// Sets the annotations of a new manifest or index, and updates its descriptor.
    ///
    /// # Errors
    /// Returns [`Error::InvalidDocument`] if `bytes` is not a JSON object.
    pub fn apply(&self, descriptor: &mut Descriptor, bytes: &mut Vec<u8>) -> Result<()> {
        let levels = if descriptor.is_index() {
            [AnnotationLevel::Index, AnnotationLevel::IndexDescriptor]
        } else {
            [AnnotationLevel::Manifest, AnnotationLevel::ManifestDescriptor]
        };
        let [inner, outer] = levels.map(|level| self.select(level, descriptor.platform.as_ref()));

        if !inner.is_empty() {
            let mut document: Map<String, Value> = parse_json("manifest", bytes)?;
            document.insert("annotations".into(), Value::from_iter(inner));
            *bytes = to_json("manifest", &document)?;
            descriptor.digest = Digest::sha256(bytes);
            descriptor.size = bytes.len() as u64;
        }
        if !outer.is_empty() {
            descriptor.annotations = Some(outer);
        }
        Ok(())
    }
}

/// Parses `LEVEL` or `LEVEL[PLATFORM]`.
fn parse_level(text: &str) -> Option<(AnnotationLevel, Option<&str>)> {
    let (name, platform) = match text.split_once('[') {
        Some((name, rest)) => (name, Some(rest.strip_suffix(']')?)),
        None => (text, None),
    };
    let level = match name {
        "" | "manifest" => AnnotationLevel::Manifest,
        "manifest-descriptor" => AnnotationLevel::ManifestDescriptor,
        "index" => AnnotationLevel::Index,
        "index-descriptor" => AnnotationLevel::IndexDescriptor,
        _ => return None,
    };
    Some((level, platform))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::MEDIA_MANIFEST;

    #[test]
    fn annotations_reach_only_their_level_and_platform() {
        let texts = ["a=x:y=z", "index,manifest-descriptor:b=1", "manifest[linux/arm64]:c=1", "[linux/amd64]:d=1"];
        let mut bytes = b"{}".to_vec();
        let mut descriptor = Descriptor::new(MEDIA_MANIFEST, Digest::sha256(&bytes), 2);
        descriptor.platform = "linux/arm64/v8".parse().ok();
        Annotations::parse(&texts.map(String::from)).unwrap().apply(&mut descriptor, &mut bytes).unwrap();

        assert_eq!(bytes, br#"{"annotations":{"a":"x:y=z","c":"1"}}"#);
        assert_eq!(descriptor.digest, Digest::sha256(&bytes));
        assert_eq!(descriptor.annotation("b"), Some("1"));
    }
}
