//! The stage dependency graph: which stages a target needs, their bases, and their build order.

use std::collections::{BTreeMap, BTreeSet};

use oci::Reference;
use oci::manifest::{Platform, RunConfig};

use super::suggest::hint;
use super::{Dockerfile, Expander, Instruction, Kind, Mount, ParseError, Scope, Stage, platform_args};

/// The maximum number of stages in one build.
const STAGES_MAX: usize = 1000;

/// The caller's options for a build.
#[derive(Clone, Debug)]
pub struct Options {
    /// The target stage. Defaults to the last stage.
    pub target: Option<String>,
    /// The `--build-arg` values.
    pub args: BTreeMap<String, String>,
    /// The names given with `--build-context`.
    pub contexts: BTreeSet<String>,
    /// The target platform.
    pub platform: Platform,
    /// The platform of the build host.
    pub host: Platform,
}

impl Options {
    /// Returns the named context that overrides the stage or image `name`. Image names are normalized, so any spelling
    /// of the reference matches.
    fn context(&self, name: &str) -> Option<String> {
        let lower = name.to_ascii_lowercase();
        if self.contexts.contains(&lower) {
            return Some(lower);
        }
        let image = |name: &str| name.parse::<Reference>().ok().map(Reference::with_default_tag);
        let wanted = image(name)?;
        self.contexts.iter().find(|own| image(own).as_ref() == Some(&wanted)).cloned()
    }
}

/// The base of a stage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Base {
    /// An empty filesystem (`FROM scratch`).
    Scratch,
    /// An earlier stage, by index.
    Stage(usize),
    /// A named context (`--build-context`).
    Context(String),
    /// An image reference.
    Image(String),
}

/// The source that a `--from` value refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FromSource {
    /// A stage, by index.
    Stage(usize),
    /// A named context (`--build-context`).
    Context(String),
    /// An image reference.
    Image(String),
}

/// A stage that the target needs, with its resolved dependencies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedStage {
    pub base: Base,
    /// The stage's target platform.
    pub platform: Platform,
    /// The stages that must be built first.
    pub dependencies: BTreeSet<usize>,
    /// The images that the stage uses as its base or copies from.
    pub images: BTreeSet<String>,
}

/// The stages of a Dockerfile that a target needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Graph {
    /// The plan of each stage by index, or `None` if the stage is not needed.
    pub stages: Vec<Option<PlannedStage>>,
    /// The needed stages, each after its dependencies. Exception: a stage that is needed only by an ONBUILD trigger may
    /// come after the stage that depends on it.
    pub order: Vec<usize>,
    /// The index of the target stage.
    pub target: usize,
    /// The ARGs declared before the first FROM, and the predefined platform arguments.
    pub global: Scope,
}

impl Graph {
    /// Plans the stages that the target needs.
    ///
    /// # Errors
    /// Fails if the target does not exist, a base name is empty, stages have a circular dependency, or too many
    /// stages are needed.
    pub fn plan(file: &Dockerfile, options: &Options) -> Result<Graph, ParseError> {
        let target = target(file, options)?;
        let global = global_scope(file, options)?;
        let mut graph = Graph { stages: vec![None; file.stages.len()], order: Vec::new(), target, global };
        graph.add_stage(file, options, target)?;
        Ok(graph)
    }

    /// Adds a stage and its dependencies to the plan.
    ///
    /// # Errors
    /// See [`Graph::plan`].
    pub fn add_stage(&mut self, file: &Dockerfile, options: &Options, stage: usize) -> Result<(), ParseError> {
        // A depth-first search. `path` has the open stages, each with its dependencies that are still to visit.
        let mut path: Vec<(usize, PlannedStage, Vec<usize>)> = Vec::new();
        let mut next = Some(stage);
        loop {
            if let Some(at) = next.filter(|at| self.stages[*at].is_none()) {
                if path.iter().any(|(open, _, _)| *open == at) {
                    return Err(circular(file, at));
                }
                if self.order.len() + path.len() == STAGES_MAX {
                    let message = format!("the build needs more than {STAGES_MAX} stages");
                    return Err(ParseError::at(file.stages[at].span, message));
                }

                let planned = self.plan_stage(file, options, at)?;
                let pending = planned.dependencies.iter().rev().copied().collect();
                path.push((at, planned, pending));
            }

            let Some((_, _, pending)) = path.last_mut() else { return Ok(()) };
            next = pending.pop();
            if let Some((at, planned, _)) = path.pop_if(|_| next.is_none()) {
                self.stages[at] = Some(planned);
                self.order.push(at);
            }
        }
    }

