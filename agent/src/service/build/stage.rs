//! Builds one stage: resolves its base, then runs its instructions in order.

use std::sync::Arc;

use futures::future::BoxFuture;
use image::MergedRoot;
use image::build::{CopyTo, Key, dated, exists, make_dirs};
use image::dockerfile::{self, Base, Expander, Instruction, Kind, Stage, clean, parse_trigger, set_working_dir};
use image::layout::SCHEME;
use image::manifest::Platform;
use image::store::{BuiltLayer, CacheRecord, Lease};

use super::builder::Builder;
use super::failure::{Failure, Result};
use super::state::State;
use crate::clock;
use crate::service::blocking;

/// The layer that a step produced, with its lease, or `None` if the step changed nothing.
pub type Made = Option<(BuiltLayer, Lease)>;

/// A build step, with its display name and cache keys.
pub struct Step<'a> {
    /// The name shown in progress output, such as `[stage 2/5] RUN make`.
    pub name: String,
    /// The step's entry in the image history.
    pub created_by: String,
    /// The step's cache key.
    pub key: Key,
    /// A secondary cache key based on the content taken from other stages rather than on how that content was built. It
    /// is computed lazily because it requires reading the files.
    pub same: Option<BoxFuture<'a, Result<Key>>>,
}

/// The current position within a stage, used to number its steps.
pub struct Place<'a> {
    pub(super) index: usize,
    pub(super) stage: &'a Stage,
    platform: Platform,
    /// The number of steps in the stage that create layers. `done` counts those already started.
    total: usize,
    done: usize,
}

fn makes_layers(kind: &Kind) -> bool {
    matches!(kind, Kind::Run(_) | Kind::Copy(_) | Kind::Workdir(_))
}

impl Builder {
    /// Builds a stage and returns its final state.
    pub(super) async fn stage(self: &Arc<Builder>, index: usize) -> Result<State> {
        let stage = &self.file.stages[index];
        let mut state = self.base(index).await.map_err(|failure| failure.at(stage.span))?;
        let triggers = std::mem::take(&mut state.config.config.on_build);
        let triggers: std::result::Result<Vec<Instruction>, String> =
            triggers.iter().map(|text| parse_trigger(text, stage.span)).collect();
        let triggers = triggers.map_err(|reason| {
            Failure::invalid(format!("invalid ONBUILD trigger in the base image: {reason}")).at(stage.span)
        })?;
        let layers = triggers.iter().chain(&stage.instructions).filter(|own| makes_layers(&own.kind)).count();
        let platform = self.planned(index)?.platform;
        let mut place = Place { index, stage, platform, total: layers + 1, done: 0 };
        self.mention(self.title(&mut place, &state, &stage.text)).await?;
        if self.replaced(index) {
            return Ok(state);
        }
        self.trigger(index, &triggers)?;
        for instruction in triggers.iter().chain(&stage.instructions) {
            let done = self.instruction(&mut place, &mut state, instruction).await;
            done.map_err(|failure| failure.at(instruction.span))?;
            // Instructions that create no layer never await. Yield so that thousands of them do not block a daemon
            // thread.
            tokio::task::yield_now().await;
        }
        Ok(state)
    }

    /// Returns the display name of the next step, such as `[builder 2/5] RUN make`. In a multi-platform build the name
    /// is `[linux/amd64->arm64 builder 2/5] RUN make`.
    pub(super) fn title(&self, place: &mut Place<'_>, state: &State, text: &str) -> String {
        place.done += 1;
        let (own, target) = (&place.platform, &self.options.platform);
        let is_for_target = own != target && state.scope.names().any(|name| name.starts_with("TARGET"));
        let platform = match self.platforms.len() {
            1 => String::new(),
            _ if is_for_target => {
                format!("{own}->{}{} ", target.architecture, target.variant.as_deref().unwrap_or_default())
            }
            _ => format!("{own} "),
        };
        let name = match &place.stage.name {
            Some(name) => format!("{name} "),
            None if self.file.stages.len() > 1 => format!("stage-{} ", place.index),
            None => String::new(),
        };
        let width = place.total.to_string().len();
        let line = text.lines().next().unwrap_or_default();
        format!("[{platform}{name}{:>width$}/{}] {line}", place.done, place.total)
    }

    /// Returns whether a named build context replaces the entire stage.
    fn replaced(&self, index: usize) -> bool {
        let name = self.file.stages[index].name.as_ref();
        name.is_some_and(|name| self.options.contexts.contains(name))
    }

