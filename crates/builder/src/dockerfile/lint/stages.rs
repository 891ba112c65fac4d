//! Lint rules that depend on the state of a stage at each instruction.

use std::collections::{BTreeMap, BTreeSet};

use oci::manifest::RunConfig;

use super::super::instruction::is_legacy;
use super::super::suggest::nearest;
use super::super::{
    Base, Command, Copy, Expander, Instruction, Kind, Mount, Scope, Span, apply, expand, lexer, parse_trigger,
};
use super::{Finding, LintConfig, LintInput, undefined_variables};

/// The state of a stage after the instructions evaluated so far.
#[derive(Clone)]
struct StageState {
    config: RunConfig,
    scope: Scope,
    /// Whether the Dockerfile itself has set WORKDIR.
    has_workdir: bool,
    /// The index of the stage that names the base image, if that image's config is not known yet.
    unknown_base: Option<usize>,
}

/// The findings collected so far, and the stages whose base image is needed to confirm them.
struct Report<'a> {
    checks: &'a LintConfig,
    found: Vec<Finding>,
    undecided: BTreeSet<usize>,
}

impl Report<'_> {
    fn add(&mut self, rule: &'static str, span: Span, message: String) {
        self.found.push(Finding::new(rule, span, message));
    }

    /// Adds a finding that may turn out to be wrong once the base image config is known. If `unknown` holds a stage
    /// index, marks that stage as undecided.
    fn add_tentative(&mut self, unknown: Option<usize>, rule: &'static str, span: Span, message: String) {
        if !self.checks.skips(rule) {
            self.undecided.extend(unknown);
            self.add(rule, span, message);
        }
    }
}

pub(super) fn check(input: LintInput<'_>) -> Result<Vec<Finding>, BTreeSet<usize>> {
    let mut report = Report { checks: input.checks, found: Vec::new(), undecided: BTreeSet::new() };
    let mut done: BTreeMap<usize, StageState> = BTreeMap::new();
    for at in &input.graph.order {
        let Some(planned) = &input.graph.stages[*at] else { continue };
        let mut state = match &planned.base {
            Base::Stage(base) => done.get(base).cloned().unwrap_or_else(|| StageState::new(input, *at, true)),
            base => StageState::new(input, *at, *base == Base::Scratch),
        };
        let stage = &input.file.stages[*at];
        let triggers = std::mem::take(&mut state.config.on_build);
        let triggers: Vec<Instruction> =
            triggers.iter().filter_map(|text| parse_trigger(text, stage.span).ok()).collect();
        let is_replaced = stage.name.as_ref().is_some_and(|name| input.options.contexts.contains(name));

        if !is_replaced {
            let instructions: Vec<&Instruction> = triggers.iter().chain(&stage.instructions).collect();
            check_repeated(&instructions, &mut report);
            instructions.iter().for_each(|current| state.evaluate(input, current, &mut report));
        }
        done.insert(*at, state);
    }
    if report.undecided.is_empty() { Ok(report.found) } else { Err(report.undecided) }
}

/// Reports repeated CMD, ENTRYPOINT and HEALTHCHECK instructions, since only the last of each takes effect.
fn check_repeated(instructions: &[&Instruction], report: &mut Report<'_>) {
    let is_kind: [fn(&Kind) -> bool; 3] = [
        |kind| matches!(kind, Kind::Cmd(_)),
        |kind| matches!(kind, Kind::Entrypoint(_)),
        |kind| matches!(kind, Kind::Healthcheck(_)),
    ];

    for is_kind in is_kind {
        let current: Vec<&&Instruction> = instructions.iter().filter(|current| is_kind(&current.kind)).collect();
        for pair in current.windows(2) {
            let name = lexer::split_keyword(&pair[1].text).0;
            let message = format!("This {name} has no effect, because a later one in the stage replaces it");
            report.add("MultipleInstructionsDisallowed", pair[0].span, message);
        }
    }
}

impl StageState {
    fn new(input: LintInput<'_>, at: usize, is_known: bool) -> StageState {
        let base = input.bases.get(&at);
        let mut config = base.cloned().unwrap_or_default();
        // PATH is defined in every stage.
        if config.env_value("PATH").is_none() {
            config.set_env("PATH", "/");
        }
        let unknown_base = (base.is_none() && !is_known).then_some(at);
        StageState { config, scope: Scope::default(), has_workdir: false, unknown_base }
    }

