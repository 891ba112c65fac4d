//! Changes and describes the grants and quotas of stacks.

use api::client::Connection;
use api::control::{ListGrantsRequest, StackGrants};
use model::grants::{Grant, GrantChange, Grants, Resource};

use crate::error::Result;

/// One quota or grant of a stack.
#[derive(Debug)]
pub struct Row {
    pub stack: String,
    /// The name of the flag of `orca stack grant`.
    pub kind: &'static str,
    pub allowed: String,
    /// What counts against a quota. Empty for a grant.
    pub used: String,
}

/// Applies `change`, and returns the stack's quotas and grants.
pub async fn change(client: &mut Connection, change: GrantChange) -> Result<Vec<Row>> {
    rows(client.control.change_grants(api::types::GrantChange::from(change)).await?.into_inner())
}

/// Lists the quotas and grants of `stack`, or of all stacks that have grants or a deployer. A user that is limited to
/// stacks gets no rows for the others.
pub async fn list(client: &mut Connection, stack: Option<String>) -> Result<Vec<Row>> {
    let mut all = Vec::new();
    for stack in client.control.list_grants(ListGrantsRequest { stack }).await?.into_inner().stacks {
        all.extend(rows(stack)?);
    }
    Ok(all)
}

fn rows(StackGrants { stack, grants, networks, usage }: StackGrants) -> Result<Vec<Row>> {
    let grants = Grants::try_from(grants.unwrap_or_default())?;
    let mut rows = Vec::from(Resource::ALL.map(|resource| Row {
        stack: stack.clone(),
        kind: resource.as_str(),
        allowed: grants.quota.limit(resource).map_or_else(|| "unlimited".into(), |limit| resource.format(limit)),
        used: resource.format(usage.get(resource.as_str()).copied().unwrap_or(0)),
    }));

    for grant in grants.items().chain(networks.into_iter().map(Grant::Network)) {
        let (kind, allowed) = grant.parts();
        rows.push(Row { stack: stack.clone(), kind, allowed, used: String::new() });
    }
    Ok(rows)
}
