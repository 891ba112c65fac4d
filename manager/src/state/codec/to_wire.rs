//! Conversions from state types to protobuf messages. Values are destructured exhaustively, so that no field is missed.

use std::sync::Arc;

use api::convert::RevisionSpecs;
use api::{control, log as wire, types};
use model::{FirewallAction, FirewallRule, Task};

use super::FORMAT;
use crate::state::{
    ApplyStack, Command, ForceNewCluster, IdSource, InitSwarm, IntentAction, NodeVolumes, PullCredentials, Recreate,
    ScheduleStep, State, UserCa,
};

fn strings<T: ToString>(items: impl IntoIterator<Item = T>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn ids(source: IdSource) -> Vec<u8> {
    source.position().to_be_bytes().to_vec()
}

fn object(id: impl ToString, expected_version: u64) -> wire::Object {
    wire::Object { id: id.to_string(), expected_version }
}

impl From<PullCredentials> for wire::PullCredentials {
    fn from(credentials: PullCredentials) -> Self {
        let PullCredentials { registry, data, by_deployer, admin_images } = credentials;
        Self { registry, data: data.reveal().to_vec(), by_deployer, admin_images: strings(admin_images) }
    }
}

fn credentials_list(stored: Vec<PullCredentials>) -> wire::PullCredentialsList {
    wire::PullCredentialsList { items: stored.into_iter().map(Into::into).collect() }
}

impl Command {
    /// Converts the next command of an entry, whose task specs so far are in `specs`.
    pub(super) fn into_wire(self, specs: &mut RevisionSpecs) -> wire::Command {
        use wire::command::Command as Wire;
        let command = match self {
            Command::Bootstrap { cluster, bridge } => {
                Wire::Bootstrap(wire::Bootstrap { cluster: cluster.to_string(), bridge: bridge.to_string() })
            }
            Command::RegisterNode { node, description } => {
                Wire::RegisterNode(wire::RegisterNode { node: node.to_string(), description: Some(description.into()) })
            }
            Command::SetNodeState { node, state } => {
                let state = types::NodeState::from(state).into();
                Wire::SetNodeState(wire::SetNodeState { node: node.to_string(), state })
            }
            Command::ApplyStack(apply) => Wire::ApplyStack((*apply).into()),
            Command::RemoveStack { stack, services } => Wire::RemoveStack(wire::RemoveStack { stack, services }),
            Command::RollbackStack { stack, release, ids: source } => {
                Wire::RollbackStack(wire::RollbackStack { stack, release, ids: ids(source) })
            }
            Command::AdoptContainer { name, labels, running, ids: source } => {
                Wire::AdoptContainer(wire::AdoptContainer { name, labels, running, ids: ids(source) })
            }
            Command::ForgetService { name } => Wire::ForgetService(name),
            Command::SetIntent { tasks, action, ids: source } => Wire::SetIntent(wire::SetIntent {
                tasks: strings(tasks),
                action: control::IntentAction::from(action).into(),
                ids: ids(source),
            }),
            Command::ReportStatuses { node, reports } => {
                let report = |(task, status): (model::TaskId, model::TaskStatus)| wire::Report {
                    task: task.to_string(),
                    status: Some(status.into()),
                };
                let reports = reports.into_iter().map(report).collect();
                Wire::ReportStatuses(wire::ReportStatuses { node: node.to_string(), reports })
            }
            Command::CreateTask { task, expected_version } => {
                Wire::CreateTask(wire::CreateTask { task: Some(specs.encode(*task)), expected_version })
            }
            Command::SetDesired { task, desired, expected_version } => Wire::SetDesired(wire::SetDesired {
                task: Some(object(task, expected_version)),
                desired: u32::from(desired as u16),
            }),
            Command::AssignTask { task, node, expected_version } => Wire::AssignTask(wire::AssignTask {
                task: Some(object(task, expected_version)),
                node: node.to_string(),
            }),
            Command::OrphanTask { task, expected_version } => Wire::OrphanTask(object(task, expected_version)),
            Command::DeleteTask { task, expected_version } => Wire::DeleteTask(object(task, expected_version)),
            Command::SetSubnets { network, subnets, expected_version } => Wire::SetSubnets(wire::SetSubnets {
                network: Some(object(network, expected_version)),
                subnets: strings(subnets),
            }),
            Command::SetLease { network, node, blocks, expected_version } => Wire::SetLease(wire::SetLease {
                network: Some(object(network, expected_version)),
                node: node.to_string(),
                blocks: strings(blocks),
            }),
            Command::SetEndpoint { service, endpoint, expected_version } => Wire::SetEndpoint(wire::SetEndpoint {
                service: Some(object(service, expected_version)),
                endpoint: Some(endpoint.into()),
            }),
            Command::RemoveService { service, expected_version } => {
                Wire::RemoveService(object(service, expected_version))
            }
            Command::RemoveNetwork { network, expected_version } => {
                Wire::RemoveNetwork(object(network, expected_version))
            }
            Command::RemoveSecret { secret, expected_version } => Wire::RemoveSecret(object(secret, expected_version)),
            Command::RemoveConfig { config, expected_version } => Wire::RemoveConfig(object(config, expected_version)),
            Command::InitSwarm(open) => Wire::InitSwarm((*open).into()),
            Command::UpdateCluster { spec } => Wire::UpdateCluster(wire::UpdateCluster { spec: Some(spec.into()) }),
            Command::RotateToken { role, secret } => {
                let role = types::NodeRole::from(role).into();
                Wire::RotateToken(wire::RotateToken { role, secret: secret.reveal().to_vec() })
            }
            Command::AdmitNode { node, key, role, address, availability } => Wire::AdmitNode(wire::AdmitNode {
                node: node.to_string(),
                key,
                role: types::NodeRole::from(role).into(),
                address,
                availability: types::Availability::from(availability).into(),
            }),
            Command::UpdateNode { node, spec, expected_version } => Wire::UpdateNode(wire::UpdateNode {
                node: Some(object(node, expected_version)),
                spec: Some(spec.into()),
            }),
            Command::RemoveNode { node, force, volumes } => Wire::RemoveNode(wire::RemoveNode {
                node: node.to_string(),
                force,
                accept_data_loss: volumes == NodeVolumes::Abandon,
                keep_volumes: volumes == NodeVolumes::Keep,
            }),
            Command::CreateUser { user, ca } => {
                Wire::CreateUser(wire::CreateUser { user: Some((*user).into()), ca: Some((*ca).into()) })
            }
            Command::RenewUser { name, certificate, overlap_until, ca } => Wire::RenewUser(wire::RenewUser {
                name,
                certificate: Some(certificate.into()),
                overlap_until: overlap_until.map(|at| at.0),
                ca: Some((*ca).into()),
            }),
            Command::RevokeUser { name } => Wire::RevokeUser(name),
            Command::RevokeAllUsers => Wire::RevokeAllUsers(true),
            Command::ChangeCertificates(change) => Wire::ChangeCertificates(change.into()),
            Command::ChangeAlerts(change) => Wire::ChangeAlerts((*change).into()),
            Command::RecordAlerts(log) => Wire::RecordAlerts(log.into()),
            Command::ChangeGrants(change) => Wire::ChangeGrants((*change).into()),
            Command::PutStandby(next) => Wire::PutStandby((*next).into()),
            Command::ReportStandbys { node, reports } => Wire::ReportStandbys(wire::ReportStandbys {
                node: node.to_string(),
                reports: reports.into_iter().map(Into::into).collect(),
            }),
            Command::PutMove(next) => Wire::PutMove((*next).into()),
            Command::AbandonVolume { name, node } => {
                Wire::AbandonVolume(wire::AbandonVolume { name, node: node.to_string() })
            }
            Command::SetManager { node, manager } => {
                Wire::SetManager(wire::SetManager { node: node.to_string(), manager: manager.map(Into::into) })
            }
            Command::CreateSecret { spec, ids: source } => {
                Wire::CreateSecret(wire::CreateSecret { spec: Some((*spec).into()), ids: ids(source) })
            }
            Command::CreateConfig { spec, ids: source } => {
                Wire::CreateConfig(wire::CreateConfig { spec: Some((*spec).into()), ids: ids(source) })
            }
            Command::UpdateSecret { secret, spec, expected_version } => Wire::UpdateSecret(wire::UpdateSecret {
                secret: Some(object(secret, expected_version)),
                spec: Some((*spec).into()),
            }),
            Command::UpdateConfig { config, spec, expected_version } => Wire::UpdateConfig(wire::UpdateConfig {
                config: Some(object(config, expected_version)),
                spec: Some((*spec).into()),
            }),
            Command::WithdrawSecret { secret, expected_version } => {
                Wire::WithdrawSecret(object(secret, expected_version))
            }
            Command::WithdrawConfig { config, expected_version } => {
                Wire::WithdrawConfig(object(config, expected_version))
            }
            Command::CreateNetwork { spec, ids: source } => {
                Wire::CreateNetwork(wire::CreateNetwork { spec: Some((*spec).into()), ids: ids(source) })
            }
            Command::WithdrawNetwork { network } => Wire::WithdrawNetwork(network.to_string()),
            Command::CreateService { spec, ids: source } => {
                Wire::CreateService(wire::CreateService { spec: Some((*spec).into()), ids: ids(source) })
            }
            Command::UpdateService { service, spec, expected_version } => Wire::UpdateService(wire::UpdateService {
                service: Some(object(service, expected_version)),
                spec: Some((*spec).into()),
            }),
            Command::PromoteService { service, expected_version } => {
                Wire::PromoteService(object(service, expected_version))
            }
            Command::RecordCanary(stats) => Wire::RecordCanary((*stats).into()),
            Command::RollbackService { service, failed, expected_version } => {
                let automatic = failed.is_some();
                let (reason, public_reason) = failed.unwrap_or_default().into_parts();
                Wire::RollbackService(wire::RollbackService {
                    service: Some(object(service, expected_version)),
                    automatic,
                    reason,
                    public_reason,
                })
            }
            Command::AdvanceSchedule { service, step: ScheduleStep { to, is_due, missed }, revision } => {
                let service = Some(object(service, revision));
                let missed = Some(missed.into());
                Wire::AdvanceSchedule(wire::AdvanceSchedule { service, to: to.0, is_due, missed })
            }
            Command::SetRunStatus { service, run, status, revision } => {
                let service = Some(object(service, revision));
                let status = Some(status.into());
                Wire::SetRunStatus(wire::SetRunStatus { service, run, status })
            }
            Command::RunJob { service, request } => {
                Wire::RunJob(wire::RunJob { service: service.to_string(), request })
            }
            Command::PauseSchedule { service, paused } => {
                Wire::PauseSchedule(wire::PauseSchedule { service: service.to_string(), paused })
            }
            Command::WithdrawService { service, expected_version } => {
                Wire::WithdrawService(object(service, expected_version))
            }
            Command::SetUpdate { service, status, expected_version } => Wire::SetUpdate(wire::SetUpdate {
                service: Some(object(service, expected_version)),
                status: Some(status.into()),
            }),
            Command::TakeOverTraffic { service, expected_version } => {
                Wire::TakeOverTraffic(object(service, expected_version))
            }
            Command::SetQuarantine { service, quarantine, expected_version } => {
                let service = Some(object(service, expected_version));
                Wire::SetQuarantine(wire::SetQuarantine { service, quarantine: quarantine.map(Into::into) })
            }
            Command::SetMaintenance { services, maintenance } => Wire::SetMaintenance(wire::SetMaintenance {
                services: services.iter().map(ToString::to_string).collect(),
                maintenance: maintenance.map(Into::into),
            }),
            Command::ScaleService(crate::state::ScaleService { service, expected_version, from, to, reason }) => {
                let service = Some(object(service, expected_version));
                Wire::ScaleService(wire::ScaleService { service, from, to, reason })
            }
            Command::DropReserve { service, expected_version } => Wire::DropReserve(object(service, expected_version)),
            Command::SetRebalance { service, on, expected_version } => {
                Wire::SetRebalance(wire::SetRebalance { service: Some(object(service, expected_version)), on })
            }
            Command::NodeLostInOutage { node } => Wire::NodeLostInOutage(node.to_string()),
            Command::NodeCaughtUp { node } => Wire::NodeCaughtUp(node.to_string()),
            Command::RebuildTasks { node, tasks } => Wire::RebuildTasks(wire::RebuildTasks {
                node: node.to_string(),
                tasks: tasks.into_iter().map(Into::into).collect(),
            }),
            Command::NodeLeft { node } => Wire::NodeLeft(node.to_string()),
            Command::ForceNewCluster(refound) => Wire::ForceNewCluster((*refound).into()),
            Command::SetFirewallRule { clients, access } => {
                let rule = FirewallRule { clients, access: access.unwrap_or(FirewallAction::Deny) };
                Wire::SetFirewallRule(wire::SetFirewallRule { rule: Some(rule.into()), remove: access.is_none() })
            }
            Command::RotateCa(next) => Wire::RotateCa(next.into()),
            Command::SetPullCredentials { services, credentials } => {
                Wire::SetPullCredentials(wire::SetPullCredentials { services, credentials: Some(credentials.into()) })
            }
            Command::ChangeBackups(change) => Wire::ChangeBackups(change.into()),
            Command::RecordBackup => Wire::RecordBackup(true),
            Command::FinishRotation => Wire::FinishRotation(true),
            Command::SetLevel { level } => Wire::SetLevel(level),
            Command::SetAgentKey { node, key } => Wire::SetAgentKey(wire::SetAgentKey { node: node.to_string(), key }),
            Command::SetUnlockKey { key } => Wire::SetUnlockKey(key.reveal().to_vec()),
        };
        wire::Command { command: Some(command) }
    }
}

impl From<ForceNewCluster> for wire::ForceNewCluster {
    fn from(ForceNewCluster { node, key, manager, address }: ForceNewCluster) -> Self {
        Self { node: node.to_string(), key, manager: Some(manager.into()), address }
    }
}

impl From<InitSwarm> for wire::InitSwarm {
    fn from(open: InitSwarm) -> Self {
        let InitSwarm { identity, spec, address_pools, node, key, manager, address, availability, data_path_port } =
            open;
        Self {
            identity: Some(identity.into()),
            spec: Some(spec.into()),
            address_pools: address_pools.into_iter().map(Into::into).collect(),
            node: node.to_string(),
            key,
            manager: Some(manager.into()),
            address,
            availability: types::Availability::from(availability).into(),
            data_path_port: if data_path_port == model::MESH_PORT { 0 } else { data_path_port.into() },
        }
    }
}

impl From<ApplyStack> for wire::ApplyStack {
    fn from(apply: ApplyStack) -> Self {
        let ApplyStack {
            stack,
            recreate,
            remove_orphans,
            start_stopped,
            no_start,
            renew_volumes,
            force,
            keep_replicas,
            expected_version,
            ids: source,
            stale_tasks,
            orphans,
            deferred,
        } = apply;

        Self {
            stack: Some(stack.into()),
            recreate: control::Recreate::from(recreate).into(),
            remove_orphans,
            start_stopped,
            no_start,
            renew_volumes,
            force,
            stale_tasks: strings(stale_tasks),
            orphans,
            deferred,
            keep_replicas,
            ids: ids(source),
            expected_version: expected_version.unwrap_or_default(),
        }
    }
}

impl From<Recreate> for control::Recreate {
    fn from(recreate: Recreate) -> Self {
        match recreate {
            Recreate::Changed => Self::Changed,
            Recreate::Force => Self::Force,
            Recreate::Never => Self::Never,
        }
    }
}

impl From<IntentAction> for control::IntentAction {
    fn from(action: IntentAction) -> Self {
        match action {
            IntentAction::Stop => Self::Stop,
            IntentAction::Start => Self::Start,
            IntentAction::Restart => Self::Restart,
            IntentAction::Remove => Self::Remove,
        }
    }
}

impl From<UserCa> for wire::UserCa {
    fn from(UserCa { certificate, key, server_names }: UserCa) -> Self {
        Self { certificate, key: key.reveal().to_vec(), server_names: strings(server_names) }
    }
}

impl From<State> for wire::State {
    fn from(state: State) -> Self {
        // The index is not stored. It is rebuilt from the objects.
        let State {
            version,
            cluster,
            nodes,
            services,
            tasks,
            networks,
            secrets,
            configs,
            audit_log,
            releases,
            grants,
            alerts,
            requests,
            backup_images,
            backups,
            pull_credentials,
            former_services,
            vacant_routes,
            restricted_paths,
            restore,
            volumes,
            moves,
            standbys,
            users,
            certificates,
            index: _,
            whole: _,
        } = state;

        let mut specs = RevisionSpecs::default();
        let releases = releases.into_iter().flat_map(|(_, releases)| releases);
        Self {
            format: FORMAT,
            version,
            cluster: cluster.as_deref().cloned().map(Into::into),
            nodes: nodes.values().cloned().map(Into::into).collect(),
            services: services.into_iter().map(|(_, service)| service.into()).collect(),
            tasks: tasks.in_order().map(|task| specs.encode(Task::clone(task))).collect(),
            networks: networks.into_iter().map(|(_, network)| network.into()).collect(),
            secrets: secrets.into_iter().map(|(_, secret)| Arc::unwrap_or_clone(secret).into()).collect(),
            configs: configs.into_iter().map(|(_, config)| Arc::unwrap_or_clone(config).into()).collect(),
            volumes: volumes.values().cloned().map(Into::into).collect(),
            abandoned_volumes: volumes.all_abandoned().cloned().map(Into::into).collect(),
            standbys: standbys.values().map(|it| model::Standby::clone(it).into()).collect(),
            moves: moves.iter().map(|it| model::VolumeMove::clone(it).into()).collect(),
            audit_log: audit_log.events().cloned().map(Into::into).collect(),
            releases: releases.map(|release| (*release).clone().into()).collect(),
            users: users.by_name.values().map(|user| model::ApiUser::clone(user).into()).collect(),
            user_ca: users.ca.as_deref().cloned().map(Into::into),
            certificates: Some(certificates.into()),
            grants: grants.into_iter().map(|(stack, grants)| (stack, types::Grants::from(&*grants))).collect(),
            alerts: (*alerts != model::Alerts::default()).then(|| model::Alerts::clone(&alerts).into()),
            requests: requests.ids().collect(),
            pull_credentials: pull_credentials
                .into_iter()
                .map(|(id, stored)| (id.to_string(), credentials_list(stored)))
                .collect(),
            backup_images: backup_images.into_iter().collect(),
            backup_repositories: backups.all().cloned().map(Into::into).collect(),
            changed_version: backups.changed_version,
            rebuild: backups.rebuild.as_deref().cloned().map(Into::into),
            backup_targets: backups.targets.values().map(|it| (**it).clone().into()).collect(),
            vacant_routes: vacant_routes
                .into_iter()
                .map(|(name, it)| {
                    let maintenance = Some(it.maintenance.into());
                    (name, wire::VacantRoute { stack: it.stack, maintenance, expires_at: it.expires_at.0 })
                })
                .collect(),
            restricted_paths: restricted_paths
                .into_iter()
                .flat_map(|(owner, paths)| {
                    paths.into_iter().map(move |(name, path)| wire::RestrictedPath {
                        owner: owner.clone(),
                        name,
                        route: path.route.map(Into::into),
                        is_confined: path.is_confined,
                        recorded_at: path.recorded_at.0,
                        public_since: path.public_since.map(|since| since.0),
                    })
                })
                .collect(),
            former_services: former_services.values().map(|it| model::Service::clone(it).into()).collect(),
            restore: (restore != Default::default()).then(|| wire::Restore {
                at: restore.at.0,
                unreported: restore.unreported.iter().map(ToString::to_string).collect(),
                unmounted: restore.unmounted.iter().map(ToString::to_string).collect(),
                superseded: restore.superseded.iter().map(ToString::to_string).collect(),
                differences: restore.differences.iter().cloned().collect(),
            }),
        }
    }
}
