//! Resolves references to ConfigMaps and Secrets.

use std::collections::BTreeMap;
use std::rc::Rc;

use base64::Engine;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};

use crate::document::{Content, File, Section};
use crate::manifests::{INVALID_NAME, Manifests, REFERENCE_BYTES, is_name};
use crate::object::{Field, Object};

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));
const INVALID_KEY: &str = "expected a key of letters, digits, -, _ and .";

/// A reference to a ConfigMap or Secret.
pub struct Source<'a> {
    manifests: &'a Manifests,
    section: Section,
    /// The field that names the object.
    name: Field<'a>,
    /// The object, or else the one that refers to it.
    owner: &'a Object,
    is_optional: bool,
    /// The object's data, if it is in the input.
    entries: Option<&'a BTreeMap<String, Rc<[u8]>>>,
}

impl<'a> Source<'a> {
    /// Resolves a mapping with `optional`, and `name` or `secretName`.
    pub fn new(manifests: &'a Manifests, section: Section, reference: &Field<'a>) -> Self {
        let name = Some(reference.get("secretName")).filter(Field::exists).unwrap_or_else(|| reference.get("name"));
        Self { is_optional: reference.get("optional").is_true(), ..Self::named(manifests, section, name) }
    }

    /// Resolves a field that holds the object's name.
    pub fn named(manifests: &'a Manifests, section: Section, name: Field<'a>) -> Self {
        let text = name.text().unwrap_or_default();
        if !is_name(text) {
            name.error(INVALID_NAME);
        }

        let object = manifests.find(section.kind(), &name.object.namespace, text);
        let entries = object.map(|object| object.data.get_or_init(|| entries(object)));
        Self { manifests, section, owner: object.unwrap_or(name.object), name, is_optional: false, entries }
    }

    pub fn is_in_input(&self) -> bool {
        self.entries.is_some()
    }

    /// Returns the value of `key`. It is external if the object is required and not in the input.
    pub fn file(&self, key: &str) -> Option<File> {
        let name = self.name.object.qualify(&format!("{}.{key}", self.name.text()?));
        if !self.manifests.fits(self.name.object, REFERENCE_BYTES + name.len()) {
            return None;
        }

        let content = match self.entries.map(|entries| entries.get(key)) {
            _ if !is_key(key) => return self.name.fail(INVALID_KEY),
            Some(Some(bytes)) => Content::Bytes(bytes.clone()),
            Some(None) if self.is_optional => return None,
            Some(None) => return self.name.fail(format!("{} has no key {key}", self.title())),
            None if self.is_optional => {
                self.report_missing();
                return None;
            }
            None if self.section == Section::Secrets => Content::External,
            None => {
                let command = format!("orca config create {name} FILE");
                self.name.warn(format!("{} is not in the input, so it must exist: `{command}`", self.title()));
                Content::External
            }
        };
        Some(File { section: self.section, name, content, origin: self.owner.origin() })
    }

    /// Returns all keys and values.
    pub fn files(&self) -> Vec<(&'a str, File)> {
        if !self.is_in_input() {
            self.report_missing();
        }
        let keys =
            self.entries.into_iter().flat_map(BTreeMap::keys).take_while(|_| self.manifests.check_size().is_ok());
        keys.filter_map(|key| Some((key.as_str(), self.file(key)?))).collect()
    }

    fn report_missing(&self) {
        if self.is_optional {
            self.name.no_effect(format!("the optional {} is not in the input", self.title()));
        } else {
            self.name.error(format!("{} is not in the input, so its keys are unknown: add it with -f", self.title()));
        }
    }

    fn title(&self) -> String {
        format!("{} {}/{}", self.section.kind(), self.name.object.namespace, self.name.required().escape_debug())
    }
}

/// Reports invalid data, also in objects that nothing uses. Call it before any other step reads them.
pub fn check(manifests: &Manifests) {
    for object in manifests.of_kind("Secret").chain(manifests.of_kind("ConfigMap")) {
        entries(object);
        object.reset_usage();
    }
}

fn is_key(key: &str) -> bool {
    !matches!(key, "" | "." | "..") && key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
}

fn entries(object: &Object) -> BTreeMap<String, Rc<[u8]>> {
    let (encoded, plain) = if object.kind == "Secret" { ("data", "stringData") } else { ("binaryData", "data") };
    object.get("type").accept();

    let mut entries = BTreeMap::new();
    for (key, field) in object.get(encoded).entries() {
        let decoded = BASE64.decode(field.text().unwrap_or_default().replace(['\r', '\n'], "")).ok();
        let decoded = decoded.filter(|_| field.peek().is_none_or(|node| node.as_str().is_some()));
        let decoded = decoded.or_else(|| field.fail("expected a string in base64")).unwrap_or_default();
        entries.insert(key.to_owned(), decoded.into());
    }
    entries.extend(object.get(plain).strings().into_iter().map(|(key, text)| (key.to_owned(), text.as_bytes().into())));
    entries
}