    /// Evaluates an instruction as far as the rules need, and reports its findings.
    fn evaluate(&mut self, input: LintInput<'_>, current: &Instruction, report: &mut Report<'_>) {
        let escape = input.file.directives.escape;
        let span = current.span;
        let (keyword, rest) = lexer::split_keyword(&current.text);
        match &current.kind {
            Kind::Workdir(text) => self.working_dir(text, escape, span, report),
            Kind::Cmd(Command::Shell(_)) | Kind::Entrypoint(Command::Shell(_)) if self.config.shell.is_none() => {
                let message = format!("{keyword} runs in a shell, which may not pass signals on: write a JSON array");
                report.add_tentative(self.unknown_base, "JSONArgsRecommended", span, message);
            }
            Kind::Env(_) | Kind::Label(_) if is_legacy(&expand::split(rest, escape)) => {
                let message = format!("{keyword} without = is the old syntax: write {keyword} NAME=VALUE");
                report.add("LegacyKeyValueFormat", span, message);
            }
            Kind::Expose(ports) => ports.iter().filter(|port| !port.contains('$')).for_each(|port| {
                if has_upper_protocol(port) {
                    let message = format!("Write the protocol of '{port}' in lowercase");
                    report.add("ExposeProtoCasing", span, message);
                }
                if port.contains(':') {
                    let message = format!("EXPOSE cannot publish '{port}': give only the container's port");
                    report.add("ExposeInvalidFormat", span, message);
                }
            }),
            _ => {}
        }

        let (keyword, set): (_, Vec<&String>) = match &current.kind {
            Kind::Env(pairs) => ("ENV", pairs.iter().map(|(name, _)| name).collect()),
            Kind::Arg(args) => ("ARG", args.iter().map(|arg| &arg.name).collect()),
            _ => ("", Vec::new()),
        };

        for name in set.into_iter().filter(|name| is_secret(name)) {
            let message = format!("{keyword} {name:?} may leak a secret into the image: use RUN --mount=type=secret");
            report.add("SecretsUsedInArgOrEnv", span, message);
        }

        for name in self.apply(input, &current.kind) {
            let names = self.config.env.iter().filter_map(|entry| entry.split('=').next());
            let known: Vec<&str> = names.chain(self.scope.values().map(|(name, _)| name)).collect();
            let hint = nearest(&name, &known).map(|best| format!(" (did you mean ${best}?)")).unwrap_or_default();
            let message = format!("No ARG or ENV defines '${name}'{hint}");
            report.add_tentative(self.unknown_base, "UndefinedVar", span, message);
        }
    }

    /// Reports a relative WORKDIR. Only the first WORKDIR is checked, because later ones are relative to it.
    fn working_dir(&mut self, text: &str, escape: char, span: Span, report: &mut Report<'_>) {
        let value = |name: &str| self.scope.value(&self.config, name);
        let path = Expander::new(&value, escape).expand_word(text).unwrap_or_default();
        if !std::mem::replace(&mut self.has_workdir, true) && !path.starts_with('/') {
            let message = format!("WORKDIR {path:?} depends on the base image's directory: use an absolute path");
            report.add_tentative(
                self.unknown_base.filter(|_| text.contains('$')),
                "WorkdirRelativePath",
                span,
                message,
            );
        }
    }

    /// Applies an instruction to the state and returns the undefined variables that it uses. Expansion errors are left
    /// for the build to report.
    fn apply(&mut self, input: LintInput<'_>, kind: &Kind) -> BTreeSet<String> {
        let scope = self.scope.clone();
        let config = self.config.clone();
        let escape = input.file.directives.escape;
        let given = &input.options.args;
        let mut unknown = undefined_variables(&|name| scope.value(&config, name), escape, |expander| match kind {
            Kind::Arg(args) => args.iter().filter(|arg| !given.contains_key(&arg.name)).for_each(|arg| {
                arg.default.iter().for_each(|text| drop(expander.expand_word(text)));
            }),
            Kind::Run(run) => run.mounts.iter().for_each(|text| drop(Mount::parse(text, expander))),
            Kind::Copy(copy) => expand_copy(copy, expander),
            kind => drop(apply(&mut self.config, kind, expander)),
        });
        if let Kind::Arg(args) = kind {
            drop(self.scope.declare(args, given, &input.graph.global, &config, escape));
        }

        unknown.retain(|name| !self.scope.names().any(|declared| declared == name));
        unknown
    }
}

fn expand_copy(copy: &Copy, expander: &Expander<'_>) {
    let words = copy.sources.iter().chain([&copy.destination]).chain(&copy.chown).chain(&copy.chmod);
    words.chain(&copy.exclude).for_each(|text| drop(expander.expand_word(text)));
    copy.heredocs
        .iter()
        .filter(|current| current.expand)
        .for_each(|current| drop(expander.expand_heredoc(&current.content)));
}

fn has_upper_protocol(port: &str) -> bool {
    let protocol = port.split_once('/').map_or("", |(_, protocol)| protocol);
    protocol.contains(|c: char| c.is_ascii_uppercase())
}

/// Returns whether a variable name contains a word that suggests a secret, and no word that suggests otherwise.
fn is_secret(name: &str) -> bool {
    const SECRET: [&str; 10] =
        ["apikey", "auth", "credential", "credentials", "key", "password", "pword", "passwd", "secret", "token"];
    const PLAIN: [&str; 3] = ["public", "file", "version"];
    let name = name.to_ascii_lowercase();
    let has = |words: &[&str]| name.split('_').any(|keyword| words.contains(&keyword));
    has(&SECRET) && !has(&PLAIN)
}
