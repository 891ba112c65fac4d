//! Build checks: lint rules for valid but questionable Dockerfiles, under Docker's rule names
//! (<https://docs.docker.com/reference/build-checks/>).
//!
//! `CopyIgnoredFile` is not implemented. Only the client knows which files are ignored, and a build that copies such a
//! file fails with an error anyway.
//!
//! - [`syntax`]: rules that need only the text
//! - [`stages`]: rules that evaluate the instructions of a stage

mod stages;
mod syntax;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use oci::manifest::RunConfig;

use super::lint_config::LintConfig;
use super::{Dockerfile, Expander, Graph, Options, Span};

/// A rule violation in a Dockerfile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The rule's name.
    pub rule: &'static str,
    pub message: String,
    pub span: Span,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} (line {})", self.rule, self.message, self.span.first)
    }
}

impl Finding {
    fn new(rule: &'static str, span: Span, message: String) -> Finding {
        Finding { rule, message, span }
    }

    /// Returns the URL of Docker's documentation for the rule.
    pub fn url(&self) -> String {
        let letters: Vec<char> = self.rule.chars().collect();
        let mut name = String::new();
        for (at, letter) in letters.iter().enumerate() {
            let is_lower = |at: usize| letters.get(at).is_some_and(char::is_ascii_lowercase);
            if at > 0 && letter.is_ascii_uppercase() && (is_lower(at - 1) || is_lower(at + 1)) {
                name.push('-');
            }
            name.push(letter.to_ascii_lowercase());
        }
        format!("https://docs.docker.com/go/dockerfile/rule/{name}/")
    }
}

/// The input of the build checks.
#[derive(Clone, Copy)]
pub struct LintInput<'a> {
    pub file: &'a Dockerfile,
    /// The caller's build options.
    pub options: &'a Options,
    /// The stages whose instructions are evaluated.
    pub graph: &'a Graph,
    /// The rules to skip.
    pub checks: &'a LintConfig,
    /// The base image configs that are known so far, by stage index.
    pub bases: &'a BTreeMap<usize, RunConfig>,
}

/// Runs the build checks and returns the findings, sorted by line.
///
/// # Errors
/// If a rule depends on a base image config that is not in `bases`, returns the indexes of the stages concerned. Add
/// their base image configs to `bases` and retry.
pub fn lint(input: LintInput<'_>) -> Result<Vec<Finding>, BTreeSet<usize>> {
    let mut found = syntax::check(input);
    found.extend(stages::check(input)?);
    found.retain(|finding| !input.checks.skips(finding.rule));
    found.sort_by_key(|finding| finding.span.first);
    Ok(found)
}

/// Returns the variables that `expand` references but that have no value.
fn undefined_variables(
    value: &dyn Fn(&str) -> Option<String>,
    escape: char,
    expand: impl FnOnce(&Expander<'_>),
) -> BTreeSet<String> {
    let names = RefCell::new(BTreeSet::new());
    let lookup = |name: &str| {
        let found = value(name);
        if found.is_none() {
            names.borrow_mut().insert(name.to_owned());
        }
        found
    };
    expand(&Expander::new(&lookup, escape));
    names.into_inner()
}
