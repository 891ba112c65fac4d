//! The routes that the connected node serves.

use client::routes::RouteTable;

use crate::client::Client;
use crate::error::Result;
use crate::output::options;

/// Returns the routes of the swarm and of the node's projects. Without the swarm's managers, returns only the latter.
pub async fn fetch(client: &Client) -> Result<RouteTable> {
    let swarm = RouteTable::fetch(client, Vec::new()).await;
    let Some(projects) = client.project_manager().await? else { return Ok(swarm?) };
    let mut own = RouteTable::fetch(&projects, Vec::new()).await?;

    let mut table = match swarm {
        Err(error) if !own.routes.is_empty() => {
            options::warn(&format!("showing only the routes of this node's projects: {error}"));
            return Ok(own);
        }
        swarm => swarm?,
    };

    // If both have a host, the node's warning says which of them serves it.
    table.routes.extend(own.routes);
    table.routes.sort_by(|a, b| (&a.spec.host, &a.spec.path).cmp(&(&b.spec.host, &b.spec.path)));

    own.failures.retain(|failure| !table.failures.contains(failure));
    table.failures.extend(own.failures);
    table.warnings.extend(own.warnings);
    Ok(table)
}
