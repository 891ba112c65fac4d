//! Collects the problems that translation finds, so that all of them are reported together.

use std::collections::HashSet;

use crate::error::{Error, Errors, Warning};
use crate::node::{SourceFiles, Span};

/// A setting that has no effect.
#[derive(Debug)]
pub struct IgnoredSetting {
    pub at: Span,
    /// The key path, such as `services.web.deploy.placement`.
    pub path: String,
    pub reason: String,
}

/// The errors and the settings without effect, in the order they were found.
#[derive(Debug, Default)]
pub struct Diagnostics {
    pub rejected: Vec<Error>,
    pub ignored: Vec<IgnoredSetting>,
}

impl Diagnostics {
    pub fn push(&mut self, error: Error) {
        self.rejected.push(error);
    }

    pub fn no_effect(&mut self, at: Span, path: String, reason: impl Into<String>) {
        self.ignored.push(IgnoredSetting { at, path, reason: reason.into() });
    }

    /// Returns the warnings. Text that several services share through an anchor or `extends` gets one warning.
    ///
    /// # Errors
    /// Returns the distinct errors, if there are any.
    pub fn finish(self, sources: &SourceFiles) -> Result<Vec<Warning>, Errors> {
        let mut errors = Errors(self.rejected).with_file_names(sources);
        let mut messages = HashSet::new();
        errors.0.retain(|error| messages.insert(error.to_string()));
        errors.into_result()?;
        let mut seen = HashSet::new();
        let distinct = self.ignored.iter().filter(|setting| seen.insert((setting.at, setting.reason.as_str())));
        let warning = |IgnoredSetting { at, path, reason }: &IgnoredSetting| {
            Warning::new(*at, format!("{path} has no effect: {reason}")).with_file_name(sources)
        };
        Ok(distinct.map(warning).collect())
    }
}
