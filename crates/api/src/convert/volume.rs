//! Conversions for cluster volumes, their IDs and their moves.

use std::collections::BTreeMap;

use model::{VolumeClaims, VolumeId};

use super::{WireEnum, from_wire_list, parse_field, parse_optional, to_wire_list};
use crate::{Error, types};

type Strings = BTreeMap<String, String>;

pub(super) fn ids_to_wire(ids: BTreeMap<String, VolumeId>) -> Strings {
    ids.into_iter().map(|(name, id)| (name, id.to_string())).collect()
}

pub(super) fn ids_from_wire(field: &'static str, ids: Strings) -> Result<BTreeMap<String, VolumeId>, Error> {
    ids.into_iter().map(|(name, id)| Ok((name, parse_field(field, id)?))).collect()
}

pub(super) fn claims_to_wire(claims: VolumeClaims) -> Strings {
    claims.into_iter().map(|(name, id)| (name, id.map(|id| id.to_string()).unwrap_or_default())).collect()
}

pub(super) fn claims_from_wire(claims: Strings) -> Result<VolumeClaims, Error> {
    let parse = |id: String| parse_optional("task.volumes", Some(id).filter(|id| !id.is_empty()));
    claims.into_iter().map(|(name, id)| Ok((name, parse(id)?))).collect()
}

impl From<model::ClusterVolume> for types::ClusterVolume {
    fn from(volume: model::ClusterVolume) -> Self {
        let model::ClusterVolume { name, node, hostname, id, released_id, may_have_data, users } = volume;
        let node = node.to_string();
        let id = id.map(|id| id.to_string());
        let released_id = released_id.map(|id| id.to_string());
        Self { name, node, hostname, id, released_id, may_have_data, users: to_wire_list(users) }
    }
}

impl TryFrom<types::ClusterVolume> for model::ClusterVolume {
    type Error = Error;

    fn try_from(volume: types::ClusterVolume) -> Result<Self, Error> {
        let types::ClusterVolume { name, node, hostname, id, released_id, may_have_data, users } = volume;
        let node = parse_field("cluster_volume.node", node)?;
        let id = parse_optional("cluster_volume.id", id)?;
        let released_id = parse_optional("cluster_volume.released_id", released_id)?;
        Ok(Self {
            name,
            node,
            hostname,
            id,
            released_id,
            may_have_data,
            users: from_wire_list(users)?.into_iter().collect(),
        })
    }
}

impl From<model::VolumeBinding> for types::VolumeBinding {
    fn from(binding: model::VolumeBinding) -> Self {
        let model::VolumeBinding { services, id, replaces, abandoned, elsewhere } = binding;
        Self {
            services: services.into_iter().collect(),
            id: id.map(|id| id.to_string()),
            replaces: replaces.map(|id| id.to_string()),
            abandoned: abandoned.map(|id| id.to_string()),
            elsewhere,
        }
    }
}

impl TryFrom<types::VolumeBinding> for model::VolumeBinding {
    type Error = Error;

    fn try_from(binding: types::VolumeBinding) -> Result<Self, Error> {
        let types::VolumeBinding { services, id, replaces, abandoned, elsewhere } = binding;
        Ok(Self {
            services: services.into_iter().collect(),
            id: parse_optional("volume_binding.id", id)?,
            replaces: parse_optional("volume_binding.replaces", replaces)?,
            abandoned: parse_optional("volume_binding.abandoned", abandoned)?,
            elsewhere,
        })
    }
}

impl From<model::VolumeMove> for types::VolumeMove {
    fn from(value: model::VolumeMove) -> Self {
        let model::VolumeMove { id, source, target, volumes, images, bind_sources, host_ports, phase, step, error } =
            value;
        Self {
            id: id.to_string(),
            source: source.to_string(),
            target: target.to_string(),
            volumes: claims_to_wire(volumes),
            images: images.into_iter().collect(),
            bind_sources: bind_sources.into_iter().collect(),
            host_ports: to_wire_list(host_ports),
            phase: phase.number(),
            step,
            error,
        }
    }
}

impl TryFrom<types::VolumeMove> for model::VolumeMove {
    type Error = Error;

    fn try_from(value: types::VolumeMove) -> Result<Self, Error> {
        let types::VolumeMove { id, source, target, volumes, images, bind_sources, host_ports, phase, step, error } =
            value;
        Ok(Self {
            id: parse_field("volume_move.id", id)?,
            source: parse_field("volume_move.source", source)?,
            target: parse_field("volume_move.target", target)?,
            volumes: claims_from_wire(volumes)?,
            images: images.into_iter().collect(),
            bind_sources: bind_sources.into_iter().collect(),
            host_ports: from_wire_list(host_ports)?,
            phase: WireEnum::from_number("volume_move.phase", phase)?,
            step,
            error,
        })
    }
}

impl From<model::MoveReport> for types::MoveReport {
    fn from(model::MoveReport { id, step, outcome, bytes, error }: model::MoveReport) -> Self {
        Self { id: id.to_string(), step, outcome: outcome.number(), bytes, error }
    }
}

impl TryFrom<types::MoveReport> for model::MoveReport {
    type Error = Error;

    fn try_from(types::MoveReport { id, step, outcome, bytes, error }: types::MoveReport) -> Result<Self, Error> {
        let outcome = WireEnum::from_number("move_report.outcome", outcome)?;
        Ok(Self { id: parse_field("move_report.id", id)?, step, outcome, bytes, error })
    }
}
