//! `orca compose events`.

use clap::Args;
use model::compose_label;
use serde_json::json;

use super::project::ProjectArgs;
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::commands::system::events;
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca compose events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Print each event as a JSON object
    #[arg(long)]
    json: bool,
    /// Start with the events from this time
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stop at this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Services to show events for (default: all)
    services: Vec<String>,
}

/// Prints the events of a project's containers.
pub async fn events(host: &DaemonTarget, project: &ProjectArgs, args: EventsArgs) -> Result<()> {
    let Target { name, named, .. } = Target::new(project, &args.services)?;
    let filters = ["type=container".to_owned(), format!("label=com.docker.compose.project={name}")];
    let request = events::request(args.since.as_deref(), args.until.as_deref(), &filters)?;
    let mut client = Client::connect(host).await?;
    let mut stream = client.node.events(request).await?.into_inner();
    while let Some(mut event) = stream.message().await? {
        let service = event.attributes.get(compose_label::SERVICE).cloned().unwrap_or_default();
        let is_one_off = event.attributes.get(compose_label::ONE_OFF).is_some_and(|value| value == "True");
        if is_one_off || !named.is_empty() && !named.contains(&service) {
            continue;
        }
        // As in Compose, hide the internal Compose labels.
        event.attributes.retain(|key, _| !key.starts_with(compose_label::PREFIX));
        format::write(&if args.json { compose_json(&event, &service) } else { compose_line(&event) })?;
    }
    Ok(())
}

/// Formats an event as Compose does: with microseconds, no time zone, and an empty line after it.
fn compose_line(event: &api::node::Event) -> String {
    let line = events::format_line(event);
    let (time, rest) = line.split_once(' ').unwrap_or_default();
    let microseconds = event.at.rem_euclid(1_000_000_000) / 1_000;
    format!("{}.{microseconds:06} {rest}\n", time.get(..19).unwrap_or(time).replace('T', " "))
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
