//! The leader's rules for changing the state. `apply(state, request) -> events` is deterministic and atomic.

mod addresses;
mod adoption;
mod alerts;
mod autoscale;
mod backend_cas;
mod backups;
mod canary;
mod certificates;
mod cluster;
mod conflicts;
mod error;
mod grants;
mod ipam;
mod jobs;
mod lost_migrations;
mod maintenance;
mod moves;
mod needs;
mod networks;
mod objects;
mod one_off;
mod orphans;
mod places;
mod public_paths;
mod pull_credentials;
mod rebuild;
mod releases;
mod removed_replicas;
mod replica_volumes;
mod replicas;
mod restore;
mod revisions;
mod rollback;
mod routes;
mod saved_access;
mod scale_down;
mod schedules;
mod second_copies;
mod secrets;
mod services;
mod size_limits;
mod stack;
mod stack_label;
mod standbys;
mod storage_changes;
mod storage_starts;
mod survivors;
mod tasks;
#[cfg(test)]
mod tests;
mod traffic;
mod users;
mod validate_stack;
mod volumes;

use std::collections::BTreeSet;

use model::{Meta, Service, ServiceId, Timestamp};

use super::{Command, Entry, Event, State, audit};
pub use error::ApplyError;
pub use objects::BRIDGE;
pub use rebuild::{NewCluster, rebuild};
pub use releases::MAX_RELEASES;
pub use restore::restore;
pub use stack::{StackChanges, changed_services};
pub(crate) use traffic::changed_yields;

/// The next version of the state while an entry is being applied.
struct Draft<'a> {
    state: State,
    now: Timestamp,
    /// The user who requested the change. Empty for changes made by the managers.
    actor: &'a str,
    events: BTreeSet<Event>,
    /// The state version that this entry produces.
    version: u64,
    /// The service and creation time of the task that the previous command created, if any. Caches the service's latest
    /// task creation time for the next `CreateTask` command.
    newest_task: Option<(ServiceId, Timestamp)>,
}

/// Applies all commands of an entry atomically. Does nothing if the entry's request was already applied.
///
/// # Errors
/// Returns the error of the first rejected command. The state is then unchanged.
pub fn apply(state: &mut State, entry: &Entry) -> Result<Vec<Event>, ApplyError> {
    let Some((next, events)) = next_state(state, entry)? else { return Ok(Vec::new()) };
    *state = next;
    Ok(events)
}

/// Computes the state after `entry` and the objects that changed. Returns `None` if nothing changed.
///
/// # Errors
/// Same as [`apply`].
pub fn next_state(before: &State, entry: &Entry) -> Result<Option<(State, Vec<Event>)>, ApplyError> {
    if before.requests.contains(entry.request_id) {
        return Ok(None);
    }

    let mut draft = Draft {
        state: before.clone(),
        now: entry.now,
        actor: &entry.actor,
        events: BTreeSet::new(),
        version: before.version + 1,
        newest_task: None,
    };

    for command in &entry.commands {
        draft.apply_command(before, command)?;
    }

    public_paths::check_entry(before, &draft.state, &entry.commands)?;
    storage_changes::check_entry(before, &draft.state, &entry.commands)?;
    draft.keep_completed_tasks(before);
    draft.settle_places();
    draft.inherit_hosts(before);
    draft.forget_revisions(before);
    draft.divide_traffic(before);
    draft.retain_user_certificates(before);
    draft.sync_pull_credentials();
    draft.note_change_for_backup(before);
    let Draft { mut state, events, version, .. } = draft;
    if events.is_empty() {
        return Ok(None);
    }

    if entry.commands.iter().any(size_limits::applies_to) {
        size_limits::check_change(before, &state, &events)?;
    }

    state.version = version;
    let audit_events = audit::derive_events(before, &state, &events, entry.now, &entry.actor);
    audit_events.into_iter().for_each(|event| state.audit_log.add(event));
    state.requests.add(entry.request_id);
    Ok(Some((state, events.into_iter().collect())))
}

