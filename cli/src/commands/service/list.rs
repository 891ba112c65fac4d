//! `orca service ls`.

use docker_types::filters::Filters;
use docker_types::select;
use explain::schedule;
use model::{PortSpec, PublishMode, Service, ServiceMode, TaskCounts};
use serde_json::{Value as Json, json};
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::human::{self, display_name, host_address};

/// Flags shared by `orca service ls` and `orca stack services`.
#[derive(Debug, Clone, clap::Args)]
pub struct ListFlags {
    /// Filter output: id=, label=, mode=, name=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub filter: Vec<String>,
    /// Print only IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, value_parser = format::parse)]
    pub format: Option<Format>,
}

/// Arguments of `orca service ls`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    flags: ListFlags,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.serviceContext",
    columns: "{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}",
    headers: &[("LastRun", "LAST RUN"), ("NextRun", "NEXT RUN")],
};

/// Lists the cluster's services.
pub async fn list(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    print_services(&mut client, None, &args.flags).await
}

/// Prints the services of `stack`, or all services if it is `None`.
pub async fn print_services(client: &mut Client, stack: Option<String>, flags: &ListFlags) -> Result<()> {
    let filters = Filters::parse(&flags.filter, &["id", "label", "mode", "name"])?;
    let format = listing_format(flags.format.clone(), flags.quiet, |config| &config.services_format)?;
    let now = crate::clock::now();
    let mut shown = client.control.counted_services(stack.clone()).await?;
    // As in Swarm, a removed service is gone before its tasks have stopped.
    shown.retain(|(service, _)| !service.spec.belongs_to_node() && !service.removing);
    shown.retain(|(service, _)| select::service_matches(&filters, service));
    if let Some(stack) = stack.filter(|_| shown.is_empty()) {
        eprintln!("Nothing found in stack: {stack}");
        return Ok(());
    }

    shown.sort_by(|(a, _), (b, _)| format::natural_key(&a.spec.name).cmp(&format::natural_key(&b.spec.name)));

    // Without a scheduled job, the output is the same as Docker's.
    let shows_runs =
        shown.iter().any(|(it, _)| it.is_scheduled()) || format.mentions("LastRun") || format.mentions("NextRun");
    let shows_members = shown.iter().any(|(it, _)| !it.spec.group.is_empty()) || format.mentions("Members");
    let to_row = |(service, counts): &(Service, TaskCounts)| {
        let mut fields = row(service, *counts);
        if shows_runs {
            fields["LastRun"] = json!(schedule::last_run(service, now));
            fields["NextRun"] = json!(schedule::next_run(service, now));
        }
        if shows_members {
            let names = Vec::from_iter(service.spec.group.members().map(|member| member.name.as_str()));
            fields["Members"] = json!(names.join(","));
        }
        Value::row(&fields, service.spec.labels.clone())
    };

    let rows: Vec<Value> = shown.iter().map(to_row).collect();

    let columns = [LISTING.columns, if shows_runs { "\t{{.LastRun}}\t{{.NextRun}}" } else { "" }].concat();
    let columns = columns + if shows_members { "\t{{.Members}}" } else { "" };
    Listing { columns: &columns, ..LISTING }.print(&format.with_quiet(flags.quiet, "{{.ID}}"), &rows)
}

fn row(service: &Service, counts: TaskCounts) -> Json {
    json!({
        "ID": human::short_id(&service.id.to_string()),
        "Image": display_name(&service.spec.container.image),
        "Mode": service.spec.mode.as_str().replace("-job", " job"),
        "Name": service.spec.name,
        "Ports": ports(service),
        "Replicas": replicas(service, counts),
    })
}

/// Formats the REPLICAS column, such as `2/3`, with the per-node limit or the completions of a job. Replicas that
/// have completed for good, such as a migration, look like those of a job.
fn replicas(service: &Service, counts: TaskCounts) -> String {
    let TaskCounts { running, desired, completed: done, ready_canaries: ready } = counts;
    let max = service.spec.placement.max_replicas;
    match service.spec.mode {
        ServiceMode::Replicated { .. } if service.unfinished_canary().is_some() => {
            format!("{running}/{desired} (canary {ready}/{})", service.wanted_canaries())
        }
        ServiceMode::Replicated { .. } | ServiceMode::Global if done > 0 => {
            format!("{running}/{} ({done}/{desired} completed)", desired.saturating_sub(done))
        }
        ServiceMode::Replicated { .. } if max > 0 => format!("{running}/{desired} (max {max} per node)"),
        ServiceMode::Replicated { .. } | ServiceMode::Global => format!("{running}/{desired}"),
        ServiceMode::ReplicatedJob { total_completions, .. } => {
            format!("{running}/{desired} ({done}/{total_completions} completed)")
        }
        ServiceMode::GlobalJob => format!("{running}/{desired} ({done}/{} completed)", desired + done),
    }
}

/// Formats the PORTS column, such as `*:8080->80/tcp`. Only ingress ports are shown.
fn ports(service: &Service) -> String {
    let given = if service.endpoint.ports.is_empty() { &service.spec.ports } else { &service.endpoint.ports };
    let mut shown = Vec::from_iter(given.iter().filter(|port| port.mode == PublishMode::Ingress));
    shown.sort_by_cached_key(|port| (port.protocol.to_string(), port.host_ip, port.published));

    let mut ranges: Vec<(&PortSpec, &PortSpec)> = Vec::new();
    for port in shown {
        match ranges.last_mut() {
            Some((first, last)) if continues_range(first, last, port) => *last = port,
            _ => ranges.push((port, port)),
        }
    }
    ranges.into_iter().map(|(first, last)| port_range(first, last)).collect::<Vec<_>>().join(", ")
}

/// Returns whether `next` continues a range of published ports, whose targets are either all equal or consecutive.
fn continues_range(first: &PortSpec, last: &PortSpec, next: &PortSpec) -> bool {
    let offset = |port: &PortSpec| port.published.unwrap_or(0).checked_sub(first.published.unwrap_or(0));
    let has_same_target = |port: &PortSpec| port.target == first.target;
    let has_same_offset = |port: &PortSpec| port.target.checked_sub(first.target) == offset(port);

    next.protocol == last.protocol
        && next.host_ip == last.host_ip
        && next.published.unwrap_or(0).checked_sub(last.published.unwrap_or(0)) == Some(1)
        && ([last, next].into_iter().all(has_same_target) || [last, next].into_iter().all(has_same_offset))
}

fn port_range(first: &PortSpec, last: &PortSpec) -> String {
    let range = |from: u16, to: u16| if from == to { from.to_string() } else { format!("{from}-{to}") };
    let published = range(first.published.unwrap_or(0), last.published.unwrap_or(0));
    format!("{}:{published}->{}/{}", host_address(first.host_ip), range(first.target, last.target), first.protocol)
}
