//! Prints a conversion as one file that refers to no others.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use compose_spec::{BASE64_ATTRIBUTE, WITHHELD_ATTRIBUTE};
use serde_json::json;

use crate::conversion::Conversion;

impl Conversion {
    /// Formats the document with its binary configs embedded. Secrets are withheld unless `shows_secrets` is set.
    pub fn standalone_yaml(&self, shows_secrets: bool) -> String {
        let mut document = self.document.clone();
        for (path, data) in &self.files {
            let Some((section, key)) = path.split_once('/') else { continue };
            document[section][key] = if section == "configs" || shows_secrets {
                json!({ BASE64_ATTRIBUTE: STANDARD.encode(data.reveal()) })
            } else {
                json!({ WITHHELD_ATTRIBUTE: true })
            };
        }
        compose_spec::yaml(&document)
    }
}
