//! Changes the settings of alerts, and records what the leader has sent.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use model::{AlertChange, AlertFilter, AlertLog, AlertSilence, AlertTarget, Alerts};

use crate::state::{ApplyError, Draft, Event};

const AUDIT_KIND: &str = "alert";
const TARGET: &str = "alert target";
const SILENCE: &str = "silence";
const TARGETS_MAX: usize = 16;
const SILENCES_MAX: usize = 100;
const SILENCE_BYTES_MAX: usize = 1024;
const SILENCE_DURATIONS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(366 * 24 * 3600);
const DELAYS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3600);

fn invalid(kind: &'static str, name: &str, reason: impl Into<String>) -> ApplyError {
    ApplyError::Invalid { kind, name: format!("{name:.255}"), reason: reason.into() }
}

fn detail(text: String) -> BTreeMap<String, String> {
    [("detail".into(), text)].into()
}

pub(crate) fn change_alerts(draft: &mut Draft, change: &AlertChange) -> Result<(), ApplyError> {
    let now = draft.now;
    alerts(draft).silences.retain(|silence| now < silence.until);

    match change {
        AlertChange::CreateTarget { name, target } => create_alert_target(draft, name, target),
        AlertChange::RemoveTarget(name) => remove_alert_target(draft, name),
        AlertChange::CreateSilence { filter, duration, comment } => create_silence(draft, filter, *duration, comment),
        AlertChange::RemoveSilence(id) => remove_silence(draft, *id),
        AlertChange::SetDelay(delay) => set_alert_delay(draft, *delay),
    }
}

pub(crate) fn record_alerts(draft: &mut Draft, log: &AlertLog) {
    // After the last target is gone, nothing would resolve these alerts.
    if !draft.state.alerts.targets.is_empty() {
        alerts(draft).log.clone_from(log);
        draft.events.insert(Event::Alerts);
    }
}

fn alerts(draft: &mut Draft) -> &mut Alerts {
    Arc::make_mut(&mut draft.state.alerts)
}

fn create_alert_target(draft: &mut Draft, name: &str, target: &AlertTarget) -> Result<(), ApplyError> {
    model::check_object_name(TARGET, name)?;
    target.validate().map_err(|reason| invalid(TARGET, name, reason))?;

    let targets = &mut alerts(draft).targets;
    if targets.insert(name.into(), target.clone()).is_some() {
        return Err(ApplyError::AlreadyExists { kind: TARGET, name: name.into() });
    }
    if targets.len() > TARGETS_MAX {
        return Err(invalid(TARGET, name, format!("there are already {TARGETS_MAX} targets; remove one")));
    }

    draft.audit_setting(AUDIT_KIND, "create", name, detail(format!("{} target", target.kind)));
    Ok(())
}

fn remove_alert_target(draft: &mut Draft, name: &str) -> Result<(), ApplyError> {
    let alerts = alerts(draft);
    alerts.targets.remove(name).ok_or_else(|| ApplyError::NotFound { kind: TARGET, name: name.into() })?;
    if alerts.targets.is_empty() {
        alerts.log = AlertLog::default();
    }

    draft.audit_setting(AUDIT_KIND, "remove", name, BTreeMap::new());
    Ok(())
}

fn create_silence(
    draft: &mut Draft,
    filter: &AlertFilter,
    duration: Duration,
    comment: &str,
) -> Result<(), ApplyError> {
    let name = filter.to_string();
    if !SILENCE_DURATIONS.contains(&duration) {
        return Err(invalid(SILENCE, &name, "its duration must be between 1s and 366d"));
    }
    if name.len() + comment.len() > SILENCE_BYTES_MAX {
        return Err(invalid(SILENCE, &name, format!("its names and comment exceed {SILENCE_BYTES_MAX} bytes")));
    }
    if draft.state.alerts.silences.len() >= SILENCES_MAX {
        return Err(invalid(SILENCE, &name, format!("there are already {SILENCES_MAX} silences; remove one")));
    }

    // Stacks and services are not checked, because the managers do not know those of Compose projects.
    if let Some(node) = &filter.node
        && !draft.state.nodes.values().any(|it| it.name() == *node)
    {
        return Err(invalid(SILENCE, &name, "no node has this hostname; see `orca node ls`"));
    }

    let id = draft.version;
    let silence = AlertSilence {
        id,
        filter: filter.clone(),
        until: draft.now.plus(duration),
        actor: draft.actor.clone(),
        comment: comment.into(),
    };
    alerts(draft).silences.push(silence);
    draft.audit_setting(AUDIT_KIND, "silence", &id.to_string(), detail(format!("{name} for {duration:?}")));
    Ok(())
}

