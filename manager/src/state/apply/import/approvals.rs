//! Grants, revokes and consumes import approvals.

use std::collections::{BTreeMap, BTreeSet};

use model::{AuditEvent, LocalState, NodeId, ServiceSpec};

use crate::state::apply::{ApplyError, Draft};
use crate::state::{Event, ImportApproval};

impl Draft<'_> {
    pub(in crate::state::apply) fn set_import_approval(&mut self, id: &str, approved: bool) -> Result<(), ApplyError> {
        let now = self.now;
        let before = self.state.import_approvals.get(id).copied();
        let imported_by = before.and_then(|before| before.imported_by);
        let approval = match before {
            _ if approved => {
                ImportApproval { expires_at: now.plus(ImportApproval::LIFETIME), unused: true, imported_by }
            }
            Some(before) if before.unused => ImportApproval { unused: false, ..before },
            _ => return Ok(()),
        };
        let current = self.state.import_approvals.iter().filter(|(_, approval)| now < approval.expires_at);
        self.state.import_approvals = current.map(|(id, approval)| (id.clone(), *approval)).collect();
        self.state.import_approvals.insert(id.to_owned(), approval);
        self.events.insert(Event::Cluster);
        self.state.audit_log.add(AuditEvent {
            version: self.version,
            at: now,
            actor: self.actor.to_owned(),
            kind: "import".into(),
            action: if approved { "approve" } else { "revoke" }.into(),
            id: id.to_owned(),
            name: id.to_owned(),
            attributes: BTreeMap::new(),
        });
        Ok(())
    }

    /// Consumes the approval. Returns the node that previously imported the same content, if any.
    pub(super) fn use_import_approval(&mut self, id: String, node: NodeId) -> Result<Option<NodeId>, ApplyError> {
        let approval = self.state.import_approvals.get(&id).filter(|approval| approval.is_usable(self.now));
        let Some(&approval) = approval else { return Err(ApplyError::ImportNotApproved { id }) };
        self.state.import_approvals.insert(id, ImportApproval { unused: false, imported_by: Some(node), ..approval });
        self.events.insert(Event::Cluster);
        Ok(approval.imported_by)
    }

    /// Removes the objects imported by node `earlier`, if that node never connected. This happens when a join is
    /// interrupted after the import and the same machine joins again as a new node. Objects that other services have
    /// started to use are kept, which makes the new import fail.
    pub(super) fn undo_interrupted_import(&mut self, earlier: NodeId, projects: &LocalState) {
        if self.state.nodes.get(&earlier).is_some_and(model::Node::has_connected) {
            return;
        }
        for id in projects.services.iter().map(|service| service.id) {
            if self.state.services.get(&id).is_some_and(|service| service.spec.placement.node == Some(earlier)) {
                for task in self.state.tasks_of(id).map(|task| task.id).collect::<Vec<_>>() {
                    self.events.insert(Event::Task(task));
                    self.state.drop_task(task);
                }
                self.events.insert(Event::Service(id));
                self.state.drop_service(id);
            }
        }
        projects.stacks().into_iter().for_each(|stack| self.delete_releases_if_empty(stack));
        let names = |spec: &ServiceSpec| {
            let networks = spec.network.attachments().iter().map(|on| ("network", on.network.clone()));
            let secrets = spec.container.secrets.iter().map(|file| ("secret", file.secret.clone()));
            let secrets = secrets.chain(spec.route_secrets().map(|name| ("secret", name.clone())));
            let configs = spec.container.configs.iter().map(|file| ("config", file.config.clone()));
            networks.chain(secrets).chain(configs).collect::<Vec<_>>()
        };
        let used: BTreeSet<(&str, String)> = self.state.service_specs().flat_map(names).collect();
        // The import adds each of these objects again and emits the event for it.
        for network in projects.networks.iter().filter(|it| !used.contains(&("network", it.spec.name.clone()))) {
            if self.state.networks.get(&network.id).is_some_and(|known| known.spec == network.spec) {
                self.state.drop_network(network.id);
            }
        }
        for secret in projects.secrets.iter().filter(|it| !used.contains(&("secret", it.spec.name.clone()))) {
            if self.state.secret(secret.id).is_some_and(|known| known.spec == secret.spec) {
                self.state.drop_secret(secret.id);
            }
        }
        for config in projects.configs.iter().filter(|it| !used.contains(&("config", it.spec.name.clone()))) {
            if self.state.config(config.id).is_some_and(|known| known.spec == config.spec) {
                self.state.drop_config(config.id);
            }
        }
    }
}
