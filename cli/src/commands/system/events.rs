//! `orca events`.

use std::collections::HashMap;
use std::time::Duration;

use api::node::{Event, EventsRequest};
use api::types::StringList;
use clap::Args;
use docker_types::convert::event_message;
use model::Timestamp;
use serde_json::{Value, json};
use template::Value as Template;
use tokio::sync::mpsc;

use super::cluster_events::{self, StreamItem};
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};
use crate::output::safe::SafeText;
use crate::output::table::printable;

/// Arguments of `orca events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Start with the events from this time, such as 10m, 2026-01-02T15:04:05Z or Unix seconds
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stop at this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Filter events by container, event, image, label, network, node, type or volume, such as event=start
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Output format: json or a Go template
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
}

/// How long to collect past events from the nodes so that they can be printed in time order.
const BACKLOG_WINDOW: Duration = Duration::from_millis(500);

/// Prints events until the `--until` time, or indefinitely.
pub async fn events(host: &DaemonTarget, args: EventsArgs) -> Result<()> {
    let client = Client::connect(host).await?;
    let request = request(args.since.as_deref(), args.until.as_deref(), &args.filter)?;
    let format = args.format.unwrap_or_default();
    if let Format::Columns(_) = format {
        let reason = "events have no table format: use json or a template".into();
        return Err(Error::Flag { flag: "--format", value: "table".into(), reason });
    }

    // Report an invalid template now, not at the first event, which may never come.
    format_event(&Event::default(), &format).map_err(|error| error.with_exit_code(64))?;
    if let Some(items) = cluster_events::follow(&client, request.clone()).await? {
        let sort_window = match (request.since, request.until) {
            (_, Some(until)) if until <= clock::now().0 => Duration::MAX,
            (Some(_), _) => BACKLOG_WINDOW,
            (None, _) => Duration::ZERO,
        };
        return tokio::select! {
            printed = print_cluster_events(items, &format, sort_window) => printed,
            error = cluster_events::access_denied(client) => Err(error),
        };
    }

    let mut node = client.node.clone();
    let mut events = node.events(request).await?.into_inner();
    while let Some(event) = events.message().await? {
        format::write_safe(&format_event(&event, &format)?)?;
    }
    Ok(())
}

/// Prints the cluster's events. Events that arrive during the initial `sort_window` are sorted by time. Later events
/// are printed as they arrive.
async fn print_cluster_events(
    mut items: mpsc::Receiver<StreamItem>,
    format: &Format,
    sort_window: Duration,
) -> Result<()> {
    let past = collect_sorted(&mut items, sort_window).await;
    past.iter().try_for_each(|event| format::write_safe(&format_event(event, format)?))?;
    while let Some(event) = next_event(&mut items).await {
        format::write_safe(&format_event(&event, format)?)?;
    }
    Ok(())
}

/// Collects events until `sort_window` expires or the stream ends, and sorts them by time.
async fn collect_sorted(items: &mut mpsc::Receiver<StreamItem>, sort_window: Duration) -> Vec<Event> {
    let mut events = Vec::new();
    let gather = async {
        while let Some(event) = next_event(items).await {
            events.push(event);
        }
    };
    // Later events are printed as they arrive.
    let _ = tokio::time::timeout(sort_window, gather).await;
    events.sort_by_key(|event| event.at);
    events
}

async fn next_event(items: &mut mpsc::Receiver<StreamItem>) -> Option<Event> {
    loop {
        match items.recv().await? {
            StreamItem::Event(event) => return Some(event),
            StreamItem::Missing(source, status) => {
                eprintln!("orca: warning: events from {source} are missing: {}", Error::from(status))
            }
        }
    }
}

/// Builds an events request from the `--since`, `--until` and `--filter` values.
pub fn request(since: Option<&str>, until: Option<&str>, filters: &[String]) -> Result<EventsRequest> {
    let now = clock::now();
    let mut map: HashMap<String, StringList> = HashMap::new();
    for filter in filters {
        let (key, value) = model::filter::parse_pair(filter).map_err(|error| Error::Flag {
            flag: "--filter",
            value: filter.clone(),
            reason: error.to_string(),
        })?;
        map.entry(key).or_default().values.push(value.to_owned());
    }

    let filters = map.into_iter().collect();
    let since = clock::parse_flag("--since", since, now)?;
    let until = clock::parse_flag("--until", until, now)?;
    Ok(EventsRequest { since, until, filters })
}

