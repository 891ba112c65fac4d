//! The leader's rules for changing the state. `apply(state, request) -> events` is deterministic and atomic.

use crate::nodes::commands::{alerts, cluster, membership, replacements, restore};
use crate::routes::{certificates, public_paths, traffic};
use crate::services::commands::{
    autoscale, canary, jobs, lifecycle, maintenance, pull_credentials, replicas, revisions, schedules, secrets,
    service_writes, size_limits, task_writes, tasks,
};
use crate::services::networks::{self, ipam};
use crate::stacks::commands::{adoption, deploy, previews, rollback};
use crate::state::{ApplyError, Command, Draft, Entry, Event, State, audit};
use crate::users::{accounts, grants};
use crate::volumes::commands::{backups, moves, records, standbys, storage_changes};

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

    let mut draft = Draft::new(before, entry.now, &entry.actor);

    for command in &entry.commands {
        apply_command(&mut draft, before, command)?;
    }

    public_paths::check_entry(before, &draft.state, &entry.commands)?;
    storage_changes::check_entry(before, &draft.state, &entry.commands)?;
    jobs::keep_completed_tasks(&mut draft, before);
    replacements::match_nodes(&mut draft);
    grants::inherit_hosts(&mut draft, before);
    revisions::forget_revisions(&mut draft, before);
    traffic::divide_traffic(&mut draft, before);
    certificates::retain_user_certificates(&mut draft, before);
    pull_credentials::sync_pull_credentials(&mut draft);
    backups::note_change_for_backup(&mut draft, before);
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

