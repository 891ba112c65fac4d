//! Secrets and configs. Their data is immutable: new data creates a new object that takes over the name, and the old
//! object stays for the tasks that were created with it.

use model::{
    Config, ConfigFile, ConfigId, ConfigSpec, RouteSpec, Secret, SecretFile, SecretId, SecretSpec, ServiceSpec,
};

use crate::state::{ApplyError, Draft, Event, IdSource, Recreate, State, check_owner, check_version};

/// Validates the name and size of a secret or config.
pub(super) fn check_content(kind: &'static str, name: &str, size: usize, limit: usize) -> Result<(), ApplyError> {
    model::check_object_name(kind, name)?;
    if size > limit {
        return Err(ApplyError::TooLarge { kind, name: name.to_owned(), size, limit });
    }
    Ok(())
}

/// Returns whether one of `routes` uses the secret or config with this name.
fn is_route_secret<'a>(routes: impl Iterator<Item = &'a RouteSpec>, kind: &str, name: &str) -> bool {
    kind == "secret" && routes.flat_map(RouteSpec::secrets).any(|used| used == name)
}

/// Generates the command handlers that secrets and configs have in common.
macro_rules! contents {
    ($kind:literal, $field:ident, $object:ident, $spec:ident, $id:ident, $all:ident, $named:ident, $put:ident, $drop:ident,
     $apply:ident, $create:ident, $update:ident, $withdraw:ident, $remove:ident, $users:ident, $file:ident,
     $by_id:literal) => {
        pub(crate) fn $put(draft: &mut Draft, object: $object) {
            draft.events.insert(Event::$object(object.id));
            draft.state.$put(object);
        }

        /// Creates or updates a stack's secret or config. Returns whether the name now refers to different data.
        pub(crate) fn $apply(
            draft: &mut Draft,
            spec: &$spec,
            recreate: Recreate,
            ids: &mut IdSource,
        ) -> Result<bool, ApplyError> {
            check_content($kind, &spec.name, spec.size(), $spec::MAX_SIZE)?;
            let mut changed = false;
            if let Some(before) = draft.state.$named(&spec.name).cloned() {
                check_owner($kind, &spec.name, before.spec.stack.as_deref(), spec.stack.as_deref())?;
                if before.spec == *spec || recreate == Recreate::Never {
                    return Ok(false);
                }
                changed = before.spec.data != spec.data || before.spec.template != spec.template;
                if !changed {
                    $put(draft, $object { meta: draft.updated_meta(before.meta), spec: spec.clone(), ..before });
                    return Ok(false);
                }
                $put(draft, $object { meta: draft.updated_meta(before.meta), superseded: true, ..before });
            }
            let is_taken = |bits| draft.state.$all.contains_key(&$id::from_random(bits));
            let id = $id::from_random(ids.next_unused(is_taken));
            $put(draft, $object { id, meta: draft.new_meta(), spec: spec.clone(), superseded: false });
            Ok(changed)
        }

        /// Creates a secret or config that belongs to no stack.
        pub(crate) fn $create(draft: &mut Draft, spec: &$spec, mut ids: IdSource) -> Result<(), ApplyError> {
            let name = || spec.name.clone();
            if let Some(stack) = spec.stack.clone() {
                return Err(ApplyError::NotInStack { kind: $kind, name: name(), stack });
            }
            if spec.size() == 0 {
                return Err(ApplyError::Empty { kind: $kind, name: name() });
            }
            if draft.state.$named(&spec.name).is_some() {
                return Err(ApplyError::AlreadyExists { kind: $kind, name: name() });
            }
            $apply(draft, spec, Recreate::Changed, &mut ids).map(|_| ())
        }

        /// Replaces the object's labels. As in Swarm, `spec` must have the same name, and the same data or none.
        pub(crate) fn $update(
            draft: &mut Draft,
            id: $id,
            spec: &$spec,
            expected_version: u64,
        ) -> Result<(), ApplyError> {
            let object = draft.state.$all.get(&id).filter(|object| !object.superseded);
            let mut object = object
                .map(|object| $object::clone(object))
                .ok_or_else(|| ApplyError::NotFound { kind: $kind, name: id.to_string() })?;
            check_version($kind, id, object.meta, expected_version, draft.version)?;
            if spec.name != object.spec.name || spec.size() > 0 && spec.data != object.spec.data {
                let reason = "only updates to Labels are allowed".to_owned();
                return Err(ApplyError::Invalid { kind: $kind, name: object.spec.name, reason });
            }
            (object.spec.labels, object.meta) = (spec.labels.clone(), draft.updated_meta(object.meta));
            $put(draft, object);
            Ok(())
        }

        /// Returns the names of the services that use the object, except services being removed.
        fn $users(draft: &Draft, object: &$object) -> Vec<String> {
            let id = Some(object.id);
            let uses = |spec: &ServiceSpec| {
                let mut files = spec.containers().flat_map(|container| &container.$all);
                files.any(|file| file.id == id || file.id.is_none() && file.$field == object.spec.name)
            };
            let by_route = |it: &model::Service| is_route_secret(it.all_routes(), $kind, &object.spec.name);
            let services = draft.state.services.values();
            let services = services.filter(|it| !it.removing && (uses(&it.spec) || by_route(it)));
            services.map(|service| service.spec.name.clone()).collect()
        }

        /// Removes the object at a user's request. It is marked as superseded, and deleted once no rollback can
        /// need it.
        pub(crate) fn $withdraw(draft: &mut Draft, id: $id, expected_version: u64) -> Result<(), ApplyError> {
            let object = draft.state.$all.get(&id).filter(|object| !object.superseded);
            let object = object
                .map(|object| $object::clone(object))
                .ok_or_else(|| ApplyError::NotFound { kind: $kind, name: id.to_string() })?;
            check_version($kind, id, object.meta, expected_version, draft.version)?;
            let users = $users(draft, &object);
            if !users.is_empty() {
                return Err(ApplyError::InUse { kind: $kind, name: object.spec.name, users: users.join(", ") });
            }
            $put(draft, $object { meta: draft.updated_meta(object.meta), superseded: true, ..object });
            Ok(())
        }

        pub(crate) fn $remove(draft: &mut Draft, id: $id, expected_version: u64) -> Result<(), ApplyError> {
            let object = draft.state.$all.get(&id);
            let object = object.ok_or_else(|| ApplyError::NotFound { kind: $kind, name: id.to_string() })?;
            check_version($kind, id, object.meta, expected_version, draft.version)?;
            let (named, id_of) = (object.spec.name.as_str(), Some(id));
            let is_named = !object.superseded;
            let by_route = |spec: &ServiceSpec| is_named && is_route_secret(spec.routes.iter(), $kind, named);
            let uses = |spec: &ServiceSpec| {
                let mut files = spec.containers().flat_map(|container| &container.$all);
                files.any(|file| file.id == id_of || file.id.is_none() && is_named && file.$field == named)
                    || by_route(spec)
            };
            check_unused(&draft.state, $kind, id, expected_version, uses)?;
            // A rollback gives a container today's version of a secret that is not the stack's own.
            let is_meant = |file: &$file| if $by_id { file.id == id_of } else { is_named && file.$field == named };
            let has_file = |spec: &ServiceSpec| spec.containers().flat_map(|it| &it.$all).any(is_meant);
            let mut released = draft.state.releases.values().flatten().flat_map(|it| it.secrets.values());
            let is_released = !$by_id && released.any(|own| own.bits() == id.bits());
            if is_released || draft.state.release_specs().any(|spec| has_file(spec) || by_route(spec)) {
                return Err(ApplyError::Stale {
                    kind: $kind,
                    id: id.to_string(),
                    expected_version,
                    current_version: draft.state.version,
                });
            }
            draft.events.insert(Event::$object(id));
            draft.state.$drop(id);
            Ok(())
        }
    };
}

