//! Changes the grants of a stack.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::confinement::{SHARED_WITH_LABEL, shared_with};
use model::grants::{Grant, GrantChange, Grants};

use crate::routes::checks;
use crate::services::commands::service_writes;
use crate::state::{ApplyError, BRIDGE, Draft, Event, State};

const KIND: &str = "stack";
const STACKS_MAX: usize = 1000;
/// The most grants that a stack can have, and that one change can name.
const ITEMS_MAX: usize = 100;

fn invalid(stack: &str, reason: String) -> ApplyError {
    ApplyError::Invalid { kind: KIND, name: stack.to_owned(), reason }
}

/// Returns `grants` after `change`.
fn changed(grants: &Grants, change: &GrantChange) -> Result<Grants, ApplyError> {
    let GrantChange { stack, reset, remove, add, limits } = change;
    // A typo must not look like a revocation.
    let is_missing = |item: &&Grant| !matches!(item, Grant::Network(_)) && !grants.items().any(|it| it == **item);
    if let Some(item) = remove.iter().find(is_missing) {
        return Err(invalid(stack, format!("it has no grant for {item}; `orca stack grant {stack}` lists its grants")));
    }

    let base = if *reset { Grants::default() } else { grants.clone() };
    let items = Vec::from_iter(base.items().filter(|it| !remove.contains(it)).chain(add.iter().cloned()));
    let after = Grants::new(items, base.quota.with(limits));
    if after.items().count().max(add.len()).max(remove.len()) > ITEMS_MAX {
        return Err(invalid(stack, format!("it can have at most {ITEMS_MAX} grants; use ranges and wildcards")));
    }
    Ok(after)
}

/// Describes a change for the audit log.
fn describe(GrantChange { stack: _, reset, remove, add, limits }: &GrantChange) -> String {
    let mut parts = Vec::from_iter(reset.then(|| "reset".to_owned()));
    parts.extend(remove.iter().map(|item| format!("without {item}")));
    parts.extend(add.iter().map(ToString::to_string));
    parts.extend(limits.iter().map(|(resource, limit)| format!("{resource} {}", resource.format(*limit))));
    parts.join(", ")
}

pub(crate) fn change_grants(draft: &mut Draft, change: &GrantChange) -> Result<(), ApplyError> {
    let stack = &change.stack;
    model::check_project_name(stack)?;
    if let Some(parent) = model::preview::parent_of(stack) {
        return Err(invalid(stack, format!("a preview has the grants of its parent: change those of {parent}")));
    }
    let before = draft.state.grants_of(stack).clone();
    let after = changed(&before, change)?;

    draft.state.grants.remove(stack);
    if after != Grants::default() {
        draft.state.grants.insert(stack.clone(), Arc::new(after.clone()));
    }
    if draft.state.grants.len() > STACKS_MAX {
        return Err(invalid(stack, format!("{STACKS_MAX} stacks already have grants; use --reset on unused ones")));
    }

    // If a deployer shared a host without a grant, neither stack could be deployed again.
    let routes = before.routes.symmetric_difference(&after.routes);
    let holders = routes.flat_map(|route| draft.state.routes_overlapping(&route.host));
    let holders = BTreeSet::from_iter(holders.filter(|(it, _)| !it.removing).map(|(it, _)| it.id));
    for service in holders.iter().filter_map(|id| draft.state.services.get(id)) {
        checks::check_route_conflicts(&draft.state, service)?;
    }

    // Nodes receive the port grants with each service.
    let has_new_ports = before.ports != after.ports;
    let outdated = draft.state.services.values().filter(|it| {
        it.granted_nodes != draft.state.granted_nodes(it) || has_new_ports && it.confined_to() == Some(stack.as_str())
    });
    for service in Vec::from_iter(outdated.cloned()) {
        service_writes::put_service(draft, service);
    }

    change_shared_networks(draft, change)?;
    draft.audit_setting(KIND, "grant", stack, [("detail".into(), describe(change))].into());
    Ok(())
}

/// Updates [`model::Service::inherited_hosts`]. Call this once, after an entry.
pub(crate) fn inherit_hosts(draft: &mut Draft, before: &State) {
    let changed = draft.changed_services(before).into_iter();
    for id in Vec::from_iter(changed.filter(|id| draft.events.contains(&Event::Service(*id)))) {
        let Some(service) = draft.state.services.get(&id) else { continue };
        let hosts = before.inherited_hosts(service);
        if hosts != service.inherited_hosts {
            draft.amend_service(id, |it| it.inherited_hosts = hosts);
        }
    }
}

fn change_shared_networks(draft: &mut Draft, change: &GrantChange) -> Result<(), ApplyError> {
    let reset = draft.state.networks_shared_with(&change.stack).filter(|it| change.reset && it.spec.stack.is_none());
    let reset = Vec::from_iter(reset.map(|network| Grant::Network(network.spec.name.clone())));

    for (items, is_shared) in [(&reset, false), (&change.remove, false), (&change.add, true)] {
        for item in items {
            if let Grant::Network(name) = item {
                share_network(draft, name, &change.stack, is_shared)?;
            }
        }
    }
    Ok(())
}

fn share_network(draft: &mut Draft, name: &str, stack: &str, is_shared: bool) -> Result<(), ApplyError> {
    let network = draft.state.network_named(name).filter(|_| name != BRIDGE).cloned();
    let mut network = network.ok_or_else(|| ApplyError::NotFound { kind: "network", name: name.to_owned() })?;
    if let Some(owner) = &network.spec.stack {
        let reason = format!(
            "the next deployment of stack {owner} would undo a change to network {name}; edit the network's label \
             {SHARED_WITH_LABEL} in that stack's file"
        );
        return Err(invalid(stack, reason));
    }

    let labels = &mut network.spec.labels;
    let others = shared_with(labels).filter(|other| *other != stack);
    let list = Vec::from_iter(others.chain(is_shared.then_some(stack))).join(",");
    if list.is_empty() {
        labels.remove(SHARED_WITH_LABEL);
    } else {
        labels.insert(SHARED_WITH_LABEL.into(), list);
    }

    draft.put_network(network);
    Ok(())
}
