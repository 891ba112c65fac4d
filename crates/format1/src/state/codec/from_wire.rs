//! Conversions from protobuf messages to state types. Messages are destructured exhaustively, so that no field is
//! missed.

use std::str::FromStr;
use std::sync::Arc;

use crate::api::convert::RevisionSpecs;
use crate::api::{control, log as wire, types};
use crate::model::{self, Availability, FirewallRule, NodeRole, SecretData, TaskState};

use super::{CodecError, FORMAT};
use crate::state::{
    ApplyStack, Command, ForceNewCluster, IdSource, InitSwarm, IntentAction, NodeVolumes, PullCredentials, Recreate,
    ScheduleStep, State, UserCa,
};

pub(super) fn parse<T: FromStr>(text: String) -> Result<T, CodecError> {
    text.parse().map_err(|_| CodecError::InvalidValue(text.chars().take(100).collect()))
}

fn parse_all<T: FromStr>(items: Vec<String>) -> Result<Vec<T>, CodecError> {
    items.into_iter().map(parse).collect()
}

fn ids(bytes: Vec<u8>) -> Result<IdSource, CodecError> {
    let bytes: [u8; 16] = bytes.try_into().map_err(|_| crate::api::Error::Missing("ids"))?;
    Ok(IdSource::new(u128::from_be_bytes(bytes)))
}

fn object<T: FromStr>(object: wire::Object) -> Result<(T, u64), CodecError> {
    let wire::Object { id, expected_version } = object;
    Ok((parse(id)?, expected_version))
}

fn required<W, M: TryFrom<W, Error = crate::api::Error>>(part: Option<W>, name: &'static str) -> Result<M, CodecError> {
    Ok(part.ok_or(crate::api::Error::Missing(name))?.try_into()?)
}

fn required_field<W>(part: Option<W>, name: &'static str) -> Result<W, CodecError> {
    Ok(part.ok_or(crate::api::Error::Missing(name))?)
}

pub(super) fn check_format(found: u32) -> Result<(), CodecError> {
    if found == FORMAT { Ok(()) } else { Err(CodecError::Format { found }) }
}

fn role(number: i32) -> Result<NodeRole, CodecError> {
    let role = types::NodeRole::try_from(number).map_err(|_| CodecError::InvalidValue(number.to_string()))?;
    Ok(role.into())
}

fn availability(number: i32) -> Result<Availability, CodecError> {
    let availability =
        types::Availability::try_from(number).map_err(|_| CodecError::InvalidValue(number.to_string()))?;
    Ok(availability.into())
}

impl TryFrom<wire::InitSwarm> for InitSwarm {
    type Error = CodecError;

    fn try_from(open: wire::InitSwarm) -> Result<Self, CodecError> {
        let wire::InitSwarm {
            identity,
            spec,
            address_pools,
            node,
            key,
            manager,
            address,
            availability: number,
            data_path_port: port,
        } = open;

        let port = if port == 0 { model::MESH_PORT.into() } else { port };
        let pools: Result<Vec<_>, crate::api::Error> = address_pools.into_iter().map(TryInto::try_into).collect();
        Ok(Self {
            identity: required(identity, "identity")?,
            spec: required(spec, "spec")?,
            address_pools: pools?,
            node: parse(node)?,
            key,
            manager: required(manager, "manager")?,
            address,
            availability: availability(number)?,
            data_path_port: u16::try_from(port).map_err(|_| CodecError::InvalidValue(port.to_string()))?,
        })
    }
}

