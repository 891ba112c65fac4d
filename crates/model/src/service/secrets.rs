//! The secrets and configs that services use.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ConfigId, Meta, SecretData, SecretId};

/// The user-specified name, labels and payload of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretSpec {
    /// The name, unique in the cluster.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// The stack that the secret belongs to.
    pub stack: Option<String>,
    pub data: SecretData,
    /// Whether the payload is a template that is expanded for each task (`template_driver: golang`).
    #[serde(default)]
    pub template: bool,
}

/// The user-specified name, labels and payload of a config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigSpec {
    /// The name, unique in the cluster.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// The stack that the config belongs to.
    pub stack: Option<String>,
    pub data: Vec<u8>,
    /// Whether the payload is a template that is expanded for each task (`template_driver: golang`).
    #[serde(default)]
    pub template: bool,
}

impl SecretSpec {
    /// The maximum payload size in bytes, as in Docker.
    pub const MAX_SIZE: usize = 500 * 1024;

    /// Returns the payload size in bytes.
    pub fn size(&self) -> usize {
        self.data.reveal().len()
    }
}

impl ConfigSpec {
    /// The maximum payload size in bytes, as in Docker.
    pub const MAX_SIZE: usize = 1000 * 1024;

    /// Returns the payload size in bytes.
    pub fn size(&self) -> usize {
        self.data.len()
    }
}

/// A secret in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secret {
    pub id: SecretId,
    pub meta: Meta,
    pub spec: SecretSpec,
    /// Whether a newer secret has taken over the name. A superseded secret is kept for the containers that were created
    /// with it.
    pub superseded: bool,
}

/// A config in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub id: ConfigId,
    pub meta: Meta,
    pub spec: ConfigSpec,
    /// Whether a newer config has taken over the name. A superseded config is kept for the containers that were created
    /// with it.
    pub superseded: bool,
}
