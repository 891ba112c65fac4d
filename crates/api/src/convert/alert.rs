//! Conversions for alerts.

use std::time::Duration;

use model::AlertChange;

use super::encoding::{List, Map, Message, Nanos, Optional, OrDefault, Required, Revealed, Same, Text, Time, messages};
use super::{nanos, required};
use crate::types::alert_change::Change;
use crate::{Error, types};

messages! {
    Alerts as "alerts" { targets: Map<Same, Message>, silences: List<Message>, delay: Nanos, log: OrDefault }

    AlertTarget as "target" { kind: Text, url: Revealed, user, password: Revealed, ca, from, to }

    AlertSilence as "silence" { id, filter: Required, until: Time, actor, comment }

    AlertFilter as "filter" { kind: Optional<Text>, node, stack, service }

    AlertLog as "alerts" { term, records: List<Message>, failures: Map<Same, Message>, projects: Map<Text, Same> }

    AlertFailure as "failure" { since: Time, error }

    AlertRecord as "alert" {
        alert: Required,
        since: Time,
        resolved_at: Time,
        is_flapping,
        notified: List<Same>,
        pending: List<Same>,
    }

    Alert as "alert" { key, kind: Text, is_critical, node, stack, service, title, text }
}

impl From<AlertChange> for types::AlertChange {
    fn from(change: AlertChange) -> Self {
        let change = match change {
            AlertChange::CreateTarget { name, target } => {
                Change::CreateTarget(types::NamedAlertTarget { name, target: Some(target.into()) })
            }
            AlertChange::RemoveTarget(name) => Change::RemoveTarget(name),
            AlertChange::CreateSilence { filter, duration, comment } => Change::CreateSilence(types::NewAlertSilence {
                filter: Some(filter.into()),
                duration: nanos(duration),
                comment,
            }),
            AlertChange::RemoveSilence(id) => Change::RemoveSilence(id),
            AlertChange::SetDelay(delay) => Change::SetDelay(nanos(delay)),
        };
        Self { change: Some(change) }
    }
}

impl TryFrom<types::AlertChange> for AlertChange {
    type Error = Error;

    fn try_from(types::AlertChange { change }: types::AlertChange) -> Result<Self, Error> {
        Ok(match change.ok_or(Error::Missing("alerts.change"))? {
            Change::CreateTarget(types::NamedAlertTarget { name, target }) => {
                Self::CreateTarget { name, target: required(target, "alerts.target")? }
            }
            Change::RemoveTarget(name) => Self::RemoveTarget(name),
            Change::CreateSilence(types::NewAlertSilence { filter, duration, comment }) => Self::CreateSilence {
                filter: required(filter, "silence.filter")?,
                duration: Duration::from_nanos(duration),
                comment,
            },
            Change::RemoveSilence(id) => Self::RemoveSilence(id),
            Change::SetDelay(delay) => Self::SetDelay(Duration::from_nanos(delay)),
        })
    }
}
