//! `orca container top`.

use api::node::TopContainerRequest;
use clap::Args;

use crate::client::{Client, DaemonTarget, locate};
use crate::error::Result;
use crate::output::{format, table};

/// Arguments of `orca top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Container name or ID
    container: String,
    /// Options for ps: -ef, aux, or -o with a list of columns
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "PS OPTION")]
    ps: Vec<String>,
}

/// Prints the running processes of a container.
pub async fn top(host: &DaemonTarget, args: TopArgs) -> Result<()> {
    let (mut client, container) = locate::find(&Client::connect(host).await?, &args.container).await?;
    format::write(&table::render_rows(&processes(&mut client, container, args.ps).await?))
}

/// Returns a container's processes as table rows, starting with the header row.
pub async fn processes(client: &mut Client, container: String, ps_args: Vec<String>) -> Result<Vec<Vec<String>>> {
    let reply = client.node.top_container(TopContainerRequest { container, ps_args }).await?.into_inner();
    let mut rows = vec![reply.titles];
    rows.extend(reply.processes.into_iter().map(|process| process.cells));
    Ok(rows)
}
