//! Applies log entries to the state. `apply(state, entry) -> events` is deterministic and atomic.

mod addresses;
mod claims;
mod cluster;
mod contents;
mod declaration;
mod import;
mod networks;
mod objects;
mod ranges;
mod refusal;
mod releases;
mod replicas;
mod services;
mod stack;
mod tasks;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use model::{Meta, ServiceId, Timestamp};

use super::{Command, Entry, Event, State, journal};
pub use objects::BRIDGE;
pub use refusal::Refusal;
pub use stack::{StackChanges, changed_services};

/// The next version of the state while an entry is being applied.
struct Draft<'a> {
    state: State,
    now: Timestamp,
    /// The user who requested the change. Empty for changes made by the managers.
    by: &'a str,
    events: BTreeSet<Event>,
    /// The state version that this entry produces.
    version: u64,
    /// If the previous command created a task, its service and creation time. No task of that service is newer.
    newest: Option<(ServiceId, Timestamp)>,
}

/// Applies all commands of an entry atomically. Does nothing if the entry's request was already applied.
///
/// # Errors
/// Returns the error of the first rejected command. The state is then unchanged.
pub fn apply(state: &mut State, entry: &Entry) -> Result<Vec<Event>, Refusal> {
    let Some((next, events)) = successor(state, entry)? else { return Ok(Vec::new()) };
    *state = next;
    Ok(events)
}

/// Computes the state after `entry` and the objects that changed. Returns `None` if nothing changed.
///
/// # Errors
/// Same as [`apply`].
pub fn successor(before: &State, entry: &Entry) -> Result<Option<(State, Vec<Event>)>, Refusal> {
    if before.requests.has(entry.request) {
        return Ok(None);
    }
    let mut draft = Draft {
        state: before.clone(),
        now: entry.now,
        by: &entry.by,
        events: BTreeSet::new(),
        version: before.version + 1,
        newest: None,
    };
    for command in &entry.commands {
        draft.command(command)?;
    }
    let Draft { mut state, events, version, .. } = draft;
    if events.is_empty() {
        return Ok(None);
    }
    state.version = version;
    if state.keeps_history() {
        let notes = journal::notes(before, &state, &events, entry.now, &entry.by);
        notes.into_iter().for_each(|note| state.journal.add(note));
    }
    state.requests.add(entry.request);
    Ok(Some((state, events.into_iter().collect())))
}

