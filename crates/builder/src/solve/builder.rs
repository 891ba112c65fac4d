//! The build for one platform: its stage graph and the stages in progress.

use std::ops::Deref;
use std::sync::Arc;

use agent::Error;
use api::image::BuildInstruction;
use api::image::build_output::Output;
use futures::future::try_join_all;
use oci::Reference;
use oci::manifest::Platform;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::error::{BuildError, Result};
use super::job::{BuildJob, plan_options};
use super::state::StageState;
use crate::dockerfile::{Graph, Instruction, Options, PlannedStage};

/// The result of a stage, or `None` while it is unfinished.
type StageResult = Option<Result<Arc<StageState>>>;

/// Builds a Dockerfile for one platform.
pub struct Builder {
    job: Arc<BuildJob>,
    pub(super) options: Options,
    /// Whether steps only record their cache keys in the history, and create no layers.
    pub(super) is_dry_run: bool,
    /// The stage graph. It grows when `ONBUILD` triggers need more stages.
    graph: Mutex<Graph>,
    graph_changed: Notify,
    stages: Vec<watch::Sender<StageResult>>,
    /// Signals, for each stage, that another stage is waiting for it.
    awaited: Vec<Notify>,
}

/// Gives access to the state shared by all platforms, which is most of what a step needs.
impl Deref for Builder {
    type Target = BuildJob;

    fn deref(&self) -> &BuildJob {
        &self.job
    }
}

/// Runs a build for all its platforms and exports the result.
pub async fn run(job: Arc<BuildJob>, names: Vec<Reference>) -> Result<()> {
    let _turn = match &job.confinement {
        Some(stack) => Some(stack.admit(&job.client, job.file.stages.len() * job.platforms.len()).await?),
        None => None,
    };

    let done = build_and_export(&job, names).await;
    job.save_contexts().await;
    done.map_err(|failure| failure.with_excerpt(&job.start.name, &job.text))
}

async fn build_and_export(job: &Arc<BuildJob>, names: Vec<Reference>) -> Result<()> {
    let builders = job.platforms.iter().map(|platform| Builder::new(job.clone(), platform.clone(), false));
    let builders = builders.collect::<Result<Vec<_>>>()?;
    // Lint findings are the same for every platform, so only the first builder checks.
    let Some(first) = builders.first() else { return Err(BuildError::invalid("a build needs a platform")) };
    if job.start.check {
        return first.report_lint_results().await;
    }
    first.lint().await?;

    if let Some(release) = &job.start.release {
        let ([name], [platform]) = (names.as_slice(), job.platforms.as_slice()) else {
            return Err(BuildError::invalid("the build of a release needs one name and one platform"));
        };
        job.service.access().check_owner(name)?;
        let source = Builder::new(job.clone(), platform.clone(), true)?.source_digest().await?;
        return first.build_release(name, source, release).await;
    }

    let targets = try_join_all(builders.iter().map(Builder::build_stages)).await?;
    job.export_cache(&builders, &targets).await?;
    first.export(&targets, names).await
}

impl Builder {
    /// Plans the stages to build for `platform`.
    fn new(job: Arc<BuildJob>, platform: Platform, is_dry_run: bool) -> Result<Arc<Builder>> {
        let file = &job.file;
        let start = &job.start;
        let options = plan_options(start, platform);

        let mut graph = Graph::plan(file, &options)?;
        // In lint-only mode (`--check`) without a target, all stages are checked.
        let check_all = start.check && start.target.is_empty();
        for stage in (0..file.stages.len()).filter(|_| check_all) {
            graph.add_stage(file, &options, stage)?;
        }

        let stages = file.stages.iter().map(|_| watch::Sender::new(None)).collect();
        let awaited = file.stages.iter().map(|_| Notify::new()).collect();
        Ok(Arc::new(Builder {
            options,
            is_dry_run,
            graph: Mutex::new(graph),
            graph_changed: Notify::new(),
            stages,
            awaited,
            job,
        }))
    }

    /// Builds every required stage and returns the final state of the target.
    pub(super) async fn build_stages(self: &Arc<Builder>) -> Result<Arc<StageState>> {
        for argument in &self.file.arguments {
            self.report_instruction(&argument.text).await?;
        }

        let mut work = JoinSet::new();
        let mut started = 0;
        let mut last = None;
        loop {
            let order = self.graph().order.clone();
            for stage in order[started..].iter().copied() {
                let builder = self.clone();
                let previous = last.replace(stage);
                work.spawn(async move {
                    builder.wait_for_turn(stage, previous).await;
                    let outcome = builder.build_stage(stage).await;
                    builder.stages[stage].send_replace(Some(outcome.clone().map(Arc::new)));
                    outcome.map(drop)
                });
            }

            started = order.len();
            tokio::select! {
                ended = work.join_next() => match ended {
                    // The first failure cancels the other stages by dropping them.
                    Some(ended) => ended.map_err(|_| Error::Thread("building"))??,
                    None => break,
                },
                () = self.graph_changed.notified() => {}
            }
        }

        let target = self.graph().target;
        self.wait_for_stage(target).await
    }

    /// In a classic build, waits until the stage `previous` has succeeded. A stage that an `ONBUILD` trigger of an
    /// earlier stage needs starts out of turn, because the two would otherwise wait for each other.
    async fn wait_for_turn(&self, stage: usize, previous: Option<usize>) {
        let Some(previous) = previous.filter(|_| self.start.classic) else { return };
        let mut previous = self.stages[previous].subscribe();
        tokio::select! {
            _ = previous.wait_for(|result| matches!(result, Some(Ok(_)))) => {}
            () = self.awaited[stage].notified() => {}
        }
    }

    /// In a classic build, reports the start of an instruction.
    pub(super) async fn report_instruction(&self, text: &str) -> Result<()> {
        if !self.start.classic {
            return Ok(());
        }
        let count = |stage: &usize| 1 + self.file.stages[*stage].instructions.len();
        let total = self.file.arguments.len() + self.graph().order.iter().map(count).sum::<usize>();
        self.client.send(Output::Instruction(BuildInstruction { text: text.to_owned(), total: total as u32 })).await
    }

    /// Locks the stage graph. Do not hold the guard across `.await`.
    pub(super) fn graph(&self) -> MutexGuard<'_, Graph> {
        self.graph.lock()
    }

    /// Returns the plan of a stage.
    pub(super) fn stage_plan(&self, stage: usize) -> Result<PlannedStage> {
        self.graph().stages[stage]
            .clone()
            .ok_or_else(|| BuildError::invalid("the stage is not needed by the build target, so it has no plan"))
    }

    /// Schedules the stages that the `ONBUILD` triggers of a stage's base image depend on.
    pub(super) fn add_triggers(&self, stage: usize, triggers: &[Instruction]) -> Result<()> {
        self.graph().add_triggers(&self.file, &self.options, stage, triggers)?;
        self.graph_changed.notify_one();
        Ok(())
    }

    /// Waits for a stage to finish and returns its result.
    pub(super) async fn wait_for_stage(&self, stage: usize) -> Result<Arc<StageState>> {
        self.awaited[stage].notify_one();
        let mut stages = self.stages[stage].subscribe();
        let outcome = stages.wait_for(Option::is_some).await.map_err(|_| Error::Thread("building"))?.clone();
        outcome.unwrap_or_else(|| Err(BuildError::invalid("a stage finished without a result")))
    }
}
