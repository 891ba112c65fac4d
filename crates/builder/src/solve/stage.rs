//! Builds one stage: resolves its base, then runs its instructions in order.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use agent::clock;
use agent::offload::blocking;
use futures::future::BoxFuture;
use image::MergedRoot;
use image::layout::SCHEME;
use image::store::{BuiltLayer, CacheKey, CacheRecord, Lease};
use oci::manifest::{Platform, RunConfig};

use super::builder::Builder;
use super::error::{BuildError, Result};
use super::state::StageState;
use crate::dockerfile::{self, Base, Expander, Instruction, Kind, Stage, parse_trigger, set_working_dir};
use crate::layer::{CopyOptions, LayerTree, create_dirs, dir_exists, key_with_epoch};

/// The memory that the states of all stages of a build may use. Each stage copies the state of its base.
const STAGES_MAX_MIB: usize = 256;

/// The layer that a step produced, with its lease, or `None` if the step changed nothing.
pub type StepLayer = Option<(BuiltLayer, Lease)>;

/// A build step, with its display name and cache keys.
pub struct Step<'a> {
    /// The name shown in progress output, such as `[stage 2/5] RUN make`.
    pub name: String,
    /// The step's entry in the image history.
    pub created_by: String,
    /// The step's cache key.
    pub key: CacheKey,
    /// A secondary cache key based on the content taken from other stages rather than on how that content was built. It
    /// is computed lazily because it requires reading the files.
    pub content_key: Option<BoxFuture<'a, Result<CacheKey>>>,
}

/// The current position within a stage, used to number its steps.
pub struct StageCursor<'a> {
    pub(super) index: usize,
    pub(super) stage: &'a Stage,
    platform: Platform,
    /// The number of steps in the stage that create layers. `done` counts those already started.
    total: usize,
    done: usize,
}

fn creates_layer(kind: &Kind) -> bool {
    matches!(kind, Kind::Run(_) | Kind::Copy(_) | Kind::Workdir(_))
}

impl Builder {
    /// Builds a stage and returns its final state.
    pub(super) async fn build_stage(self: &Arc<Builder>, index: usize) -> Result<StageState> {
        let stage = &self.file.stages[index];
        self.report_instruction(&stage.text).await?;
        let mut state = self.base(index).await.map_err(|failure| failure.at(stage.span))?;
        let mut charged = self.charge_growth(&state, 0).map_err(|failure| failure.at(stage.span))?;
        let triggers = std::mem::take(&mut state.config.config.on_build);
        let triggers: std::result::Result<Vec<Instruction>, String> =
            triggers.iter().map(|text| parse_trigger(text, stage.span)).collect();
        let triggers = triggers.map_err(|reason| {
            BuildError::invalid(format!("invalid ONBUILD trigger in the base image: {reason}")).at(stage.span)
        })?;
        let layers = triggers.iter().chain(&stage.instructions).filter(|own| creates_layer(&own.kind)).count();
        let platform = self.stage_plan(index)?.platform;
        let mut cursor = StageCursor { index, stage, platform, total: layers + 1, done: 0 };
        self.report_noop_step(self.next_step_name(&mut cursor, &state, &stage.text)).await?;
        if self.is_overridden(index) {
            return Ok(state);
        }

        self.add_triggers(index, &triggers)?;
        for (position, instruction) in triggers.iter().chain(&stage.instructions).enumerate() {
            if position >= triggers.len() {
                self.report_instruction(&instruction.text).await?;
            }
            let done = self.instruction(&mut cursor, &mut state, instruction).await;
            let done = done.and_then(|()| self.charge_growth(&state, charged));
            charged = done.map_err(|failure| failure.at(instruction.span))?;
            // Yield so that thousands of metadata-only instructions, which never await, do not block a daemon thread.
            tokio::task::yield_now().await;
        }
        Ok(state)
    }

    /// Counts what a stage uses beyond the bytes that it was `charged` earlier, and returns its new charge.
    fn charge_growth(&self, state: &StageState, charged: usize) -> Result<usize> {
        let growth = state.weight().saturating_sub(charged);
        if self.stage_bytes.fetch_add(growth, Ordering::Relaxed) + growth > STAGES_MAX_MIB << 20 {
            return Err(BuildError::invalid(format!(
                "the settings, variables and history of all stages exceed {STAGES_MAX_MIB} MiB: use fewer stages, or \
                 set less in their bases"
            )));
        }
        Ok(charged + growth)
    }

