//! The quotas and grants of a stack.

use serde::Serialize;

use crate::app::App;
use crate::error::Result;

/// A line of `orca stack grant`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct GrantRow {
    kind: String,
    allowed: String,
    used: String,
}

/// Lists the quotas of a stack with their usage, and then its grants.
pub async fn list(app: App, stack: String) -> Result<Vec<GrantRow>> {
    let rows = client::grants::list(&mut app.client(), Some(stack)).await?;
    Ok(rows.into_iter().map(|row| GrantRow { kind: row.kind.into(), allowed: row.allowed, used: row.used }).collect())
}
