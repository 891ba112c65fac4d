//! Decides which changes a user with the deployer role may make. Pure.
//!
//! A request is checked twice. The first check covers the objects that it names and declares. The second applies it to
//! a copy of the state and covers every object that changed, which includes rollbacks and effects on other services.

mod container;
mod grants;
mod identity;
mod images;
mod limits;
mod network;
mod ownership;
mod quota;
mod service;
mod template;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use api::rejected_setting::RejectedSetting;
use model::confinement::CONFINED_LABEL;
use model::{STACK_LABEL, ServiceId, ServiceSpec, TaskId};

use self::ownership::{Object, check_name};
use crate::state::{ApplyError, Command, Event, State, backup_authorship, changed_stack};

pub use self::container::check as check_container;
pub use self::images::tenant;
pub(crate) use self::ownership::ScopeChecks;
pub use self::quota::usage;

pub use model::access::Scope;

/// The reason why a deployer's request fails. `object` is a kind and a name, such as `service shop_web`.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("this change requires the admin role")]
    AdminOnly,
    #[error("an admin started the maintenance of {object}, so only an admin can change or end it")]
    AdminMaintenance { object: String },
    #[error("{object} is outside the stacks that you may change ({stacks})")]
    OutOfScope { object: String, stacks: String },
    #[error("{object} would be outside the stacks that you may change; add `--label {label}`")]
    Unlabeled { object: String, label: String },
    #[error("{object}: a deployer cannot use {setting}; remove the setting, or ask an admin to deploy it")]
    Setting { object: String, setting: Forbidden },
    #[error("{object} uses or can roll back to {setting}, so only an admin can change it; you can remove it")]
    AdminService { object: String, setting: Forbidden },
    #[error("{object}: a deployer must use a name that starts with {stack}_")]
    Unprefixed { object: String, stack: String },
    #[error("{object}: names that start with {other}_ are reserved for stack {other}; choose another name")]
    ReservedName { object: String, other: String },
    #[error("{object}: {setting}; an admin can allow it with `{command}`")]
    NotGranted { object: String, setting: Forbidden, command: String },
    #[error(
        "{object} does not belong to stack {stack}; an admin can share it with {}",
        grants::sharing(.object, .stack)
    )]
    NotShared { object: String, stack: String },
    #[error("{object} does not belong to the preview, which inherits none: declare it with `file` or `environment`")]
    NotInherited { object: String },
    #[error("volume {name} belongs to stack {owner}; choose another name")]
    ForeignVolume { name: String, owner: String },
    #[error(
        "{object} would get new secrets, configs or backup commands in a spec that an admin wrote; deploy it from a \
         stack file"
    )]
    Unconfined { object: String },
    /// The request would also fail for an admin.
    #[error(transparent)]
    Invalid(Box<ApplyError>),
}

impl Refusal {
    /// Returns the part of the request that was refused, unless the request as a whole is the reason.
    pub fn location(&self) -> Option<RejectedSetting<'_>> {
        let (object, attributes, value) = match self {
            Self::Setting { object, setting }
            | Self::NotGranted { object, setting, .. }
            | Self::AdminService { object, setting } => (object, setting.attributes, setting.value.as_str()),
            Self::OutOfScope { object, .. }
            | Self::Unlabeled { object, .. }
            | Self::Unprefixed { object, .. }
            | Self::ReservedName { object, .. }
            | Self::NotShared { object, .. }
            | Self::NotInherited { object }
            | Self::Unconfined { object } => (object, "", ""),
            Self::ForeignVolume { name, .. } => {
                return Some(RejectedSetting { kind: "volume", name, attributes: "", value: "" });
            }
            Self::AdminOnly | Self::AdminMaintenance { .. } | Self::Invalid(_) => return None,
        };

        let (kind, name) = object.split_once(' ')?;
        Some(RejectedSetting { kind, name, attributes, value })
    }
}

/// Checks that a deployer may cause the `events` with which `commands` turn `state` into `after`.
pub(crate) fn check_outcome(
    state: &State,
    scope: &Scope,
    commands: &[Command],
    after: &State,
    events: Vec<Event>,
) -> Result<(), Refusal> {
    let change = Change { scope, before: state, after };
    events.iter().try_for_each(|event| change.check(*event))?;
    if commands.iter().all(is_removal) {
        return Ok(());
    }

    // The quotas come first, because they bound the work of checking the grants.
    let stacks = BTreeSet::from_iter(events.iter().filter_map(|event| changed_stack(after, event)));
    stacks.into_iter().try_for_each(|stack| quota::check(state, after, stack))?;
    events.into_iter().try_for_each(|event| grants::check(state, after, event))
}