fn remove_silence(draft: &mut Draft, id: u64) -> Result<(), ApplyError> {
    let silences = &mut alerts(draft).silences;
    let index = silences.iter().position(|silence| silence.id == id);
    silences.remove(index.ok_or_else(|| ApplyError::NotFound { kind: SILENCE, name: id.to_string() })?);

    draft.audit_setting(AUDIT_KIND, "unsilence", &id.to_string(), BTreeMap::new());
    Ok(())
}

fn set_alert_delay(draft: &mut Draft, delay: Duration) -> Result<(), ApplyError> {
    let text = format!("{delay:?}");
    if !DELAYS.contains(&delay) {
        return Err(invalid("alert delay", &text, "it must be between 1s and 1h"));
    }

    alerts(draft).delay = delay;
    draft.audit_setting(AUDIT_KIND, "update", "delay", detail(text));
    Ok(())
}

#[cfg(test)]
mod tests {
    use model::access::ReadScope;
    use model::{Alert, AlertKind, AlertRecord, AlertTargetKind, SecretData, Timestamp};

    use super::*;
    use crate::state::Command;
    use crate::state::codec::{decode_state, encode_state};
    use crate::test_fixture::TestCluster;

    fn create(name: &str, url: &str) -> Command {
        let password = SecretData::new(b"hunter2".to_vec());
        let target = AlertTarget { password, ..AlertTarget::new(AlertTargetKind::Slack, url) };
        Command::ChangeAlerts(Box::new(AlertChange::CreateTarget { name: name.into(), target }))
    }

    fn record() -> Command {
        let records = [("shop", ""), ("shop", "host1"), ("bank", "")].map(|(stack, node)| AlertRecord {
            alert: Alert {
                stack: stack.into(),
                node: node.into(),
                ..Alert::new(AlertKind::Service, "web", "title".into(), "text".into())
            },
            since: Timestamp(1),
            resolved_at: Timestamp(2),
            is_flapping: true,
            notified: ["ops".into()].into(),
            pending: ["mail".into()].into(),
        });
        Command::RecordAlerts(AlertLog { term: 3, records: records.into(), ..AlertLog::default() })
    }

    #[test]
    fn snapshots_have_the_secrets_of_targets_and_readers_do_not() {
        let mut world = TestCluster::new(1);
        world.apply([create("ops", "https://example.com:8443?hunter2"), record()]);
        let alerts = &world.state.alerts;
        assert_eq!(decode_state(&encode_state(&world.state)).unwrap().alerts, *alerts);

        let shown = world.state.visible_alerts(&ReadScope::All, world.now);
        assert_eq!(shown.targets["ops"], AlertTarget::new(AlertTargetKind::Slack, "https://example.com:8443"));
        assert!(!format!("{:?}", world.state.audit_log).contains("hunter2"));

        let own = world.state.visible_alerts(&ReadScope::Stacks(["shop".into()].into()), world.now);
        assert_eq!(own.log.records[..], alerts.log.records[..1]);
    }

    #[test]
    fn invalid_urls_are_rejected_without_quoting_them() {
        for url in ["hunter2", "https://ann:hunter2@example.com", "ftp://a/hunter2", "http://a/hunter2\r\nHost: b"] {
            let error = TestCluster::new(1).try_apply([create("ops", url)]).unwrap_err();
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn nothing_remains_after_the_last_target() {
        let mut world = TestCluster::new(1);
        let remove = Command::ChangeAlerts(Box::new(AlertChange::RemoveTarget("ops".into())));
        world.apply([create("ops", "http://a"), record(), remove, record()]);
        assert_eq!(*world.state.alerts, Alerts::default());
    }
}
