//! Errors and warnings about manifests.

use std::fmt;

/// An error or a warning. It never contains the value of a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// The name of the input. It is empty if the diagnostic is about all inputs.
    pub file: String,
    pub line: u32,
    /// The object, such as `Deployment/web`, or an empty string.
    pub object: String,
    /// The field, such as `spec.ports[0].name`, or an empty string.
    pub path: String,
    pub message: String,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.file.is_empty() {
            write!(f, "{}:{}: ", self.file, self.line)?;
        }
        for part in [&self.object, &self.path].into_iter().filter(|part| !part.is_empty()) {
            write!(f, "{}: ", part.escape_debug())?;
        }
        f.write_str(&self.message)
    }
}

/// The reasons why manifests cannot be converted. Each is displayed on its own line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Errors(pub Vec<Diagnostic>);

impl fmt::Display for Errors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(Diagnostic::to_string)).join("\n"))
    }
}

impl std::error::Error for Errors {}
