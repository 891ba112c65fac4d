//! The service settings that a deployer may use, and the objects that its services may refer to.

use model::confinement::CONFINED_LABEL;
use model::{MountSource, STACK_LABEL, ServiceKind, ServiceSpec, VolumeSpec};

use super::container::check_group;
use super::ownership::{Object, check_labels, check_name};
use super::{Forbidden, Refusal, Verdict, forbid, limits, network, template};
use crate::state::{BRIDGE, State, backup_authorship};

/// Checks the settings of a service of `stack` that do not depend on other objects.
pub fn check_settings(spec: &ServiceSpec, stack: &str) -> Verdict {
    #[rustfmt::skip]
    let ServiceSpec {
        // Only the stack resolves these names.
        endpoints: _,
        // The managers derive these from the routes.
        backend_cas: _,
        // These are checked against the state.
        name: _, stack: _, ports: _, routes: _, container_name: _, endpoint_mode: _, volume_policies: _,
        // These affect only the stack's own tasks. Only Compose projects use the container prefix.
        mode: _, balancing: _, depends_on: _, step_of: _, rollback: _, force_update: _, singleton: _,
        min_available: _, autoscale: _, ordered: _,
        container_prefix: _, schedule: _, verbatim: _,
        labels, container, group, network, placement, kind,
    } = spec;

    check_group(container, group, stack)?;
    network::check_mode(network)?;
    template::check(spec)?;
    limits::check(spec)?;

    // Browsers that trust the local CA would accept its certificate for any public site.
    let is_forged =
        |route: &model::RouteSpec| route.tls == model::RouteTls::Local && !model::is_local_name(&route.host);
    forbid([(spec.routes.iter().any(is_forged), model::ROUTES_ATTRIBUTE, "`tls: local` for a public host name")])?;
    check_labels(labels, stack)?;
    // An admin's next update would apply such a label, and no grant would be checked.
    spec.check_labels_applied().map_err(|error| Forbidden::entry("deploy.labels", "the unapplied label", error.key))?;

    forbid([(
        *kind == ServiceKind::Project || placement.node.is_some(),
        "",
        "a Compose project (`orca up`) in place of a stack",
    )])
}

/// Checks the secrets, configs, networks, volumes and ports of `spec`, a service of `stack` in the state `after`.
pub fn check_references(before: &State, after: &State, spec: &ServiceSpec, stack: &str) -> Result<(), Refusal> {
    check_objects(after, spec, stack)?;
    named_volumes(spec).try_for_each(|(name, _)| check_volume(before, name, stack))?;
    check_unconfined(before, spec)?;
    spec.container_name.iter().try_for_each(|name| check_name(before, "container", name, stack))?;
    network::check_ports(before, &spec.ports).map_err(|setting| spec.forbids(setting))
}

/// Checks the spec that a failed update would restore. While that spec is not current, a deployer can replace the
/// configs that it names, and so run its own code next to the objects of another stack.
pub fn check_rollback_target(before: &State, spec: &ServiceSpec, stack: &str) -> Result<(), Refusal> {
    // Nodes check the volumes of a confined spec.
    let mut volumes = named_volumes(spec).filter(|_| !spec.labels.contains_key(CONFINED_LABEL));
    let setting = match (
        check_objects(before, spec, stack),
        volumes.find(|(name, _)| check_volume(before, name, stack).is_err()),
    ) {
        (Err(Refusal::NotShared { object, .. }), _) => object,
        (_, Some((name, _))) => format!("volume {name}"),
        (result, None) => return result,
    };
    let setting = Forbidden::new("", format!("{setting} from outside stack {stack}"));
    Err(Refusal::AdminService { object: spec.describe(), setting })
}

/// Checks that `stack` may use the secrets, configs and networks of `spec`.
fn check_objects(state: &State, spec: &ServiceSpec, stack: &str) -> Result<(), Refusal> {
    // Tasks use the ID, and a later update resolves the name again, so both must be allowed.
    for file in spec.secret_files() {
        let found = [file.id.and_then(|id| state.secret(id)), state.secret_named(&file.secret)];
        found.into_iter().flatten().try_for_each(|secret| secret.spec.check_usable_by(stack))?;
    }

    check_route_secrets(state, spec, stack)?;
    for file in spec.config_files() {
        let found = [file.id.and_then(|id| state.config(id)), state.config_named(&file.config)];
        found.into_iter().flatten().try_for_each(|config| config.spec.check_usable_by(stack))?;
    }

    let is_shared =
        |it: &model::NetworkSpec| it.is_shared_with(stack) || it.is_shared_with(model::preview::root(stack));
    let attachments = spec.network.attachments().iter().filter(|on| on.network != BRIDGE);
    for found in attachments.filter_map(|on| state.network_of(on)).filter(|it| !is_shared(&it.spec)) {
        found.spec.check_usable_by(stack)?;
        network::check_driver(&found.spec).map_err(|setting| spec.forbids(setting))?;
    }
    Ok(())
}

/// Checks that `stack` may use the secrets that the routes of `spec` name.
pub fn check_route_secrets(state: &State, spec: &ServiceSpec, stack: &str) -> Result<(), Refusal> {
    spec.route_secrets().filter_map(|name| state.secret_named(name)).try_for_each(|it| it.spec.check_usable_by(stack))
}

/// Neither the nodes' checks nor node grants apply to a spec that an admin wrote. A deployer may restore such a spec,
/// but may not put its own scripts into it by replacing a secret or config, or through the backup commands that a
/// rollback keeps.
fn check_unconfined(state: &State, spec: &ServiceSpec) -> Result<(), Refusal> {
    let is_confined = |spec: &ServiceSpec| spec.labels.contains_key(CONFINED_LABEL);
    if is_confined(spec) {
        return Ok(());
    }

    let known = || state.service_specs().chain(state.release_specs());
    let of_service = known().filter(|it| it.name == spec.name);
    if known().any(|it| !is_confined(it) && it.has_same_containers(spec))
        && backup_authorship::commands(spec)
            .is_subset(&of_service.flat_map(backup_authorship::admin_commands).collect())
    {
        return Ok(());
    }
    Err(Refusal::Unconfined { object: spec.describe() })
}

fn named_volumes(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &VolumeSpec)> {
    spec.mounts().filter_map(|mount| match &mount.source {
        MountSource::Volume { name: Some(name), spec, .. } => Some((name.as_str(), spec)),
        _ => None,
    })
}

/// Checks a volume by its name and by the services that declare it. Only a node knows the labels and options of an
/// existing volume, so the node checks those.
fn check_volume(state: &State, name: &str, stack: &str) -> Result<(), Refusal> {
    let mounts = state.services.values().flat_map(|service| named_volumes(&service.spec));
    let owners: Vec<&String> =
        mounts.filter(|(other, _)| *other == name).filter_map(|(_, spec)| spec.labels.get(STACK_LABEL)).collect();
    if owners.is_empty() {
        return check_name(state, "volume", name, stack);
    }
    match owners.into_iter().find(|owner| *owner != stack) {
        Some(owner) => Err(Refusal::ForeignVolume { name: name.to_owned(), owner: owner.clone() }),
        None => Ok(()),
    }
}