    /// Adds the dependencies of the ONBUILD triggers that a planned stage inherits from its base.
    ///
    /// # Errors
    /// See [`Graph::plan`]. Also fails if a trigger makes the stage depend on itself.
    pub fn add_triggers(
        &mut self,
        file: &Dockerfile,
        options: &Options,
        stage: usize,
        triggers: &[Instruction],
    ) -> Result<(), ParseError> {
        let Some(mut planned) = self.stages[stage].clone() else { return Ok(()) };
        let earlier = planned.dependencies.clone();
        planned.add_sources(file, options, triggers)?;
        for dependency in planned.dependencies.difference(&earlier) {
            self.add_stage(file, options, *dependency)?;
            if self.depends_on(*dependency, stage) {
                return Err(circular(file, stage));
            }
        }
        self.stages[stage] = Some(planned);
        Ok(())
    }

    /// Returns whether `stage` is `other` or depends on it transitively.
    fn depends_on(&self, stage: usize, other: usize) -> bool {
        let mut open = vec![stage];
        let mut seen = BTreeSet::new();
        while let Some(at) = open.pop() {
            if at == other {
                return true;
            }
            if seen.insert(at) {
                open.extend(self.stages[at].iter().flat_map(|planned| &planned.dependencies));
            }
        }
        false
    }

    fn plan_stage(&self, file: &Dockerfile, options: &Options, at: usize) -> Result<PlannedStage, ParseError> {
        let stage = &file.stages[at];
        let base = self.base(file, options, at)?;
        let platform = self.platform(file, options, stage)?;
        let mut planned = PlannedStage { base, platform, dependencies: BTreeSet::new(), images: BTreeSet::new() };
        if let Base::Context(_) = planned.base
            && stage.name.as_ref().is_some_and(|name| options.contexts.contains(name))
        {
            return Ok(planned);
        }

        match &planned.base {
            Base::Stage(base) => drop(planned.dependencies.insert(*base)),
            Base::Image(image) => drop(planned.images.insert(image.clone())),
            Base::Scratch | Base::Context(_) => {}
        }

        planned.add_sources(file, options, &stage.instructions)?;
        Ok(planned)
    }

    /// Resolves the base of a stage. A named context with the stage's name replaces the entire stage.
    fn base(&self, file: &Dockerfile, options: &Options, at: usize) -> Result<Base, ParseError> {
        let stage = &file.stages[at];
        if let Some(name) = stage.name.as_ref().filter(|name| options.contexts.contains(*name)) {
            return Ok(Base::Context(name.clone()));
        }

        let name = self.expanded(file, stage, &stage.base)?;
        if name.is_empty() {
            return Err(ParseError::at(stage.span, format!("base name ({}) should not be blank", stage.base)));
        }
        if let Some(context) = options.context(&name) {
            return Ok(Base::Context(context));
        }

        let lower = name.to_ascii_lowercase();
        let before = file.stages[..at].iter().rposition(|stage| stage.name.as_deref() == Some(&lower));
        Ok(match before {
            Some(stage) => Base::Stage(stage),
            None if name == "scratch" => Base::Scratch,
            None => Base::Image(name),
        })
    }

    fn platform(&self, file: &Dockerfile, options: &Options, stage: &Stage) -> Result<Platform, ParseError> {
        let Some(written) = &stage.platform else { return Ok(options.platform.clone()) };
        let text = self.expanded(file, stage, written)?;
        if text.is_empty() {
            let known: Vec<&str> = self.global.names().collect();
            let hint = hint(written.trim_matches(['$', '{', '}']), &known);
            return Err(ParseError::at(stage.span, format!("empty platform value from expression {written}{hint}")));
        }
        text.parse().map_err(|error: oci::Error| ParseError::at(stage.span, error.to_string()))
    }

    fn expanded(&self, file: &Dockerfile, stage: &Stage, text: &str) -> Result<String, ParseError> {
        let lookup = |name: &str| self.global.value(&RunConfig::default(), name);
        let expander = Expander::new(&lookup, file.directives.escape);
        expander.expand_word(text).map_err(|message| ParseError::at(stage.span, message))
    }

    /// Resolves the `--from` value of an instruction in a planned stage.
    ///
    /// # Errors
    /// Fails if `from` contains a variable or is an out-of-range stage number.
    pub fn source(file: &Dockerfile, options: &Options, from: &str) -> Result<FromSource, FromSourceError> {
        source(file, options, from)
    }
}

impl PlannedStage {
    /// Adds the stages and images that `instructions` reference with `--from`.
    fn add_sources(
        &mut self,
        file: &Dockerfile,
        options: &Options,
        instructions: &[Instruction],
    ) -> Result<(), ParseError> {
        for instruction in instructions {
            check_mounts(instruction, file.directives.escape)?;
            for from in sources(&instruction.kind).into_iter().filter(|from| !from.is_empty()) {
                let source = source(file, options, &from);
                match source.map_err(|error| ParseError::at(instruction.span, error.to_string()))? {
                    FromSource::Stage(stage) => drop(self.dependencies.insert(stage)),
                    FromSource::Image(image) => drop(self.images.insert(image)),
                    FromSource::Context(_) => {}
                }
            }
        }
        Ok(())
    }
}

