//! Actions on a swarm service, or on a service of a Compose project.

use api::client::Connection;
use api::control::{ListReleasesRequest, ListServicesRequest, RunJobRequest};
use client::projects::ProjectState;
use client::services::{promote_request, rollback_request, update_request};
use compose::ServiceGraph;
use explain::changes;
use model::{Maintenance, OverlapPolicy, Release, RunState, Service, ServiceSpec};
use serde::Serialize;

use super::operation::Operation;
use super::proposal::{Proposal, revision};
use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};

/// The most replicas that one action adds. The leader simulates each number that the user types.
const MAX_ADDED_REPLICAS: u32 = 1000;

/// The actions that apply to a service in its current state.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Offered {
    stack: Option<String>,
    replicas: Option<u32>,
    #[cfg_attr(test, ts(type = "Array<Extract<Action, { service: string }>['action']>"))]
    actions: Vec<&'static str>,
}

/// Returns the actions for the service `name`, whatever the user's role.
pub fn offered(snapshot: &Snapshot, name: &str) -> Result<Offered> {
    let service = snapshot.require()?.find_service(name).ok_or_else(|| not_found(name))?;
    Ok(Offered { stack: stack_of(service), replicas: service.spec.mode.slots(), actions: applicable(service) })
}

pub fn applicable(service: &Service) -> Vec<&'static str> {
    let spec = &service.spec;
    let has_tasks = spec.mode.slots() != Some(0);
    let has_canary = service.is_in_canary();
    let phase = service.canary().map(|canary| canary.phase);
    let actions = [
        ("promote", has_canary && phase.is_some_and(|phase| phase.is_observed())),
        ("abort", has_canary),
        ("run", spec.mode.is_job() && has_tasks),
        ("scale", !spec.mode.is_global()),
        ("restart", !spec.mode.is_job() && has_tasks && !has_canary),
        ("rollback", service.previous_spec().is_some() && !has_canary),
        ("startMaintenance", service.is_routed() && service.maintenance.is_none()),
        ("endMaintenance", service.maintenance.is_some()),
    ];

    let is_managed = service.removing || spec.step_of.is_some() || spec.is_derived();
    actions.into_iter().filter(|(_, applies)| *applies && !is_managed).map(|(name, _)| name).collect()
}

fn stack_of(service: &Service) -> Option<String> {
    service.spec.stack.as_ref().map(|member| member.stack.clone())
}

fn not_found(name: &str) -> ApiError {
    ApiError::not_found(format!("no such service: {name}"))
}

/// Reads the services of a stack, or all services, from the managers. The snapshot may lag behind them.
pub async fn list(mut client: Connection, stack: Option<String>) -> Result<Vec<Service>> {
    let mut services = client.control.services(ListServicesRequest { stack, ..Default::default() }).await?;
    services.retain(|service| !service.removing);
    services.sort_by_key(|service| service.id);
    Ok(services)
}

pub async fn fetch(app: &App, name: &str) -> Result<Service> {
    let stack = app.cluster.snapshot().find_service(name).and_then(stack_of);
    let services = list(app.client_for_service(name), stack).await?;
    services.into_iter().find(|service| service.spec.name == name).ok_or_else(|| not_found(name))
}

/// Reads the releases of the service's stack, oldest first.
pub async fn releases(app: &App, service: &Service) -> Result<Vec<Release>> {
    let Some(stack) = service.spec.owning_stack() else { return Ok(Vec::new()) };
    let request = ListReleasesRequest { stack: stack.to_owned() };
    let summaries = app.client().control.list_releases(request).await?.into_inner().releases;

    futures::future::try_join_all(summaries.iter().map(|summary| app.release(stack, summary.number))).await
}

/// Returns a revision that changes with the service's specs, but not with the progress of a rollout.
pub fn revision_of(service: &Service) -> String {
    revision((
        service.id,
        service.spec.at_max_scale(),
        service.spec_version,
        service.previous_spec(),
        service.is_in_canary(),
    ))
}

fn propose(service: &Service, operation: Operation, command: &[&str]) -> Proposal {
    Proposal::new(format!("Service {}", service.spec.name), revision_of(service), operation, command)
}

fn replace_spec(service: &Service, spec: ServiceSpec) -> Operation {
    Operation::UpdateService(Box::new(update_request(service, spec)))
}

pub fn scale(service: &Service, replicas: u32) -> Result<Proposal> {
    let ServiceSpec { name, mode, stack, .. } = &service.spec;
    let Some((current, mode)) = mode.slots().zip(mode.scaled(replicas)) else {
        return Err(ApiError::conflict(format!("cannot scale {name}: a global service has one task on each node")));
    };

    let is_project = service.spec.belongs_to_node();
    let target = if is_project { service.spec.key() } else { name.as_str() };
    let argument = format!("{target}={replicas}");
    let command = match stack {
        Some(member) if is_project => vec!["compose", "-p", &member.stack, "scale", &argument],
        _ => vec!["service", "scale", &argument],
    };

    if replicas.saturating_sub(current) > MAX_ADDED_REPLICAS {
        return Err(ApiError::bad_request(format!(
            "the dashboard adds at most {MAX_ADDED_REPLICAS} replicas at a time: use `{}`",
            ["orca", &command.join(" ")].join(" ")
        )));
    }

    let spec = service.spec.manually_scaled(mode);
    Ok(propose(service, replace_spec(service, spec.clone()), &command)
        .compare(&service.spec, &spec)
        .note_if(service.spec.autoscale.is_some(), "This turns autoscaling off until the service is deployed again.")
        .note_if(
            service.is_scheduled() && replicas == 0,
            "The schedule starts no run until you scale the job up again.",
        )
        .note_if(is_project, "The next `orca up` restores the number in the Compose file.")
        .note_if(
            !is_project && stack.is_some(),
            "If the stack file sets the replicas, the next deployment restores that number.",
        )
        .note_if(
            service.create_only && replicas > current,
            "New containers are only created. `orca compose start` starts them.",
        ))
}

