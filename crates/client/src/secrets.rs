//! Finds, creates, updates and removes secrets and configs.

use std::collections::BTreeMap;

use api::client::Connection;
use api::control;
use docker_types::filters::Filters;
use docker_types::{convert, select};
use model::{Config, ConfigSpec, Meta, Secret, SecretSpec};
use serde_json::{Value as Json, json};
use tonic::Status;

use crate::error::Result;
use crate::retry::ConflictRetries;

/// The keys of the filters that [`SecretOrConfig::matches`] applies.
pub const FILTER_KEYS: &[&str] = &["id", "label", "name", "names"];

/// The kind of object that a command operates on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A secret. Its data cannot be read back through the API.
    Secret,
    /// A config. Its data is not confidential.
    Config,
}

impl Kind {
    /// Returns the word for this kind in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

/// The fields that secrets and configs have in common.
pub struct SecretOrConfig {
    pub id: String,
    pub meta: Meta,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub template: bool,
    /// The data of a config, which is empty until [`with_data`] has fetched it. Always `None` for a secret.
    pub data: Option<Vec<u8>>,
    /// The object that `inspect` prints.
    pub inspect: Json,
}

impl SecretOrConfig {
    /// Returns whether the object satisfies `filters`. `id` and `name` are prefixes, and `names` is a whole name.
    pub fn matches(&self, filters: &Filters) -> bool {
        filters.any("id", |wanted| self.id.starts_with(wanted))
            && filters.any("name", |wanted| self.name.starts_with(wanted))
            && filters.any("names", |wanted| self.name == wanted)
            && filters.matches_labels(&self.labels)
    }
}

impl From<Secret> for SecretOrConfig {
    fn from(secret: Secret) -> Self {
        let inspect = json!(convert::secret(&secret));
        let Secret { id, meta, spec, superseded: _ } = secret;
        let id = id.to_string();
        let template = spec.template;
        Self { id, meta, name: spec.name, labels: spec.labels, template, data: None, inspect }
    }
}

impl From<Config> for SecretOrConfig {
    fn from(config: Config) -> Self {
        let inspect = json!(convert::config(&config));
        let Config { id, meta, spec, superseded: _ } = config;
        let id = id.to_string();
        let template = spec.template;
        Self { id, meta, name: spec.name, labels: spec.labels, template, data: Some(spec.data), inspect }
    }
}

/// Lists all secrets or all configs, without their data.
pub async fn list_all(client: &mut Connection, kind: Kind) -> Result<Vec<SecretOrConfig>> {
    match kind {
        Kind::Secret => {
            let secrets = client.control.secrets().await?;
            secrets.into_iter().map(|secret| Ok(SecretOrConfig::from(Secret::try_from(secret)?))).collect()
        }
        Kind::Config => {
            let configs = client.control.configs().await?;
            configs.into_iter().map(|config| Ok(SecretOrConfig::from(Config::try_from(config)?))).collect()
        }
    }
}

/// Finds a secret or config by name, ID or unique ID prefix.
pub fn find<'a>(kind: Kind, all: &'a [SecretOrConfig], name: &str) -> Result<&'a SecretOrConfig> {
    Ok(select::object(kind.as_str(), all, name, |content| (content.id.clone(), content.name.as_str()))?)
}

/// Completes a listed config with its data, or returns `None` if it no longer exists. Returns a secret unchanged.
pub async fn with_data(client: &mut Connection, kind: Kind, listed: SecretOrConfig) -> Result<Option<SecretOrConfig>> {
    if kind == Kind::Secret {
        return Ok(Some(listed));
    }

    let request = control::ListConfigsRequest { content_of: Some(listed.id), page_token: None };
    let found = client.control.list_configs(request).await?.into_inner().configs.pop();
    Ok(found.map(Config::try_from).transpose()?.map(SecretOrConfig::from))
}

/// Returns the secrets or configs that `names` can refer to, the configs with their data.
pub async fn list_named(client: &mut Connection, kind: Kind, names: &[String]) -> Result<Vec<SecretOrConfig>> {
    let mut found = Vec::new();
    for listed in list_all(client, kind).await? {
        if names.iter().any(|name| listed.name == *name || listed.id.starts_with(name.as_str())) {
            found.extend(with_data(client, kind, listed).await?);
        }
    }
    Ok(found)
}

/// Creates a secret and returns its ID.
pub async fn create_secret(client: &mut Connection, spec: SecretSpec) -> Result<String, Status> {
    Ok(client.control.create_secret(control::CreateSecretRequest { spec: Some(spec.into()) }).await?.into_inner().id)
}

/// Creates a config and returns its ID.
pub async fn create_config(client: &mut Connection, spec: ConfigSpec) -> Result<String, Status> {
    Ok(client.control.create_config(control::CreateConfigRequest { spec: Some(spec.into()) }).await?.into_inner().id)
}

/// Removes the secret or config among `all` that `name` refers to, and retries on a version conflict.
pub async fn remove(client: &mut Connection, kind: Kind, all: &[SecretOrConfig], name: &str) -> Result<()> {
    let found = find(kind, all, name)?;
    let mut expected_version = found.meta.version;
    let mut retries = ConflictRetries::default();

    loop {
        let reply = match kind {
            Kind::Secret => {
                let request = control::RemoveSecretRequest { secret: found.id.clone(), expected_version };
                client.control.remove_secret(request).await.map(drop)
            }
            Kind::Config => {
                let request = control::RemoveConfigRequest { config: found.id.clone(), expected_version };
                client.control.remove_config(request).await.map(drop)
            }
        };
        if !reply.as_ref().is_err_and(|status| retries.should_retry(status)) {
            return Ok(reply?);
        }
        expected_version = find(kind, &list_all(client, kind).await?, &found.id)?.meta.version;
    }
}

/// Replaces the spec of this version of a secret.
pub async fn update_secret(client: &mut Connection, id: String, version: u64, spec: SecretSpec) -> Result<(), Status> {
    let request = control::UpdateSecretRequest { secret: id, spec: Some(spec.into()), expected_version: version };
    client.control.update_secret(request).await.map(drop)
}

/// Replaces the spec of this version of a config.
pub async fn update_config(client: &mut Connection, id: String, version: u64, spec: ConfigSpec) -> Result<(), Status> {
    let request = control::UpdateConfigRequest { config: id, spec: Some(spec.into()), expected_version: version };
    client.control.update_config(request).await.map(drop)
}
