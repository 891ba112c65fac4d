//! Creates, updates and removes individual services.

use std::time::Duration;

use api::control::{
    CreateServiceRequest, CreateServiceResponse, RemoveServiceRequest, RemoveServiceResponse, UpdateServiceRequest,
    UpdateServiceResponse,
};
use model::{ContainerSpec, MountSource, ServiceSpec};
use tonic::Status;

use super::pull_credentials::with_credentials;
use super::{ControlApi, Overrides, parse, to_status, wait_until};
use crate::raft::store::id_source;
use crate::rules::warnings;
use crate::state::{Command, State};

/// How long a new service waits for a removed service to release its name.
const NAME_TIMEOUT: Duration = Duration::from_secs(45);

/// The maximum number of placement preferences. The scheduler's memory grows with the square of their number.
const PREFERENCES_MAX: usize = 16;

fn parse_spec(spec: Option<api::types::ServiceSpec>) -> Result<Box<ServiceSpec>, Status> {
    let spec =
        spec.ok_or_else(|| Status::invalid_argument("cannot create or update the service: the request has no spec"))?;
    let spec = ServiceSpec::try_from(spec)?;
    validate(&spec)?;
    Ok(Box::new(spec))
}

/// Validates a service that is submitted alone or in a stack. The state machine cannot validate a schedule, because the
/// result depends on the release.
pub fn validate(spec: &ServiceSpec) -> Result<(), Status> {
    let invalid = |reason: String| Status::invalid_argument(format!("service {}: {reason}", spec.name));
    if let Some(schedule) = &spec.schedule {
        schedule.validate().map_err(|error| invalid(error.to_string()))?;
    }
    spec.validate_volume_policies().map_err(invalid)?;
    spec.validate_group().map_err(invalid)?;
    spec.validate_scheduling().map_err(invalid)?;

    let preferences = spec.placement.preferences.len();
    if preferences > PREFERENCES_MAX {
        return Err(invalid(format!(
            "{preferences} placement preferences are too many: use at most {PREFERENCES_MAX}"
        )));
    }

    // A Compose project is checked by its node, which reports positions in the file.
    if !spec.is_swarm() {
        return Ok(());
    }

    validate_container(&spec.container, &spec.network).map_err(invalid)?;
    spec.group.members().try_for_each(|member| {
        validate_container(&member.container, &spec.network)
            .map_err(|reason| invalid(format!("{}: {reason}", member.describe())))
    })
}

fn validate_container(container: &ContainerSpec, network: &model::NetworkMode) -> Result<(), String> {
    // The other forms of an image ID are also valid references.
    let image = &container.image;
    if format!("sha256:{image}").parse::<oci::Digest>().is_err() {
        image.parse::<oci::Reference>().map_err(|error| error.to_string())?;
    }

    container.validate_unexpanded(network).map_err(|error| error.to_string())?;
    conflicting_targets(container).map_or(Ok(()), Err)
}

/// Describes a target that is used twice. Swarm is stricter about this than Docker is with containers.
fn conflicting_targets(container: &ContainerSpec) -> Option<String> {
    let mounts = container.mounts.iter().filter(|mount| !matches!(mount.source, MountSource::VolumesOf { .. }));
    duplicate_target("mounts", mounts.map(|mount| &mount.target))
        .or_else(|| duplicate_target("secrets", container.secrets.iter().map(|secret| &secret.file.path)))
        .or_else(|| duplicate_target("configs", container.configs.iter().map(|config| &config.file.path)))
}

fn duplicate_target<'a>(kind: &str, mut targets: impl Iterator<Item = &'a String>) -> Option<String> {
    let mut seen = std::collections::BTreeSet::new();
    let target = targets.find(|target| !seen.insert(model::clean_container_path(target)))?;
    Some(format!("two {kind} have the target {target}: remove one, or change its target"))
}

/// Waits until no service that is being removed holds `name`. Swarm releases a name immediately, so clients reuse it
/// right after a removal.
async fn wait_for_name(api: &ControlApi, name: &str) -> Result<(), Status> {
    let is_released = |state: &State| state.service_named(name).is_none_or(|service| !service.removing);
    wait_until(api, NAME_TIMEOUT, is_released).await;

    if is_released(&api.store.snapshot()) {
        return Ok(());
    }
    Err(Status::already_exists(format!("service {name} is still being removed: retry when its tasks have stopped")))
}

pub async fn create(api: &ControlApi, request: CreateServiceRequest) -> Result<CreateServiceResponse, Status> {
    let spec = parse_spec(request.spec)?;
    let name = spec.name.clone();
    wait_for_name(api, &name).await?;

    let ids = id_source().map_err(|error| to_status(&error))?;
    let commands = with_credentials(Command::CreateService { spec, ids }, &request.registry_credentials)?;
    let applied = api.propose_all(Overrides::of_service(request.allow_public).with(commands)).await?;
    let service = applied.after.service_named(&name);
    let service =
        service.ok_or_else(|| Status::aborted(format!("service {name} was removed right after it was created")))?;
    let warnings = warnings::between(&applied.before, &applied.after);
    Ok(CreateServiceResponse { id: service.id.to_string(), version: applied.after.version, warnings })
}

