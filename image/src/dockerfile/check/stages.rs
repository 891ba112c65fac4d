//! Lint rules that depend on the state of a stage at each instruction.

use std::collections::{BTreeMap, BTreeSet};

use super::super::instruction::is_legacy;
use super::super::suggest::nearest;
use super::super::{
    Base, Command, Copy, Expander, Instruction, Kind, Mount, Scope, Span, apply, expand, lines, parse_trigger,
};
use super::{Checks, Finding, Subject, missing};
use crate::manifest::RunConfig;

/// The state of a stage after the instructions evaluated so far.
#[derive(Clone)]
struct State {
    config: RunConfig,
    scope: Scope,
    /// Whether the Dockerfile itself has set WORKDIR.
    has_workdir: bool,
    /// The index of the root stage, if its base image config is not known.
    unknown: Option<usize>,
}

/// The findings collected so far, and the stages whose base image is needed to confirm them.
struct Notes<'a> {
    checks: &'a Checks,
    found: Vec<Finding>,
    undecided: BTreeSet<usize>,
}

impl Notes<'_> {
    fn add(&mut self, rule: &'static str, span: Span, message: String) {
        self.found.push(Finding::new(rule, span, message));
    }

    /// Adds a finding that the base image may invalidate. If that image is not known, marks the stage `unknown` as
    /// undecided.
    fn add_unless(&mut self, unknown: Option<usize>, rule: &'static str, span: Span, message: String) {
        if !self.checks.skips(rule) {
            self.undecided.extend(unknown);
            self.add(rule, span, message);
        }
    }
}

pub(super) fn check(subject: Subject<'_>) -> Result<Vec<Finding>, BTreeSet<usize>> {
    let mut notes = Notes { checks: subject.checks, found: Vec::new(), undecided: BTreeSet::new() };
    let mut done: BTreeMap<usize, State> = BTreeMap::new();
    for at in &subject.graph.order {
        let Some(planned) = &subject.graph.stages[*at] else { continue };
        let mut state = match &planned.base {
            Base::Stage(base) => done.get(base).cloned().unwrap_or_else(|| State::new(subject, *at, true)),
            base => State::new(subject, *at, *base == Base::Scratch),
        };
        let stage = &subject.file.stages[*at];
        let triggers = std::mem::take(&mut state.config.on_build);
        let triggers: Vec<Instruction> =
            triggers.iter().filter_map(|text| parse_trigger(text, stage.span).ok()).collect();
        let is_replaced = stage.name.as_ref().is_some_and(|name| subject.options.contexts.contains(name));
        if !is_replaced {
            let instructions: Vec<&Instruction> = triggers.iter().chain(&stage.instructions).collect();
            repeated(&instructions, &mut notes);
            instructions.iter().for_each(|own| state.follow(subject, own, &mut notes));
        }
        done.insert(*at, state);
    }
    if notes.undecided.is_empty() { Ok(notes.found) } else { Err(notes.undecided) }
}

/// Reports repeated CMD, ENTRYPOINT and HEALTHCHECK instructions, since only the last of each takes effect.
fn repeated(instructions: &[&Instruction], notes: &mut Notes<'_>) {
    let is_one: [fn(&Kind) -> bool; 3] = [
        |kind| matches!(kind, Kind::Cmd(_)),
        |kind| matches!(kind, Kind::Entrypoint(_)),
        |kind| matches!(kind, Kind::Healthcheck(_)),
    ];
    for is_one in is_one {
        let own: Vec<&&Instruction> = instructions.iter().filter(|own| is_one(&own.kind)).collect();
        for pair in own.windows(2) {
            let name = lines::command(&pair[1].text).0;
            let reason = "should not be used in the same stage because only the last one will be used";
            let message = format!("Multiple {name} instructions {reason}");
            notes.add("MultipleInstructionsDisallowed", pair[0].span, message);
        }
    }
}

impl State {
    fn new(subject: Subject<'_>, at: usize, is_known: bool) -> State {
        let base = subject.bases.get(&at);
        let mut config = base.cloned().unwrap_or_default();
        // PATH is defined in every stage.
        if config.env_value("PATH").is_none() {
            config.set_env("PATH", "/");
        }
        let unknown = (base.is_none() && !is_known).then_some(at);
        State { config, scope: Scope::default(), has_workdir: false, unknown }
    }

