//! Lint rules that need only the text of the Dockerfile.

use std::collections::BTreeMap;

use oci::Reference;
use oci::manifest::{Platform, RunConfig};

use super::super::graph::global_scope;
use super::super::suggest::hint;
use super::super::{Dockerfile, Expander, Kind, Options, Scope, Span, Stage, lexer};
use super::{Finding, LintInput, undefined_variables};

pub(super) fn check(input: LintInput<'_>) -> Vec<Finding> {
    let LintInput { file, options, graph, .. } = input;
    let gap = |line: &usize| Finding::new("NoEmptyContinuation", Span::line(*line), "Empty continuation line".into());
    let mut found: Vec<Finding> = file.empty_continuations.iter().map(gap).collect();
    found.extend(check_casing(file));
    let defaults = global_scope(file, &Options { args: BTreeMap::new(), ..options.clone() }).ok();

    for (at, stage) in file.stages.iter().enumerate() {
        found.extend(check_stage_name(file, at));
        found.extend(check_undeclared_args(file, &graph.global, stage));
        found.extend(check_platform(stage));
        found.extend(defaults.as_ref().and_then(|defaults| check_default_base(file, defaults, stage)));
        let maintainers =
            stage.instructions.iter().filter(|instruction| matches!(instruction.kind, Kind::Maintainer(_)));
        let message = "Maintainer instruction is deprecated in favor of using label";
        found.extend(
            maintainers.map(|instruction| Finding::new("MaintainerDeprecated", instruction.span, message.into())),
        );
    }
    found
}

fn is_lower(word: &str) -> bool {
    !word.contains(|c: char| c.is_ascii_uppercase())
}

fn is_upper(word: &str) -> bool {
    !word.contains(|c: char| c.is_ascii_lowercase())
}

/// Reports instructions whose case differs from that of the majority.
fn check_casing(file: &Dockerfile) -> Vec<Finding> {
    let stages = file.stages.iter().map(|stage| (stage.span, stage.text.as_str()));
    let others = file
        .stages
        .iter()
        .flat_map(|stage| &stage.instructions)
        .map(|instruction| (instruction.span, instruction.text.as_str()));

    let words: Vec<(Span, &str)> =
        stages.chain(others).map(|(span, text)| (span, lexer::split_keyword(text).0)).collect();
    let count = |has_case: fn(&str) -> bool| words.iter().filter(|(_, word)| has_case(word)).count();
    let is_mostly_lower = count(is_lower) > count(is_upper);
    let has_case = if is_mostly_lower { is_lower } else { is_upper };
    let case = if is_mostly_lower { "lowercase" } else { "uppercase" };
    let others = words.iter().filter(|(_, word)| !has_case(word));
    let message = |word: &str| format!("Command '{word}' should match the case of the command majority ({case})");
    others.map(|(span, word)| Finding::new("ConsistentInstructionCasing", *span, message(word))).collect()
}

/// Checks the stage name and the AS keyword of a FROM instruction.
fn check_stage_name(file: &Dockerfile, at: usize) -> Vec<Finding> {
    let stage = &file.stages[at];
    let (from, rest) = lexer::split_keyword(&stage.text);
    let rest = lexer::flags(rest, file.directives.escape).1;
    let words: Vec<&str> = rest.split_whitespace().collect();
    let [_, keyword, name] = words.as_slice() else { return Vec::new() };
    let mut found = Vec::new();
    let mut add = |rule, message| found.push(Finding::new(rule, stage.span, message));
    if !is_lower(name) {
        add("StageNameCasing", format!("Stage name '{name}' should be lowercase"));
    }
    if (is_lower(from) && !is_lower(keyword)) || (is_upper(from) && !is_upper(keyword)) {
        add("FromAsCasing", format!("'{keyword}' and '{from}' keywords' casing do not match"));
    }

    let name = name.to_ascii_lowercase();
    if matches!(name.as_str(), "context" | "scratch") {
        add("ReservedStageName", format!("Stage name should not use the same name as reserved stage {name:?}"));
    }
    if file.stages[..at].iter().any(|other| other.name.as_ref() == Some(&name)) {
        add("DuplicateStageName", format!("Duplicate stage name {name:?}, stage names should be unique"));
    }
    found
}

/// Reports variables in FROM that no ARG before the first FROM declares.
fn check_undeclared_args(file: &Dockerfile, global: &Scope, stage: &Stage) -> Vec<Finding> {
    let value = |name: &str| global.value(&RunConfig::default(), name);
    let mut unknown = undefined_variables(&value, file.directives.escape, |expander| {
        [Some(&stage.base), stage.platform.as_ref()]
            .into_iter()
            .flatten()
            .for_each(|text| drop(expander.expand_word(text)));
    });
    let known: Vec<&str> = global.names().collect();
    unknown.retain(|name| !known.contains(&name.as_str()));
    let message = |name: &str| format!("FROM argument '{name}' is not declared{}", hint(name, &known));
    unknown.iter().map(|name| Finding::new("UndefinedArgInFrom", stage.span, message(name))).collect()
}

fn check_platform(stage: &Stage) -> Option<Finding> {
    let text = stage.platform.as_deref()?;
    if matches!(text, "$TARGETPLATFORM" | "${TARGETPLATFORM}") {
        let reason = "in FROM is redundant as this is the default behavior";
        let message = format!("Setting platform to predefined {text} {reason}");
        return Some(Finding::new("RedundantTargetPlatform", stage.span, message));
    }

    let platform: Platform = text.parse().ok().filter(|_| !text.contains('$'))?;
    let name = stage.name.as_deref().unwrap_or_default();
    // Assume that a constant platform is intentional if the stage name contains its OS or architecture.
    let is_intentional = name.contains(&platform.os) || name.contains(&platform.architecture);
    let message = format!("FROM --platform flag should not use constant value {text:?}");
    (!is_intentional).then(|| Finding::new("FromPlatformFlagConstDisallowed", stage.span, message))
}

/// Reports a base image name that is invalid unless the caller passes a build argument.
fn check_default_base(file: &Dockerfile, defaults: &Scope, stage: &Stage) -> Option<Finding> {
    let value = |name: &str| defaults.value(&RunConfig::default(), name);
    let expander = Expander::new(&value, file.directives.escape);
    let name = expander.expand_word(&stage.base).ok().filter(|_| stage.base.contains('$'))?;
    let message = format!("Default value for ARG {} results in empty or invalid base image name", stage.base);
    name.parse::<Reference>().is_err().then(|| Finding::new("InvalidDefaultArgInFrom", stage.span, message))
}