fn apply_command(draft: &mut Draft, before: &State, command: &Command) -> Result<(), ApplyError> {
    if !matches!(command, Command::CreateTask { .. }) {
        draft.newest_task = None;
    }

    match command {
        Command::Bootstrap { cluster, bridge } => cluster::bootstrap(draft, *cluster, *bridge),
        Command::RegisterNode { node, description } => membership::register_node(draft, *node, description),
        Command::SetNodeState { node, state } => membership::set_node_state(draft, *node, *state),
        Command::ApplyStack(apply) => {
            replicas::within_cluster_limit(draft, &apply.stack.services, |draft| deploy::apply_stack(draft, apply))
        }
        Command::RemoveStack { stack, services } => deploy::remove_stack(draft, stack, services),
        Command::RollbackStack { stack, release, secrets, ids } => {
            rollback::rollback_stack(draft, stack, *release, *secrets, *ids)
        }
        Command::SettleRelease { stack, release, at, verdict } => {
            rollback::settle_release(draft, stack, *release, *at, verdict)
        }
        Command::AdvancePreview { stack, since, result } => {
            previews::advance_preview(draft, stack, *since, result);
            Ok(())
        }
        Command::EndPreview { stack, expires_at } => deploy::end_preview(draft, stack, *expires_at),
        Command::RecordImageCheck { service, check } => {
            draft.amend_service(*service, |it| it.image_check = (**check).clone());
            Ok(())
        }
        Command::AllowPublic | Command::AllowStorageChange => Ok(()),
        Command::SetIntent { tasks, action, ids } => tasks::set_intent(draft, tasks, *action, *ids),
        Command::AdoptContainer { name, labels, running, ids } => {
            adoption::adopt_container(draft, name, labels, *running, *ids)
        }
        Command::ForgetService { name } => {
            service_writes::forget_services(draft, |spec| spec.name == *name);
            Ok(())
        }
        Command::ReportStatuses { node, reports } => tasks::report_statuses(draft, *node, reports),
        Command::CreateTask { task, expected_version } => tasks::create_task(draft, task, *expected_version),
        Command::SetDesired { task, desired, expected_version } => {
            tasks::set_desired(draft, *task, *desired, *expected_version)
        }
        Command::AssignTask { task, node, expected_version } => {
            tasks::assign_task(draft, *task, *node, *expected_version)
        }
        Command::OrphanTask { task, expected_version } => tasks::orphan_task(draft, *task, *expected_version),
        Command::DeleteTask { task, expected_version } => tasks::delete_task(draft, *task, *expected_version),
        Command::SetSubnets { network, subnets, expected_version } => {
            ipam::set_subnets(draft, *network, subnets, *expected_version)
        }
        Command::SetLease { network, node, blocks, expected_version } => {
            ipam::set_lease(draft, *network, *node, blocks, *expected_version)
        }
        Command::SetEndpoint { service, endpoint, expected_version } => {
            ipam::set_endpoint(draft, *service, endpoint, *expected_version)
        }
        Command::RemoveService { service, expected_version } => {
            lifecycle::remove_service(draft, *service, *expected_version)
        }
        Command::RemoveNetwork { network, expected_version } => {
            networks::remove_network(draft, *network, *expected_version)
        }
        Command::CreateSecret { spec, ids } => secrets::create_secret(draft, spec, *ids),
        Command::CreateConfig { spec, ids } => secrets::create_config(draft, spec, *ids),
        Command::UpdateSecret { secret, spec, expected_version } => {
            secrets::update_secret(draft, *secret, spec, *expected_version)
        }
        Command::UpdateConfig { config, spec, expected_version } => {
            secrets::update_config(draft, *config, spec, *expected_version)
        }
        Command::WithdrawSecret { secret, expected_version } => {
            secrets::withdraw_secret(draft, *secret, *expected_version)
        }
        Command::WithdrawConfig { config, expected_version } => {
            secrets::withdraw_config(draft, *config, *expected_version)
        }
        Command::CreateNetwork { spec, ids } => networks::create_network(draft, spec, *ids),
        Command::WithdrawNetwork { network } => networks::withdraw_network(draft, *network),
        Command::RemoveSecret { secret, expected_version } => secrets::remove_secret(draft, *secret, *expected_version),
        Command::RemoveConfig { config, expected_version } => secrets::remove_config(draft, *config, *expected_version),
        Command::InitSwarm(open) => cluster::init_swarm(draft, open),
        Command::UpdateCluster { spec } => cluster::update_cluster(draft, spec.clone()),
        Command::SetFirewallRule { clients, access } => cluster::set_firewall_rule(draft, *clients, *access),
        Command::RotateToken { role, secret } => cluster::rotate_token(draft, *role, secret),
        Command::AdmitNode { node, key, role, address, availability } => {
            membership::admit_node(draft, *node, key, *role, address, *availability)
        }
        Command::UpdateNode { node, spec, expected_version } => {
            membership::update_node(draft, *node, spec, *expected_version)
        }
        Command::RemoveNode { node, force, volumes } => {
            membership::remove_node_and_volumes(draft, *node, *force, *volumes)
        }
        Command::AbandonVolume { name, node } => records::abandon_volume(draft, name, *node),
        Command::ChangeGrants(change) => grants::change_grants(draft, change),
        Command::PutMove(next) => moves::put_move(draft, next),
        Command::PutStandby(next) => standbys::put_standby(draft, next),
        Command::ReportStandbys { node, reports } => {
            reports.iter().for_each(|report| standbys::report_standby(draft, *node, report));
            Ok(())
        }
        Command::SetManager { node, manager } => membership::set_manager(draft, *node, manager.as_ref()),
        Command::CreateService { spec, ids } => {
            replicas::within_cluster_limit(draft, [&**spec], |draft| lifecycle::create_service(draft, spec, *ids))
        }
        Command::UpdateService { service, spec, expected_version } => {
            replicas::within_cluster_limit(draft, [&**spec], |draft| {
                lifecycle::update_service(draft, *service, spec, *expected_version)
            })
        }
        Command::SetPullCredentials { services, credentials } => {
            services
                .iter()
                .for_each(|name| pull_credentials::set_pull_credentials(draft, before, name, credentials.clone()));
            Ok(())
        }
        Command::RollbackService { service, failed, expected_version } => {
            lifecycle::rollback_service(draft, *service, failed.as_ref(), *expected_version)
        }
        Command::AdvanceSchedule { service, step, revision } => {
            schedules::advance_schedule(draft, *service, *step, *revision)
        }
        Command::SetRunStatus { service, run, status, revision } => {
            schedules::set_run_status(draft, *service, *run, status, *revision)
        }
        Command::RunJob { service, request } => schedules::run_job(draft, *service, *request),
        Command::PauseSchedule { service, paused } => schedules::pause_schedule(draft, *service, *paused),
        Command::WithdrawService { service, expected_version } => {
            lifecycle::withdraw_service(draft, *service, *expected_version)
        }
        Command::PromoteService { service, expected_version } => {
            lifecycle::promote_service(draft, *service, *expected_version)
        }
        Command::ScaleService(change) => {
            autoscale::scale_service(draft, change);
            Ok(())
        }
        Command::RecordCanary(stats) => canary::record_canary(draft, stats),
        Command::SetUpdate { service, status, expected_version } => {
            lifecycle::set_update(draft, *service, status, *expected_version)
        }
        Command::RecordFirstSuccess { service, expected_version } => {
            revisions::record_first_success(draft, *service, *expected_version)
        }
        Command::CheckStorage { task, since } => {
            task_writes::request_storage_check(draft, *task, *since);
            Ok(())
        }
        Command::SetQuarantine { service, quarantine, expected_version } => {
            lifecycle::set_quarantine(draft, *service, *quarantine, *expected_version)
        }
        Command::SetMaintenance { services, maintenance } => {
            maintenance::set_maintenance(draft, services, maintenance.as_ref())
        }
        Command::SetRebalance { service, on, expected_version } => {
            lifecycle::set_rebalance(draft, *service, *on, *expected_version)
        }
        Command::NodeCaughtUp { node } => membership::node_caught_up(draft, *node),
        Command::NodeLostInOutage { node } => membership::node_lost_in_outage(draft, *node),
        Command::RebuildTasks { node, tasks } => restore::rebuild_tasks(draft, *node, tasks),
        Command::NodeLeft { node } => membership::node_left(draft, *node),
        Command::ForceNewCluster(seed) => restore::recover(draft, seed),
        Command::RotateCa(next) => cluster::rotate_ca(draft, next),
        Command::RecordBackup => {
            restore::record_backup(draft);
            Ok(())
        }
        Command::ChangeBackups(change) => restore::change_backups(draft, change),
        Command::FinishRotation => cluster::finish_rotation(draft),
        Command::SetLevel { level } => cluster::set_level(draft, *level),
        Command::SetAgentKey { node, key } => membership::set_agent_key(draft, *node, key),
        Command::CreateUser { user, ca } => accounts::create_user(draft, user, ca),
        Command::RenewUser { name, certificate, overlap_until, ca } => {
            accounts::renew_user(draft, name, certificate, *overlap_until, ca)
        }
        Command::ChangeAlerts(change) => alerts::change_alerts(draft, change),
        Command::RecordAlerts(log) => {
            alerts::record_alerts(draft, log);
            Ok(())
        }
        Command::UpdateUser(change) => accounts::update_user(draft, change),
        Command::RevokeUser { name } => accounts::revoke_user(draft, name),
        Command::RevokeAllUsers => accounts::revoke_all_users(draft),
        Command::ChangeCertificates(change) => certificates::change_certificates(draft, change),
        Command::SetUnlockKey { key } => cluster::set_unlock_key(draft, key),
    }
}
