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
    let message = "A blank line interrupts this instruction";
    let gap = |line: &usize| Finding::new("NoEmptyContinuation", Span::line(*line), message.into());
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
        let message = "MAINTAINER is obsolete: use LABEL org.opencontainers.image.authors";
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
    let message = |word: &str| format!("Write '{word}' in {case}, like the other instructions");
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
        add("StageNameCasing", format!("Write the stage name '{name}' in lowercase"));
    }
    if (is_lower(from) && !is_lower(keyword)) || (is_upper(from) && !is_upper(keyword)) {
        add("FromAsCasing", format!("'{keyword}' and '{from}' differ in case"));
    }

    let name = name.to_ascii_lowercase();
    if matches!(name.as_str(), "context" | "scratch") {
        add("ReservedStageName", format!("{name:?} has a special meaning: choose another name for the stage"));
    }
    if file.stages[..at].iter().any(|other| other.name.as_ref() == Some(&name)) {
        add("DuplicateStageName", format!("An earlier stage is also named {name:?}"));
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
    let message = |name: &str| format!("No ARG before the first FROM declares '{name}'{}", hint(name, &known));
    unknown.iter().map(|name| Finding::new("UndefinedArgInFrom", stage.span, message(name))).collect()
}

fn check_platform(stage: &Stage) -> Option<Finding> {
    let text = stage.platform.as_deref()?;
    if matches!(text, "$TARGETPLATFORM" | "${TARGETPLATFORM}") {
        let message = format!("--platform={text} is the default: remove it");
        return Some(Finding::new("RedundantTargetPlatform", stage.span, message));
    }

    let platform: Platform = text.parse().ok().filter(|_| !text.contains('$'))?;
    let name = stage.name.as_deref().unwrap_or_default();
    // Assume that a constant platform is intentional if the stage name contains its OS or architecture.
    let is_intentional = name.contains(&platform.os) || name.contains(&platform.architecture);
    let message = format!("This stage is always built for {text:?}, whichever platform is requested");
    (!is_intentional).then(|| Finding::new("FromPlatformFlagConstDisallowed", stage.span, message))
}

/// Reports a base image name that is invalid unless the caller passes a build argument.
fn check_default_base(file: &Dockerfile, defaults: &Scope, stage: &Stage) -> Option<Finding> {
    let value = |name: &str| defaults.value(&RunConfig::default(), name);
    let expander = Expander::new(&value, file.directives.escape);
    let name = expander.expand_word(&stage.base).ok().filter(|_| stage.base.contains('$'))?;
    let message = format!("{} is not a valid image name without --build-arg: give its ARG a default", stage.base);
    name.parse::<Reference>().is_err().then(|| Finding::new("InvalidDefaultArgInFrom", stage.span, message))
}
