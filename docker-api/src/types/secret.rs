//! The responses of `GET /secrets/{id}` and `GET /configs/{id}`.

use std::collections::BTreeMap;

use serde::Serialize;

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

/// The template engine that expands a secret or config.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Driver {
    pub name: String,
}
