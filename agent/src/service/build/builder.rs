//! The build for one platform: its stage graph and the stages in progress.

use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};

use futures::future::try_join_all;
use image::Reference;
use image::dockerfile::{Graph, Instruction, Options, Planned};
use image::manifest::Platform;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::failure::{Failure, Result};
use super::shared::{Shared, lock};
use super::state::State;
use crate::Error;

/// The result of a stage, or `None` while it is unfinished.
type Outcome = Option<Result<Arc<State>>>;

/// Builds a Dockerfile for one platform.
pub struct Builder {
    shared: Arc<Shared>,
    pub(super) options: Options,
    /// The stage graph. It grows when `ONBUILD` triggers need more stages.
    graph: Mutex<Graph>,
    grown: Notify,
    stages: Vec<watch::Sender<Outcome>>,
}

/// Gives access to the state shared by all platforms, which is most of what a step needs.
impl Deref for Builder {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

/// Runs a build for all its platforms and exports the result.
pub async fn run(shared: Arc<Shared>, names: Vec<Reference>) -> Result<()> {
    let done = carry_out(&shared, names).await;
    done.map_err(|failure| failure.located(&shared.start.name, &shared.text))
}

async fn carry_out(shared: &Arc<Shared>, names: Vec<Reference>) -> Result<()> {
    let builders = shared.platforms.iter().map(|platform| Builder::new(shared.clone(), platform.clone()));
    let builders = builders.collect::<Result<Vec<_>>>()?;
    // Lint findings are the same for every platform, so only the first builder checks.
    let Some(first) = builders.first() else { return Err(Failure::invalid("a build needs a platform")) };
    if shared.start.check {
        return first.tell_checked().await;
    }
    first.warn().await?;
    let targets = try_join_all(builders.iter().map(Builder::make)).await?;
    shared.offer(&builders, &targets).await?;
    first.export(&targets, names).await
}

impl Builder {
    /// Plans the stages to build for `platform`.
    fn new(shared: Arc<Shared>, platform: Platform) -> Result<Arc<Builder>> {
        let (file, start) = (&shared.file, &shared.start);
        let options = Options {
            target: Some(start.target.clone()),
            args: start.args.clone(),
            contexts: start.contexts.keys().map(|name| name.to_ascii_lowercase()).collect(),
            platform,
            host: Platform::host(),
        };
        let mut graph = Graph::plan(file, &options)?;
        // A check without a target covers all stages.
        let is_whole = start.check && start.target.is_empty();
        for stage in (0..file.stages.len()).filter(|_| is_whole) {
            graph.need(file, &options, stage)?;
        }
        let stages = file.stages.iter().map(|_| watch::Sender::new(None)).collect();
        Ok(Arc::new(Builder { options, graph: Mutex::new(graph), grown: Notify::new(), stages, shared }))
    }

    /// Builds every required stage and returns the final state of the target.
    async fn make(self: &Arc<Builder>) -> Result<Arc<State>> {
        let (mut work, mut begun) = (JoinSet::new(), 0);
        loop {
            let order = self.graph().order.clone();
            for stage in order[begun..].iter().copied() {
                let builder = self.clone();
                work.spawn(async move {
                    let outcome = builder.stage(stage).await;
                    builder.stages[stage].send_replace(Some(outcome.clone().map(Arc::new)));
                    outcome.map(drop)
                });
            }
            begun = order.len();
            tokio::select! {
                ended = work.join_next() => match ended {
                    // The first failure cancels the other stages by dropping them.
                    Some(ended) => ended.map_err(|_| Error::Thread("building"))??,
                    None => break,
                },
                () = self.grown.notified() => {}
            }
        }
        let target = self.graph().target;
        self.outcome(target).await
    }

    /// Locks the stage graph. Do not hold the guard across `.await`.
    pub(super) fn graph(&self) -> MutexGuard<'_, Graph> {
        lock(&self.graph)
    }

    /// Returns the plan of a stage.
    pub(super) fn planned(&self, stage: usize) -> Result<Planned> {
        self.graph().stages[stage].clone().ok_or_else(|| Failure::invalid("the stage is not needed"))
    }

    /// Schedules the stages that the `ONBUILD` triggers of a stage's base image depend on.
    pub(super) fn trigger(&self, stage: usize, triggers: &[Instruction]) -> Result<()> {
        self.graph().trigger(&self.file, &self.options, stage, triggers)?;
        self.grown.notify_one();
        Ok(())
    }

    /// Waits for a stage to finish and returns its result.
    pub(super) async fn outcome(&self, stage: usize) -> Result<Arc<State>> {
        let mut stages = self.stages[stage].subscribe();
        let outcome = stages.wait_for(Option::is_some).await.map_err(|_| Error::Thread("building"))?.clone();
        outcome.unwrap_or_else(|| Err(Failure::invalid("a stage finished without a result")))
    }
}
