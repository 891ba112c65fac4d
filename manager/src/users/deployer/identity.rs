//! The names and addresses by which other stacks know a deployer's service. Aliases and hostnames need no
//! rule, because nodes resolve them only for the service's own stack.

use model::confinement::CONFINED_LABEL;
use model::{AttachmentSpec, EndpointMode, ServiceSpec};

use super::{Forbidden, Verdict, forbid};
use crate::state::State;

/// Checks that `spec`, a service of `stack`, cannot pose as anything else. It may keep the names and addresses that it
/// had `before`, which an admin may have chosen.
pub fn check(state: &State, before: Option<&ServiceSpec>, spec: &ServiceSpec, stack: &str) -> Verdict {
    let is_new = |name: &&String| before.is_none_or(|old| exported_names(old).all(|known| known != *name));
    exported_names(spec).filter(is_new).try_for_each(|name| check_exported(state, name, stack))?;

    // `exec`, `cp` and `logs` find a task as `STACK_KEY.SLOT`.
    let key = spec.key();
    if !spec.is_derived() && before.is_none_or(|old| old.key() != key) && spec.name != format!("{stack}_{key}") {
        return Err(Forbidden::new("", format!("the key {key:?}, which is not the service's name without {stack}_")));
    }

    // Nodes would announce the names of such containers to each other without their stack.
    forbid([(spec.endpoint_mode == EndpointMode::Container, "", "the endpoint mode of Compose projects")])?;

    for on in spec.network.attachments() {
        let old = before.and_then(|old| old.network.attachments().iter().find(|old| old.network == on.network));
        check_mac_address(state, old, on, stack)?;
    }

    let of_interfaces = spec.network.attachments().iter().flat_map(|on| on.sysctls.keys());
    let of_containers = spec.containers().flat_map(|container| container.sysctls.keys());
    let has_proxy_arp = of_containers.chain(of_interfaces).any(|name| name.contains("proxy_arp"));
    forbid([(
        has_proxy_arp && state.is_on_shared_link(&spec.network),
        "sysctls,networks",
        "the proxy_arp sysctls outside overlay networks",
    )])
}

fn exported_names(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
    std::iter::once(&spec.name).chain(&spec.container_name)
}

fn check_exported(state: &State, name: &str, stack: &str) -> Verdict {
    // It could be a public name, a task's name or `NAME.NETWORK`.
    if name.contains('.') {
        return Err(Forbidden::entry("container_name", "a dot in the name", name));
    }

    // Confined services do not count, or one deployer could block the names of another.
    let is_foreign =
        |other: &&ServiceSpec| other.owning_stack() != Some(stack) && !other.labels.contains_key(CONFINED_LABEL);
    if state.service_specs().filter(is_foreign).any(|other| answers_to(other, name)) {
        return Err(Forbidden::new(
            "container_name",
            format!("the name {name}, which a service outside stack {stack} has"),
        ));
    }
    Ok(())
}

fn answers_to(spec: &ServiceSpec, name: &str) -> bool {
    let aliases = spec.network.attachments().iter().flat_map(|on| &on.aliases);
    let mut names = exported_names(spec).chain(aliases).chain(&spec.container.hostname);
    spec.key().eq_ignore_ascii_case(name) || names.any(|known| known.eq_ignore_ascii_case(name))
}

/// Rejects a new MAC address on a network that is not the stack's own, where a neighbour may already use it.
fn check_mac_address(state: &State, old: Option<&AttachmentSpec>, on: &AttachmentSpec, stack: &str) -> Verdict {
    let is_own = state.network_of(on).is_some_and(|network| network.spec.owning_stack() == Some(stack));

    if is_own || on.mac_address.is_none() || old.is_some_and(|old| old.mac_address == on.mac_address) {
        return Ok(());
    }
    Err(Forbidden::entry("networks", "a MAC address on the shared network", &on.network))
}
