//! Conversions for standby copies.

use super::encoding::{Enum, List, Map, Message, Nanos, Optional, OrDefault, Required, Same, Text, Time, messages};
use super::volume::Claim;
use crate::types;

messages! {
    Standby as "standby" {
        id: Text,
        revision,
        source: Text,
        volumes: Map<Same, Claim>,
        services: List<Same>,
        settings: OrDefault,
        needs: OrDefault,
        copies: List<Message>,
        since: Time,
        lost_at: Time,
        replaced_at: Time,
        move_failed_at: Time,
        is_unfenced,
        problem,
        waiting,
        last_failover: Optional<Message>,
    }

    StandbySettings as "standby_settings" { interval: Nanos, max_pause: Nanos, max_loss: Nanos, is_automatic }

    TaskNeeds as "task_needs" {
        images: List<Same>,
        confined_stacks: List<Same>,
        bind_sources: List<Same>,
        host_ports: List<Message>,
    }

    StandbyCopy as "standby_copy" {
        node as holder: Text,
        report: Required,
        reported_at: Time,
        failing_since: Time,
        returned_at: Time,
        has_rebooted,
        is_retired,
    }

    StandbyReport as "standby_report" {
        id: Text,
        as_of: Time,
        volumes: List<Same>,
        bytes,
        pause: Nanos,
        error,
        obstacle,
        is_discarded,
    }

    FailoverRecord as "failover_record" { id: Text, at: Time, from, to, as_of: Time, lost_at: Time, is_automatic }

    StandbyPromotion as "standby_promotion" { is_automatic, is_source_off }

    StandbyAssignment as "standby_assignment" {
        id: Text,
        source: Text,
        standby_node as holder: Text,
        volumes: Map<Same, Claim>,
        mode: Enum,
        interval: Nanos,
        max_pause: Nanos,
        needs: OrDefault,
        replaced_at: Time,
        leader_time: Time,
    }
}