fn format_event(event: &Event, format: &Format) -> Result<SafeText> {
    match format {
        Format::Json => Ok(SafeText::new(&format!("{}\n", docker_json(event)))),
        // Handle `{{json .}}` separately. It must print the API's JSON keys, which differ from the Go field names that
        // templates use.
        Format::Template(text) if text.split_whitespace().collect::<String>() == "{{json.}}" => {
            Ok(SafeText::new(&format!("{}\n", docker_json(event))))
        }
        Format::Template(_) => {
            let listing = Listing { kind: "*events.Message", ..Listing::default() };
            listing.render(format, &[Template::from(&docker_fields(event))])
        }
        _ => Ok(SafeText::new(&format_line(event))),
    }
}

/// Returns the event's fields under the names that Go templates use. Unlike in the JSON output, the legacy fields are
/// set for every type of event.
fn docker_fields(event: &Event) -> Value {
    let message = event_message(event);
    json!({
        "Status": message.action,
        "ID": message.actor.id,
        "From": message.actor.attributes.get("image").cloned().unwrap_or_default(),
        "Type": message.kind,
        "Action": message.action,
        "Actor": message.actor,
        "Scope": message.scope,
        "Time": message.time,
        "TimeNano": message.time_nano,
    })
}

/// Formats an event as a line, such as `2026-11-27T15:04:05.000000000Z container start ID (image=busybox, name=c)`.
pub fn format_line(event: &Event) -> String {
    let mut attributes: Vec<String> = event.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    attributes.sort_unstable();
    let about = if attributes.is_empty() { String::new() } else { format!(" ({})", attributes.join(", ")) };
    let at = Timestamp(event.at).to_rfc3339();
    printable(&format!("{at} {} {} {}{about}", event.r#type, event.action, event.id)) + "\n"
}

/// Returns the event as Docker's JSON, including the legacy keys that Docker keeps for old clients.
fn docker_json(event: &Event) -> Value {
    json!(event_message(event))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_line_and_json_match_docker() {
        let attributes = [("name", "c"), ("image", "busybox")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let event = Event {
            at: 1_795_788_245_000_000_001,
            r#type: "container".into(),
            action: "start".into(),
            id: "abc".into(),
            attributes: attributes.into_iter().collect(),
        };
        assert_eq!(format_line(&event), "2026-11-27T14:04:05.000000001Z container start abc (image=busybox, name=c)\n");

        let json = docker_json(&event);
        assert_eq!((json["status"].as_str(), json["from"].as_str()), (Some("start"), Some("busybox")));
        assert_eq!(
            (json["time"].as_i64(), json["Actor"]["Attributes"]["name"].as_str()),
            (Some(1_795_788_245), Some("c"))
        );
    }

    #[test]
    fn events_render_in_go_templates() {
        let event = Event { r#type: "container".into(), action: "die".into(), id: "abc".into(), ..Default::default() };
        let shown = |text: &str| format_event(&event, &format::parse(text).unwrap()).unwrap().to_string();
        assert_eq!(
            shown("{{.Type}} {{.Status}} {{.Actor.ID}} {{index .Actor.Attributes \"x\"}}"),
            "container die abc \n"
        );
        assert!(shown("{{ json . }}").starts_with("{\"Type\":\"container\""));
    }

    #[tokio::test]
    async fn past_events_from_all_nodes_are_sorted_by_time() {
        let (sender, mut items) = mpsc::channel(9);
        for at in [3, 1, 2] {
            sender.send(StreamItem::Event(Event { at, ..Event::default() })).await.unwrap();
        }
        let past = collect_sorted(&mut items, Duration::ZERO).await;
        assert_eq!(past.iter().map(|event| event.at).collect::<Vec<_>>(), [1, 2, 3]);
        drop(sender);
        assert!(next_event(&mut items).await.is_none());
    }

    #[test]
    fn filters_require_key_and_value() {
        assert!(request(None, None, &["event".into()]).is_err());
        let both = request(Some("10"), None, &["event=start".into(), "event=die".into()]).unwrap();
        assert_eq!(both.filters["event"].values, ["start", "die"]);
        assert_eq!(both.since, Some(10_000_000_000));
    }
}