impl Command {
    /// Converts the next command of an entry, whose task specs so far are in `specs`.
    pub(super) fn from_wire(
        wire::Command { command }: wire::Command,
        specs: &mut RevisionSpecs,
    ) -> Result<Self, CodecError> {
        use wire::command::Command as Wire;
        Ok(match required_field(command, "command")? {
            Wire::Bootstrap(wire::Bootstrap { cluster, bridge }) => {
                Self::Bootstrap { cluster: parse(cluster)?, bridge: parse(bridge)? }
            }
            Wire::RegisterNode(wire::RegisterNode { node, description }) => {
                Self::RegisterNode { node: parse(node)?, description: required(description, "description")? }
            }
            Wire::SetNodeState(wire::SetNodeState { node, state }) => {
                let state =
                    types::NodeState::try_from(state).map_err(|_| CodecError::InvalidValue(state.to_string()))?;
                Self::SetNodeState { node: parse(node)?, state: state.into() }
            }
            Wire::ApplyStack(apply) => Self::ApplyStack(Box::new(apply.try_into()?)),
            Wire::RemoveStack(wire::RemoveStack { stack, services }) => Self::RemoveStack { stack, services },
            Wire::AdoptContainer(wire::AdoptContainer { name, labels, running, ids: source }) => {
                Self::AdoptContainer { name, labels, running, ids: ids(source)? }
            }
            Wire::ForgetService(name) => Self::ForgetService { name },
            Wire::SetIntent(wire::SetIntent { tasks, action, ids: source }) => {
                let action = control::IntentAction::try_from(action)
                    .map_err(|_| CodecError::InvalidValue(action.to_string()))?;
                Self::SetIntent { tasks: parse_all(tasks)?, action: action.into(), ids: ids(source)? }
            }
            Wire::ReportStatuses(wire::ReportStatuses { node, reports }) => {
                let report =
                    |wire::Report { task, status }: wire::Report| Ok((parse(task)?, required(status, "status")?));
                let reports: Result<Vec<_>, CodecError> = reports.into_iter().map(report).collect();
                Self::ReportStatuses { node: parse(node)?, reports: reports? }
            }
            Wire::RollbackStack(wire::RollbackStack { stack, release, ids: source }) => {
                Self::RollbackStack { stack, release, ids: ids(source)? }
            }
            Wire::CreateTask(wire::CreateTask { task, expected_version }) => {
                Self::CreateTask { task: Box::new(specs.decode(required_field(task, "task")?)?), expected_version }
            }
            Wire::SetDesired(wire::SetDesired { task, desired }) => {
                let (task, expected_version) = object(required_field(task, "task")?)?;
                let state = u16::try_from(desired).ok().and_then(TaskState::from_number);
                Self::SetDesired {
                    task,
                    desired: state.ok_or_else(|| CodecError::InvalidValue(desired.to_string()))?,
                    expected_version,
                }
            }
            Wire::AssignTask(wire::AssignTask { task, node }) => {
                let (task, expected_version) = object(required_field(task, "task")?)?;
                Self::AssignTask { task, node: parse(node)?, expected_version }
            }
            Wire::OrphanTask(task) => {
                let (task, expected_version) = object(task)?;
                Self::OrphanTask { task, expected_version }
            }
            Wire::DeleteTask(task) => {
                let (task, expected_version) = object(task)?;
                Self::DeleteTask { task, expected_version }
            }
            Wire::SetSubnets(wire::SetSubnets { network, subnets }) => {
                let (network, expected_version) = object(required_field(network, "network")?)?;
                Self::SetSubnets { network, subnets: parse_all(subnets)?, expected_version }
            }
            Wire::SetLease(wire::SetLease { network, node, blocks }) => {
                let (network, expected_version) = object(required_field(network, "network")?)?;
                Self::SetLease { network, node: parse(node)?, blocks: parse_all(blocks)?, expected_version }
            }
            Wire::SetEndpoint(wire::SetEndpoint { service, endpoint }) => {
                let (service, expected_version) = object(required_field(service, "service")?)?;
                Self::SetEndpoint { service, endpoint: required(endpoint, "endpoint")?, expected_version }
            }
            Wire::RemoveService(service) => {
                let (service, expected_version) = object(service)?;
                Self::RemoveService { service, expected_version }
            }
            Wire::RemoveNetwork(network) => {
                let (network, expected_version) = object(network)?;
                Self::RemoveNetwork { network, expected_version }
            }
            Wire::RemoveSecret(secret) => {
                let (secret, expected_version) = object(secret)?;
                Self::RemoveSecret { secret, expected_version }
            }
            Wire::RemoveConfig(config) => {
                let (config, expected_version) = object(config)?;
                Self::RemoveConfig { config, expected_version }
            }
            Wire::InitSwarm(open) => Self::InitSwarm(Box::new(open.try_into()?)),
            Wire::UpdateCluster(wire::UpdateCluster { spec }) => Self::UpdateCluster { spec: required(spec, "spec")? },
            Wire::RotateToken(wire::RotateToken { role: number, secret }) => {
                Self::RotateToken { role: role(number)?, secret: SecretData::new(secret) }
            }
            Wire::AdmitNode(wire::AdmitNode {
                node,
                key,
                role: number,
                address,
                availability: availability_number,
            }) => {
                let role = role(number)?;
                let availability = availability(availability_number)?;
                Self::AdmitNode { node: parse(node)?, key, role, address, availability }
            }
            Wire::UpdateNode(wire::UpdateNode { node, spec }) => {
                let (node, expected_version) = object(required_field(node, "node")?)?;
                Self::UpdateNode { node, spec: required(spec, "spec")?, expected_version }
            }
            Wire::RemoveNode(wire::RemoveNode { node, force, accept_data_loss, keep_volumes }) => Self::RemoveNode {
                node: parse(node)?,
                force,
                volumes: NodeVolumes::from_flags(keep_volumes, accept_data_loss),
            },
            Wire::CreateUser(wire::CreateUser { user, ca }) => Self::CreateUser {
                user: Box::new(required(user, "user")?),
                ca: Box::new(required_field(ca, "ca")?.into()),
            },
            Wire::RenewUser(wire::RenewUser { name, certificate, overlap_until, ca }) => Self::RenewUser {
                name,
                certificate: required(certificate, "certificate")?,
                overlap_until: overlap_until.map(model::Timestamp),
                ca: Box::new(required_field(ca, "ca")?.into()),
            },
            Wire::RevokeUser(name) => Self::RevokeUser { name },
            Wire::RevokeAllUsers(_) => Self::RevokeAllUsers,
            Wire::ChangeCertificates(change) => Self::ChangeCertificates(change.try_into()?),
            Wire::ChangeAlerts(change) => Self::ChangeAlerts(Box::new(change.try_into()?)),
            Wire::RecordAlerts(log) => Self::RecordAlerts(log.try_into()?),
            Wire::ChangeGrants(change) => Self::ChangeGrants(Box::new(change.try_into()?)),
            Wire::PutStandby(next) => Self::PutStandby(Box::new(next.try_into()?)),
            Wire::ReportStandbys(wire::ReportStandbys { node, reports }) => Self::ReportStandbys {
                node: parse(node)?,
                reports: reports.into_iter().map(TryInto::try_into).collect::<Result<_, crate::api::Error>>()?,
            },
            Wire::PutMove(next) => Self::PutMove(Box::new(next.try_into()?)),
            Wire::AbandonVolume(wire::AbandonVolume { name, node }) => Self::AbandonVolume { name, node: parse(node)? },
            Wire::SetManager(wire::SetManager { node, manager }) => {
                Self::SetManager { node: parse(node)?, manager: manager.map(TryInto::try_into).transpose()? }
            }
            Wire::CreateSecret(wire::CreateSecret { spec, ids: source }) => {
                Self::CreateSecret { spec: Box::new(required(spec, "spec")?), ids: ids(source)? }
            }
            Wire::CreateConfig(wire::CreateConfig { spec, ids: source }) => {
                Self::CreateConfig { spec: Box::new(required(spec, "spec")?), ids: ids(source)? }
            }
            Wire::UpdateSecret(wire::UpdateSecret { secret, spec }) => {
                let (secret, expected_version) = object(required_field(secret, "secret")?)?;
                Self::UpdateSecret { secret, spec: Box::new(required(spec, "spec")?), expected_version }
            }
            Wire::UpdateConfig(wire::UpdateConfig { config, spec }) => {
                let (config, expected_version) = object(required_field(config, "config")?)?;
                Self::UpdateConfig { config, spec: Box::new(required(spec, "spec")?), expected_version }
            }
            Wire::WithdrawSecret(secret) => {
                let (secret, expected_version) = object(secret)?;
                Self::WithdrawSecret { secret, expected_version }
            }
            Wire::WithdrawConfig(config) => {
                let (config, expected_version) = object(config)?;
                Self::WithdrawConfig { config, expected_version }
            }
            Wire::CreateNetwork(wire::CreateNetwork { spec, ids: source }) => {
                Self::CreateNetwork { spec: Box::new(required(spec, "spec")?), ids: ids(source)? }
            }
            Wire::WithdrawNetwork(network) => Self::WithdrawNetwork { network: parse(network)? },
            Wire::CreateService(wire::CreateService { spec, ids: source }) => {
                Self::CreateService { spec: Box::new(required(spec, "spec")?), ids: ids(source)? }
            }
            Wire::UpdateService(wire::UpdateService { service, spec }) => {
                let (service, expected_version) = object(required_field(service, "service")?)?;
                Self::UpdateService { service, spec: Box::new(required(spec, "spec")?), expected_version }
            }
            Wire::RollbackService(wire::RollbackService { service, automatic, reason, public_reason }) => {
                let reason = model::ErrorText::from_parts(reason, public_reason);
                let (service, expected_version) = object(required_field(service, "service")?)?;
                Self::RollbackService { service, failed: automatic.then_some(reason), expected_version }
            }
            Wire::AdvanceSchedule(wire::AdvanceSchedule { service, to, is_due, missed }) => {
                let (service, revision) = object(required_field(service, "service")?)?;
                let missed = missed.unwrap_or_default().try_into()?;
                let step = ScheduleStep { to: model::Timestamp(to), is_due, missed };
                Self::AdvanceSchedule { service, step, revision }
            }
            Wire::SetRunStatus(wire::SetRunStatus { service, run, status }) => {
                let (service, revision) = object(required_field(service, "service")?)?;
                Self::SetRunStatus { service, run, status: required(status, "status")?, revision }
            }
            Wire::RunJob(wire::RunJob { service, request }) => Self::RunJob { service: parse(service)?, request },
            Wire::PauseSchedule(wire::PauseSchedule { service, paused }) => {
                Self::PauseSchedule { service: parse(service)?, paused }
            }
            Wire::WithdrawService(service) => {
                let (service, expected_version) = object(service)?;
                Self::WithdrawService { service, expected_version }
            }
            Wire::PromoteService(service) => {
                let (service, expected_version) = object(service)?;
                Self::PromoteService { service, expected_version }
            }
            Wire::RecordCanary(stats) => Self::RecordCanary(Box::new(stats.try_into()?)),
            Wire::SetUpdate(wire::SetUpdate { service, status }) => {
                let (service, expected_version) = object(required_field(service, "service")?)?;
                Self::SetUpdate { service, status: required(status, "status")?, expected_version }
            }
            Wire::TakeOverTraffic(service) => {
                let (service, expected_version) = object(service)?;
                Self::TakeOverTraffic { service, expected_version }
            }
            Wire::SetQuarantine(wire::SetQuarantine { service, quarantine }) => {
                let (service, expected_version) = object(required_field(service, "service")?)?;
                let quarantine = quarantine.map(model::Quarantine::try_from).transpose()?;
                Self::SetQuarantine { service, quarantine, expected_version }
            }
            Wire::SetMaintenance(wire::SetMaintenance { services, maintenance }) => Self::SetMaintenance {
                services: services.into_iter().map(parse).collect::<Result<_, _>>()?,
                maintenance: maintenance.map(TryInto::try_into).transpose()?,
            },
            Wire::ScaleService(wire::ScaleService { service, from, to, reason }) => {
                let (service, expected_version) = object(required_field(service, "service")?)?;
                Self::ScaleService(crate::state::ScaleService { service, expected_version, from, to, reason })
            }
            Wire::DropReserve(service) => {
                let (service, expected_version) = object(service)?;
                Self::DropReserve { service, expected_version }
            }
            Wire::SetRebalance(wire::SetRebalance { service, on }) => {
                let (service, expected_version) = object(required_field(service, "service")?)?;
                Self::SetRebalance { service, on, expected_version }
            }
            Wire::NodeLostInOutage(node) => Self::NodeLostInOutage { node: parse(node)? },
            Wire::NodeCaughtUp(node) => Self::NodeCaughtUp { node: parse(node)? },
            Wire::RebuildTasks(wire::RebuildTasks { node, tasks }) => Self::RebuildTasks {
                node: parse(node)?,
                tasks: tasks.into_iter().map(TryInto::try_into).collect::<Result<_, crate::api::Error>>()?,
            },
            Wire::NodeLeft(node) => Self::NodeLeft { node: parse(node)? },
            Wire::SetFirewallRule(wire::SetFirewallRule { rule, remove }) => {
                let FirewallRule { clients, access } = required(rule, "rule")?;
                Self::SetFirewallRule { clients, access: (!remove).then_some(access) }
            }
            Wire::RotateCa(next) => Self::RotateCa(next.into()),
            Wire::SetPullCredentials(wire::SetPullCredentials { services, credentials }) => {
                Self::SetPullCredentials { services, credentials: required_field(credentials, "credentials")?.into() }
            }
            Wire::ChangeBackups(change) => Self::ChangeBackups(change.try_into()?),
            Wire::RecordBackup(_) => Self::RecordBackup,
            Wire::FinishRotation(_) => Self::FinishRotation,
            Wire::SetLevel(level) => Self::SetLevel { level },
            Wire::SetAgentKey(wire::SetAgentKey { node, key }) => Self::SetAgentKey { node: parse(node)?, key },
            Wire::SetUnlockKey(key) => Self::SetUnlockKey { key: SecretData::new(key) },
            Wire::ForceNewCluster(wire::ForceNewCluster { node, key, manager, address }) => {
                let manager = required(manager, "manager")?;
                Self::ForceNewCluster(Box::new(ForceNewCluster { node: parse(node)?, key, manager, address }))
            }
        })
    }
}

