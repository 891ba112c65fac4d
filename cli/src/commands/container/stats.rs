//! The `orca stats` command.

use api::node::{ContainerUsage, StatsRequest, StatsResponse};
use clap::Args;
use docker_types::types::StatsEntry;
use serde_json::{Value as Json, json};
use template::Value;

use crate::client::{Client, DaemonTarget, locate};
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::human;
use crate::output::safe::SafeText;
use crate::output::screen::{self, Stream};

/// Arguments of `orca stats`.
#[derive(Debug, Args)]
pub struct StatsArgs {
    #[command(flatten)]
    pub show: DisplayArgs,
    /// Container names or IDs (default: all running containers)
    containers: Vec<String>,
}

/// Display options for resource usage statistics
#[derive(Debug, Args)]
pub struct DisplayArgs {
    /// Include containers that are not running
    #[arg(short, long)]
    pub all: bool,
    /// Print one sample and exit
    #[arg(long)]
    pub no_stream: bool,
    /// Show values in full
    #[arg(long)]
    pub no_trunc: bool,
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, value_parser = format::parse)]
    pub format: Option<Format>,
}

/// Displays the resource usage of containers.
pub async fn stats(host: &DaemonTarget, args: StatsArgs) -> Result<()> {
    let client = Client::connect(host).await?;
    let mut nodes: Vec<NodeQuery> = Vec::new();
    for name in &args.containers {
        let (client, container) = locate::find(&client, name).await?;
        match nodes.iter_mut().find(|query| query.client.target_node() == client.target_node()) {
            Some(query) => query.containers.push(container),
            None => nodes.push(NodeQuery { client, containers: vec![container] }),
        }
    }

    if nodes.is_empty() {
        nodes.push(NodeQuery { client, containers: Vec::new() });
    }
    show_all(nodes, &args.show).await
}

/// The containers to query on one node.
struct NodeQuery {
    client: Client,
    containers: Vec<String>,
}

/// Displays the resource usage of `containers`, or of all containers if the list is empty.
pub async fn follow(client: &mut Client, containers: Vec<String>, show: &DisplayArgs) -> Result<()> {
    show_all(vec![NodeQuery { client: client.clone(), containers }], show).await
}

/// Displays the combined statistics of several nodes. Refreshes once every node has sent a new sample.
async fn show_all(nodes: Vec<NodeQuery>, show: &DisplayArgs) -> Result<()> {
    let format = listing_format(show.format.clone(), false, |config| &config.stats_format)?;
    let mut streams = Vec::new();
    for NodeQuery { mut client, containers } in nodes {
        let request = StatsRequest { containers, all: show.all, once: show.no_stream, details: false };
        streams.push(client.node.stats(request).await?.into_inner());
    }

    let redraw = !show.no_stream && matches!(format, Format::Table | Format::Columns(_)) && Stream::Stdout.can_redraw();
    loop {
        let mut replies = Vec::new();
        for stream in &mut streams {
            match stream.message().await? {
                Some(reply) => replies.push(reply),
                None => return Ok(()),
            }
        }
        let text = render(&replies, &format, show.no_trunc)?;
        format::write_safe(&if redraw { screen::full_screen(&text) } else { text })?;
    }
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.statsContext",
    columns: "{{.ID}}\t{{.Name}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t{{.BlockIO}}\t{{.PIDs}}",
    headers: &[
        ("ID", "CONTAINER ID"),
        ("CPUPerc", "CPU %"),
        ("MemUsage", "MEM USAGE / LIMIT"),
        ("MemPerc", "MEM %"),
        ("NetIO", "NET I/O"),
        ("BlockIO", "BLOCK I/O"),
        ("PIDs", "PIDS"),
    ],
};

fn render(replies: &[StatsResponse], format: &Format, no_trunc: bool) -> Result<SafeText> {
    let mut usages: Vec<(&ContainerUsage, &StatsResponse)> = Vec::new();
    for reply in replies {
        usages.extend(reply.containers.iter().map(|usage| (usage, reply)));
    }
    usages.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
    let rows = usages.into_iter().map(|(usage, reply)| Value::from(&row_json(cells(usage, reply, no_trunc))));
    LISTING.render(format, &rows.collect::<Vec<_>>())
}

/// Returns the table cells: ID, name, CPU percentage, memory usage, memory percentage, network I/O, block I/O and PIDs.
fn cells(usage: &ContainerUsage, reply: &StatsResponse, no_trunc: bool) -> [String; 8] {
    let id = human::display_id(&usage.id, no_trunc);
    let memory = usage.memory.saturating_sub(usage.inactive_file);
    let limit = match usage.running {
        true => usage.memory_limit.map_or(reply.memory, |limit| limit.min(reply.memory)),
        false => 0,
    };
    let memory_percent = if limit == 0 { 0.0 } else { memory as f64 / limit as f64 * 100.0 };
    let pair = |one, other| format!("{} / {}", human::size(one), human::size(other));

    [
        id,
        usage.name.clone(),
        format!("{:.2}%", cpu_percent(usage, reply)),
        format!("{} / {}", human::binary_size(memory), human::binary_size(limit)),
        format!("{memory_percent:.2}%"),
        pair(usage.received, usage.sent),
        pair(usage.block_read, usage.block_written),
        usage.pids.to_string(),
    ]
}

/// Computes the CPU percentage with Docker's formula: the container's share of host CPU time, multiplied by the number
/// of CPUs.
fn cpu_percent(usage: &ContainerUsage, reply: &StatsResponse) -> f64 {
    let used = usage.cpu.saturating_sub(usage.cpu_before) as f64;
    let elapsed = reply.system_cpu.saturating_sub(reply.system_cpu_before) as f64;
    if elapsed > 0.0 { used / elapsed * f64::from(reply.cpus) * 100.0 } else { 0.0 }
}

fn row_json(row: [String; 8]) -> Json {
    let [id, name, cpu_perc, mem_usage, mem_perc, net_io, block_io, pids] = row;
    json!(StatsEntry { block_io, cpu_perc, container: id.clone(), id, mem_perc, mem_usage, name, net_io, pids })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_match_docker_formulas() {
        let usage = ContainerUsage {
            id: "a".repeat(64),
            name: "web".into(),
            running: true,
            cpu: 1_500_000_000,
            cpu_before: 1_000_000_000,
            memory: 3 << 20,
            inactive_file: 1 << 20,
            memory_limit: Some(8 << 20),
            pids: 3,
            received: 1_234,
            sent: 0,
            block_read: 5_000_000,
            block_written: 1,
            details: None,
        };

        let reply = StatsResponse {
            system_cpu: 4_000_000_000,
            system_cpu_before: 2_000_000_000,
            cpus: 2,
            memory: 1 << 30,
            containers: vec![usage.clone()],
        };

        let row = cells(&usage, &reply, false);
        assert_eq!(row[2..], ["50.00%", "2MiB / 8MiB", "25.00%", "1.23kB / 0B", "5MB / 1B", "3"]);
        assert_eq!(row[0].len(), 12);
        let unlimited = ContainerUsage { memory_limit: None, ..usage.clone() };
        assert_eq!(cells(&unlimited, &reply, true)[3], "2MiB / 1GiB");

        let idle = ContainerUsage { name: "idle".into(), ..ContainerUsage::default() };
        assert_eq!(cells(&idle, &reply, true)[2..5], ["0.00%", "0B / 0B", "0.00%"]);
    }
}
