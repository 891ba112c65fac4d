//! The choices of the log page's source picker.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::cluster::Snapshot;

/// The names of the stacks, projects and services.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct LogSources {
    stacks: BTreeSet<String>,
    services: BTreeSet<String>,
}

/// Lists the sources. On a worker there are none, and the picker offers only containers.
pub fn list(snapshot: &Snapshot) -> LogSources {
    LogSources {
        stacks: snapshot.services().filter_map(|service| Some(service.spec.stack.as_ref()?.stack.clone())).collect(),
        services: snapshot.services().map(|service| service.spec.name.clone()).collect(),
    }
}