    async fn base(self: &Arc<Builder>, index: usize) -> Result<State> {
        let planned = self.planned(index)?;
        match &planned.base {
            Base::Scratch => Ok(State::scratch(&planned.platform, self.now)),
            Base::Stage(stage) => {
                let mut state = State { has_cmd: false, ..State::clone(&*self.outcome(*stage).await?) };
                let config = &state.config.config;
                state.scope.give_way(|name| config.env_value(name).is_some());
                Ok(state)
            }
            Base::Image(name) => self.from_image(name, &planned.platform).await,
            Base::Context(name) => match self.start.contexts.get(name).filter(|value| !value.is_empty()) {
                Some(value) => {
                    let layout = value.starts_with(SCHEME).then_some(value.as_str());
                    let image = value.strip_prefix("docker-image://").or(layout);
                    let image =
                        image.ok_or_else(|| Failure::invalid(format!("context {name}: {value} is not an image")))?;
                    self.from_image(image, &planned.platform).await
                }
                None => {
                    let mut state = State::scratch(&planned.platform, self.now);
                    let layer = self.whole_context(name).await?;
                    state.push(layer, self.now, format!("FROM {name}"), None);
                    Ok(state)
                }
            },
        }
    }

    async fn from_image(self: &Arc<Builder>, name: &str, platform: &Platform) -> Result<State> {
        let image = self.image(name, platform).await?;
        let created = image.config.created.as_deref().and_then(image::parse_utc).unwrap_or(self.now);
        let mut config = image.config.clone();
        config.author = config.author.filter(|author| !author.is_empty());
        Ok(State::of_image(config, self.store.layers_of(&image), created))
    }

    async fn instruction(
        self: &Arc<Builder>,
        place: &mut Place<'_>,
        state: &mut State,
        instruction: &Instruction,
    ) -> Result<()> {
        match &instruction.kind {
            Kind::Run(run) => self.run_step(place, state, instruction, run).await,
            Kind::Copy(copy) => self.copy_step(place, state, instruction, copy).await,
            Kind::Workdir(text) => self.working_dir(place, state, instruction, text).await,
            kind => self.edit(state, instruction, kind),
        }
    }

    /// Applies an instruction that changes only metadata and creates no layer.
    fn edit(&self, state: &mut State, instruction: &Instruction, kind: &Kind) -> Result<()> {
        let escape = self.file.directives.escape;
        match kind {
            Kind::Arg(args) => {
                let config = state.config.config.clone();
                let declared = state.scope.declare(args, &self.options.args, &self.graph().global, &config, escape);
                declared.map_err(Failure::invalid)?;
            }
            Kind::Maintainer(author) => state.config.author = Some(author.clone()),
            kind => {
                let (scope, before) = (state.scope.clone(), state.config.config.clone());
                let lookup = |name: &str| scope.value(&before, name);
                let expander = Expander::new(&lookup, escape);
                dockerfile::apply(&mut state.config.config, kind, &expander).map_err(Failure::invalid)?;
                match kind {
                    Kind::Env(pairs) => {
                        let names: Vec<_> = pairs.iter().map(|(name, _)| expander.word(name)).collect();
                        state.scope.give_way(|name| names.iter().any(|set| set.as_deref() == Ok(name)));
                    }
                    Kind::Cmd(_) => state.has_cmd = true,
                    // An inherited `CMD` belongs to the base image's entrypoint, so reset it.
                    Kind::Entrypoint(_) if !state.has_cmd => state.config.config.cmd = None,
                    _ => {}
                }
            }
        }
        state.note_empty(instruction.text.clone());
        Ok(())
    }

    async fn working_dir(
        self: &Arc<Builder>,
        place: &mut Place<'_>,
        state: &mut State,
        instruction: &Instruction,
        text: &str,
    ) -> Result<()> {
        let name = self.title(place, state, &instruction.text);
        let path = self.expand(state, text)?;
        set_working_dir(&mut state.config.config, &path);
        let path = state.config.config.working_dir.clone();
        let user = state.config.config.user.clone();
        let mut key = state.key("workdir");
        key.field(&path).field(&user);
        let step = Step { name, created_by: format!("WORKDIR {path}"), key: key.finish(), same: None };
        let snapshot = state.clone();
        self.step(place, state, step, |_| async {
            let root = self.root(&snapshot).await?;
            let builder = self.clone();
            let made = blocking("creating the working directory", move || {
                if exists(&root, path.trim_matches('/').as_bytes())? {
                    return Ok(None);
                }
                let owner = Some(owner_of(&root, &user)?);
                let to =
                    CopyTo { owner, now: builder.now, newest: builder.start.source_date_epoch, ..CopyTo::default() };
                Ok(builder.store.write_layer(|out| make_dirs(&root, &path, &to, out).map(drop))?)
            });
            Ok(made.await?)
        })
        .await
    }

    /// Expands the stage's variables in `text`.
    pub(super) fn expand(&self, state: &State, text: &str) -> Result<String> {
        let lookup = |name: &str| state.scope.value(&state.config.config, name);
        Expander::new(&lookup, self.file.directives.escape).word(text).map_err(Failure::invalid)
    }