fn is_removal(command: &Command) -> bool {
    matches!(
        command,
        Command::RemoveStack { .. }
            | Command::WithdrawService { .. }
            | Command::WithdrawSecret { .. }
            | Command::WithdrawConfig { .. }
            | Command::WithdrawNetwork { .. }
    )
}

/// Checks the objects that a command names. Without this check, a command that changes nothing would succeed, and so
/// confirm a guess of another stack's secret.
pub(crate) fn admit_command(state: &State, scope: &Scope, command: &mut Command) -> Result<(), Refusal> {
    let check_service = |id: &ServiceId| scope.check(state.services.get(id).map(|it| &it.spec));
    match command {
        Command::ApplyStack(apply) => {
            scope.check_stack(&apply.stack.name)?;
            quota::check_object_count(state, &apply.stack)?;
            apply.stack.services.iter_mut().try_for_each(|spec| confine(state, scope, spec))
        }
        // It only qualifies the commands that follow it.
        Command::AllowPublic | Command::AllowStorageChange => Ok(()),
        Command::RemoveStack { stack, .. } | Command::RollbackStack { stack, .. } => scope.check_stack(stack),
        Command::CreateService { spec, .. } => check_new(scope, &**spec).and_then(|()| confine(state, scope, spec)),
        Command::UpdateService { service, spec, .. } => {
            check_service(service).and_then(|()| confine(state, scope, spec))
        }
        Command::RollbackService { service, .. }
        | Command::PromoteService { service, .. }
        | Command::RunJob { service, .. }
        | Command::PauseSchedule { service, .. }
        | Command::WithdrawService { service, .. }
        | Command::SetRebalance { service, .. } => check_service(service),
        Command::SetMaintenance { services, maintenance } => {
            services.iter().try_for_each(check_service)?;
            if let Some(order) = maintenance {
                order.by_deployer = true;
            }

            let mut named = services.iter().filter_map(|id| state.services.get(id));
            match named.find(|it| it.maintenance.as_ref().is_some_and(|order| !order.by_deployer)) {
                Some(held) => Err(Refusal::AdminMaintenance { object: held.spec.describe() }),
                None => Ok(()),
            }
        }
        Command::SetPullCredentials { services, credentials } => {
            credentials.by_deployer = true;
            services.iter().try_for_each(|name| scope.check(state.service_named(name).map(|it| &it.spec)))
        }
        Command::SetIntent { tasks, .. } => {
            tasks.iter().filter_map(|id| state.tasks.get(id)).try_for_each(|task| check_service(&task.service))
        }
        Command::CreateSecret { spec, .. } => check_new(scope, &**spec),
        Command::CreateConfig { spec, .. } => check_new(scope, &**spec),
        Command::CreateNetwork { spec, .. } => check_new(scope, &**spec),
        Command::UpdateSecret { secret, .. } | Command::WithdrawSecret { secret, .. } => {
            scope.check(state.secret(*secret).map(|it| &it.spec))
        }
        Command::UpdateConfig { config, .. } | Command::WithdrawConfig { config, .. } => {
            scope.check(state.config(*config).map(|it| &it.spec))
        }
        Command::WithdrawNetwork { network } => scope.check(state.networks.get(&*network).map(|it| &it.spec)),
        _ => Err(Refusal::AdminOnly),
    }
}

/// Checks that a new object is in scope. If it has no stack, the error suggests the one that fits its name.
fn check_new(scope: &Scope, object: &impl Object) -> Result<(), Refusal> {
    if object.stack().is_some() {
        return scope.check(Some(object));
    }

    let fitting = scope.0.iter().rfind(|stack| object.name().starts_with(&format!("{stack}_")));
    let stack = fitting.or(scope.0.first()).map_or("STACK", String::as_str);
    Err(Refusal::Unlabeled { object: object.describe(), label: format!("{STACK_LABEL}={stack}") })
}

fn confine(state: &State, scope: &Scope, spec: &mut ServiceSpec) -> Result<(), Refusal> {
    let stack = scope.stack_of(&*spec)?.to_owned();
    service::check_settings(spec, &stack).map_err(|setting| spec.forbids(setting))?;
    images::check(state, scope, spec, &stack).map_err(|setting| spec.forbids(setting))?;
    // The state machine parses these secrets, and its errors describe their content.
    service::check_route_secrets(state, spec, &stack)?;
    backup_authorship::keep_admin_commands(spec, state.service_named(&spec.name).map(|service| &service.spec));
    spec.labels.insert(CONFINED_LABEL.into(), stack);
    if let Some(client) = spec.container.labels.get_mut(model::one_off::CLIENT_LABEL) {
        *client = model::one_off::DEPLOYER_CLIENT.into();
    }
    Ok(())
}

