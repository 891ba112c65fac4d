//! Encodes and decodes database records. Every field is listed explicitly, so that forgetting a new field is a compile
//! error.

use std::collections::BTreeSet;
use std::path::Path;

use api::agent as wire;
use api::agent::lifecycle_state::Goal;
use api::convert::encoding::{
    Converted, Encoding, Enum, List, Message, Narrow, Optional, OrEmpty, Required, Same, StateNumber, Text, Texts,
    Time, messages,
};
use api::types;
use model::{Assignments, AssignmentsDiff, LocalNetwork, Task, TaskGroup, Timestamp};
use prost::Message as _;
use volume::{VolumeOwner, VolumeRecord};

use super::RECORD_FORMAT;
use crate::Error;
use crate::record::{ContainerRecord, GroupPolicy, GroupRole, PodMember, TaskRef, VolumeUse};
use crate::task::{DesiredState, Exit, PersistedState, Round};

/// The reason why a record cannot be decoded.
#[derive(Debug)]
pub enum DecodeError {
    /// A later version of Orca wrote the record.
    Format(u32),
    /// The record is well-formed, but lacks a required field or has a value that this release does not know.
    Unknown(String),
    /// No release can have written the record.
    Damaged(String),
}

impl DecodeError {
    /// Converts this into an [`Error`] that names the database and the record key.
    pub fn into_error(self, path: &Path, key: &str) -> Error {
        match self {
            Self::Format(found) => Error::Format { path: path.into(), found, known: RECORD_FORMAT },
            Self::Unknown(reason) => Error::Unreadable { path: path.into(), reason: format!("record {key}: {reason}") },
            Self::Damaged(reason) => Error::Damaged { path: path.into(), reason: format!("record {key}: {reason}") },
        }
    }
}

impl From<api::Error> for DecodeError {
    fn from(error: api::Error) -> Self {
        Self::Unknown(error.to_string())
    }
}

type DecodeResult<T> = std::result::Result<T, DecodeError>;

/// The first field of every record.
#[derive(prost::Message)]
struct Header {
    #[prost(uint32, tag = "1")]
    format: u32,
}

/// The message of a table's rows.
pub trait Record: prost::Message + Default {
    /// The numbers of the fields that lead to a container spec, if there is one.
    const CONTAINER_PATH: Option<&[u32]> = None;
}

impl Record for wire::ContainerRecord {
    const CONTAINER_PATH: Option<&[u32]> = Some(&[4]);
}
impl Record for wire::AssignmentRecord {
    const CONTAINER_PATH: Option<&[u32]> = Some(&[2, 6, 1]);
}
impl Record for wire::VolumeRecord {}
impl Record for wire::NetworksRecord {}
impl Record for wire::LocalNetworkRecord {}

/// Decodes a row of any release up to this one. Unknown fields are skipped, so that a release can add one and still let
/// its predecessor return from a failed upgrade.
pub fn decode<R: Record>(row: &[u8]) -> DecodeResult<R> {
    match Header::decode(row).map_err(|error| DecodeError::Damaged(error.to_string()))?.format {
        RECORD_FORMAT => {}
        0 => return Err(DecodeError::Damaged("it has no format version".into())),
        later => return Err(DecodeError::Format(later)),
    }

    let decoded = match R::CONTAINER_PATH {
        Some(path) => api::prerelease::upgrade_containers(row, path).and_then(|row| R::decode(row.as_slice())),
        None => R::decode(row),
    };
    decoded.map_err(|error| DecodeError::Unknown(error.to_string()))
}

messages! {
    ContainerRecord => wire::ContainerRecord as "container" {
        id: Text,
        name,
        spec: Required,
        network: Required,
        ports: List<Message>,
        ports_with_default_ip: List<Same>,
        required_ports: ValidPorts,
        auto_remove,
        publish_all,
        address_version,
        volumes_from,
        attach as attach_config: OrEmpty<Converted>,
        task: Optional<Message>,
        group & member: Role,
        pod: Optional<Message>,
        image_id,
        args,
        labels,
        created_at: Time,
        attachments: List<Message>,
        volumes: List<Message>,
        intent: Required,
        lifecycle: Required,
        status: Required;
        format = RECORD_FORMAT,
    }

    TaskRef => wire::TaskRef as "task" {
        task: Text,
        service: Text,
        slot,
        spec_version,
        volumes_since,
        is_replica,
        fence as fencing_token,
        has_own_endpoint,
    }

    PodMember => wire::PodMember as "pod" {
        sandbox: Text,
        log_path,
        group_policy: Enum,
        cgroup_files,
        hugepages,
        description,
    }
    VolumeUse => wire::VolumeUse as "volume_use" { target, name, anonymous }

    PersistedState => wire::LifecycleState as "lifecycle" {
        desired_state as goal: Desired,
        round: Optional<Message>,
        prepared,
        rejected,
        pending,
        task_state: StateNumber,
        stopped,
        rerun,
        generation,
        attempts,
        restart_count,
        restarted_at: List<Time>,
        restarts_done,
        last_exit: Optional<Message>,
        error & public_error: Texts,
        health: Enum,
        has_started_up,
        post_start_passed as post_started,
        pre_stop_finished as pre_stopped,
        stopped_unhealthy,
        post_start_failed,
        interrupted,
        user_signaled as stop_signaled,
    }

    Round => wire::Round as "round" { number, passed: Count }

    Exit => wire::Exit as "exit" { code, oom_killed, started_at: Time, finished_at: Time }
}

