//! `orca secret` and `orca config`: immutable data that services receive as files.

mod create;
pub mod inspect;
mod list;
mod remove;

use std::collections::BTreeMap;

use api::control::{ListConfigsRequest, ListSecretsRequest};
use clap::Subcommand;
use docker_types::convert;
use model::{Config, Meta, Secret};
use serde_json::{Value as Json, json};

use crate::client::{Client, DaemonTarget};
use crate::error::{Result, combine_errors};
use crate::output::format::natural_key;

/// Manage secrets
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Create a secret from a file, STDIN or an environment variable
    Create(create::Args),
    /// Display detailed information on one or more secrets, without their data
    Inspect(inspect::Args),
    /// List secrets
    #[command(alias = "list")]
    Ls(list::Args),
    /// Remove one or more secrets that no service uses
    #[command(alias = "remove")]
    Rm(remove::Args),
}

/// Manage configs
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Create a config from a file, STDIN or an environment variable
    Create(create::Args),
    /// Display detailed information on one or more configs
    Inspect(inspect::Args),
    /// List configs
    #[command(alias = "list")]
    Ls(list::Args),
    /// Remove one or more configs that no service uses
    #[command(alias = "remove")]
    Rm(remove::Args),
}

/// The kind of object that a command operates on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A secret. Its data cannot be read back through the API.
    Secret,
    /// A config. Its data is not confidential.
    Config,
}

impl Kind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

/// Runs an `orca secret` subcommand.
pub async fn run_secret(host: &DaemonTarget, command: SecretCommand) -> Result<()> {
    match command {
        SecretCommand::Create(args) => create::create(host, Kind::Secret, args).await,
        SecretCommand::Inspect(args) => inspect::inspect(host, Kind::Secret, args).await,
        SecretCommand::Ls(args) => list::list(host, Kind::Secret, args).await,
        SecretCommand::Rm(args) => remove::remove(host, Kind::Secret, args).await,
    }
}

/// Runs an `orca config` subcommand.
pub async fn run_config(host: &DaemonTarget, command: ConfigCommand) -> Result<()> {
    match command {
        ConfigCommand::Create(args) => create::create(host, Kind::Config, args).await,
        ConfigCommand::Inspect(args) => inspect::inspect(host, Kind::Config, args).await,
        ConfigCommand::Ls(args) => list::list(host, Kind::Config, args).await,
        ConfigCommand::Rm(args) => remove::remove(host, Kind::Config, args).await,
    }
}

/// The fields that secrets and configs have in common.
struct SecretOrConfig {
    id: String,
    meta: Meta,
    name: String,
    labels: BTreeMap<String, String>,
    template: bool,
    /// The data of a config. Always `None` for a secret.
    data: Option<Vec<u8>>,
    /// The object that `inspect` prints.
    inspect: Json,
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

/// Lists all secrets or all configs, sorted by name.
async fn list_all(client: &mut Client, kind: Kind) -> Result<Vec<SecretOrConfig>> {
    let mut found: Vec<SecretOrConfig> = match kind {
        Kind::Secret => {
            let secrets = client.control.list_secrets(ListSecretsRequest {}).await?.into_inner().secrets;
            let secrets: Result<Vec<Secret>, api::Error> = secrets.into_iter().map(Secret::try_from).collect();
            secrets?.into_iter().map(SecretOrConfig::from).collect()
        }
        Kind::Config => {
            let configs = client.control.list_configs(ListConfigsRequest {}).await?.into_inner().configs;
            let configs: Result<Vec<Config>, api::Error> = configs.into_iter().map(Config::try_from).collect();
            configs?.into_iter().map(SecretOrConfig::from).collect()
        }
    };

    found.sort_by(|a, b| natural_key(&a.name).cmp(&natural_key(&b.name)));
    Ok(found)
}

/// Finds a secret or config by name, ID or unique ID prefix.
fn find<'a>(kind: Kind, all: &'a [SecretOrConfig], name: &str) -> Result<&'a SecretOrConfig> {
    Ok(docker_types::select::object(kind.as_str(), all, name, |content| (content.id.clone(), content.name.as_str()))?)
}
