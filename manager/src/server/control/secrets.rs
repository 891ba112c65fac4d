//! Creates, lists, updates and removes individual secrets and configs.

use api::control::{
    CreateConfigRequest, CreateConfigResponse, CreateSecretRequest, CreateSecretResponse, ListConfigsRequest,
    ListConfigsResponse, ListSecretsRequest, ListSecretsResponse, RemoveConfigRequest, RemoveSecretRequest,
    UpdateConfigRequest, UpdateSecretRequest,
};
use api::pages::{Page, position};
use api::types;
use model::{Config, ConfigId, ConfigSpec, Secret, SecretData, SecretId, SecretSpec};
use tonic::Status;

use super::{ControlApi, parse, to_status};
use crate::raft::store::id_source;
use crate::state::{Command, IdSource, State};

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

/// Returns a page of secrets without their data, which is never returned to clients.
pub fn list_secrets(state: &State, request: &ListSecretsRequest) -> Result<ListSecretsResponse, Status> {
    let after: Option<SecretId> = position(request.page_token.as_deref(), |token| token.parse().ok())?;
    let named = state.secrets.values().map(|it| &**it).filter(|it| !it.superseded && Some(it.id) > after);
    let without_data = |secret: &Secret| {
        let spec = SecretSpec { data: SecretData::default(), ..secret.spec.clone() };
        Some(types::Secret::from(Secret { spec, ..*secret }))
    };

    let page = Page::<&Secret, _>::fill(named, request.page_token.is_some(), |it| it.id.to_string(), without_data);
    Ok(ListSecretsResponse { secrets: page.encoded, next_page_token: page.next_token })
}

/// Returns a page of configs without their data, or one config with it.
pub fn list_configs(state: &State, request: &ListConfigsRequest) -> Result<ListConfigsResponse, Status> {
    if let Some(id) = &request.content_of {
        let config = state.config(parse(id)?).filter(|config| !config.superseded);
        let configs = Vec::from_iter(config.cloned().map(types::Config::from));
        return Ok(ListConfigsResponse { configs, next_page_token: None });
    }

    let after: Option<ConfigId> = position(request.page_token.as_deref(), |token| token.parse().ok())?;
    let named = state.configs.values().map(|it| &**it).filter(|it| !it.superseded && Some(it.id) > after);
    let without_data = |config: &Config| {
        let ConfigSpec { name, labels, stack, data: _, template } = &config.spec;
        let spec = ConfigSpec {
            name: name.clone(),
            labels: labels.clone(),
            stack: stack.clone(),
            data: Vec::new(),
            template: *template,
        };
        Some(types::Config::from(Config { spec, ..*config }))
    };

    let page = Page::<&Config, _>::fill(named, request.page_token.is_some(), |it| it.id.to_string(), without_data);
    Ok(ListConfigsResponse { configs: page.encoded, next_page_token: page.next_token })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::{TestCluster, config};

    #[test]
    fn configs_are_paged_and_have_content_only_on_request() {
        let mut world = TestCluster::new(1);
        for number in 0..30 {
            let labels = [("padding".to_owned(), "x".repeat(60_000))].into();
            let spec = Box::new(ConfigSpec { labels, stack: None, ..config(&format!("c{number}"), "text") });
            world.apply([Command::CreateConfig { spec, ids: IdSource::new(number << 64) }]);
        }

        let list = |page_token, content_of| list_configs(&world.state, &ListConfigsRequest { page_token, content_of });
        let first = list(Some(String::new()), None).unwrap();
        let second = list(first.next_page_token, None).unwrap();
        assert_eq!((first.configs.len(), second.configs.len(), second.next_page_token), (18, 12, None));
        assert!(first.configs.iter().flat_map(|it| &it.spec).all(|spec| spec.data.is_empty()));

        let one = list(None, Some(first.configs[0].id.clone())).unwrap().configs.remove(0);
        assert_eq!(one.spec.unwrap().data, b"text");
    }
}