impl api::convert::WireEnum for GroupPolicy {
    fn from_number(field: &'static str, number: i32) -> Result<Self, api::Error> {
        match wire::GroupPolicy::try_from(number).map_err(|_| api::Error::Missing(field))? {
            wire::GroupPolicy::Merge => Ok(Self::Merge),
            wire::GroupPolicy::Strict => Ok(Self::Strict),
        }
    }

    fn number(self) -> i32 {
        match self {
            Self::Merge => wire::GroupPolicy::Merge.into(),
            Self::Strict => wire::GroupPolicy::Strict.into(),
        }
    }
}

/// A set of ports. Numbers that are not ports are skipped.
struct ValidPorts;

impl Encoding<BTreeSet<u16>, Vec<u32>> for ValidPorts {
    fn encode(value: BTreeSet<u16>) -> Vec<u32> {
        List::<Narrow>::encode(value)
    }

    fn decode(_: &'static str, wire: Vec<u32>) -> Result<BTreeSet<u16>, api::Error> {
        Ok(wire.into_iter().filter_map(|port| port.try_into().ok()).collect())
    }
}

/// A number of items.
struct Count;

impl Encoding<usize, u64> for Count {
    fn encode(value: usize) -> u64 {
        value as u64
    }

    fn decode(_: &'static str, wire: u64) -> Result<usize, api::Error> {
        Ok(wire as usize)
    }
}

/// The role of a container in its group. A main container has the first field, and a member the second.
struct Role;

type RoleFields = (Option<types::TaskGroup>, Option<wire::MemberRef>);

impl Encoding<Option<GroupRole>, RoleFields> for Role {
    fn encode(value: Option<GroupRole>) -> RoleFields {
        match value {
            Some(GroupRole::Main(group)) => (Some(TaskGroup::clone(&group).into()), None),
            Some(GroupRole::Member { main, name }) => (None, Some(wire::MemberRef { main: main.to_string(), name })),
            None => (None, None),
        }
    }

    fn decode(field: &'static str, fields: RoleFields) -> Result<Option<GroupRole>, api::Error> {
        Ok(match fields {
            (Some(group), _) => GroupRole::main_of(&TaskGroup::try_from(group)?),
            (None, Some(wire::MemberRef { main, name })) => {
                Some(GroupRole::Member { main: Text::decode(field, main)?, name })
            }
            (None, None) => None,
        })
    }
}

/// The desired state of a container, which must be present.
struct Desired;

impl Encoding<DesiredState, Option<Goal>> for Desired {
    fn encode(value: DesiredState) -> Option<Goal> {
        Some(match value {
            DesiredState::Created => Goal::Exist(true),
            DesiredState::Ready => Goal::Ready(true),
            DesiredState::Run => Goal::Run(true),
            DesiredState::AwaitLease => Goal::Hold(true),
            DesiredState::AwaitVolumes { writer } => {
                Goal::AwaitVolumes(writer.map(|id| id.to_string()).unwrap_or_default())
            }
            DesiredState::Shutdown => Goal::End(true),
            DesiredState::Remove { volumes, force } => Goal::Remove(wire::Remove { volumes, force }),
        })
    }

    fn decode(field: &'static str, goal: Option<Goal>) -> Result<DesiredState, api::Error> {
        Ok(match goal.ok_or(api::Error::Missing(field))? {
            Goal::Exist(_) => DesiredState::Created,
            Goal::Ready(_) => DesiredState::Ready,
            Goal::Run(_) => DesiredState::Run,
            Goal::Hold(_) => DesiredState::AwaitLease,
            Goal::AwaitVolumes(id) => DesiredState::AwaitVolumes { writer: id.parse().ok() },
            Goal::End(_) => DesiredState::Shutdown,
            Goal::Remove(wire::Remove { volumes, force }) => DesiredState::Remove { volumes, force },
        })
    }
}

pub fn container(record: &ContainerRecord) -> Vec<u8> {
    wire::ContainerRecord::from(record.clone()).encode_to_vec()
}

pub fn read_container(wire: wire::ContainerRecord) -> DecodeResult<ContainerRecord> {
    Ok(wire.try_into()?)
}

