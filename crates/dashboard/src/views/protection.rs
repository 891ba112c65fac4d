//! What would survive of the data of a stack or of the cluster. Pure.

use explain::protection::{Report, Row, Selection, Survivor};
use serde::Serialize;

use super::overview::Problem;
use super::rows::millis;
use crate::cluster::Snapshot;
use crate::error::Result;

/// The maximum number of gaps, and of notes.
const ITEMS_MAX: usize = 10;

/// The table of `orca why STACK`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Protection {
    rows: Vec<DataRow>,
    gaps: Vec<Problem>,
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct DataRow {
    name: String,
    node: String,
    stack: Option<String>,
    without_disk: Option<Remnant>,
    without_node: Option<Remnant>,
    without_nodes: Option<Remnant>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Remnant {
    name: String,
    at: Option<i64>,
}

/// Describes the data of one stack or project, or all data.
pub fn report(snapshot: &Snapshot, stack: Option<&str>) -> Result<Protection> {
    let Report { rows, gaps, mut notes } =
        Report::new(snapshot.require()?, stack.map_or(Selection::All, Selection::Stack));
    notes.truncate(ITEMS_MAX);

    Ok(Protection {
        rows: rows.into_iter().map(row).collect(),
        gaps: gaps.into_iter().take(ITEMS_MAX).map(|gap| Problem::new(snapshot, gap)).collect(),
        notes,
    })
}

fn row(Row { name, node, stack, survivors }: Row) -> DataRow {
    let remnant =
        |it: Survivor| (it != Survivor::Nothing).then(|| Remnant { name: it.name(), at: it.time().and_then(millis) });
    let [without_disk, without_node, without_nodes] = survivors.map(remnant);
    DataRow { name, node, stack, without_disk, without_node, without_nodes }
}
