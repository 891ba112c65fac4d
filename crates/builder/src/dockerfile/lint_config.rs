//! The `# check=` directive, which configures the build checks.

use std::collections::BTreeSet;

use super::Reason;

/// The build check configuration: which rules are skipped, and whether findings are errors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LintConfig {
    /// Whether findings fail the build.
    pub is_error: bool,
    skips_all: bool,
    skipped: BTreeSet<String>,
}

impl LintConfig {
    /// Parses a `# check=` directive, such as `skip=RULE,RULE;error=true`. As in Docker, text after a space is a
    /// comment.
    ///
    /// # Errors
    /// Fails on an unknown option.
    pub fn parse(text: &str) -> Result<LintConfig, Reason> {
        let mut checks = LintConfig::default();
        for option in text.split(' ').next().unwrap_or_default().split_terminator(';') {
            let (key, value) = option.split_once('=').unwrap_or((option, ""));
            let flag = model::parse_go_bool(value);
            match (key, value) {
                ("skip", "all") => checks.skips_all = true,
                ("skip", rules) if !rules.is_empty() => checks.skipped.extend(rules.split(',').map(str::to_owned)),
                ("error", _) if flag.is_some() => checks.is_error = flag == Some(true),
                // The `experimental` option is accepted and ignored, because there are no experimental rules.
                ("experimental", _) => {}
                _ => {
                    return Err(format!(
                        "invalid check option {option:?}: expected skip=RULE,RULE, skip=all or error=true"
                    ));
                }
            }
        }
        Ok(checks)
    }

    pub(super) fn skips(&self, rule: &str) -> bool {
        self.skips_all || self.skipped.contains(rule)
    }
}