    /// Returns the display name of the next step, such as `[builder 2/5] RUN make`. In a multi-platform build the name
    /// is `[linux/amd64->arm64 builder 2/5] RUN make`.
    pub(super) fn next_step_name(&self, cursor: &mut StageCursor<'_>, state: &StageState, text: &str) -> String {
        cursor.done += 1;
        let own = &cursor.platform;
        let target = &self.options.platform;
        let is_for_target = own != target && state.scope.names().any(|name| name.starts_with("TARGET"));
        let platform = match self.platforms.len() {
            1 => String::new(),
            _ if is_for_target => {
                format!("{own}->{}{} ", target.architecture, target.variant.as_deref().unwrap_or_default())
            }
            _ => format!("{own} "),
        };

        let name = match &cursor.stage.name {
            Some(name) => format!("{name} "),
            None if self.file.stages.len() > 1 => format!("stage-{} ", cursor.index),
            None => String::new(),
        };

        let width = cursor.total.to_string().len();
        let line = text.lines().next().unwrap_or_default();
        format!("[{platform}{name}{:>width$}/{}] {line}", cursor.done, cursor.total)
    }

    /// Returns whether a named build context replaces the entire stage.
    fn is_overridden(&self, index: usize) -> bool {
        let name = self.file.stages[index].name.as_ref();
        name.is_some_and(|name| self.options.contexts.contains(name))
    }

    async fn base(self: &Arc<Builder>, index: usize) -> Result<StageState> {
        let planned = self.stage_plan(index)?;
        match &planned.base {
            Base::Scratch => Ok(StageState::scratch(&planned.platform, self.now)),
            Base::Stage(stage) => {
                let mut state =
                    StageState { has_cmd: false, ..StageState::clone(&*self.wait_for_stage(*stage).await?) };
                let config = &state.config.config;
                state.scope.unset_overridden(|name| config.env_value(name).is_some());
                Ok(state)
            }
            Base::Image(name) => self.from_image(name, &planned.platform).await,
            Base::Context(name) => match self.start.contexts.get(name).filter(|value| !value.is_empty()) {
                Some(value) => {
                    let layout = value.starts_with(SCHEME).then_some(value.as_str());
                    let image = value.strip_prefix("docker-image://").or(layout);
                    let image =
                        image.ok_or_else(|| BuildError::invalid(format!("context {name}: {value} is not an image")))?;
                    self.from_image(image, &planned.platform).await
                }
                None if self.is_dry_run => {
                    let mut state = StageState::scratch(&planned.platform, self.now);
                    state.push(None, self.now, format!("FROM {name}"), Some(&self.context_key(name).await?));
                    Ok(state)
                }
                None => {
                    let mut state = StageState::scratch(&planned.platform, self.now);
                    let layer = self.context_layer(name).await?;
                    state.push(layer, self.now, format!("FROM {name}"), None);
                    Ok(state)
                }
            },
        }
    }

    async fn from_image(self: &Arc<Builder>, name: &str, platform: &Platform) -> Result<StageState> {
        let image = self.image(name, platform).await?;
        let created = image.config.created.as_deref().and_then(model::rfc3339::parse_utc).unwrap_or(self.now);
        let mut config = image.config.clone();
        config.author = config.author.filter(|author| !author.is_empty());
        Ok(StageState::from_image(config, self.store.layers_of(&image), created))
    }

    async fn instruction(
        self: &Arc<Builder>,
        cursor: &mut StageCursor<'_>,
        state: &mut StageState,
        instruction: &Instruction,
    ) -> Result<()> {
        match &instruction.kind {
            Kind::Run(run) => self.run_step(cursor, state, instruction, run).await,
            Kind::Copy(copy) => self.copy_step(cursor, state, instruction, copy).await,
            Kind::Workdir(text) => self.working_dir(cursor, state, instruction, text).await,
            kind => self.apply_metadata(state, instruction, kind),
        }
    }