impl Draft<'_> {
    fn command(&mut self, command: &Command) -> Result<(), Refusal> {
        if !matches!(command, Command::CreateTask { .. }) {
            self.newest = None;
        }
        match command {
            Command::Bootstrap { cluster, bridge } => self.bootstrap(*cluster, *bridge),
            Command::RegisterNode { node, description } => self.register_node(*node, description),
            Command::SetNodeState { node, state } => self.set_node_state(*node, *state),
            Command::ApplyStack(apply) => {
                self.within_cluster_limit(&apply.stack.services, |draft| draft.apply_stack(apply))
            }
            Command::RemoveStack { stack, services } => self.remove_stack(stack, services),
            Command::RollbackStack { stack, release, ids } => self.rollback_stack(stack, *release, *ids),
            Command::SetIntent { tasks, action, ids } => self.set_intent(tasks, *action, *ids),
            Command::ReportStatuses { node, reports } => self.report(*node, reports),
            Command::CreateTask { task, seen } => self.create_task(task, *seen),
            Command::SetDesired { task, desired, seen } => self.set_desired(*task, *desired, *seen),
            Command::AssignTask { task, node, seen } => self.assign_task(*task, *node, *seen),
            Command::OrphanTask { task, seen } => self.orphan_task(*task, *seen),
            Command::DeleteTask { task, seen } => self.delete_task(*task, *seen),
            Command::SetSubnets { network, subnets, seen } => self.set_subnets(*network, subnets, *seen),
            Command::SetLease { network, node, blocks, seen } => self.set_lease(*network, *node, blocks, *seen),
            Command::SetEndpoint { service, endpoint, seen } => self.set_endpoint(*service, endpoint, *seen),
            Command::RemoveService { service, seen } => self.remove_service(*service, *seen),
            Command::RemoveNetwork { network, seen } => self.remove_network(*network, *seen),
            Command::CreateSecret { spec, ids } => self.create_secret(spec, *ids),
            Command::CreateConfig { spec, ids } => self.create_config(spec, *ids),
            Command::WithdrawSecret { secret, seen } => self.withdraw_secret(*secret, *seen),
            Command::WithdrawConfig { config, seen } => self.withdraw_config(*config, *seen),
            Command::CreateNetwork { spec, ids } => self.create_network(spec, *ids),
            Command::WithdrawNetwork { network } => self.withdraw_network(*network),
            Command::RemoveSecret { secret, seen } => self.remove_secret(*secret, *seen),
            Command::RemoveConfig { config, seen } => self.remove_config(*config, *seen),
            Command::OpenCluster(open) => self.open_cluster(open),
            Command::UpdateCluster { spec } => self.update_cluster(*spec),
            Command::SetFirewallRule { clients, access } => self.set_firewall_rule(*clients, *access),
            Command::RotateToken { role, secret } => self.rotate_token(*role, secret),
            Command::AdmitNode { node, key, role, address, availability } => {
                self.admit_node(*node, key, *role, address, *availability)
            }
            Command::UpdateNode { node, spec, seen } => self.update_node(*node, spec, *seen),
            Command::RemoveNode { node, force } => self.remove_node(*node, *force),
            Command::SetManager { node, manager } => self.set_manager(*node, manager.as_ref()),
            Command::CreateService { spec, ids } => {
                self.within_cluster_limit([&**spec], |draft| draft.create_service(spec, *ids))
            }
            Command::UpdateService { service, spec, seen } => {
                self.within_cluster_limit([&**spec], |draft| draft.update_service(*service, spec, *seen))
            }
            Command::RollbackService { service, failed, seen } => {
                self.rollback_service(*service, failed.as_deref(), *seen)
            }
            Command::WithdrawService { service, seen } => self.withdraw_service(*service, *seen),
            Command::SetUpdate { service, status, seen } => self.set_update(*service, status, *seen),
            Command::SetRebalance { service, on, seen } => self.set_rebalance(*service, *on, *seen),
            Command::NodeLeft { node } => self.node_left(*node),
            Command::Refound(refound) => self.refound(refound),
            Command::RotateAuthority(next) => self.rotate_authority(next),
            Command::FinishRotation => self.finish_rotation(),
            Command::SetLevel { level } => self.set_level(*level),
            Command::SetAgentKey { node, key } => self.set_agent_key(*node, key),
            Command::SetImportApproval { id, approved } => self.set_import_approval(id, *approved),
            Command::ImportProjects { node, projects } => {
                let specs = projects.services.iter().map(|service| &service.spec);
                self.within_cluster_limit(specs, |draft| draft.import_projects(*node, projects))
            }
            Command::SetUnlockKey { key } => self.set_unlock_key(key),
        }
    }

    /// Returns the metadata for an object created by this entry.
    fn born(&self) -> Meta {
        Meta { version: self.version, created_at: self.now, updated_at: self.now }
    }

    /// Returns `meta` updated for an object changed by this entry.
    fn touched(&self, meta: Meta) -> Meta {
        Meta { version: self.version, updated_at: self.now, ..meta }
    }
}

/// Rejects a command that was based on an outdated version of an object. Changes made earlier in the same entry do not
/// make a command stale.
fn check_seen(kind: &'static str, id: impl ToString, meta: Meta, seen: u64, version: u64) -> Result<(), Refusal> {
    if meta.version == seen || meta.version == version {
        Ok(())
    } else {
        Err(Refusal::Stale { kind, id: id.to_string(), seen, now: meta.version })
    }
}