contents!(
    "secret",
    secret,
    Secret,
    SecretSpec,
    SecretId,
    secrets,
    secret_named,
    put_secret,
    drop_secret,
    apply_secret,
    create_secret,
    update_secret,
    withdraw_secret,
    remove_secret,
    users_of_secret,
    SecretFile,
    false
);
contents!(
    "config",
    config,
    Config,
    ConfigSpec,
    ConfigId,
    configs,
    config_named,
    put_config,
    drop_config,
    apply_config,
    create_config,
    update_config,
    withdraw_config,
    remove_config,
    users_of_config,
    ConfigFile,
    true
);

/// Gives `spec` the versions of its secrets and configs that the service has `now`. The newest may have been rolled
/// back, and only a deployment tries it again.
pub(super) fn keep_pinned_versions(spec: &mut ServiceSpec, now: &ServiceSpec) {
    for container in spec.containers_mut() {
        for file in &mut container.secrets {
            if let Some(kept) = now.secret_files().find(|it| it.secret == file.secret && it.id.is_some()) {
                (file.id, file.template) = (kept.id, kept.template);
            }
        }
        for file in &mut container.configs {
            if let Some(kept) = now.config_files().find(|it| it.config == file.config && it.id.is_some()) {
                (file.id, file.template) = (kept.id, kept.template);
            }
        }
    }
}

/// Pins each secret and config reference in `spec` to the object that currently has that name. If no object has the
/// name, the reference keeps its ID, which must still exist.
pub(crate) fn pin_secrets_and_configs(state: &State, spec: &mut ServiceSpec) -> Result<(), ApplyError> {
    pin_secrets(state, spec);
    for file in spec.containers_mut().flat_map(|container| &mut container.configs) {
        if let Some(config) = state.config_named(&file.config) {
            (file.id, file.template) = (Some(config.id), config.spec.template);
        }
    }
    check_secrets_and_configs(state, spec)
}

/// Like [`pin_secrets_and_configs`], but only for secrets, and without the check.
pub(crate) fn pin_secrets(state: &State, spec: &mut ServiceSpec) {
    for file in spec.containers_mut().flat_map(|container| &mut container.secrets) {
        if let Some(secret) = state.secret_named(&file.secret) {
            (file.id, file.template) = (Some(secret.id), secret.spec.template);
        }
    }
}

/// Checks that every secret and config referenced by `spec` exists under the given name.
pub(crate) fn check_secrets_and_configs(state: &State, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let missing = |kind, name: &str| Err(ApplyError::NotFound { kind, name: name.to_owned() });
    for file in spec.secret_files() {
        let found = file.id.and_then(|id| state.secret(id)).or(state.secret_named(&file.secret));
        if found.is_none_or(|secret| secret.spec.name != file.secret) {
            return missing("secret", &file.secret);
        }
    }

    for file in spec.config_files() {
        let found = file.id.and_then(|id| state.config(id)).or(state.config_named(&file.config));
        if found.is_none_or(|config| config.spec.name != file.config) {
            return missing("config", &file.config);
        }
    }
    Ok(())
}

/// Checks that no service uses an object that is about to be removed. Returns [`ApplyError::Stale`] if a service
/// has started to use the object, even though the object itself is unchanged.
pub(crate) fn check_unused(
    state: &State,
    kind: &'static str,
    id: impl ToString,
    expected_version: u64,
    uses: impl Fn(&ServiceSpec) -> bool,
) -> Result<(), ApplyError> {
    match state.service_specs().any(uses) {
        true => Err(ApplyError::Stale { kind, id: id.to_string(), expected_version, current_version: state.version }),
        false => Ok(()),
    }
}
