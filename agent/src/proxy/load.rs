//! Reads the load of autoscaled services from all proxy processes. One that is draining may still have WebSockets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use model::ServiceId;
use model::load::{ProxyLoad, RequestLoad};
use model::proxy::control::{Reply, Request};

use super::process::Process;
use super::{ProxySupervisor, STATS_TIMEOUT};

/// The load on a node whose proxy cannot run. It must not keep the services from scaling down.
const UNUSED: RequestLoad = RequestLoad { milli_concurrency: 0, waiting: 0, idle: Duration::MAX };

/// The load of the node's proxies at one time.
#[derive(Default)]
pub struct LoadReading {
    pub services: BTreeMap<ServiceId, RequestLoad>,
    /// The [`ProxyLoad::demands`] of each process that has replied.
    demands: Vec<(Arc<Process>, u64)>,
}

impl ProxySupervisor {
    /// Returns the load of those `services` for which it is known.
    pub(crate) async fn load(&self, services: &BTreeSet<ServiceId>) -> LoadReading {
        // Before the first pass, a running proxy has not been adopted yet.
        if services.is_empty() || self.observed.borrow().revision == 0 {
            return LoadReading::default();
        }

        let serving = self.observed.borrow().serving.as_ref().map(|process| process.pid);
        let processes = self.observed.borrow().processes.clone();
        let replies = join_all(processes.into_iter().map(read)).await;
        let replies = Vec::from_iter(replies.into_iter().flatten());

        let mut reading = LoadReading::default();
        for id in services {
            let known = replies.iter().filter_map(|(process, load)| Some((process.pid, *load.services.get(id)?)));
            let known = BTreeMap::from_iter(known);
            if serving.is_none_or(|pid| known.contains_key(&pid)) {
                reading.services.insert(*id, known.into_values().fold(UNUSED, RequestLoad::plus));
            }
        }

        reading.demands.extend(replies.into_iter().map(|(process, load)| (process, load.demands)));
        reading
    }
}

impl LoadReading {
    /// Waits until a service has begun to have waiting requests since this reading. It may also return early.
    pub async fn new_demand(self) {
        let mut calls = FuturesUnordered::new();
        for (process, seen) in self.demands {
            calls.push(async move { process.call(&Request::AwaitDemand { seen }).await.is_ok() });
        }

        while let Some(has_replied) = calls.next().await {
            if has_replied {
                return;
            }
        }
        std::future::pending().await
    }
}

async fn read(process: Arc<Process>) -> Option<(Arc<Process>, ProxyLoad)> {
    let reply = tokio::time::timeout(STATS_TIMEOUT, process.call(&Request::Load)).await.ok()?.ok()?;
    let Reply::Load(load) = reply else { return None };
    Some((process, load))
}
