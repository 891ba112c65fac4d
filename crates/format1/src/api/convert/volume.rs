//! Conversions for cluster volumes, their IDs and their moves.

use crate::model::VolumeId;

use super::encoding::{Encoding, Enum, List, Map, Message, Optional, Same, Text, messages};
use super::parse_optional;
use crate::api::{Error, types};

messages! {
    ClusterVolume as "cluster_volume" {
        name,
        node: Text,
        hostname,
        id: Optional<Text>,
        released_id: Optional<Text>,
        may_have_data,
        users: List<Message>,
    }

    VolumeUser as "volume_user" { service, slot }


    VolumeMove as "volume_move" {
        id: Text,
        source: Text,
        target: Text,
        volumes: Map<Same, Claim>,
        images: List<Same>,
        confined_stacks: List<Same>,
        bind_sources: List<Same>,
        host_ports: List<Message>,
        standby: Optional<Text>,
        promotion: Optional<Message>,
        phase: Enum,
        step,
        error,
    }

    MoveReport as "move_report" { outcome: Enum, id: Text, step, bytes, error }
}

/// The ID of a claimed volume. A claim without an ID is sent as an empty string.
pub(super) struct Claim;

impl Encoding<Option<VolumeId>, String> for Claim {
    fn encode(value: Option<VolumeId>) -> String {
        value.map(|id| id.to_string()).unwrap_or_default()
    }

    fn decode(_: &'static str, wire: String) -> Result<Option<VolumeId>, Error> {
        parse_optional("task.volumes", Some(wire).filter(|id| !id.is_empty()))
    }
}
