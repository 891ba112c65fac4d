//! Imports a joining node's projects (ADR 46).
//!
//! An import needs a manager's approval of its exact content, and must pass the same checks as a deploy. Objects keep
//! their IDs so that containers keep running. Everything imported must be new to the cluster, may refer only to other
//! imported objects, and is pinned to the joining node.

mod approvals;
mod networks;
mod services;
mod tasks;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use model::{Config, ConfigSpec, LocalState, Meta, NodeId, NodeState, Secret, SecretSpec};

use super::secrets::check_content;
use super::{ApplyError, Draft};

fn already_exists<T>(kind: &'static str, name: &str) -> Result<T, ApplyError> {
    Err(ApplyError::AlreadyExists { kind, name: name.to_owned() })
}

fn invalid<T>(kind: &'static str, name: &str, reason: impl Into<String>) -> Result<T, ApplyError> {
    Err(ApplyError::Invalid { kind, name: name.to_owned(), reason: reason.into() })
}

/// Rejects counters that are large enough to overflow when managers increment them.
fn check_counters(kind: &'static str, name: &str, counters: &[u64]) -> Result<(), ApplyError> {
    match counters.iter().find(|counter| **counter > u64::from(u32::MAX)) {
        None => Ok(()),
        Some(counter) => invalid(kind, name, format!("a version or counter value ({counter}) is out of range")),
    }
}

impl Draft<'_> {
    pub(super) fn import_projects(&mut self, node: NodeId, projects: &LocalState) -> Result<(), ApplyError> {
        let Some(joining) = self.state.nodes.get(&node).filter(|node| node.state != NodeState::Ready) else {
            return Err(ApplyError::NotFound { kind: "newly joined node", name: node.to_string() });
        };
        let id = crate::state::codec::import_id(&joining.address, projects);
        if self.state.import_approvals.get(&id).is_some_and(|approval| approval.was_used_by(node)) {
            return Ok(());
        }
        if let Some(earlier) = self.use_import_approval(id, node)? {
            self.undo_interrupted_import(earlier, projects);
        }
        self.check_imported_stacks(projects)?;
        let mut renumbered = BTreeSet::new();
        for network in &projects.networks {
            if self.import_network(node, network)? {
                renumbered.insert(network.spec.name.as_str());
            }
        }
        self.import_secrets_and_configs(projects)?;
        self.import_services(node, projects)?;
        self.import_firewall(node, &projects.firewall)?;
        self.import_tasks(node, projects, &renumbered)
    }

    /// Checks that every imported stack is new to the cluster, and that every network, secret and config with a stack
    /// belongs to an imported stack. Otherwise, a later deploy of the named stack would take over the object and update
    /// the services that use it.
    fn check_imported_stacks(&self, projects: &LocalState) -> Result<(), ApplyError> {
        let stacks = projects.stacks();
        for stack in &stacks {
            model::check_project_name(stack)?;
        }
        let networks = projects.networks.iter().map(|it| ("network", &it.spec.name, &it.spec.stack));
        let secrets = projects.secrets.iter().map(|it| ("secret", &it.spec.name, &it.spec.stack));
        let configs = projects.configs.iter().map(|it| ("config", &it.spec.name, &it.spec.stack));
        for (kind, name, stack) in networks.chain(secrets).chain(configs) {
            if let Some(stack) = stack.as_deref().filter(|stack| !stacks.contains(stack)) {
                return invalid(
                    kind,
                    name,
                    format!("it belongs to project {stack:?}, which is not part of the import"),
                );
            }
        }
        let state = &self.state;
        let mut existing =
            (state.services.values().filter_map(|it| it.spec.stack.as_ref().map(|member| &member.stack)))
                .chain(state.networks.values().filter_map(|it| it.spec.stack.as_ref()))
                .chain(state.secrets.values().filter_map(|it| it.spec.stack.as_ref()))
                .chain(state.configs.values().filter_map(|it| it.spec.stack.as_ref()));
        existing.find(|stack| stacks.contains(stack.as_str())).map_or(Ok(()), |stack| already_exists("project", stack))
    }

    fn import_secrets_and_configs(&mut self, projects: &LocalState) -> Result<(), ApplyError> {
        // Import superseded versions first. They are not indexed by name, so any object found under the same name
        // belongs to the cluster and is a real conflict.
        for superseded in [true, false] {
            for secret in projects.secrets.iter().filter(|secret| secret.superseded == superseded) {
                let name = &secret.spec.name;
                check_content("secret", name, secret.spec.size(), SecretSpec::MAX_SIZE)?;
                if self.state.secret_named(name).or(self.state.secret(secret.id)).is_some() {
                    return already_exists("secret", name);
                }
                self.put_secret(Secret { meta: self.imported_meta(secret.meta), ..secret.clone() });
            }
            for config in projects.configs.iter().filter(|config| config.superseded == superseded) {
                let name = &config.spec.name;
                check_content("config", name, config.spec.size(), ConfigSpec::MAX_SIZE)?;
                if self.state.config_named(name).or(self.state.config(config.id)).is_some() {
                    return already_exists("config", name);
                }
                self.put_config(Config { meta: self.imported_meta(config.meta), ..config.clone() });
            }
        }
        Ok(())
    }

    /// Builds the metadata for an imported object. The reported creation time is kept, but clamped to between 1970 and
    /// now.
    fn imported_meta(&self, meta: Meta) -> Meta {
        Meta { created_at: self.imported_time(meta.created_at), ..self.new_meta() }
    }

    fn imported_time(&self, time: model::Timestamp) -> model::Timestamp {
        time.max(model::Timestamp(0)).min(self.now)
    }
}
