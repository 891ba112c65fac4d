//! Stack validation: every object belongs to the stack and is declared once, and service dependencies have no cycles.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{Service, Stack};

use super::{ApplyError, Draft};
use crate::state::projects::is_external_copy;

/// Checks that every declared object belongs to the stack and is declared only once.
pub(super) fn check_members(stack: &Stack) -> Result<(), ApplyError> {
    let owned = |kind, name: &str, owner: Option<&str>| match owner {
        Some(owner) if owner == stack.name => Ok(()),
        _ => Err(ApplyError::NotInStack { kind, name: name.to_owned(), stack: stack.name.clone() }),
    };
    for network in &stack.networks {
        owned("network", &network.name, network.stack.as_deref())?;
    }

    for secret in stack.secrets.iter().filter(|it| !is_external_copy(stack, it.stack.as_deref())) {
        owned("secret", &secret.name, secret.stack.as_deref())?;
    }

    for config in stack.configs.iter().filter(|it| !is_external_copy(stack, it.stack.as_deref())) {
        owned("config", &config.name, config.stack.as_deref())?;
    }

    for service in &stack.services {
        owned("service", &service.name, service.stack.as_ref().map(|member| member.stack.as_str()))?;
    }

    check_unique("network", stack.networks.iter().map(|network| network.name.as_str()))?;
    check_unique("secret", stack.secrets.iter().map(|secret| secret.name.as_str()))?;
    check_unique("config", stack.configs.iter().map(|config| config.name.as_str()))?;
    check_unique("service", stack.services.iter().map(|service| service.name.as_str()))?;

    let members = stack.services.iter().flat_map(|service| service.group.members());
    let members = BTreeSet::from_iter(members.map(|member| member.name.as_str()));
    check_unique("service key", stack.services.iter().map(|service| service.key()).chain(members))
}

fn check_unique<'a>(kind: &'static str, names: impl Iterator<Item = &'a str>) -> Result<(), ApplyError> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err(ApplyError::Duplicate { kind, name: name.to_owned() });
        }
    }
    Ok(())
}

impl Draft<'_> {
    /// Rejects a stack that declares a service of the Compose project with the same name, and the reverse.
    pub(super) fn check_same_kind(&self, stack: &Stack) -> Result<(), ApplyError> {
        let name = &stack.name;
        let clash = stack.services.iter().find(|spec| {
            let held = self.state.service_of_stack(name, spec.key()).map(|service| &service.spec);
            held.is_some_and(|it| it.name != spec.name && it.is_swarm() != spec.is_swarm())
        });
        let Some(spec) = clash else { return Ok(()) };

        let (kind, holder, removal) =
            if spec.is_swarm() { ("stack", "Compose project", "down -p") } else { ("project", "stack", "stack rm") };
        let reason =
            format!("a {holder} has the same name; remove it with `orca {removal} {name}`, or choose another name");
        Err(ApplyError::Invalid { kind, name: name.clone(), reason })
    }

    /// Removes the dependencies that the stack has reversed from the services that it leaves out. They are from an
    /// earlier version of the file.
    pub(super) fn drop_reversed_dependencies(&mut self, stack: &Stack) {
        let declared = BTreeSet::from_iter(stack.services.iter().map(|spec| spec.key()));
        for spec in &stack.services {
            for (key, _) in spec.depends_on.iter().filter(|(key, on)| on.skipped && !declared.contains(key.as_str())) {
                let Some(id) = self.state.service_of_stack(&stack.name, key).map(|other| other.id) else { continue };
                self.amend_service(id, |other| other.spec.depends_on.retain(|on, _| on != spec.key()));
            }
        }
    }

    /// Rejects dependency cycles, because services in a cycle would wait for each other forever when starting or being
    /// removed.
    pub(super) fn check_dependencies(&self, stack: &str) -> Result<(), ApplyError> {
        let mut waiting: BTreeMap<&str, &Service> = BTreeMap::new();
        // Do not use the index: it holds only one service per key and would hide duplicates.
        let is_member = |service: &&Service| service.spec.stack.as_ref().is_some_and(|member| member.stack == stack);
        for service in self.state.services.values().filter(is_member) {
            let key = service.spec.key();
            if waiting.insert(key, service).is_some() {
                return Err(ApplyError::Duplicate { kind: "service key", name: key.to_owned() });
            }
        }

        find_cycle_edge(waiting).map_or(Ok(()), |(service, through)| {
            Err(ApplyError::DependencyCycle { service: service.to_owned(), through: through.to_owned() })
        })
    }
}

/// Returns a service that is in a cycle, and its dependency. The search is depth-first, and follows each edge once.
fn find_cycle_edge<'a>(mut unvisited: BTreeMap<&'a str, &'a Service>) -> Option<(&'a str, &'a str)> {
    while let Some((key, service)) = unvisited.pop_first() {
        let mut path = vec![(key, service.spec.depends_on.keys())];
        // The dependency through which the path leaves each of its services.
        let mut followed: BTreeMap<&str, &str> = BTreeMap::new();
        while let Some((key, mut rest)) = path.pop() {
            let Some(next) = rest.next().map(String::as_str) else {
                followed.remove(key);
                continue;
            };

            followed.insert(key, next);
            if let Some(through) = followed.get(next) {
                return Some((next, *through));
            }
            path.push((key, rest));
            path.extend(unvisited.remove(next).map(|service| (next, service.spec.depends_on.keys())));
        }
    }
    None
}
