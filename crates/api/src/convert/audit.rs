//! Conversions for audit log events and stack releases.

use super::encoding::{Enum, List, Map, Message, Same, Text, Texts, Time, messages};
use crate::types;

messages! {
    AuditEvent as "audit_event" { version, at: Time, actor, kind, action, id, name, attributes, stack }

    Release as "release" {
        stack,
        number,
        at: Time,
        actor,
        rollback_of,
        services: List<Message>,
        networks: List<Message>,
        keep_replicas,
        secrets: Map<Same, Text>,
        is_partial,
        status: Enum,
        failure & public_failure: Texts,
        failed_at: Time,
        kept,
    }
}