/// Encodes a volume. `messages!` cannot, because both types belong to other crates.
pub fn volume(record: &VolumeRecord, encrypted_options: Vec<u8>) -> Vec<u8> {
    let VolumeRecord { name, spec, created_at, anonymous, owner } = record.clone();
    let owner = owner.map(|VolumeOwner { service, slot, member, target, spec_version }| wire::VolumeOwner {
        service: service.to_string(),
        slot,
        member,
        target,
        spec_version,
    });

    let spec = Some(spec.into());
    let created_at = created_at.0;
    wire::VolumeRecord { format: RECORD_FORMAT, name, spec, created_at, anonymous, encrypted_options, owner }
        .encode_to_vec()
}

pub fn read_volume(wire: wire::VolumeRecord) -> DecodeResult<VolumeRecord> {
    let read_owner = |wire::VolumeOwner { service, slot, member, target, spec_version }| {
        Text::decode("volume_owner.service", service).map(|service| VolumeOwner {
            service,
            slot,
            member,
            target,
            spec_version,
        })
    };

    Ok(VolumeRecord {
        name: wire.name,
        spec: Required::decode("volume.spec", wire.spec)?,
        created_at: Timestamp(wire.created_at),
        anonymous: wire.anonymous,
        owner: wire.owner.map(read_owner).transpose()?,
    })
}

pub fn local_network(network: &LocalNetwork) -> Vec<u8> {
    wire::LocalNetworkRecord { format: RECORD_FORMAT, network: Some(network.clone().into()) }.encode_to_vec()
}

pub fn read_local_network(wire: wire::LocalNetworkRecord) -> DecodeResult<LocalNetwork> {
    Ok(Required::decode("network", wire.network)?)
}

/// Encodes only the networks, endpoints, peer nodes, volume bindings and needed images. The rest has separate rows.
pub fn networks(assignments: &Assignments) -> Vec<u8> {
    let Assignments {
        tasks: _,
        secrets: _,
        configs: _,
        hosts: _,
        pull_credentials: _,
        proxy_ports,
        edge,
        networks,
        endpoints,
        peers,
        data_path_port,
        firewall,
        peer_endpoints,
        // A node acts only on moves that a manager has just sent.
        moves: _,
        standbys: _,
        volumes,
        images,
    } = assignments.clone();

    let kept = Assignments {
        networks,
        endpoints,
        peers,
        data_path_port,
        firewall,
        peer_endpoints,
        volumes,
        images,
        proxy_ports,
        edge,
        ..Assignments::default()
    };

    let diff: AssignmentsDiff = Assignments::default().diff(&kept);
    wire::NetworksRecord { format: RECORD_FORMAT, assignments: Some(diff.into()) }.encode_to_vec()
}

pub fn read_networks(wire: wire::NetworksRecord) -> DecodeResult<Assignments> {
    let diff: AssignmentsDiff = Required::decode("assignments", wire.assignments)?;
    let mut kept = Assignments::default();
    kept.apply(diff);
    Ok(kept)
}

/// A row of the assignments table.
#[derive(Debug)]
pub enum AssignedRow {
    /// A marker that shows that assignments have been stored, even if they contain no tasks.
    Complete,
    /// A task without its status.
    Task(Box<Task>),
    /// The encrypted secrets and configs.
    Contents(Vec<u8>),
}

pub fn assigned(record: wire::AssignmentRecord) -> Vec<u8> {
    wire::AssignmentRecord { format: RECORD_FORMAT, ..record }.encode_to_vec()
}

pub fn read_assigned(
    wire::AssignmentRecord { task, contents, .. }: wire::AssignmentRecord,
) -> DecodeResult<AssignedRow> {
    Ok(match task {
        Some(task) => AssignedRow::Task(Box::new(task.try_into()?)),
        None if contents.is_empty() => AssignedRow::Complete,
        None => AssignedRow::Contents(contents),
    })
}

/// Encodes the secrets, configs and credentials as plaintext. The caller must encrypt the result.
pub fn contents(assignments: &Assignments) -> Vec<u8> {
    let secrets = assignments.secrets.clone();
    let configs = assignments.configs.clone();
    let hosts = assignments.hosts.clone();
    let pull_credentials = assignments.pull_credentials.clone();
    let contents = Assignments { secrets, configs, hosts, pull_credentials, ..Assignments::default() };

    let diff = Assignments::default().diff(&contents);
    types::AssignmentsDiff::from(diff).encode_to_vec()
}

pub fn read_contents(plain: &[u8]) -> DecodeResult<Assignments> {
    let diff = types::AssignmentsDiff::decode(plain).map_err(|error| DecodeError::Unknown(error.to_string()))?;
    let mut contents = Assignments::default();
    contents.apply(diff.try_into()?);
    Ok(contents)
}
