//! Follows a project that has been submitted to the managers until its containers are created or started.

pub mod create;
mod inherited_mounts;
mod local_node;
pub mod name_conflict;
mod shared;
pub mod up;

use std::collections::BTreeMap;

use client::containers::Holds;
use client::projects::removal;
use model::{Dependency, Stack, Timestamp};

use crate::containers::converge::{WaitCondition, WaitStatus, evaluate};
use crate::containers::progress::{Baseline, Progress};
use crate::containers::startup::Startup;
use crate::error::Result;
use crate::lifecycle::Lifecycle;
use crate::routes;
use crate::session::Session;

/// A stack that has been submitted to the managers. Call [`wait_until_created`](Self::wait_until_created), and then
/// optionally [`start`](Self::start).
pub struct Deployment {
    /// The stack as it was submitted.
    pub stack: Stack,
    /// The time just before the request was sent.
    pub submitted_at: Timestamp,
    pub progress: Progress,
    /// The cluster state version that includes the submitted stack.
    pub(crate) since: u64,
    pub(crate) baseline: Baseline,
    pub(crate) startup: Startup,
    /// The IDs of the containers that scaling down removes.
    pub(crate) removed: Vec<String>,
    /// Keeps the old containers stopped until the change has reached their node.
    pub(crate) _holds: Holds,
}

impl Deployment {
    fn keys(&self) -> Vec<String> {
        self.stack.services.iter().map(|service| service.key().to_owned()).collect()
    }

    /// Shows progress until all containers are created, recreated or removed.
    pub async fn wait_until_created(&mut self, session: &Session) -> Result<()> {
        let keys = self.keys();
        let created = Lifecycle::new(session, &self.stack.name).wait(self.since, |view| {
            self.baseline.report(view, &keys, &mut self.progress);
            // The failure of an earlier run is not a failure to create the container.
            let status = |key: &String| match evaluate(view, key, WaitCondition::Created) {
                WaitStatus::Failed(_) if self.startup.retries(view, key) => WaitStatus::Reached,
                status => status,
            };
            keys.iter().map(status).collect()
        });

        created.await?;
        Ok(removal::wait_until_unlisted(session.connection(), &self.stack.name, &self.removed).await?)
    }

    /// Makes [`start`](Self::start) also wait for the `depends_on` conditions of a service that is not started.
    pub fn await_dependencies(&mut self, key: &str, depends_on: BTreeMap<String, Dependency>) {
        self.startup.observe(key, depends_on);
    }

    /// Shows progress until all containers have started. With `until_serving`, also waits until they are healthy.
    pub async fn start(mut self, session: &Session, until_serving: bool) -> Result<()> {
        let keys = self.keys();
        let lifecycle = Lifecycle::new(session, &self.stack.name);
        lifecycle.run_startup(self.startup, self.since, &mut self.progress).await?;
        if until_serving {
            lifecycle.wait_until_serving(&keys, &mut self.progress).await?;
        }

        // Close the progress display, so that the URLs appear below it.
        drop(self.progress);
        let routed = self.stack.services.iter().filter(|spec| !spec.routes.is_empty());
        let routed = Vec::from_iter(routed.map(|spec| spec.name.clone()));
        if until_serving {
            routes::wait_for_proxies(session, routed.clone()).await;
        }

        routes::report_urls(session, routed).await;
        Ok(())
    }

    /// Waits until all containers are created, and then starts them.
    pub async fn create_and_start(mut self, session: &Session, until_serving: bool) -> Result<()> {
        self.wait_until_created(session).await?;
        self.start(session, until_serving).await
    }
}