/// Converts the request to a state machine command.
pub fn update_command(request: UpdateServiceRequest) -> Result<Command, Status> {
    let UpdateServiceRequest { service, spec: wanted, expected_version, rollback, promote, .. } = request;
    let service = parse(&service)?;
    Ok(match rollback {
        true => Command::RollbackService { service, failed: None, expected_version },
        false if promote => Command::PromoteService { service, expected_version },
        false => Command::UpdateService { service, spec: parse_spec(wanted)?, expected_version },
    })
}

pub async fn update(api: &ControlApi, mut request: UpdateServiceRequest) -> Result<UpdateServiceResponse, Status> {
    let credentials = std::mem::take(&mut request.registry_credentials);
    let overrides = Overrides::of_service(request.allow_public);
    let command = update_command(request)?;
    let ignored = ignored_count(&api.store.snapshot(), &command);
    let applied = api.propose_all(overrides.with(with_credentials(command, &credentials)?)).await?;

    let mut warnings = warnings::between(&applied.before, &applied.after);
    warnings.extend(ignored);
    Ok(UpdateServiceResponse { version: applied.after.version, warnings })
}

/// Returns a warning if `command` tries to set the replica count of an autoscaled service.
fn ignored_count(state: &State, command: &Command) -> Option<String> {
    let Command::UpdateService { service, spec, .. } = command else { return None };
    let is_ignored = spec.autoscale.is_some() && state.services.get(service)?.spec.mode != spec.mode;

    let advice = format!("change its min and max, or use `orca service scale {}=REPLICAS`", spec.name);
    is_ignored.then(|| format!("service {} is autoscaled, so the replica count was ignored: {advice}", spec.name))
}

pub async fn remove(api: &ControlApi, request: RemoveServiceRequest) -> Result<RemoveServiceResponse, Status> {
    let RemoveServiceRequest { service, expected_version } = request;
    let applied = api.propose(Command::WithdrawService { service: parse(&service)?, expected_version }).await?;
    Ok(RemoveServiceResponse { version: applied.after.version })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::{TestCluster, config_file, rolling, secret_file, stack};

    #[test]
    fn placement_preferences_are_limited() {
        let mut spec = rolling("web", |_| ());
        spec.container.image = "web".into();
        spec.placement.preferences = vec!["node.labels.rack".parse().unwrap(); PREFERENCES_MAX];
        validate(&spec).unwrap();

        spec.placement.preferences.push("node.labels.zone".parse().unwrap());
        assert!(validate(&spec).unwrap_err().message().contains("17 placement preferences"));
    }

    #[test]
    fn volume_policy_needs_a_mount_also_in_a_project() {
        let mut spec = crate::test_fixture::service("db");
        spec.volume_policies.entry("data".into()).or_default().backup = Some(model::BackupPolicy::new("offsite"));
        assert!(validate(&spec).unwrap_err().message().contains("mounts no named volume"));
    }

    #[test]
    fn image_must_be_a_reference_or_an_id() {
        let check = |image: &str| {
            let mut spec = rolling("web", |_| ());
            spec.container.image = image.into();
            validate(&spec)
        };

        for image in ["", "busybox:", "a b", "UP"] {
            assert!(check(image).unwrap_err().message().contains("invalid reference format"), "{image}");
        }

        let id = "a".repeat(64);
        for image in ["busybox", "0123456789ab", &id, &format!("sha256:{id}"), &format!("web:1@sha256:{id}")] {
            check(image).unwrap();
        }
    }

    #[test]
    fn settings_that_no_node_could_apply_are_rejected() {
        let rejects = |expected: &str, change: fn(&mut ContainerSpec)| {
            let mut spec = rolling("web", |_| ());
            change(&mut spec.container);
            let error = parse_spec(Some(spec.into())).unwrap_err();
            assert!(error.message().contains(expected), "{error}");
        };

        rejects("6 MiB", |it| it.resources.limits.memory = Some(512));
        rejects("0.01 CPUs", |it| it.resources.limits.nano_cpus = Some(999_999));
        rejects("1ms", |it| it.healthcheck.get_or_insert_default().timeout = Some(std::time::Duration::from_micros(9)));
        rejects("two secrets", |it| it.secrets = vec![secret_file("a"), secret_file("b")]);
        rejects("two configs", |it| it.configs = vec![config_file("a"), config_file("b")]);

        rejects("two mounts", |it| {
            let source = MountSource::Volume { name: None, no_copy: false, subpath: None, spec: Default::default() };
            it.mounts = vec![model::Mount { target: "/data".into(), read_only: false, source }; 2];
        });
    }

    #[test]
    fn update_rejects_a_new_name_or_mode_and_a_stale_version() {
        let mut world = TestCluster::new(1);
        let web = rolling("web", |_| ());
        world.up(stack([web.clone()])).unwrap();
        let service = world.service("web").id;
        let version = world.service("web").meta.version;
        let update =
            |spec, expected_version| Command::UpdateService { service, spec: Box::new(spec), expected_version };

        for (command, expected) in [
            (update(ServiceSpec { name: "other".into(), ..web.clone() }, version), "name and stack cannot"),
            (update(ServiceSpec { mode: model::ServiceMode::Global, ..web.clone() }, version), "mode cannot"),
            (update(web, version - 1), "modified concurrently"),
            (Command::RollbackService { service, failed: None, expected_version: version }, "previous spec"),
        ] {
            let error = world.try_apply([command]).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
