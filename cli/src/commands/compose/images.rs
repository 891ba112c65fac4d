//! `orca compose images`.

use std::collections::BTreeMap;

use api::node::{Container, Image};
use clap::Args;
use model::Timestamp;
use serde_json::{Value, json};

use super::project::ProjectArgs;
use super::select;
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::Result;
use crate::output::format::{self, Format};
use crate::output::human;
use crate::output::table::Table;

/// Arguments of `orca compose images`.
#[derive(Debug, Args)]
pub struct ImagesArgs {
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
    /// Output format: table or json
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Services to list (default: all)
    services: Vec<String>,
}

/// One container and its image.
struct Row {
    container: String,
    repository: String,
    tag: String,
    image: Image,
}

/// Lists the images used by the project's containers.
pub async fn images(host: &DaemonTarget, project: &ProjectArgs, args: ImagesArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let containers = select::containers_of_services(&mut client, project, &args.services, true).await?;
    let mut known: BTreeMap<String, Image> = BTreeMap::new();
    let mut rows = Vec::new();
    for container in containers {
        if container.image_id.is_empty() {
            continue;
        }

        if !known.contains_key(&container.image_id)
            && let Some(image) = client::images::find_image(&client, &container.image_id).await?
        {
            known.insert(container.image_id.clone(), image);
        }

        // `rmi --force` can remove the image of an existing container.
        let removed = || Image { id: container.image_id.clone(), ..Image::default() };
        let image = known.get(&container.image_id).cloned().unwrap_or_else(removed);
        rows.push(row(container, image));
    }

    let now = clock::now();
    let ids = args.quiet.then(|| {
        let ids: std::collections::BTreeSet<&str> = rows.iter().map(|row| row.image.id.as_str()).collect();
        ids.into_iter().map(|id| id.trim_start_matches("sha256:").to_owned()).collect()
    });
    let table = || {
        let mut table = Table::new(&["CONTAINER", "REPOSITORY", "TAG", "PLATFORM", "IMAGE ID", "SIZE", "CREATED"]);
        for row in &rows {
            table.row([
                row.container.clone(),
                row.repository.clone(),
                row.tag.clone(),
                format!("{}/{}", row.image.os, row.image.architecture),
                human::short_id(&row.image.id),
                human::size(row.image.size),
                if row.image.created_at == 0 { "N/A".into() } else { human::ago(Timestamp(row.image.created_at), now) },
            ]);
        }
        table
    };
    format::print(&args.format, ids, rows.iter().map(to_json).collect(), table)
}

/// Builds the table row for a container. The row shows the image name that the container was created with, or `<none>`
/// if the image no longer has that name.
fn row(container: Container, image: Image) -> Row {
    let requested = container.spec.as_ref().map(|spec| spec.image.clone()).unwrap_or_default();
    let requested = requested.parse::<oci::Reference>().map(|name| name.with_default_tag().familiar());
    let name = requested.ok().filter(|name| image.references.contains(name));
    let none = || "<none>".to_owned();
    let (repository, tag) = match name.as_deref().and_then(|name| name.rsplit_once(':')) {
        Some((repository, tag)) => (repository.to_owned(), tag.to_owned()),
        None => (none(), none()),
    };
    Row { container: container.name, repository, tag, image }
}

fn to_json(row: &Row) -> Value {
    json!({
        "ID": row.image.id,
        "ContainerName": row.container,
        "Repository": row.repository,
        "Tag": row.tag,
        "Platform": format!("{}/{}", row.image.os, row.image.architecture),
        "Size": row.image.size,
        "Created": Timestamp(row.image.created_at).to_rfc3339(),
        "LastTagTime": Timestamp(row.image.tagged_at).to_rfc3339(),
    })
}
