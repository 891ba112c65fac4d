//! Conversions for audit log events and stack releases.

use model::Timestamp;

use super::{from_wire_list, to_wire_list};
use crate::{Error, types};

impl From<model::AuditEvent> for types::AuditEvent {
    fn from(event: model::AuditEvent) -> Self {
        let model::AuditEvent { version, at, actor, kind, action, id, name, attributes } = event;
        Self { version, at: at.0, actor, kind, action, id, name, attributes }
    }
}

impl TryFrom<types::AuditEvent> for model::AuditEvent {
    type Error = Error;

    fn try_from(event: types::AuditEvent) -> Result<Self, Error> {
        let types::AuditEvent { version, at, actor, kind, action, id, name, attributes } = event;
        Ok(Self { version, at: Timestamp(at), actor, kind, action, id, name, attributes })
    }
}

impl From<model::Release> for types::Release {
    fn from(release: model::Release) -> Self {
        let model::Release { stack, number, at, actor, rollback_of, services, networks, keep_replicas, converged } =
            release;
        let services = to_wire_list(services);
        let networks = to_wire_list(networks);
        Self { stack, number, at: at.0, actor, rollback_of, services, networks, keep_replicas, converged }
    }
}

impl TryFrom<types::Release> for model::Release {
    type Error = Error;

    fn try_from(release: types::Release) -> Result<Self, Error> {
        let types::Release { stack, number, at, actor, rollback_of, services, networks, keep_replicas, converged } =
            release;
        let services = from_wire_list(services)?;
        let networks = from_wire_list(networks)?;
        Ok(Self { stack, number, at: Timestamp(at), actor, rollback_of, services, networks, keep_replicas, converged })
    }
}
