//! Creates, lists, updates and removes individual secrets and configs.

use std::sync::Arc;

use api::control::{
    CreateConfigRequest, CreateConfigResponse, CreateSecretRequest, CreateSecretResponse, ListConfigsResponse,
    ListSecretsResponse, RemoveConfigRequest, RemoveSecretRequest, UpdateConfigRequest, UpdateSecretRequest,
};
use model::{Config, ConfigSpec, Secret, SecretData, SecretSpec};
use tonic::Status;

use super::{ControlApi, parse, to_status};
use crate::state::{Command, IdSource, State};
use crate::store::id_source;

fn ids() -> Result<IdSource, Status> {
    id_source().map_err(|error| to_status(&error))
}

fn require_spec<T>(spec: Option<T>) -> Result<T, Status> {
    spec.ok_or_else(|| Status::invalid_argument("cannot store the secret or config: the request has no spec"))
}

pub async fn create_secret(api: &ControlApi, request: CreateSecretRequest) -> Result<CreateSecretResponse, Status> {
    let spec = Box::new(SecretSpec::try_from(require_spec(request.spec)?)?);
    let name = spec.name.clone();
    let applied = api.propose(Command::CreateSecret { spec, ids: ids()? }).await?;
    let secret = applied.after.secret_named(&name).ok_or_else(|| removed_concurrently("secret", &name))?;
    Ok(CreateSecretResponse { id: secret.id.to_string() })
}

pub async fn create_config(api: &ControlApi, request: CreateConfigRequest) -> Result<CreateConfigResponse, Status> {
    let spec = Box::new(ConfigSpec::try_from(require_spec(request.spec)?)?);
    let name = spec.name.clone();
    let applied = api.propose(Command::CreateConfig { spec, ids: ids()? }).await?;
    let config = applied.after.config_named(&name).ok_or_else(|| removed_concurrently("config", &name))?;
    Ok(CreateConfigResponse { id: config.id.to_string() })
}

fn removed_concurrently(kind: &str, name: &str) -> Status {
    Status::aborted(format!("{kind} {name} was removed right after it was created"))
}

pub async fn update_secret(api: &ControlApi, request: UpdateSecretRequest) -> Result<(), Status> {
    let UpdateSecretRequest { secret, spec, expected_version } = request;
    let spec = Box::new(SecretSpec::try_from(require_spec(spec)?)?);
    api.propose(Command::UpdateSecret { secret: parse(&secret)?, spec, expected_version }).await.map(|_| ())
}

pub async fn update_config(api: &ControlApi, request: UpdateConfigRequest) -> Result<(), Status> {
    let UpdateConfigRequest { config, spec, expected_version } = request;
    let spec = Box::new(ConfigSpec::try_from(require_spec(spec)?)?);
    api.propose(Command::UpdateConfig { config: parse(&config)?, spec, expected_version }).await.map(|_| ())
}

pub async fn remove_secret(api: &ControlApi, request: RemoveSecretRequest) -> Result<(), Status> {
    let RemoveSecretRequest { secret, expected_version } = request;
    api.propose(Command::WithdrawSecret { secret: parse(&secret)?, expected_version }).await.map(|_| ())
}

pub async fn remove_config(api: &ControlApi, request: RemoveConfigRequest) -> Result<(), Status> {
    let RemoveConfigRequest { config, expected_version } = request;
    api.propose(Command::WithdrawConfig { config: parse(&config)?, expected_version }).await.map(|_| ())
}

/// Lists the secrets without their data, which is never returned to clients.
pub fn list_secrets(state: &State) -> ListSecretsResponse {
    let without_data = |secret: &Arc<Secret>| {
        let spec = SecretSpec { data: SecretData::default(), ..secret.spec.clone() };
        Secret { spec, ..Secret::clone(secret) }
    };
    let named = state.secrets.values().filter(|secret| !secret.superseded);
    ListSecretsResponse { secrets: named.map(|secret| without_data(secret).into()).collect() }
}

pub fn list_configs(state: &State) -> ListConfigsResponse {
    let named = state.configs.values().filter(|config| !config.superseded);
    ListConfigsResponse { configs: named.map(|config| Config::clone(config).into()).collect() }
}
