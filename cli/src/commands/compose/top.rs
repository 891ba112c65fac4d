//! `orca compose top`.

use client::projects::containers;
use model::compose_label::CONTAINER_NUMBER;

use super::project::ProjectArgs;
use super::select::ServiceNames;
use crate::client::{Client, DaemonTarget};
use crate::commands::container::top;
use crate::error::Result;
use crate::output::{format, table};

/// Prints the processes running in the containers of services.
pub async fn top(host: &DaemonTarget, project: &ProjectArgs, args: ServiceNames) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let containers = containers::list(&client, &project.name()?, &args.services, false).await?;
    let mut all: Vec<Vec<String>> = Vec::new();
    for container in containers {
        let prefix = vec![
            containers::service(&container).to_owned(),
            container.labels.get(CONTAINER_NUMBER).cloned().unwrap_or_default(),
        ];
        let mut rows = top::processes(&mut client, container.id, Vec::new()).await?.into_iter();
        let titles = rows.next().unwrap_or_default();
        if all.is_empty() {
            all.push([vec!["SERVICE".into(), "#".into()], titles].concat());
        }
        all.extend(rows.map(|row| [prefix.clone(), row].concat()));
    }
    format::write(&render(&all))
}

/// Aligns the rows as Compose does here: columns are two spaces apart and at least four characters wide.
fn render(rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count() + 2).fold(4, usize::max)
    };
    let widths: Vec<usize> = (0..rows.first().map_or(0, Vec::len)).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells: String =
            row.iter().zip(&widths).map(|(cell, width)| table::pad(&table::printable(cell), *width)).collect();
        format!("{}\n", cells.trim_end())
    };
    rows.iter().map(line).collect()
}