    /// Applies an instruction that changes only metadata and creates no layer.
    fn apply_metadata(&self, state: &mut StageState, instruction: &Instruction, kind: &Kind) -> Result<()> {
        let escape = self.file.directives.escape;
        match kind {
            Kind::Arg(args) => {
                let config = &state.config.config;
                let declared = state.scope.declare(args, &self.options.args, &self.graph().global, config, escape);
                declared.map_err(BuildError::invalid)?;
            }
            Kind::Maintainer(author) => state.config.author = Some(author.clone()),
            kind => {
                let scope = state.scope.clone();
                let before = RunConfig { env: state.config.config.env.clone(), ..RunConfig::default() };
                let lookup = |name: &str| scope.value(&before, name);
                let expander = Expander::new(&lookup, escape);
                dockerfile::apply(&mut state.config.config, kind, &expander).map_err(BuildError::invalid)?;

                match kind {
                    Kind::Env(pairs) => {
                        let names: Vec<_> = pairs.iter().map(|(name, _)| expander.expand_word(name)).collect();
                        state.scope.unset_overridden(|name| names.iter().any(|set| set.as_deref() == Ok(name)));
                    }
                    Kind::Cmd(_) => state.has_cmd = true,
                    // An inherited `CMD` belongs to the base image's entrypoint, so reset it.
                    Kind::Entrypoint(_) if !state.has_cmd => state.config.config.cmd = None,
                    _ => {}
                }
            }
        }

        state.push_empty(instruction.text.clone());
        Ok(())
    }

    async fn working_dir(
        self: &Arc<Builder>,
        cursor: &mut StageCursor<'_>,
        state: &mut StageState,
        instruction: &Instruction,
        text: &str,
    ) -> Result<()> {
        let name = self.next_step_name(cursor, state, &instruction.text);
        let written = self.expand(state, text)?;
        set_working_dir(&mut state.config.config, &written);
        let path = state.config.config.working_dir.clone();
        // BuildKit stores an absolute path as it is written.
        if written.starts_with('/') {
            state.config.config.working_dir = written;
        }

        let user = state.config.config.user.clone();
        let mut key = state.key("workdir");
        key.field(&path).field(&user);

        let step = Step { name, created_by: format!("WORKDIR {path}"), key: key.finish(), content_key: None };
        let snapshot = state.clone();
        self.execute_step(cursor, state, step, |_| async {
            let root = self.tree(&snapshot).await?;
            let owner = Some(self.owner(&snapshot, &user).await?);
            let builder = self.clone();
            let layer = blocking("creating the working directory", move || {
                if dir_exists(&root, path.trim_matches('/').as_bytes())? {
                    return Ok(None);
                }
                let to = CopyOptions {
                    owner,
                    now: builder.now,
                    max_mtime: builder.start.source_date_epoch,
                    ..CopyOptions::default()
                };
                Ok(builder.store.write_layer(|out| create_dirs(&root, &path, &to, out).map(drop))?)
            });
            Ok(layer.await?)
        })
        .await
    }

    /// Expands the stage's variables in `text`.
    pub(super) fn expand(&self, state: &StageState, text: &str) -> Result<String> {
        let lookup = |name: &str| state.scope.value(&state.config.config, name);
        Expander::new(&lookup, self.file.directives.escape).expand_word(text).map_err(BuildError::invalid)
    }

    /// Unpacks a stage's layers and returns their merged view.
    pub(super) async fn root(&self, state: &StageState) -> Result<MergedRoot> {
        let image = image::Store::assemble(&state.config, &state.layers)?;
        let store = self.store.clone();
        let unpacker = self.node.unpacker.clone();
        let held = self.store.add_temp_image(image.clone());
        let root = blocking("unpacking layers", move || {
            store.prepare(&image, &unpacker)?;
            Ok(store.merged_root(&image))
        });
        let root = root.await?;
        drop(held);
        Ok(root)
    }

    /// Like [`Self::root`], for copying many files.
    pub(super) async fn tree(&self, state: &StageState) -> Result<LayerTree> {
        self.root(state).await.map(LayerTree::new)
    }