    /// Unpacks a stage's layers and returns their merged view.
    pub(super) async fn root(&self, state: &State) -> Result<MergedRoot> {
        let image = image::Store::assemble(&state.config, &state.layers)?;
        let (store, unpacker) = (self.store.clone(), self.containers.unpacker().clone());
        let held = self.store.hold(image.clone());
        let root = blocking("unpacking layers", move || {
            store.prepare(&image, &unpacker)?;
            Ok(store.merged_root(&image))
        });
        let root = root.await?;
        drop(held);
        Ok(root)
    }

    /// Runs a step, or reuses its cached result. A step that several stages or platforms need runs only once.
    pub(super) async fn step<F: Future<Output = Result<Made>>>(
        &self,
        place: &Place<'_>,
        state: &mut State,
        mut step: Step<'_>,
        make: impl FnOnce(u32) -> F,
    ) -> Result<()> {
        step.key = self.dated(step.key);
        let (key, created_by) = (step.key, std::mem::take(&mut step.created_by));
        let stage = place.stage.name.clone().unwrap_or_else(|| place.index.to_string());
        let skip = self.start.no_cache || self.start.no_cache_filter.iter().any(|own| own.eq_ignore_ascii_case(&stage));
        let cell = self.under_way(key, !skip);
        let done = cell.get_or_try_init(|| async {
            let (name, number) = (step.name.clone(), self.client.begin(step.name.clone()).await?);
            match self.done(state, step, skip, || make(number)).await {
                Ok((record, cached)) => {
                    self.client.end(number, cached, None).await?;
                    Ok(record)
                }
                Err(failure) => {
                    self.client.end(number, false, Some(failure.message.clone())).await?;
                    let output = failure.output.map(|output| format!(" > {name}:\n{output}"));
                    Err(Failure { output, ..failure })
                }
            }
        });
        let record = done.await?.clone();
        state.push(record.layer, record.created, created_by, Some(&record.same.unwrap_or(key)));
        Ok(())
    }

    fn dated(&self, key: Key) -> Key {
        self.start.source_date_epoch.map_or(key, |epoch| dated(&key, epoch))
    }

    /// Returns a step's result from the cache or by building it, and whether it was a cache hit.
    async fn done<F: Future<Output = Result<Made>>>(
        &self,
        state: &State,
        step: Step<'_>,
        skip: bool,
        make: impl FnOnce() -> F,
    ) -> Result<(CacheRecord, bool)> {
        let Step { name, key, same, .. } = step;
        if !skip && let Some((record, lease)) = self.known(&key).await? {
            self.keep(lease);
            return Ok((record, true));
        }
        let same = match same {
            Some(same) => Some(self.dated(same.await?)),
            None => None,
        };
        if let Some(same) = same.filter(|_| !skip)
            && let Some((mut record, lease)) = self.known(&same).await?
        {
            self.keep(lease);
            self.remember(key, record.leading(same)).await?;
            record.same = Some(same);
            return Ok((record, true));
        }
        let layer = make().await?.map(|(layer, lease)| {
            self.keep(lease);
            layer
        });
        let created = match self.start.source_date_epoch {
            Some(epoch) => epoch,
            None => clock::wall().0.div_euclid(1_000_000_000),
        };
        let chain = state.chain_with(layer.as_ref());
        let mut record = CacheRecord::new(name, layer, chain, created);
        if let Some(same) = same {
            self.remember(key, record.leading(same)).await?;
        }
        self.remember(same.unwrap_or(key), record.clone()).await?;
        record.same = same;
        Ok((record, false))
    }

    async fn remember(&self, key: Key, record: CacheRecord) -> Result<()> {
        let store = self.store.clone();
        Ok(blocking("caching a build step", move || Ok(store.remember(&key, &record)?)).await?)
    }
}

/// Resolves a `USER` value to a UID and GID in an image's root filesystem.
pub fn owner_of(root: &MergedRoot, user: &str) -> crate::Result<(u32, u32)> {
    let only_numbers = !user.is_empty() && user.bytes().all(|b| b.is_ascii_digit());
    if only_numbers {
        // As in BuildKit, a numeric user without a group is also used as the GID.
        let user = model::user::UserDatabase::default().resolve(user)?;
        return Ok((user.uid, user.uid));
    }
    let user = crate::mounts::user_database(root)?.resolve(user)?;
    Ok((user.uid, user.gid))
}

/// Resolves `path` against the stage's working directory, preserving a trailing slash.
pub fn absolute(state: &State, path: &str) -> String {
    let working_dir = &state.config.config.working_dir;
    let whole = if path.starts_with('/') { path.to_owned() } else { format!("{working_dir}/{path}") };
    let is_dir = whole.ends_with('/') || matches!(whole.rsplit('/').next(), Some("." | ".."));
    let clean = clean(&whole);
    if is_dir && clean != "/" { format!("{clean}/") } else { clean }
}