/// The states before and after a deployer's request.
struct Change<'a> {
    scope: &'a Scope,
    before: &'a State,
    after: &'a State,
}

impl<'a> Change<'a> {
    fn check(&self, event: Event) -> Result<(), Refusal> {
        match event {
            Event::Service(id) => self.check_service(id),
            Event::Task(id) => self.check_task(id),
            Event::Secret(id) => self.check_ownership(|state| state.secret(id).map(|it| &it.spec)),
            Event::Config(id) => self.check_ownership(|state| state.config(id).map(|it| &it.spec)),
            Event::Network(id) => {
                let find = |state: &'a State| state.networks.get(&id).map(|it| &it.spec);
                self.check_ownership(find)?;
                let Some(spec) = find(self.after) else { return Ok(()) };
                network::check_network(spec).map_err(|setting| spec.forbids(setting))
            }
            // No admitted command names a certificate. A host keeps its old one while its route changes the source.
            Event::Certificates => Ok(()),
            _ => Err(Refusal::AdminOnly),
        }
    }

    /// Checks that the object that `find` returns is in scope in both states, and that its name and labels do not
    /// claim another stack.
    fn check_ownership<T: Object + 'a>(&self, find: impl Fn(&'a State) -> Option<&'a T>) -> Result<(), Refusal> {
        let before = find(self.before);
        self.scope.check(before)?;
        let Some(after) = find(self.after).filter(|after| Some(*after) != before) else { return Ok(()) };
        let stack = self.scope.stack_of(after)?;
        ownership::check_labels(after.labels(), stack).map_err(|setting| after.forbids(setting))?;
        // An admin may have given the stack an object with any name.
        match T::named(self.before, after.name()).is_some_and(|known| known.stack() == Some(stack)) {
            true => Ok(()),
            false => check_name(self.before, T::KIND, after.name(), stack),
        }
    }

    fn check_service(&self, id: ServiceId) -> Result<(), Refusal> {
        self.check_ownership(|state| state.services.get(&id).map(|it| &it.spec))?;
        let before = self.before.services.get(&id).map(|it| &it.spec);
        let Some(after) = self.after.services.get(&id) else { return Ok(()) };
        if after.removing && before == Some(&after.spec) {
            return Ok(());
        }

        let stack = self.scope.stack_of(&after.spec)?;
        // A deployer can make an update fail, and the managers would then restore an earlier spec.
        for spec in before.into_iter().chain(after.specs()) {
            service::check_settings(spec, stack)
                .map_err(|setting| Refusal::AdminService { object: spec.describe(), setting })?;
        }

        service::check_references(self.before, self.after, &after.spec, stack)?;
        identity::check(self.after, before, &after.spec, stack).map_err(|setting| after.spec.forbids(setting))?;
        after.specs().skip(1).try_for_each(|spec| service::check_rollback_target(self.before, spec, stack))
    }

    fn check_task(&self, id: TaskId) -> Result<(), Refusal> {
        let task = self.after.tasks.get(&id).or_else(|| self.before.tasks.get(&id));
        let service = task.and_then(|task| self.after.services.get(&task.service));
        let (task, service) = task.zip(service).ok_or(Refusal::AdminOnly)?;
        let stack = self.scope.stack_of(&service.spec)?;
        container::check_group(&task.spec.container, &task.spec.group, stack)
            .and_then(|()| network::check_mode(&task.spec.network))
            .map_err(|setting| Refusal::AdminService { object: service.spec.describe(), setting })
    }
}

/// A setting that a deployer may not use, and its place in a Compose file.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Forbidden {
    /// See [`RejectedSetting::attributes`].
    attributes: &'static str,
    /// See [`RejectedSetting::value`].
    value: String,
    text: String,
}

impl Forbidden {
    pub(crate) fn new(attributes: &'static str, text: impl Into<String>) -> Self {
        Self { attributes, value: String::new(), text: text.into() }
    }

    /// Describes one entry of an attribute as `what`, followed by its `value`.
    fn entry(attributes: &'static str, what: &str, value: impl std::fmt::Display) -> Self {
        Self { attributes, value: value.to_string(), text: format!("{what} {value}") }
    }
}

/// The result of checking settings. The error is the first forbidden setting.
type Verdict = Result<(), Forbidden>;

/// Fails with the attributes and the name of the first rule whose condition is true.
fn forbid<const N: usize>(rules: [(bool, &'static str, &str); N]) -> Verdict {
    let broken = rules.into_iter().find(|(is_used, ..)| *is_used);
    broken.map_or(Ok(()), |(_, attributes, text)| Err(Forbidden::new(attributes, text)))
}
