//! Derives the one-off container of `compose run` from its service.

use std::io::Read;
use std::time::Duration;

use api::missing::Missing;
use api::node::{CreateContainerRequest, CreateContainerResponse};
use client::projects::containers;
use compose_spec::Project;
use model::{AttachmentSpec, NetworkMode, RestartPolicy, ServiceSpec, Stack, compose_label};

use crate::error::{Error, Result};
use crate::session::Session;

/// A service, and the contents of its secrets and configs. The client must send those to the daemon, because the
/// managers distribute them only to tasks, and a one-off container has no task.
pub struct OneOff {
    /// The service, to which the caller applies the user's overrides.
    pub service: ServiceSpec,
    secrets: Vec<Vec<u8>>,
    configs: Vec<Vec<u8>>,
}

impl OneOff {
    /// Copies the service `key` from `stack`, and removes its `pre_start` steps. As in Compose, they do not run.
    ///
    /// # Errors
    /// Fails if the service or one of its secrets or configs is not in the stack, or if one of those is a template.
    pub fn select(stack: &mut Stack, key: &str) -> Result<Self> {
        if let Some(main) = stack.services.iter().find(|spec| spec.group.member(key).is_some()).map(ServiceSpec::key) {
            return Err(Error::Compose(format!(
                "{key} is an init step of {main}; run it again with `orca up --force-recreate {main}`"
            )));
        }

        stack.services.retain(|spec| spec.step_of.as_deref() != Some(key));
        let found = stack.services.iter().find(|service| service.key() == key).cloned();
        let service = found.ok_or_else(|| Error::NotFound { kind: "service", name: key.to_owned() })?;
        let container = &service.container;
        let secret = container.secrets.iter().find(|file| file.template).map(|file| &file.secret);
        if let Some(name) = secret.or(container.configs.iter().find(|file| file.template).map(|file| &file.config)) {
            return Err(Error::Compose(format!(
                "{name} is a template, which can be rendered only for service tasks, not for one-off containers"
            )));
        }

        let missing = |kind: &'static str, name: &str| Error::NotFound { kind, name: name.to_owned() };
        let secret = |name: &str| {
            let spec = stack.secrets.iter().find(|spec| spec.name == name);
            spec.map(|spec| spec.data.reveal().to_vec()).ok_or_else(|| missing("secret", name))
        };
        let config = |name: &str| {
            let spec = stack.configs.iter().find(|spec| spec.name == name);
            spec.map(|spec| spec.data.clone()).ok_or_else(|| missing("config", name))
        };
        let secrets = service.container.secrets.iter().map(|file| secret(&file.secret)).collect::<Result<_>>()?;
        let configs = service.container.configs.iter().map(|file| config(&file.config)).collect::<Result<_>>()?;
        Ok(Self { service, secrets, configs })
    }

    /// Returns the request that creates the container. Without a `name`, generates one.
    pub async fn into_request(
        self,
        session: &Session,
        project: &Project,
        name: Option<String>,
        use_aliases: bool,
    ) -> Result<CreateContainerRequest> {
        let Self { mut service, secrets, configs } = self;
        if !containers::list(session.connection(), &project.name, &[service.key().to_owned()], false).await?.is_empty()
        {
            clear_static_addresses(&mut service.network);
        }

        let slug = random_slug()?;
        let name = name.unwrap_or_else(|| project.scoped_name(&[service.key(), "run", &slug[..12]]));
        let network = network_mode(&service, use_aliases);
        let mut spec = service.container;
        spec.labels.insert(compose_label::ONE_OFF.into(), "True".into());
        spec.labels.insert(compose_label::SLUG.into(), slug);
        spec.restart = RestartPolicy::default();

        Ok(CreateContainerRequest {
            name: Some(name),
            spec: Some(spec.into()),
            network: Some(network.into()),
            ports: service.ports.into_iter().map(Into::into).collect(),
            auto_remove: false,
            publish_all: false,
            secrets,
            configs,
            attach_config: None,
        })
    }
}

/// How long to wait for a newly created network to become available on this node.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates the container. Retries for up to `NETWORK_TIMEOUT` if one of its networks is not available on this node yet.
pub async fn create(session: &Session, request: &CreateContainerRequest) -> Result<CreateContainerResponse> {
    let deadline = tokio::time::Instant::now() + NETWORK_TIMEOUT;
    loop {
        match client::containers::create(session.connection(), request.clone()).await {
            Ok(created) => return Ok(created),
            Err(status) if Missing::Network.is_cause_of(&status) && tokio::time::Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
            Err(status) => return Err(status.into()),
        }
    }
}

/// Returns 64 random hex digits.
fn random_slug() -> Result<String> {
    let mut bytes = [0; 32];
    let read = std::fs::File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    read.map_err(|source| Error::File { action: "read", path: "/dev/urandom".into(), source })?;
    Ok(model::ContainerId::from_random(bytes).to_string())
}

/// Removes the static IP and MAC addresses, which a running container of the service already uses.
fn clear_static_addresses(network: &mut NetworkMode) {
    let NetworkMode::Networks(attachments) = network else { return };
    for attachment in attachments {
        (attachment.ipv4_address, attachment.ipv6_address, attachment.mac_address) = (None, None, None);
    }
}

/// Returns the service's networks for a one-off container. Its name and aliases are included only with `use_aliases`.
fn network_mode(service: &ServiceSpec, use_aliases: bool) -> NetworkMode {
    let NetworkMode::Networks(attachments) = &service.network else { return service.network.clone() };
    let attachment = |attachment: &AttachmentSpec| {
        let aliases = if use_aliases { attachment.aliases.clone() } else { Vec::new() };
        AttachmentSpec { aliases, ..attachment.clone() }
    };
    model::link_alias::expand(NetworkMode::Networks(attachments.iter().map(attachment).collect()), None)
}
