//! Turns the stack that a pull request declares into a preview. The file is untrusted: the settings, and the jobs that
//! scrub the data, come from the parent's release. The rules for deployers then check the result.

use std::collections::{BTreeMap, BTreeSet};

use model::confinement::SHARED_WITH_LABEL;
use model::preview::{self, PreviewData, PreviewPhase, PreviewSettings};
use model::{
    AttachmentSpec, Autoscale, ContainerSpec, MountSource, NetworkMode, NetworkSpec, Placement, Release, RouteSpec,
    RouteTls, STACK_LABEL, ServiceKind, ServiceMode, ServiceSpec, Stack, StackMember, UpdateConfig, VolumeSpec,
    setting_label,
};

use crate::state::{ApplyError, Command, State};

pub(crate) fn refusal(stack: &str, reason: impl Into<String>) -> ApplyError {
    ApplyError::Invalid { kind: "preview", name: stack.to_owned(), reason: reason.into() }
}

/// Returns the preview to which `command` would add an object, or in which it would change a spec.
pub(crate) fn target<'a>(state: &'a State, command: &'a Command) -> Option<&'a str> {
    let is_preview = |stack: &&str| preview::parent_of(stack).is_some();
    match command {
        Command::ApplyStack(apply) => Some(apply.stack.name.as_str()),
        Command::CreateService { spec, .. } => spec.owning_stack(),
        Command::UpdateService { service, spec, .. } => {
            let current = state.services.get(service).and_then(|it| it.spec.owning_stack());
            current.filter(is_preview).or(spec.owning_stack())
        }
        Command::CreateNetwork { spec, .. } => spec.owning_stack(),
        Command::CreateSecret { spec, .. } => spec.owning_stack(),
        Command::CreateConfig { spec, .. } => spec.owning_stack(),
        _ => None,
    }
    .filter(is_preview)
}

/// Adapts the deployment of the preview `stack`. Of other commands, it admits only a restart and a one-off task.
pub(crate) fn admit(state: &State, stack: &str, command: &mut Command) -> Result<(), ApplyError> {
    let is_admitted = match command {
        Command::ApplyStack(apply) if apply.deferred.is_empty() => {
            apply.remove_orphans = true;
            apply.orphans.clear();
            return adapt(state, &mut apply.stack);
        }
        Command::UpdateService { service, spec, .. } => state.services.get(&*service).is_some_and(|old| {
            old.spec.has_same_settings(&ServiceSpec { force_update: old.spec.force_update, ..(**spec).clone() })
        }),
        Command::CreateService { spec, .. } if spec.is_derived() => {
            let preview = state.previews.get(stack).ok_or_else(|| refusal(stack, "it has ended"))?;
            spec.containers_mut().for_each(|container| mark(container, stack));
            let own = state.networks.values().map(|it| &it.spec).filter(|it| it.stack.as_deref() == Some(stack));
            return check_networks(stack, &preview.settings, spec, &Vec::from_iter(own));
        }
        _ => false,
    };

    let (parent, name) = preview::split(stack).unwrap_or_default();
    let advice = format!("only `orca stack deploy --preview {name} -c FILE {parent}` changes it");
    if is_admitted { Ok(()) } else { Err(refusal(stack, advice)) }
}

fn adapt(state: &State, stack: &mut Stack) -> Result<(), ApplyError> {
    let name = stack.name.clone();
    let (parent, own_name) = preview::split(&name).unwrap_or_default();
    preview::stack_name(parent, own_name).map_err(|reason| refusal(&name, reason))?;

    let release = state.serving_release(parent).filter(|_| state.is_installed(parent));
    let Some((release, settings)) = release.and_then(|it| Some((it, it.previews.as_ref()?))) else {
        return Err(refusal(&name, preview::missing_settings(parent)));
    };

    // Data that was copied keeps the rules that came with it.
    let existing = state.previews.get(&name);
    let settings = existing.filter(|it| it.settings.data != settings.data).map_or(settings, |it| &it.settings).clone();

    drop_schedules(stack);
    let awaited = stack.services.iter().filter(|spec| spec.is_awaited(stack.services.iter()));
    let awaited = BTreeSet::from_iter(awaited.map(|spec| spec.name.clone()));
    for spec in &mut stack.services {
        let sleeps = spec.is_swarm() && !spec.mode.is_job() && !awaited.contains(&spec.name);
        reduce(spec, sleeps.then_some(&settings));
    }
    move_hosts(stack, &settings)?;

    if existing.is_none_or(|it| it.phase != PreviewPhase::Ready) {
        for (key, script) in &settings.scrub {
            stack.services.insert(0, scrub_job(&name, release, key, script)?);
        }
    }

    own_volumes(stack);
    own_networks(stack, &settings);
    let networks = Vec::from_iter(&stack.networks);
    stack.services.iter().try_for_each(|spec| check_networks(&name, &settings, spec, &networks))?;
    stack.services.iter_mut().flat_map(ServiceSpec::containers_mut).for_each(|container| mark(container, &name));
    stack.previews = Some(settings);
    Ok(())
}

