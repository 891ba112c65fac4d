//! `orca compose events`.

use clap::Args;
use compose::containers;
use serde_json::json;

use super::project::ProjectArgs;
use crate::client::{Client, DaemonTarget};
use crate::commands::system::events;
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca compose events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Output events as a stream of JSON objects
    #[arg(long)]
    json: bool,
    /// Show all events created since this time
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stream events until this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Services to show events for (default: all)
    services: Vec<String>,
}

/// Prints the events of a project's containers.
pub async fn events(host: &DaemonTarget, project: &ProjectArgs, args: EventsArgs) -> Result<()> {
    let name = project.name()?;
    let filters = ["type=container".to_owned(), format!("label=com.docker.compose.project={name}")];
    let request = events::request(args.since.as_deref(), args.until.as_deref(), &filters)?;
    let mut client = Client::connect(host).await?;
    let mut stream = client.node.events(request).await?.into_inner();
    while let Some(mut event) = stream.message().await? {
        let service = event.attributes.get("com.docker.compose.service").cloned().unwrap_or_default();
        let is_one_off = event.attributes.get(containers::ONE_OFF_LABEL).is_some_and(|value| value == "True");
        if is_one_off || !args.services.is_empty() && !args.services.contains(&service) {
            continue;
        }
        // As in Compose, hide the internal Compose labels.
        event.attributes.retain(|key, _| !key.starts_with("com.docker.compose."));
        format::write(&if args.json { compose_json(&event, &service) } else { events::format_line(&event) })?;
    }
    Ok(())
}

fn compose_json(event: &api::node::Event, service: &str) -> String {
    let time = model::Timestamp(event.at).to_rfc3339();
    let value = json!({
        "action": event.action,
        "attributes": event.attributes,
        "id": event.id,
        "service": service,
        "time": time,
        "type": event.r#type,
    });
    format!("{value}\n")
}