impl TryFrom<wire::ApplyStack> for ApplyStack {
    type Error = CodecError;

    fn try_from(apply: wire::ApplyStack) -> Result<Self, CodecError> {
        let wire::ApplyStack {
            stack,
            recreate,
            remove_orphans,
            start_stopped,
            keep_replicas,
            ids: source,
            no_start,
            renew_volumes,
            force,
            expected_version,
            stale_tasks,
            orphans,
            deferred,
        } = apply;

        let recreate =
            control::Recreate::try_from(recreate).map_err(|_| CodecError::InvalidValue(recreate.to_string()))?;
        Ok(Self {
            stack: required(stack, "stack")?,
            recreate: recreate.into(),
            remove_orphans,
            start_stopped,
            no_start,
            renew_volumes,
            force,
            stale_tasks: parse_all(stale_tasks)?,
            orphans,
            deferred,
            keep_replicas,
            expected_version: Some(expected_version).filter(|expected_version| *expected_version > 0),
            ids: ids(source)?,
        })
    }
}

impl From<control::Recreate> for Recreate {
    fn from(recreate: control::Recreate) -> Self {
        match recreate {
            control::Recreate::Changed => Self::Changed,
            control::Recreate::Force => Self::Force,
            control::Recreate::Never => Self::Never,
        }
    }
}

