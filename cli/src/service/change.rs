//! `orca service create|update|scale|rollback|rm`.

use api::control::{CreateServiceRequest, RemoveServiceRequest, UpdateServiceRequest};
use model::{Service, ServiceId, ServiceMode, ServiceSpec};

use super::args::CreateArgs;
use super::progress::Operation;
use super::update_spec::UpdateArgs;
use super::wait::{WaitError, WaitFlags, change_failed};
use super::{combine_errors, fetch, find, list_all, progress};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;
use crate::registry::{pin_image, pull_private};
use crate::reporter;

/// Arguments of `orca service rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Service names or IDs
    #[arg(required = true)]
    services: Vec<String>,
}

/// Arguments of `orca service rollback`.
#[derive(Debug, clap::Args)]
pub struct RollbackArgs {
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Service name or ID
    service: String,
}

/// Arguments of `orca service scale`.
#[derive(Debug, clap::Args)]
pub struct ScaleArgs {
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Services and their desired numbers of replicas
    #[arg(required = true, value_name = "SERVICE=REPLICAS")]
    scales: Vec<String>,
}

/// Maximum number of retries when an update conflicts with a concurrent one.
const MAX_RETRIES: u32 = 5;

/// Creates a service and waits for it to converge.
pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let wait = args.common.wait.clone();
    let mut client = Client::connect_or_start(host).await?;
    let name = match &args.name {
        Some(name) => name.clone(),
        None => generate_name(
            &list_all(&mut client, None).await?,
            args.image_and_command.first().map_or("", String::as_str),
        ),
    };
    let (resolves, with_registry_auth) = (!args.common.no_resolve_image, args.common.with_registry_auth);
    let mut spec = args.spec(name)?;
    if resolves {
        pin_image(&mut client, &mut spec).await?;
    }
    if with_registry_auth {
        pull_private(&mut client, [spec.container.image.clone()].into(), !wait.shows_progress()).await?;
    }
    let spec: api::types::ServiceSpec = spec.into();
    compose::version_skew::warn_for_services(&reporter::session(&client), std::slice::from_ref(&spec)).await?;
    let reply = client.control.create_service(CreateServiceRequest { spec: Some(spec) }).await;
    let reply = reply.map_err(change_failed)?.into_inner();
    format::write(&format!("{}\n", reply.id))?;
    progress::wait(&mut client, parse_service_id(&reply.id)?, reply.version, Operation::Update, &wait).await
}

fn parse_service_id(id: &str) -> Result<ServiceId> {
    id.parse().map_err(|_| Error::NotConverged(format!("the daemon returned an invalid service ID {id:?}")))
}

/// Derives a service name from the image name, and appends a number if that name is already in use.
fn generate_name(services: &[Service], image: &str) -> String {
    let image = image.split('@').next().unwrap_or_default();
    let last = image.rsplit('/').next().unwrap_or_default();
    let base: String =
        last.split(':').next().unwrap_or_default().chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').collect();
    let base = if base.is_empty() { "service".to_owned() } else { base };
    let taken = |name: &str| services.iter().any(|service| service.spec.name == name);
    let mut names = (1..).map(|number| if number == 1 { base.clone() } else { format!("{base}-{number}") });
    names.find(|name| !taken(name)).unwrap_or(base)
}

/// Applies `edit` to the spec of a service, and retries on a version conflict. Returns the service as it was before the
/// change, and the state version that includes the change.
async fn update_with_retry(
    client: &mut Client,
    name: &str,
    edit: impl Fn(&Service) -> Result<ServiceSpec>,
) -> Result<(Service, u64)> {
    let mut retries = 0;
    loop {
        let service = fetch(client, name).await?;
        let spec = Some(edit(&service)?.into());
        let (id, expected_version) = (service.id.to_string(), service.meta.version);
        match client
            .control
            .update_service(UpdateServiceRequest { service: id, spec, expected_version, rollback: false })
            .await
        {
            Ok(reply) => return Ok((service, reply.into_inner().version)),
            Err(status) if status.code() == tonic::Code::Aborted && retries < MAX_RETRIES => retries += 1,
            Err(status) => return Err(change_failed(status)),
        }
    }
}

/// Updates a service and waits for it to converge.
pub async fn update(host: &DaemonTarget, args: UpdateArgs) -> Result<()> {
    args.validate()?;
    let mut client = Client::connect(host).await?;
    let wait = args.common.wait.clone();
    if args.rollback_to_previous {
        return rollback_service(&mut client, &args.service, &wait).await;
    }
    let mut image = ServiceSpec::default();
    if let Some(wanted) = &args.image {
        image.container.image.clone_from(wanted);
        if !args.common.no_resolve_image {
            pin_image(&mut client, &mut image).await?;
        }
    }
    if args.common.with_registry_auth {
        let reference = match &args.image {
            Some(_) => image.container.image.clone(),
            None => fetch(&mut client, &args.service).await?.spec.container.image,
        };
        pull_private(&mut client, [reference].into(), !wait.shows_progress()).await?;
    }
    let edit = |service: &Service| {
        let mut spec = args.edit(service)?;
        if args.image.is_some() {
            spec.container.image.clone_from(&image.container.image);
            spec.placement.platforms.clone_from(&image.placement.platforms);
        }
        Ok(spec)
    };
    let (service, since) = update_with_retry(&mut client, &args.service, edit).await?;
    format::write(&format!("{}\n", args.service))?;
    let operation = if args.common.replicas.is_some() { Operation::Scale } else { Operation::Update };
    progress::wait(&mut client, service.id, since, operation, &wait).await
}