pub async fn restart(app: &App, service: &Service) -> Result<Proposal> {
    let Some(project) = stack_of(service).filter(|_| !service.spec.is_swarm()) else {
        return force_update(service, &releases(app, service).await?);
    };
    let state = ProjectState::current(&app.client().for_projects(), &project).await?;
    let key = service.spec.key();
    let graph = ServiceGraph::deployed(&state).restart_edges().with_dependents(&[key.to_owned()]);
    let restarted: Vec<_> = graph.keys(&[]).iter().filter_map(|key| state.service(key)).map(revision_of).collect();
    let operation = Operation::RestartContainers { project: project.clone(), state, graph };
    let proposal = propose(service, operation, &["compose", "-p", &project, "restart", key])
        .note("The containers stop and start again. They keep their files.")
        .note_if(restarted.len() > 1, "Services that depend on this one with `restart: true` restart afterwards.");
    Ok(Proposal { revision: revision(restarted), ..proposal })
}

fn force_update(service: &Service, releases: &[Release]) -> Result<Proposal> {
    let forecast = changes::restart(service, releases).map_err(ApiError::conflict)?;
    let spec = ServiceSpec { force_update: service.spec.force_update.wrapping_add(1), ..service.spec.clone() };
    let pace = match spec.update_config().unwrap_or_default().parallelism {
        0 => "all in one batch".to_owned(),
        count => format!("{count} at a time"),
    };

    Ok(propose(service, replace_spec(service, spec), &["service", "update", "--force", &service.spec.name])
        .with_forecast(forecast)
        .note(format!("New containers replace the current ones, {pace}. Files outside volumes are lost."))
        .note_if(
            service.spec.canary().is_some(),
            "A canary starts first. The replicas are replaced after its promotion.",
        ))
}

pub fn rollback(service: &Service, releases: &[Release]) -> Result<Proposal> {
    let name = &service.spec.name;
    let forecast = changes::rollback(service, releases).map_err(ApiError::conflict)?;
    let operation = Operation::UpdateService(Box::new(rollback_request(service)));
    let summary = if service.is_in_canary() {
        "The canary stops, and all requests go to the stable version."
    } else if service.has_new_target() {
        "The service abandons its unfinished target, and returns to its stable revision."
    } else {
        "The service returns to the spec that it had before its last change."
    };

    Ok(propose(service, operation, &["service", "rollback", name])
        .with_forecast(forecast)
        .compare(&service.spec, service.previous_spec().unwrap_or(&service.spec))
        .note(summary)
        .note_if(
            !service.started_on.is_empty(),
            "The target has started on the service's storage, and may have changed the data. That is not rolled back.",
        ))
}

pub fn abort(service: &Service, releases: &[Release]) -> Result<Proposal> {
    // Without a canary, the same request would replace every replica.
    stable_spec(service).and_then(|_| rollback(service, releases))
}

pub fn promote(service: &Service) -> Result<Proposal> {
    let operation = Operation::UpdateService(Box::new(promote_request(service)));
    Ok(propose(service, operation, &["service", "promote", &service.spec.name])
        .compare(stable_spec(service)?, &service.spec)
        .note("A rolling update brings all replicas to the version of the canary."))
}

fn stable_spec(service: &Service) -> Result<&ServiceSpec> {
    let missing =
        || format!("service {} has no canary; it may just have been promoted or rolled back", service.spec.name);
    service.is_in_canary().then(|| service.stable_spec()).ok_or_else(|| ApiError::conflict(missing()))
}

pub fn start_maintenance(service: &Service) -> Proposal {
    set_maintenance(service, Some(Maintenance::default()))
        .note("All routes of the service answer every client with 503 and the maintenance page, until you end it.")
        .note("The tasks keep running, and published ports stay open.")
}

pub fn end_maintenance(service: &Service) -> Proposal {
    set_maintenance(service, None).note("The routes of the service send requests to its tasks again.")
}

fn set_maintenance(service: &Service, maintenance: Option<Maintenance>) -> Proposal {
    let switch = if maintenance.is_some() { "on" } else { "off" };
    let operation = Operation::SetMaintenance(service.id, maintenance);
    let proposal = propose(service, operation, &["route", "maintenance", switch, &service.spec.name]);

    // A confirmation must not replace the addresses that someone has allowed since the preview.
    Proposal { revision: revision((&proposal.revision, &service.maintenance)), ..proposal }
}

pub fn run(service: &Service) -> Proposal {
    let running = service.runs.in_state(RunState::Running).map(|run| run.number);
    let summary = match running.zip(service.spec.schedule.as_ref().map(|schedule| schedule.overlap)) {
        Some((number, OverlapPolicy::Replace)) => format!("Run {number} is stopped, and a new run starts."),
        Some((number, OverlapPolicy::Queue)) => format!("A new run starts when run {number} has ended."),
        _ => "A new run starts now.".to_owned(),
    };
    let operation = Operation::RunJob(RunJobRequest { service: service.id.to_string() });
    let proposal = propose(service, operation, &["service", "run", &service.spec.name])
        .note(summary)
        .note_if(service.is_scheduled(), "The schedule does not change.");
    Proposal { revision: revision((&proposal.revision, service.runs.last_number)), ..proposal }
}