    /// Evaluates an instruction as far as the rules need, and reports its findings.
    fn follow(&mut self, subject: Subject<'_>, own: &Instruction, notes: &mut Notes<'_>) {
        let (escape, span) = (subject.file.directives.escape, own.span);
        let (word, rest) = lines::command(&own.text);
        match &own.kind {
            Kind::Workdir(text) => self.working_dir(text, escape, span, notes),
            Kind::Cmd(Command::Shell(_)) | Kind::Entrypoint(Command::Shell(_)) if self.config.shell.is_none() => {
                let reason = "to prevent unintended behavior related to OS signals";
                let message = format!("JSON arguments recommended for {word} {reason}");
                notes.add_unless(self.unknown, "JSONArgsRecommended", span, message);
            }
            Kind::Env(_) | Kind::Label(_) if expand::split(rest, escape).is_ok_and(|words| is_legacy(&words)) => {
                let message =
                    format!("\"{word} key=value\" should be used instead of legacy \"{word} key value\" format");
                notes.add("LegacyKeyValueFormat", span, message);
            }
            Kind::Expose(ports) => ports.iter().filter(|port| !port.contains('$')).for_each(|port| {
                if has_upper_protocol(port) {
                    let message = format!("Defined protocol '{port}' in EXPOSE instruction should be lowercase");
                    notes.add("ExposeProtoCasing", span, message);
                }
                if port.contains(':') {
                    let reason = "should not define an IP address or host-port mapping";
                    notes.add("ExposeInvalidFormat", span, format!("EXPOSE instruction {reason}, found '{port}'"));
                }
            }),
            _ => {}
        }
        let (word, set): (_, Vec<&String>) = match &own.kind {
            Kind::Env(pairs) => ("ENV", pairs.iter().map(|(name, _)| name).collect()),
            Kind::Arg(args) => ("ARG", args.iter().map(|arg| &arg.name).collect()),
            _ => ("", Vec::new()),
        };
        for name in set.into_iter().filter(|name| is_secret(name)) {
            let message = format!("Do not use ARG or ENV instructions for sensitive data ({word} {name:?})");
            notes.add("SecretsUsedInArgOrEnv", span, message);
        }
        for name in self.apply(subject, &own.kind) {
            let names = self.config.env.iter().filter_map(|entry| entry.split('=').next());
            let known: Vec<&str> = names.chain(self.scope.values().map(|(name, _)| name)).collect();
            let hint = nearest(&name, &known).map(|best| format!(" (did you mean ${best}?)")).unwrap_or_default();
            let message = format!("Usage of undefined variable '${name}'{hint}");
            notes.add_unless(self.unknown, "UndefinedVar", span, message);
        }
    }

    /// Checks the first WORKDIR only, because later ones are relative to it.
    fn working_dir(&mut self, text: &str, escape: char, span: Span, notes: &mut Notes<'_>) {
        let value = |name: &str| self.scope.value(&self.config, name);
        let path = Expander::new(&value, escape).word(text).unwrap_or_default();
        if !std::mem::replace(&mut self.has_workdir, true) && !path.starts_with('/') {
            let message = format!("Relative workdir {path:?} can have unexpected results if the base image changes");
            notes.add_unless(self.unknown.filter(|_| text.contains('$')), "WorkdirRelativePath", span, message);
        }
    }

    /// Applies an instruction to the state and returns the undefined variables that it uses. Expansion errors are left
    /// for the build to report.
    fn apply(&mut self, subject: Subject<'_>, kind: &Kind) -> BTreeSet<String> {
        let (scope, config, escape) = (self.scope.clone(), self.config.clone(), subject.file.directives.escape);
        let given = &subject.options.args;
        let mut unknown = missing(&|name| scope.value(&config, name), escape, |expander| match kind {
            Kind::Arg(args) => args.iter().filter(|arg| !given.contains_key(&arg.name)).for_each(|arg| {
                arg.default.iter().for_each(|text| drop(expander.word(text)));
            }),
            Kind::Run(run) => run.mounts.iter().for_each(|text| drop(Mount::parse(text, expander))),
            Kind::Copy(copy) => copied(copy, expander),
            kind => drop(apply(&mut self.config, kind, expander)),
        });
        if let Kind::Arg(args) = kind {
            drop(self.scope.declare(args, given, &subject.graph.global, &config, escape));
        }
        unknown.retain(|name| !self.scope.names().any(|declared| declared == name));
        unknown
    }
}

fn copied(copy: &Copy, expander: &Expander<'_>) {
    let words = copy.sources.iter().chain([&copy.destination]).chain(&copy.chown).chain(&copy.chmod);
    words.chain(&copy.exclude).for_each(|text| drop(expander.word(text)));
    copy.heredocs.iter().filter(|own| own.expand).for_each(|own| drop(expander.text(&own.content)));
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
    let has = |words: &[&str]| name.split('_').any(|word| words.contains(&word));
    has(&SECRET) && !has(&PLAIN)
}