impl From<control::IntentAction> for IntentAction {
    fn from(action: control::IntentAction) -> Self {
        match action {
            control::IntentAction::Stop => Self::Stop,
            control::IntentAction::Start => Self::Start,
            control::IntentAction::Restart => Self::Restart,
            control::IntentAction::Remove => Self::Remove,
        }
    }
}

impl From<wire::UserCa> for UserCa {
    fn from(wire::UserCa { certificate, key, server_names }: wire::UserCa) -> Self {
        Self { certificate, key: SecretData::new(key), server_names: server_names.into_iter().collect() }
    }
}

impl From<wire::PullCredentials> for PullCredentials {
    fn from(credentials: wire::PullCredentials) -> Self {
        let wire::PullCredentials { registry, data, by_deployer, admin_images } = credentials;
        Self { registry, data: SecretData::new(data), by_deployer, admin_images: admin_images.into_iter().collect() }
    }
}

impl TryFrom<wire::State> for State {
    type Error = CodecError;

    fn try_from(state: wire::State) -> Result<Self, CodecError> {
        let wire::State {
            format,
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
            backup_targets,
            backup_repositories,
            changed_version,
            rebuild,
            pull_credentials,
            former_services,
            vacant_routes,
            restricted_paths,
            restore,
            volumes,
            abandoned_volumes,
            moves,
            standbys,
            users,
            user_ca,
            certificates,
        } = state;

        check_format(format)?;
        let cluster = cluster.map(model::Cluster::try_from).transpose()?.map(Into::into);
        let mut state = Self { version, cluster, ..Self::default() };
        for node in nodes {
            let node = model::Node::try_from(node)?;
            state.nodes.insert(node.id, node);
        }

        for service in services {
            state.put_service(service.try_into()?);
        }

        let mut specs = RevisionSpecs::default();
        for task in tasks {
            state.put_task(specs.decode(task)?);
        }

        for network in networks {
            state.put_network(network.try_into()?);
        }

        for secret in secrets {
            state.put_secret(model::Secret::try_from(secret)?);
        }

        for config in configs {
            state.put_config(model::Config::try_from(config)?);
        }

        for (service, stored) in pull_credentials {
            state.pull_credentials.insert(parse(service)?, stored.items.into_iter().map(Into::into).collect());
        }

        for volume_move in moves {
            state.moves.push_back(model::VolumeMove::try_from(volume_move)?.into());
        }

        for standby in standbys {
            let standby = model::Standby::try_from(standby)?;
            state.standbys.insert(standby.id, Arc::new(standby));
        }

        for volume in abandoned_volumes {
            state.volumes.insert_abandoned(volume.try_into()?);
        }

        for volume in volumes {
            state.volumes.insert(volume.try_into()?);
        }

        state.certificates = certificates.unwrap_or_default().into();
        state.users.ca = user_ca.map(|ca| Arc::new(ca.into()));
        for user in users {
            state.users.by_name.insert(user.name.clone(), Arc::new(user.try_into()?));
        }

        for (stack, granted) in grants {
            state.grants.insert(stack, Arc::new(granted.try_into()?));
        }

        for note in audit_log {
            state.audit_log.add(note.try_into()?);
        }

        for release in releases {
            let release = model::Release::try_from(release)?;
            state.releases.entry(release.stack.clone()).or_default().push_back(Arc::new(release));
        }

        for service in former_services {
            let service = model::Service::try_from(service)?;
            state.former_services.insert(service.spec.name.clone(), Arc::new(service));
        }

        for (name, wire::VacantRoute { stack, maintenance, expires_at }) in vacant_routes {
            let maintenance = model::Maintenance::try_from(maintenance.unwrap_or_default())?;
            let expires_at = model::Timestamp(expires_at);
            state.vacant_routes.insert(name, crate::state::VacantRoute { stack, maintenance, expires_at });
        }

        for wire::RestrictedPath { owner, name, route, is_confined, recorded_at, public_since } in restricted_paths {
            let path = crate::state::RestrictedPath {
                route: route.map(TryInto::try_into).transpose()?,
                is_confined,
                recorded_at: model::Timestamp(recorded_at),
                public_since: public_since.map(model::Timestamp),
            };
            state.restricted_paths.entry(owner).or_default().insert(name, path);
        }

        state.backups.changed_version = changed_version;
        state.backups.rebuild = rebuild.map(crate::state::rebuild::Rebuild::try_from).transpose()?.map(Arc::new);
        for stored in backup_targets {
            let stored = crate::state::backups::StoredTarget::try_from(stored)?;
            state.backups.targets.insert(stored.target.name.clone(), Arc::new(stored));
        }

        for repository in backup_repositories {
            let repository = model::BackupRepository::try_from(repository)?;
            state.backups.repositories.insert(repository.id, Arc::new(repository));
        }

        state.alerts = Arc::new(alerts.map(model::Alerts::try_from).transpose()?.unwrap_or_default());
        state.backup_images = backup_images.into_iter().collect();
        if let Some(wire::Restore { at, unreported, unmounted, superseded, differences }) = restore {
            state.restore = crate::state::Restore {
                at: model::Timestamp(at),
                unreported: parse_all::<model::NodeId>(unreported)?.into_iter().collect(),
                unmounted: parse_all::<model::TaskId>(unmounted)?.into_iter().collect(),
                superseded: parse_all::<model::TaskId>(superseded)?.into_iter().collect(),
                differences: differences.into_iter().collect(),
            };
        }

        requests.into_iter().for_each(|number| state.requests.add(number));
        Ok(state)
    }
}