    /// Runs a step, or reuses its cached result. A step that several stages or platforms need runs only once.
    pub(super) async fn execute_step<F: Future<Output = Result<StepLayer>>>(
        &self,
        cursor: &StageCursor<'_>,
        state: &mut StageState,
        mut step: Step<'_>,
        build_layer: impl FnOnce(u32) -> F,
    ) -> Result<()> {
        if self.is_dry_run {
            state.push(None, self.now, step.created_by, Some(&step.key));
            return Ok(());
        }

        step.key = self.stored_key(step.key);
        let key = step.key;
        let created_by = std::mem::take(&mut step.created_by);
        let no_cache = self.skips_cache(cursor);
        let cell = self.step_cell(key, !no_cache);
        let done = cell.get_or_try_init(|| async {
            let name = step.name.clone();
            let number = self.client.start_step(step.name.clone()).await?;
            match self.build_or_reuse(state, step, no_cache, || build_layer(number)).await {
                Ok((record, cached)) => {
                    self.client.finish_step(number, cached, None).await?;
                    Ok(record)
                }
                Err(failure) => {
                    self.client.finish_step(number, false, Some(failure.message.clone())).await?;
                    let output = failure.output.map(|output| format!(" > {name}:\n{output}"));
                    Err(BuildError { output, ..failure })
                }
            }
        });

        let record = done.await?.clone();
        state.push(record.layer, record.created, created_by, Some(&record.same.unwrap_or(key)));
        Ok(())
    }

    /// Returns whether `--no-cache` or `--no-cache-filter` applies to a stage.
    pub(super) fn skips_cache(&self, cursor: &StageCursor<'_>) -> bool {
        let stage = cursor.stage.name.clone().unwrap_or_else(|| cursor.index.to_string());
        self.start.no_cache || self.start.no_cache_filter.iter().any(|own| own.eq_ignore_ascii_case(&stage))
    }

    fn stored_key(&self, key: CacheKey) -> CacheKey {
        self.own_key(self.start.source_date_epoch.map_or(key, |epoch| key_with_epoch(&key, epoch)))
    }

    /// Returns a step's result from the cache or by building it, and whether it was a cache hit.
    async fn build_or_reuse<F: Future<Output = Result<StepLayer>>>(
        &self,
        state: &StageState,
        step: Step<'_>,
        no_cache: bool,
        build_layer: impl FnOnce() -> F,
    ) -> Result<(CacheRecord, bool)> {
        let Step { name, key, content_key, .. } = step;
        if !no_cache && let Some((record, lease)) = self.lookup_cache(&key).await? {
            self.hold_lease(lease);
            return Ok((record, true));
        }

        let content_key = match content_key {
            Some(content_key) => Some(self.stored_key(content_key.await?)),
            None => None,
        };
        if let Some(content_key) = content_key.filter(|_| !no_cache)
            && let Some((mut record, lease)) = self.lookup_cache(&content_key).await?
        {
            self.hold_lease(lease);
            self.cache_step(key, record.alias_to(content_key)).await?;
            record.same = Some(content_key);
            return Ok((record, true));
        }

        let layer = build_layer().await?.map(|(layer, lease)| {
            self.hold_lease(lease);
            layer
        });
        let created = match self.start.source_date_epoch {
            Some(epoch) => epoch,
            None => clock::wall().0.div_euclid(1_000_000_000),
        };
        let chain = state.chain_with(layer.as_ref());
        let mut record = CacheRecord::new(name, layer, chain, created);
        if let Some(content_key) = content_key {
            self.cache_step(key, record.alias_to(content_key)).await?;
        }

        self.cache_step(content_key.unwrap_or(key), record.clone()).await?;
        record.same = content_key;
        Ok((record, false))
    }

    async fn cache_step(&self, key: CacheKey, record: CacheRecord) -> Result<()> {
        let store = self.store.clone();
        Ok(blocking("caching a build step", move || Ok(store.cache_put(&key, &record)?)).await?)
    }
}

/// Resolves `path` against the stage's working directory, preserving a trailing slash.
pub fn absolute(state: &StageState, path: &str) -> String {
    let working_dir = &state.config.config.working_dir;
    let joined = if path.starts_with('/') { path.to_owned() } else { format!("{working_dir}/{path}") };
    let is_dir = joined.ends_with('/') || matches!(joined.rsplit('/').next(), Some("." | ".."));
    let clean = model::clean_container_path(&joined);
    if is_dir && clean != "/" { format!("{clean}/") } else { clean }
}