/// Rejects an invalid mount before any step has run, unless it depends on variables.
fn check_mounts(instruction: &Instruction, escape: char) -> Result<(), ParseError> {
    let Kind::Run(run) = &instruction.kind else { return Ok(()) };
    let expander = Expander::without_variables(escape);
    for text in run.mounts.iter().filter(|text| !text.contains('$')) {
        Mount::parse(text, &expander).map_err(|reason| ParseError::at(instruction.span, reason))?;
    }
    Ok(())
}

fn circular(file: &Dockerfile, at: usize) -> ParseError {
    let stage = &file.stages[at];
    let name = stage.name.clone().unwrap_or_else(|| at.to_string());
    ParseError::at(stage.span, format!("circular dependency detected on stage: {name}"))
}

fn target(file: &Dockerfile, options: &Options) -> Result<usize, ParseError> {
    let last = file.stages.len() - 1;
    let Some(target) = options.target.as_ref().filter(|target| !target.is_empty()) else { return Ok(last) };
    file.stage(target).ok_or_else(|| {
        let names: Vec<&str> = file.stages.iter().filter_map(|stage| stage.name.as_deref()).collect();
        let message = format!("target stage {target:?} could not be found{}", hint(target, &names));
        ParseError::at(file.stages[last].span, message)
    })
}

/// Returns the global scope: the platform arguments and the ARGs before the first FROM.
pub(super) fn global_scope(file: &Dockerfile, options: &Options) -> Result<Scope, ParseError> {
    let mut global = Scope::default();
    let stage = file.stages[target(file, options)?].name.as_deref().unwrap_or("default");
    let mut predefined = platform_args(&options.platform, &options.host);
    predefined.push(("TARGETSTAGE".to_owned(), stage.to_owned()));
    for (name, value) in predefined {
        let value = options.args.get(&name).cloned().unwrap_or(value);
        global.set(&name, Some(value));
    }

    for instruction in &file.arguments {
        if let Kind::Arg(args) = &instruction.kind {
            let nothing = Scope::default();
            let declared = global.declare(args, &options.args, &nothing, &RunConfig::default(), file.directives.escape);
            declared.map_err(|message| ParseError::at(instruction.span, message))?;
        }
    }
    Ok(global)
}

/// Returns the value of an `ARG SOURCE_DATE_EPOCH` before the first FROM, if it is a number. [`Graph::plan`] reports
/// invalid arguments.
pub fn declared_epoch(file: &Dockerfile, options: &Options) -> Option<i64> {
    global_scope(file, options).ok()?.value(&RunConfig::default(), "SOURCE_DATE_EPOCH")?.parse().ok()
}

/// Returns the `--from` values of an instruction.
fn sources(kind: &Kind) -> Vec<String> {
    match kind {
        Kind::Copy(copy) => copy.from.iter().cloned().collect(),
        Kind::Run(run) => run.mounts.iter().flat_map(|mount| mount.split(',')).filter_map(mount_from_value).collect(),
        _ => Vec::new(),
    }
}

/// Returns the value of a mount's `from=` field. Other fields are not parsed, because their variables have no values
/// yet.
fn mount_from_value(field: &str) -> Option<String> {
    let (_, from) = field.split_once('=').filter(|(key, _)| key.trim().eq_ignore_ascii_case("from"))?;
    if from.contains('$') { Some(from.to_owned()) } else { Expander::without_variables('\\').expand_word(from).ok() }
}

/// An invalid `--from` value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FromSourceError {
    #[error(
        "variables are not expanded in --from={0}: define a stage that uses the variable in its FROM, and refer to that stage"
    )]
    Variable(String),
    #[error("invalid --from={from}: there are {stages} stages, counted from 0")]
    NoSuchStage { from: String, stages: usize },
}

fn source(file: &Dockerfile, options: &Options, from: &str) -> Result<FromSource, FromSourceError> {
    if from.contains('$') {
        return Err(FromSourceError::Variable(from.to_owned()));
    }
    if let Some(context) = options.context(from) {
        return Ok(FromSource::Context(context));
    }
    if let Some(stage) = file.stage(from) {
        return Ok(FromSource::Stage(stage));
    }
    if from.bytes().all(|b| b.is_ascii_digit()) {
        return Err(FromSourceError::NoSuchStage { from: from.to_owned(), stages: file.stages.len() });
    }
    Ok(FromSource::Image(from.to_owned()))
}
