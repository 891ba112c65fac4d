//! The state of a single node, which is imported or discarded when the node joins a cluster.

use std::collections::BTreeSet;

use crate::{Config, Firewall, Network, Release, Secret, Service, Task};

/// All objects that users created on a node, and the tasks and releases derived from them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalState {
    pub networks: Vec<Network>,
    pub secrets: Vec<Secret>,
    pub configs: Vec<Config>,
    pub services: Vec<Service>,
    /// The tasks whose containers exist on the node.
    pub tasks: Vec<Task>,
    /// The firewall rules for published ports.
    pub firewall: Firewall,
    /// The release history of each stack, oldest first.
    pub releases: Vec<Release>,
}

impl LocalState {
    /// Returns the names of the stacks and Compose projects that have a service here.
    pub fn stacks(&self) -> BTreeSet<&str> {
        self.services.iter().filter_map(|service| Some(service.spec.stack.as_ref()?.stack.as_str())).collect()
    }

    /// Summarizes the state for a user who is about to discard it: `projects blog, shop; secrets key`.
    ///
    /// Objects that belong to a project and services that are being removed are not listed. Returns an empty string if
    /// nothing would be lost.
    pub fn summary(&self) -> String {
        let Self { networks, secrets, configs, services, tasks: _, firewall, releases: _ } = self;
        let project = |service: &Service| {
            service.spec.stack.as_ref().map_or_else(|| service.spec.name.clone(), |member| member.stack.clone())
        };
        let kinds: [(&str, BTreeSet<String>); 4] = [
            ("projects", services.iter().filter(|service| !service.removing).map(project).collect()),
            ("networks", networks.iter().filter(|it| it.spec.stack.is_none()).map(|it| it.spec.name.clone()).collect()),
            ("secrets", secrets.iter().filter(|it| it.spec.stack.is_none()).map(|it| it.spec.name.clone()).collect()),
            ("configs", configs.iter().filter(|it| it.spec.stack.is_none()).map(|it| it.spec.name.clone()).collect()),
        ];
        let named = kinds.into_iter().filter(|(_, names)| !names.is_empty());
        let named = named.map(|(kind, names)| format!("{kind} {}", Vec::from_iter(names).join(", ")));
        let rules = match firewall.rules().len() {
            0 => None,
            count => Some(format!("firewall rules ({count})")),
        };
        named.chain(rules).collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        FirewallAction, FirewallMatch, Meta, SecretData, SecretId, SecretSpec, ServiceId, ServiceSpec, StackMember,
    };

    #[test]
    fn summary_lists_user_created_objects() {
        let mut state = LocalState::default();
        assert_eq!(state.summary(), "");
        let service = |number, name: &str, stack: Option<&str>| {
            let stack = stack.map(|stack| StackMember { stack: stack.into(), key: name.into() });
            let spec = ServiceSpec { name: name.into(), stack, ..ServiceSpec::default() };
            Service::new(ServiceId::from_random(number), Meta::default(), spec, false)
        };
        state.services =
            vec![service(1, "web", Some("shop")), service(2, "db", Some("shop")), service(3, "lone", None)];
        state.services.push(Service { removing: true, ..service(4, "gone", None) });
        let secret = |number, name: &str, stack: Option<&str>| {
            let (name, stack, labels) = (name.to_owned(), stack.map(str::to_owned), Default::default());
            let spec = SecretSpec { name, labels, stack, data: SecretData::default(), template: false };
            Secret { id: SecretId::from_random(number), meta: Meta::default(), spec, superseded: false }
        };
        state.secrets = vec![secret(5, "key", None), secret(6, "shop_key", Some("shop"))];
        state.firewall.set(FirewallMatch::default(), Some(FirewallAction::Deny));
        assert_eq!(state.summary(), "projects lone, shop; secrets key; firewall rules (1)");
    }
}
