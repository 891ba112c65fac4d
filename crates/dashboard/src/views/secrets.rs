//! The names of secrets and configs, and the services that use them. Their content never reaches the browser.

use std::collections::{BTreeMap, BTreeSet};

use model::{Config, Meta, Secret};
use serde::Serialize;

use super::rows::millis;
use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::Result;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
enum Kind {
    Secret,
    Config,
}

/// A secret or a config.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct SecretRow {
    kind: Kind,
    name: String,
    stack: Option<String>,
    /// The services whose current spec mounts it or names it in a route.
    services: BTreeSet<String>,
    created_at: Option<i64>,
}

/// Lists all secrets and configs.
pub async fn list(app: App) -> Result<Vec<SecretRow>> {
    let mut users = users(app.cluster.snapshot().require()?);
    let mut control = app.client().control;
    let secrets = control.secrets().await?;
    let configs = control.configs().await?;
    let mut row = |kind: Kind, name: &str, stack: Option<&str>, meta: &Meta| SecretRow {
        kind,
        name: name.to_owned(),
        stack: stack.map(str::to_owned),
        services: users.remove(&(kind, name.to_owned())).unwrap_or_default(),
        created_at: millis(meta.created_at),
    };

    let mut rows = Vec::new();
    for secret in secrets {
        let Secret { spec, meta, .. } = Secret::try_from(secret)?;
        rows.push(row(Kind::Secret, &spec.name, spec.owning_stack(), &meta));
    }

    for config in configs {
        let Config { spec, meta, .. } = Config::try_from(config)?;
        rows.push(row(Kind::Config, &spec.name, spec.owning_stack(), &meta));
    }
    Ok(rows)
}

fn users(snapshot: &Snapshot) -> BTreeMap<(Kind, String), BTreeSet<String>> {
    let mut users = BTreeMap::<_, BTreeSet<String>>::new();
    for spec in snapshot.services().map(|service| &service.spec) {
        let secrets = spec.secret_files().map(|file| &file.secret).chain(spec.route_secrets());
        let configs = spec.config_files().map(|file| (Kind::Config, file.config.clone()));
        for key in secrets.map(|name| (Kind::Secret, name.clone())).chain(configs) {
            users.entry(key).or_default().insert(spec.name.clone());
        }
    }
    users
}
