//! The settings of probes as text, for Compose files, flags, labels and `inspect`.

use std::fmt;
use std::str::FromStr;

use super::ProbeKind;

impl fmt::Display for ProbeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for ProbeKind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|kind| kind.name() == text).ok_or("expected startup, readiness or liveness")
    }
}
