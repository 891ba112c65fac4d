//! Conversions for audit log events and stack releases.

use super::encoding::{Encoding, List, Message, Time, messages};
use crate::api::{Error, types};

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
        converged,
    }
}
