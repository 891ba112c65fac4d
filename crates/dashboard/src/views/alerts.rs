//! Alerts, their targets and silences.

use model::{AlertRecord, AlertSilence, AlertTarget};
use serde::Serialize;

use super::rows::millis;
use crate::app::App;
use crate::error::Result;

/// What `orca alert` lists.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Alerts {
    alerts: Vec<AlertRow>,
    targets: Vec<AlertTargetRow>,
    silences: Vec<SilenceRow>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct AlertRow {
    key: String,
    title: String,
    text: String,
    critical: bool,
    silenced: bool,
    since: Option<i64>,
    resolved: Option<i64>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct AlertTargetRow {
    name: String,
    kind: String,
    error: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct SilenceRow {
    id: String,
    filter: String,
    until: Option<i64>,
    actor: String,
    comment: String,
}

/// Lists the firing and recently resolved alerts, newest first, with the targets and the current silences.
pub async fn list(app: App) -> Result<Alerts> {
    let now = app.cluster.snapshot().require()?.now;
    let all = client::alerts::list(&mut app.client()).await?;

    let alert = |it: &AlertRecord| AlertRow {
        key: it.alert.key.clone(),
        title: it.alert.title.clone(),
        text: it.alert.text.clone(),
        critical: it.alert.is_critical,
        silenced: all.is_silenced(&it.alert, now),
        since: millis(it.since),
        resolved: millis(it.resolved_at),
    };

    let target = |(name, it): (&String, &AlertTarget)| AlertTargetRow {
        name: name.clone(),
        kind: it.kind.to_string(),
        error: all.log.failures.get(name).map(|failure| failure.error.clone()),
    };

    let silence = |it: &AlertSilence| SilenceRow {
        id: it.id.to_string(),
        filter: it.filter.to_string(),
        until: millis(it.until),
        actor: it.actor.clone(),
        comment: it.comment.clone(),
    };

    Ok(Alerts {
        alerts: all.log.records.iter().rev().map(alert).collect(),
        targets: all.targets.iter().map(target).collect(),
        silences: all.silences.iter().map(silence).collect(),
    })
}
