//! Prints the findings of `orca network doctor` and `orca system check`.

use std::collections::BTreeMap;

use api::network::Finding;
use serde_json::json;
use template::Value;

use super::format::{self, Format, Listing};
use crate::error::{Error, Result};

/// The result of one check.
pub struct Row {
    /// The text of the STATE column.
    pub state: &'static str,
    /// Whether the finding makes the command fail.
    pub has_failed: bool,
    /// The node that was checked, if the command can check several.
    pub node: Option<String>,
    pub finding: Finding,
}

impl Row {
    fn has_advice(&self) -> bool {
        !self.finding.advice.is_empty()
    }

    fn value(&self) -> Value {
        let mut fields = BTreeMap::from([
            ("Advice", self.finding.advice.as_str()),
            ("Finding", self.finding.message.as_str()),
            ("Hop", self.finding.hop.as_str()),
            ("Of", self.finding.subject.as_str()),
            ("State", self.state),
        ]);
        fields.extend(self.node.as_deref().map(|node| ("Node", node)));
        Value::row(&json!(fields), BTreeMap::new())
    }

    fn advice(&self) -> String {
        let Finding { hop, subject, message, advice } = &self.finding;
        let node = self.node.as_ref().map(|node| format!("{node}, ")).unwrap_or_default();
        let of = if subject.is_empty() { String::new() } else { format!(" {subject}") };
        format!("\n{node}{hop}{of}: {message}\n  {advice}\n")
    }
}

/// Prints the rows, and below the default table their advice. `quiet` hides the rows that have no advice.
///
/// # Errors
/// Returns [`Error::CheckFailed`] if a check has failed.
pub fn report(listing: &Listing<'_>, format: &Format, quiet: bool, rows: &[Row]) -> Result<()> {
    let shown: Vec<Value> = rows.iter().filter(|row| !quiet || row.has_advice()).map(Row::value).collect();
    if !shown.is_empty() || !quiet {
        listing.print(format, &shown)?;
    }
    if *format == Format::Table {
        format::write(&rows.iter().filter(|row| row.has_advice()).map(Row::advice).collect::<String>())?;
    }

    match rows.iter().filter(|row| row.has_failed).count() {
        0 => Ok(()),
        failed => Err(Error::CheckFailed(format!("{failed} of {} checks failed", rows.len()))),
    }
}