/// Rolls a service back to its previous spec and waits for it to converge.
pub async fn rollback(host: &DaemonTarget, args: RollbackArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    rollback_service(&mut client, &args.service, &args.wait).await
}

async fn rollback_service(client: &mut Client, name: &str, wait: &WaitFlags) -> Result<()> {
    let mut retries = 0;
    let mut service = fetch(client, name).await?;
    let since = loop {
        let (id, expected_version) = (service.id.to_string(), service.meta.version);
        let request = UpdateServiceRequest { service: id, spec: None, expected_version, rollback: true };
        let status = match client.control.update_service(request).await {
            Ok(reply) => break reply.into_inner().version,
            Err(status) if status.code() == tonic::Code::Aborted && retries < MAX_RETRIES => status,
            Err(status) => return Err(change_failed(status)),
        };
        let now = fetch(client, name).await?;
        // Do not retry if the spec has changed. If another client has just rolled back, a second rollback would undo
        // that.
        if now.spec != service.spec {
            return Err(status.into());
        }
        (retries, service) = (retries + 1, now);
    };
    format::write(&format!("{name}\n"))?;
    progress::wait(client, service.id, since, Operation::Rollback, wait).await
}

/// Sets the number of replicas of each service and waits for them to converge.
pub async fn scale(host: &DaemonTarget, args: ScaleArgs) -> Result<()> {
    let mut scales = Vec::new();
    for scale in &args.scales {
        let parsed = scale.split_once('=').and_then(|(name, count)| Some((name, count.parse::<u32>().ok()?)));
        let invalid = || Error::Flag {
            flag: "SERVICE=REPLICAS",
            value: scale.clone(),
            reason: "expected a service and a number, such as web=3".into(),
        };
        scales.push(parsed.filter(|(name, _)| !name.is_empty()).ok_or_else(invalid)?);
    }
    let mut client = Client::connect(host).await?;
    let (mut failed, mut changed, mut version) = (Vec::new(), Vec::new(), 0);
    for (name, count) in scales {
        let scaled = update_with_retry(&mut client, name, |service| {
            let mode = match service.spec.mode {
                ServiceMode::Replicated { .. } => ServiceMode::Replicated { replicas: count },
                ServiceMode::ReplicatedJob { max_concurrent, .. } => {
                    ServiceMode::ReplicatedJob { max_concurrent, total_completions: count }
                }
                mode => {
                    let mode_name = mode.as_str();
                    let reason =
                        format!("scale can only be used with replicated or replicated-job mode, not {mode_name}");
                    return Err(Error::NotConverged(format!("{name}: {reason}")));
                }
            };
            Ok(ServiceSpec { mode, ..service.spec.clone() })
        });
        match scaled.await {
            Ok((service, since)) => {
                format::write(&format!("{name} scaled to {count}\n"))?;
                changed.push(service.id);
                version = version.max(since);
            }
            Err(Error::WaitFailed { reason, code, outcome }) => {
                failed.push(reason);
                return Err(Error::WaitFailed { reason: failed.join("\n"), code, outcome });
            }
            Err(error) => failed.push(error.to_string()),
        }
    }
    let waited = progress::wait_for_services(&mut client, &changed, version, Operation::Scale, &args.wait).await;
    if changed.is_empty() { combine_errors(failed) } else { partial_result(failed, waited) }
}

/// Returns the result of a command that changed some services but may have failed to change others. Such a failure gets
/// the exit code of a failed operation, because the code for a rejected request implies that nothing changed.
fn partial_result(mut failed: Vec<String>, waited: Result<()>) -> Result<()> {
    if failed.is_empty() {
        return waited;
    }
    failed.extend(waited.err().map(|error| error.to_string()));
    Err(WaitError::Failed(failed.join("\n")).into_error("", None))
}

/// Removes services.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let services = list_all(&mut client, None).await?;
    let mut failed = Vec::new();
    for name in &args.services {
        let removed = match find(&services, name) {
            Ok(service) => remove_one(&mut client, service).await,
            Err(error) => Err(error),
        };
        match removed {
            Ok(()) => format::write(&format!("{name}\n"))?,
            Err(error) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}

async fn remove_one(client: &mut Client, service: &Service) -> Result<()> {
    let mut expected_version = service.meta.version;
    let mut retries = 0;
    loop {
        let request = RemoveServiceRequest { service: service.id.to_string(), expected_version };
        match client.control.remove_service(request).await {
            Ok(_) => return Ok(()),
            Err(status) if status.code() == tonic::Code::Aborted && retries < MAX_RETRIES => {
                retries += 1;
                expected_version = fetch(client, &service.id.to_string()).await?.meta.version;
            }
            Err(status) => return Err(status.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_failure_does_not_exit_as_rejected() {
        let slow = || Err(WaitError::TimedOut(std::time::Duration::ZERO).into_error("orca service ps web", None));
        let code = |failed: &[&str], waited| {
            let failed = failed.iter().map(|&message| message.to_owned()).collect();
            partial_result(failed, waited).err().map(|error| (error.exit_code(125), error.to_string().lines().count()))
        };
        assert_eq!((code(&[], Ok(())), code(&[], slow())), (None, Some((124, 1))));
        assert_eq!((code(&["no db"], Ok(())), code(&["no db"], slow())), (Some((122, 1)), Some((122, 2))));
    }
}