impl Draft<'_> {
    fn apply_command(&mut self, before: &State, command: &Command) -> Result<(), ApplyError> {
        if !matches!(command, Command::CreateTask { .. }) {
            self.newest_task = None;
        }

        match command {
            Command::Bootstrap { cluster, bridge } => self.bootstrap(*cluster, *bridge),
            Command::RegisterNode { node, description } => self.register_node(*node, description),
            Command::SetNodeState { node, state } => self.set_node_state(*node, *state),
            Command::ApplyStack(apply) => {
                self.within_cluster_limit(&apply.stack.services, |draft| draft.apply_stack(apply))
            }
            Command::RemoveStack { stack, services } => self.remove_stack(stack, services),
            Command::RollbackStack { stack, release, secrets, ids } => {
                self.rollback_stack(stack, *release, *secrets, *ids)
            }
            Command::SettleRelease { stack, release, at, verdict } => {
                self.settle_release(stack, *release, *at, verdict)
            }
            Command::AllowPublic | Command::AllowStorageChange => Ok(()),
            Command::SetIntent { tasks, action, ids } => self.set_intent(tasks, *action, *ids),
            Command::AdoptContainer { name, labels, running, ids } => {
                self.adopt_container(name, labels, *running, *ids)
            }
            Command::ForgetService { name } => {
                self.forget_services(|spec| spec.name == *name);
                Ok(())
            }
            Command::ReportStatuses { node, reports } => self.report_statuses(*node, reports),
            Command::CreateTask { task, expected_version } => self.create_task(task, *expected_version),
            Command::SetDesired { task, desired, expected_version } => {
                self.set_desired(*task, *desired, *expected_version)
            }
            Command::AssignTask { task, node, expected_version } => self.assign_task(*task, *node, *expected_version),
            Command::OrphanTask { task, expected_version } => self.orphan_task(*task, *expected_version),
            Command::DeleteTask { task, expected_version } => self.delete_task(*task, *expected_version),
            Command::SetSubnets { network, subnets, expected_version } => {
                self.set_subnets(*network, subnets, *expected_version)
            }
            Command::SetLease { network, node, blocks, expected_version } => {
                self.set_lease(*network, *node, blocks, *expected_version)
            }
            Command::SetEndpoint { service, endpoint, expected_version } => {
                self.set_endpoint(*service, endpoint, *expected_version)
            }
            Command::RemoveService { service, expected_version } => self.remove_service(*service, *expected_version),
            Command::RemoveNetwork { network, expected_version } => self.remove_network(*network, *expected_version),
            Command::CreateSecret { spec, ids } => self.create_secret(spec, *ids),
            Command::CreateConfig { spec, ids } => self.create_config(spec, *ids),
            Command::UpdateSecret { secret, spec, expected_version } => {
                self.update_secret(*secret, spec, *expected_version)
            }
            Command::UpdateConfig { config, spec, expected_version } => {
                self.update_config(*config, spec, *expected_version)
            }
            Command::WithdrawSecret { secret, expected_version } => self.withdraw_secret(*secret, *expected_version),
            Command::WithdrawConfig { config, expected_version } => self.withdraw_config(*config, *expected_version),
            Command::CreateNetwork { spec, ids } => self.create_network(spec, *ids),
            Command::WithdrawNetwork { network } => self.withdraw_network(*network),
            Command::RemoveSecret { secret, expected_version } => self.remove_secret(*secret, *expected_version),
            Command::RemoveConfig { config, expected_version } => self.remove_config(*config, *expected_version),
            Command::InitSwarm(open) => self.init_swarm(open),
            Command::UpdateCluster { spec } => self.update_cluster(spec.clone()),
            Command::SetFirewallRule { clients, access } => self.set_firewall_rule(*clients, *access),
            Command::RotateToken { role, secret } => self.rotate_token(*role, secret),
            Command::AdmitNode { node, key, role, address, availability } => {
                self.admit_node(*node, key, *role, address, *availability)
            }
            Command::UpdateNode { node, spec, expected_version } => self.update_node(*node, spec, *expected_version),
            Command::RemoveNode { node, force, volumes } => self.remove_node_and_volumes(*node, *force, *volumes),
            Command::AbandonVolume { name, node } => self.abandon_volume(name, *node),
            Command::ChangeGrants(change) => self.change_grants(change),
            Command::PutMove(next) => self.put_move(next),
            Command::PutStandby(next) => self.put_standby(next),
            Command::ReportStandbys { node, reports } => {
                reports.iter().for_each(|report| self.report_standby(*node, report));
                Ok(())
            }
            Command::SetManager { node, manager } => self.set_manager(*node, manager.as_ref()),
            Command::CreateService { spec, ids } => {
                self.within_cluster_limit([&**spec], |draft| draft.create_service(spec, *ids))
            }
            Command::UpdateService { service, spec, expected_version } => {
                self.within_cluster_limit([&**spec], |draft| draft.update_service(*service, spec, *expected_version))
            }
            Command::SetPullCredentials { services, credentials } => {
                services.iter().for_each(|name| self.set_pull_credentials(before, name, credentials.clone()));
                Ok(())
            }
            Command::RollbackService { service, failed, expected_version } => {
                self.rollback_service(*service, failed.as_ref(), *expected_version)
            }
            Command::AdvanceSchedule { service, step, revision } => self.advance_schedule(*service, *step, *revision),
            Command::SetRunStatus { service, run, status, revision } => {
                self.set_run_status(*service, *run, status, *revision)
            }
            Command::RunJob { service, request } => self.run_job(*service, *request),
            Command::PauseSchedule { service, paused } => self.pause_schedule(*service, *paused),
            Command::WithdrawService { service, expected_version } => {
                self.withdraw_service(*service, *expected_version)
            }
            Command::PromoteService { service, expected_version } => self.promote_service(*service, *expected_version),
            Command::ScaleService(change) => {
                self.scale_service(change);
                Ok(())
            }
            Command::RecordCanary(stats) => self.record_canary(stats),
            Command::SetUpdate { service, status, expected_version } => {
                self.set_update(*service, status, *expected_version)
            }
            Command::RecordFirstSuccess { service, expected_version } => {
                self.record_first_success(*service, *expected_version)
            }
            Command::CheckStorage { task, since } => {
                self.request_storage_check(*task, *since);
                Ok(())
            }
            Command::SetQuarantine { service, quarantine, expected_version } => {
                self.set_quarantine(*service, *quarantine, *expected_version)
            }
            Command::SetMaintenance { services, maintenance } => self.set_maintenance(services, maintenance.as_ref()),
            Command::SetRebalance { service, on, expected_version } => {
                self.set_rebalance(*service, *on, *expected_version)
            }
            Command::NodeCaughtUp { node } => self.node_caught_up(*node),
            Command::NodeLostInOutage { node } => self.node_lost_in_outage(*node),
            Command::RebuildTasks { node, tasks } => self.rebuild_tasks(*node, tasks),
            Command::NodeLeft { node } => self.node_left(*node),
            Command::ForceNewCluster(seed) => self.recover(seed),
            Command::RotateCa(next) => self.rotate_ca(next),
            Command::RecordBackup => {
                self.record_backup();
                Ok(())
            }
            Command::ChangeBackups(change) => self.change_backups(change),
            Command::FinishRotation => self.finish_rotation(),
            Command::SetLevel { level } => self.set_level(*level),
            Command::SetAgentKey { node, key } => self.set_agent_key(*node, key),
            Command::CreateUser { user, ca } => self.create_user(user, ca),
            Command::RenewUser { name, certificate, overlap_until, ca } => {
                self.renew_user(name, certificate, *overlap_until, ca)
            }
            Command::ChangeAlerts(change) => self.change_alerts(change),
            Command::RecordAlerts(log) => {
                self.record_alerts(log);
                Ok(())
            }
            Command::RevokeUser { name } => self.revoke_user(name),
            Command::RevokeAllUsers => self.revoke_all_users(),
            Command::ChangeCertificates(change) => self.change_certificates(change),
            Command::SetUnlockKey { key } => self.set_unlock_key(key),
        }
    }

    /// Returns the services that the entry has changed, or whose tasks it has changed.
    fn changed_services(&self, before: &State) -> BTreeSet<ServiceId> {
        BTreeSet::from_iter(self.events.iter().filter_map(|event| match event {
            Event::Service(id) => Some(*id),
            Event::Task(id) => before.tasks.get(id).map(|task| task.service),
            _ => None,
        }))
    }

    /// Changes a service but not its version, so that a client's concurrent update stays valid.
    fn amend_service(&mut self, id: ServiceId, change: impl FnOnce(&mut Service)) {
        let Some(mut service) = self.state.services.get(&id).cloned() else { return };
        change(&mut service);
        if self.state.services.get(&id) != Some(&service) {
            self.events.insert(Event::Service(id));
            self.state.put_service(service);
        }
    }

    /// Returns the metadata for an object created by this entry.
    fn new_meta(&self) -> Meta {
        Meta { version: self.version, created_at: self.now, updated_at: self.now }
    }

    /// Returns `meta` updated for an object changed by this entry.
    fn updated_meta(&self, meta: Meta) -> Meta {
        Meta { version: self.version, updated_at: self.now, ..meta }
    }
}

/// Rejects a command that was based on an outdated version of an object. Changes made earlier in the same entry do not
/// make a command stale.
fn check_version(
    kind: &'static str,
    id: impl ToString,
    meta: Meta,
    expected_version: u64,
    version: u64,
) -> Result<(), ApplyError> {
    if meta.version == expected_version || meta.version == version {
        Ok(())
    } else {
        Err(ApplyError::Stale { kind, id: id.to_string(), expected_version, current_version: meta.version })
    }
}