fn mark(container: &mut ContainerSpec, stack: &str) {
    container.labels.insert(preview::LABEL.into(), stack.into());
}

/// Removes the scheduled jobs. Without its schedule, such a job would run with each deployment.
fn drop_schedules(stack: &mut Stack) {
    let scheduled = stack.services.iter().filter(|spec| spec.schedule.is_some());
    let scheduled = BTreeSet::from_iter(scheduled.map(|spec| spec.key().to_owned()));
    stack.services.retain(|spec| !scheduled.contains(spec.owner()));
    for spec in &mut stack.services {
        spec.depends_on.retain(|key, _| !scheduled.contains(key));
    }
}

/// Removes what only production needs. With `sleep`, the service gets one replica, which stops with the preview.
fn reduce(spec: &mut ServiceSpec, sleep: Option<&PreviewSettings>) {
    spec.labels.retain(|key, _| !setting_label::is_setting(key) && key != model::PUBLIC_PORTS_LABEL);
    spec.ports.clear();
    spec.volume_policies.clear();
    spec.min_available = None;
    spec.update_config_mut().into_iter().for_each(|config| config.canary = None);

    // A redirect leads to production.
    spec.routes.retain(|route| route.redirect.is_none());

    // The parent has the container name, but other services may call this one by it.
    if let (Some(name), NetworkMode::Networks(attachments)) = (spec.container_name.take(), &mut spec.network) {
        attachments.iter_mut().filter(|on| !on.aliases.contains(&name)).for_each(|on| on.aliases.push(name.clone()));
    }

    spec.autoscale = None;
    if let Some(settings) = sleep.filter(|_| spec.mode.slots() != Some(0)) {
        spec.mode = ServiceMode::default();
        spec.autoscale = Some(Autoscale { min: 0, max: 1, idle: settings.idle, ..Autoscale::default() });
    }
}

/// Gives the shortest host the preview's main host, and each other one its first label as a prefix to that.
fn move_hosts(stack: &mut Stack, settings: &PreviewSettings) -> Result<(), ApplyError> {
    let main = preview::main_host(&stack.name, &settings.domain);
    let mut routes = Vec::from_iter(stack.services.iter_mut().flat_map(|spec| &mut spec.routes));
    if settings.data == PreviewData::Copy
        && let Some(open) = routes.iter().find(|route| !route.is_protected())
    {
        let reason = format!(
            "it has real data, so its route {} needs basic_auth, allow or forward_auth; add that with a second -c FILE",
            open.name()
        );
        return Err(refusal(&stack.name, reason));
    }

    let rank =
        |route: &RouteSpec| (route.host != main, route.host.starts_with('*'), route.host.len(), route.host.clone());
    let Some((.., first)) = routes.iter().map(|route| rank(route)).min() else {
        return Err(refusal(&stack.name, "it has no route, so no request could wake it: add x-orca-routes"));
    };

    for route in routes.iter_mut().filter(|route| !preview::is_own_host(&route.host, &main)) {
        let label = route.host.split('.').next().unwrap_or_default().replace('*', "any");
        route.host = if route.host == first { main.clone() } else { format!("{label}--{main}") };
        if route.tls.names_certificate() {
            route.tls = RouteTls::Auto;
        }
        if let Err(error) = route.validate() {
            return Err(refusal(&stack.name, format!("{error}; choose a shorter name")));
        }
    }
    Ok(())
}

