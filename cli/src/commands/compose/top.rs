//! `orca compose top`.

use compose::containers;

use super::project::ProjectArgs;
use super::select::{self, ServiceNames};
use crate::client::DaemonTarget;
use crate::commands::container::top;
use crate::error::Result;
use crate::output::{format, table};

/// Prints the processes running in the containers of services.
pub async fn top(host: &DaemonTarget, project: &ProjectArgs, args: ServiceNames) -> Result<()> {
    let (mut client, containers) = select::running_containers(host, project, &args.services).await?;
    let mut all: Vec<Vec<String>> = Vec::new();
    for container in containers {
        let prefix =
            vec![containers::service(&container).to_owned(), containers::replica_index(&container).to_string()];
        let mut rows = top::processes(&mut client, container.id, Vec::new()).await?.into_iter();
        let titles = rows.next().unwrap_or_default();
        if all.is_empty() {
            all.push([vec!["SERVICE".into(), "#".into()], titles].concat());
        }
        all.extend(rows.map(|row| [prefix.clone(), row].concat()));
    }
    format::write(&table::render_rows(&all))
}
