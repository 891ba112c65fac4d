//! The stack that an object belongs to, and the names and labels that a stack may use.

use std::collections::BTreeMap;

use model::confinement::{ADMIN_COMMANDS_LABEL, CONFINED_LABEL, SHARED_WITH_LABEL};
use model::{
    CACHE_VOLUME_LABEL, ConfigSpec, NetworkSpec, STACK_LABEL, SecretSpec, ServiceSpec, compose_label, preview,
};

use super::{Forbidden, Refusal, Scope, Verdict};
use crate::state::State;

/// The spec of an object that can belong to a stack.
pub trait Object: PartialEq {
    const KIND: &'static str;

    /// Returns the spec of the object that has this name now.
    fn named<'a>(state: &'a State, name: &str) -> Option<&'a Self>;
    fn name(&self) -> &str;
    fn labels(&self) -> &BTreeMap<String, String>;
    fn stack(&self) -> Option<&str>;

    fn describe(&self) -> String {
        format!("{} {}", Self::KIND, self.name())
    }

    /// Returns the error for a forbidden setting of this object.
    fn forbids(&self, setting: Forbidden) -> Refusal {
        Refusal::Setting { object: self.describe(), setting }
    }

    fn is_shared_with(&self, stack: &str) -> bool {
        model::confinement::is_shared_with(self.labels(), stack)
    }

    /// Checks that the services of `stack` may use this object.
    fn check_usable_by(&self, stack: &str) -> Result<(), Refusal> {
        match self.stack() == Some(stack) || self.is_shared_with(stack) {
            true => Ok(()),
            false if Self::KIND != NetworkSpec::KIND && preview::parent_of(stack).is_some() => {
                Err(Refusal::NotInherited { object: self.describe() })
            }
            false => Err(Refusal::NotShared { object: self.describe(), stack: stack.to_owned() }),
        }
    }
}

macro_rules! impl_object {
    ($spec:ty, $kind:literal, $named:ident) => {
        impl Object for $spec {
            const KIND: &'static str = $kind;

            fn named<'a>(state: &'a State, name: &str) -> Option<&'a Self> {
                state.$named(name).map(|object| &object.spec)
            }

            fn name(&self) -> &str {
                &self.name
            }

            fn labels(&self) -> &BTreeMap<String, String> {
                &self.labels
            }

            fn stack(&self) -> Option<&str> {
                self.owning_stack()
            }
        }
    };
}

impl_object!(ServiceSpec, "service", service_named);
impl_object!(NetworkSpec, "network", network_named);
impl_object!(SecretSpec, "secret", secret_named);
impl_object!(ConfigSpec, "config", config_named);

/// The checks of objects against a [`Scope`].
pub trait ScopeChecks {
    /// Returns the stack of `object`, if that stack is in scope.
    fn stack_of<'a>(&self, object: &'a impl Object) -> Result<&'a str, Refusal>;

    /// Checks that `object` is in scope. A missing object passes, so that the state machine reports it.
    fn check(&self, object: Option<&impl Object>) -> Result<(), Refusal>;

    /// Checks that `stack` is in scope.
    fn check_stack(&self, stack: &str) -> Result<(), Refusal>;

    /// Returns the refusal for an object that is not in scope.
    fn excludes(&self, object: String) -> Refusal;
}

impl ScopeChecks for Scope {
    fn stack_of<'a>(&self, object: &'a impl Object) -> Result<&'a str, Refusal> {
        object.stack().filter(|stack| self.includes(stack)).ok_or_else(|| self.excludes(object.describe()))
    }

    fn check(&self, object: Option<&impl Object>) -> Result<(), Refusal> {
        object.map_or(Ok(()), |object| self.stack_of(object).map(|_| ()))
    }

    fn check_stack(&self, stack: &str) -> Result<(), Refusal> {
        if self.includes(stack) { Ok(()) } else { Err(self.excludes(format!("stack {stack}"))) }
    }

    fn excludes(&self, object: String) -> Refusal {
        Refusal::OutOfScope { object, stacks: Vec::from_iter(self.0.iter().cloned()).join(", ") }
    }
}

/// Returns the stacks that have an object or a user, with repetitions.
pub fn known_stacks(state: &State) -> impl Iterator<Item = &str> {
    let owners = (state.services.values().map(|it| it.spec.owning_stack()))
        .chain(state.networks.values().map(|it| it.spec.owning_stack()))
        .chain(state.secrets.values().map(|it| it.spec.owning_stack()))
        .chain(state.configs.values().map(|it| it.spec.owning_stack()));
    let granted = state.users.by_name.values().flat_map(|user| &user.stacks).map(String::as_str);
    owners.flatten().chain(granted)
}

/// Checks that `stack` may take a new name. The name `a_b_c` fits the stacks `a` and `a_b`, and belongs to `a_b` if
/// that stack has any object or a deployer.
pub fn check_name(state: &State, kind: &str, name: &str, stack: &str) -> Result<(), Refusal> {
    let fits = |stack: &str| name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'));
    let object = format!("{kind} {name}");
    if !fits(stack) {
        return Err(Refusal::Unprefixed { object, stack: stack.to_owned() });
    }

    // DNS ignores letter case.
    let has_prefix = |other: &str| {
        name.split_at_checked(other.len())
            .is_some_and(|(head, rest)| head.eq_ignore_ascii_case(other) && rest.starts_with('_'))
    };
    match known_stacks(state).find(|other| *other != stack && other.len() >= stack.len() && has_prefix(other)) {
        Some(other) => Err(Refusal::ReservedName { object, other: other.to_owned() }),
        None => Ok(()),
    }
}

/// Rejects the labels with which an object would pose as part of another stack, or as one that Orca created.
pub fn check_labels(labels: &BTreeMap<String, String>, stack: &str) -> Verdict {
    let is_forged = |(key, value): &(&String, &String)| match key.as_str() {
        STACK_LABEL | compose_label::PROJECT | CONFINED_LABEL => value.as_str() != stack,
        CACHE_VOLUME_LABEL | SHARED_WITH_LABEL | model::SINGLE_COPY_LABEL => false,
        // The managers replace this one in every service that a deployer writes.
        ADMIN_COMMANDS_LABEL => false,
        // This only lets writers overlap, and a deployer can mount no volume of another stack.
        model::SHARED_VOLUME_LABEL => false,
        // The state machine keeps a one-off task in the stack of its origin.
        model::one_off::ORIGIN_LABEL | model::one_off::CLIENT_LABEL => false,
        // This only lets a rollback of the stack restore its own secret.
        model::file_tree::LABEL => false,
        model::GROUP_MEMBER_LABEL => true,
        preview::LABEL => value.as_str() != stack || preview::parent_of(stack).is_none(),
        key if model::setting_label::is_setting(key) => false,
        key => key.starts_with("io.orca.") || key.starts_with("com.docker.swarm."),
    };
    let Some((key, value)) = labels.iter().find(is_forged) else { return Ok(()) };
    Err(Forbidden { attributes: "labels,deploy.labels", value: key.clone(), text: format!("the label {key}={value}") })
}
