//! The responses of `GET /secrets/{id}` and `GET /configs/{id}`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Meta, is_default};

/// A secret without its data.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Secret {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(flatten)]
    pub meta: Meta,
    pub spec: SecretSpec,
}

/// The user-defined fields of a secret, except for its data.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SecretSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub templating: Option<Driver>,
}

/// A config, including its data.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Config {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(flatten)]
    pub meta: Meta,
    pub spec: ConfigSpec,
}

/// The user-defined fields of a config.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// The config's content, Base64-encoded.
    pub data: String,
    #[serde(skip_serializing_if = "is_default")]
    pub templating: Option<Driver>,
}

/// A logging driver, a secret store or a template engine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Driver {
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub options: BTreeMap<String, String>,
}

/// A request to create or update a secret or config. It has no `Debug`, to keep the data out of logs.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecretRequest {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// Base64-encoded.
    pub data: String,
    pub driver: Driver,
    pub templating: Driver,
}
