//! An action that has been resolved against the current objects.

use std::fmt::Debug;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use explain::changes::Forecast;
use model::ServiceSpec;

use super::operation::Operation;

/// An operation and its description.
pub struct Proposal {
    /// The kind and name of the object, such as `Service web`.
    pub subject: String,
    /// The result of [`revision`] for everything that the user's decision depends on.
    pub revision: String,
    pub operation: Operation,
    /// The arguments of the equivalent `orca` command.
    pub command: Vec<String>,
    /// Sentences that explain the effect. The first is the summary.
    pub notes: Vec<String>,
    /// A sentence that says which version will run.
    pub outcome: Option<String>,
    pub warnings: Vec<String>,
    /// The specs to compare. The plan of a stack rollback supplies `after`.
    pub before: Vec<ServiceSpec>,
    pub after: Vec<ServiceSpec>,
}

impl Proposal {
    pub fn new(subject: String, revision: String, operation: Operation, command: &[&str]) -> Self {
        let command = command.iter().map(|word| (*word).to_owned()).collect();
        Self {
            subject,
            revision,
            operation,
            command,
            notes: Vec::new(),
            outcome: None,
            warnings: Vec::new(),
            before: Vec::new(),
            after: Vec::new(),
        }
    }

    pub fn note(self, text: impl Into<String>) -> Self {
        self.note_if(true, text)
    }

    pub fn note_if(mut self, condition: bool, text: impl Into<String>) -> Self {
        self.notes.extend(condition.then(|| text.into()));
        self
    }

    pub fn with_forecast(self, Forecast { outcome, warnings }: Forecast) -> Self {
        Self { outcome: Some(outcome), warnings, ..self }
    }

    pub fn compare(self, before: &ServiceSpec, after: &ServiceSpec) -> Self {
        Self { before: vec![before.clone()], after: vec![after.clone()], ..self }
    }
}

/// Hashes `value` with a key of this process. Unlike an object's version, the hash ignores status changes.
pub fn revision(value: impl Debug) -> String {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    format!("{:016x}", KEY.hash_one(format!("{value:?}")))
}
