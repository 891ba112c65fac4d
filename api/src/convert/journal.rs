//! Conversions for audit log events and stack releases.

use model::Timestamp;

use super::{all, wires};
use crate::{Error, types};

impl From<model::Note> for types::Note {
    fn from(note: model::Note) -> Self {
        let model::Note { version, at, by, kind, action, id, name, attributes } = note;
        Self { version, at: at.0, by, kind, action, id, name, attributes }
    }
}

impl TryFrom<types::Note> for model::Note {
    type Error = Error;

    fn try_from(note: types::Note) -> Result<Self, Error> {
        let types::Note { version, at, by, kind, action, id, name, attributes } = note;
        Ok(Self { version, at: Timestamp(at), by, kind, action, id, name, attributes })
    }
}

impl From<model::Release> for types::Release {
    fn from(release: model::Release) -> Self {
        let model::Release { stack, number, at, by, again, services, networks, keep_replicas } = release;
        let (services, networks) = (wires(services), wires(networks));
        Self { stack, number, at: at.0, by, again, services, networks, keep_replicas }
    }
}

impl TryFrom<types::Release> for model::Release {
    type Error = Error;

    fn try_from(release: types::Release) -> Result<Self, Error> {
        let types::Release { stack, number, at, by, again, services, networks, keep_replicas } = release;
        let (services, networks) = (all(services)?, all(networks)?);
        Ok(Self { stack, number, at: Timestamp(at), by, again, services, networks, keep_replicas })
    }
}