/// Returns the job that runs `script` with the image and the volumes of the parent's service `key`, without a network.
fn scrub_job(stack: &str, parent: &Release, key: &str, script: &str) -> Result<ServiceSpec, ApplyError> {
    let origin = parent.services.iter().find(|spec| spec.key() == key);
    let origin =
        origin.ok_or_else(|| refusal(stack, format!("stack {} has no service {key} to scrub", parent.stack)))?;
    let labels = BTreeMap::from([(STACK_LABEL.to_owned(), stack.to_owned())]);

    let mut mounts = origin.container.mounts.clone();
    mounts.retain_mut(|mount| {
        let MountSource::Volume { name: Some(_), spec, .. } = &mut mount.source else { return false };
        *spec = VolumeSpec::default();
        mount.read_only = false;
        true
    });

    let key = preview::scrub_key(key);
    Ok(ServiceSpec {
        name: format!("{stack}_{key}"),
        stack: Some(StackMember { stack: stack.to_owned(), key }),
        labels: labels.clone(),
        mode: model::one_off::MODE,
        kind: ServiceKind::Swarm(UpdateConfig::default()),
        network: NetworkMode::None,
        placement: Placement {
            constraints: origin.placement.constraints.clone(),
            platforms: origin.placement.platforms.clone(),
            ..Placement::default()
        },
        container: ContainerSpec {
            image: origin.container.image.clone(),
            entrypoint: Some(vec!["sh".into(), "-ec".into()]),
            command: Some(vec![script.to_owned()]),
            env: origin.container.env.clone(),
            user: origin.container.user.clone(),
            working_dir: origin.container.working_dir.clone(),
            resources: origin.container.resources.clone(),
            labels,
            mounts,
            ..ContainerSpec::default()
        },
        ..ServiceSpec::default()
    })
}

/// Gives the preview its own volumes, also in place of external ones and those with a fixed name.
fn own_volumes(stack: &mut Stack) {
    for mount in stack.services.iter_mut().flat_map(ServiceSpec::containers_mut).flat_map(|it| &mut it.mounts) {
        if let MountSource::Volume { name: Some(name), spec, .. } = &mut mount.source {
            *name = preview::object_name(&stack.name, name);
            spec.external = false;
            spec.labels.insert(STACK_LABEL.into(), stack.name.clone());
        }
    }
}

/// Gives the preview its own networks in place of those with a fixed name, and closes them if it is isolated.
fn own_networks(stack: &mut Stack, settings: &PreviewSettings) {
    let mut renamed = BTreeMap::new();
    for network in &mut stack.networks {
        let name = preview::object_name(&stack.name, &network.name);
        renamed.insert(std::mem::replace(&mut network.name, name.clone()), name);
        network.internal |= settings.is_isolated();
        network.labels.remove(SHARED_WITH_LABEL);
    }

    for spec in &mut stack.services {
        let NetworkMode::Networks(attachments) = &mut spec.network else { continue };
        for on in attachments.iter_mut().filter(|on| !on.local) {
            on.network = renamed.get(&on.network).unwrap_or(&on.network).clone();
        }
    }
}

/// Checks that a service with copied data is only on the preview's `own` networks. On any other, it could reach the
/// parent's services with the credentials that it finds in the data.
fn check_networks(
    stack: &str,
    settings: &PreviewSettings,
    spec: &ServiceSpec,
    own: &[&NetworkSpec],
) -> Result<(), ApplyError> {
    let is_own = |on: &&AttachmentSpec| {
        !on.local && own.iter().any(|it| it.name == on.network && (it.internal || !settings.is_isolated()))
    };
    let foreign = match &spec.network {
        NetworkMode::Networks(attachments) if attachments.is_empty() => Some(crate::state::BRIDGE),
        mode => mode.attachments().iter().find(|on| !is_own(on)).map(|on| on.network.as_str()),
    };

    let Some(network) = foreign.filter(|_| settings.data == PreviewData::Copy) else { return Ok(()) };
    let key = spec.key();
    Err(refusal(
        stack,
        format!("it has real data, so {key} cannot join the network {network}; remove it with a second -c FILE"),
    ))
}
