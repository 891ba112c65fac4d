//! Conversions for cluster volumes and their IDs.

use std::collections::BTreeMap;

use model::{VolumeClaims, VolumeId};

use super::{from_wire_list, parse_field, parse_optional, to_wire_list};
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
        let model::ClusterVolume { name, node, hostname, id, may_have_data, users } = volume;
        let (node, id) = (node.to_string(), id.map(|id| id.to_string()));
        Self { name, node, hostname, id, may_have_data, users: to_wire_list(users) }
    }
}

impl TryFrom<types::ClusterVolume> for model::ClusterVolume {
    type Error = Error;

    fn try_from(volume: types::ClusterVolume) -> Result<Self, Error> {
        let types::ClusterVolume { name, node, hostname, id, may_have_data, users } = volume;
        let (node, id) = (parse_field("cluster_volume.node", node)?, parse_optional("cluster_volume.id", id)?);
        Ok(Self { name, node, hostname, id, may_have_data, users: from_wire_list(users)?.into_iter().collect() })
    }
}
