//! `orca stack grant`.

use client::grants::Row;
use model::grants::{Grant, GrantChange, ParseGrantError, Resource};
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::format::{self, Format, Listing};

/// Arguments of `orca stack grant`.
#[derive(Debug, clap::Args)]
pub struct GrantArgs {
    /// Grant a host port or a range, and close it to other stacks
    #[arg(long, requires = "stack", value_name = "PORT[-LAST]", value_parser = parser("port"))]
    port: Vec<Grant>,
    /// Remove a granted port or range
    #[arg(long, requires = "stack", value_name = "PORT[-LAST]", value_parser = parser("port"))]
    port_rm: Vec<Grant>,
    /// Allow publishing ports on this host address
    #[arg(long, requires = "stack", value_name = "IP", value_parser = parser("address"))]
    address: Vec<Grant>,
    /// Remove a granted host address
    #[arg(long, requires = "stack", value_name = "IP", value_parser = parser("address"))]
    address_rm: Vec<Grant>,
    /// Grant a route host or a path of it, and close it to other stacks
    #[arg(long, requires = "stack", value_name = "HOST[/PATH]", value_parser = parser("route"))]
    route: Vec<Grant>,
    /// Remove a granted route
    #[arg(long, requires = "stack", value_name = "HOST[/PATH]", value_parser = parser("route"))]
    route_rm: Vec<Grant>,
    /// Allow choosing subnets and static addresses in this range
    #[arg(long, requires = "stack", value_name = "CIDR", value_parser = parser("subnet"))]
    subnet: Vec<Grant>,
    /// Remove a granted subnet
    #[arg(long, requires = "stack", value_name = "CIDR", value_parser = parser("subnet"))]
    subnet_rm: Vec<Grant>,
    /// Allow backups to this target, and restores from it
    #[arg(long, requires = "stack", value_name = "TARGET", value_parser = parser("backup-target"))]
    backup_target: Vec<Grant>,
    /// Remove a granted backup target
    #[arg(long, requires = "stack", value_name = "TARGET", value_parser = parser("backup-target"))]
    backup_target_rm: Vec<Grant>,
    /// Share a network with the stack
    #[arg(long, requires = "stack", value_name = "NETWORK", value_parser = parser("network"))]
    network: Vec<Grant>,
    /// Remove the stack from a shared network's label
    #[arg(long, requires = "stack", value_name = "NETWORK", value_parser = parser("network"))]
    network_rm: Vec<Grant>,
    /// Limit the stack to nodes that meet this constraint
    #[arg(long, requires = "stack", value_name = "CONSTRAINT", value_parser = parser("node"))]
    node: Vec<Grant>,
    /// Remove a node constraint
    #[arg(long, requires = "stack", value_name = "CONSTRAINT", value_parser = parser("node"))]
    node_rm: Vec<Grant>,
    /// Allow preview-data: previews that start from a copy of the stack's volumes
    #[arg(long, requires = "stack", value_name = "PERMISSION", value_parser = parser("allow"))]
    allow: Vec<Grant>,
    /// Remove a permission; without preview-data, the previews with copied data are removed
    #[arg(long, requires = "stack", value_name = "PERMISSION", value_parser = parser("allow"))]
    allow_rm: Vec<Grant>,
    /// Quota of replicas
    #[arg(long, requires = "stack", value_name = "N")]
    replicas: Option<u64>,
    /// Quota for the memory limits of all tasks (0 for unlimited)
    #[arg(long, requires = "stack", value_name = "BYTES", value_parser = flags::bytes)]
    memory: Option<u64>,
    /// Quota for the CPU limits of all tasks (0 for unlimited)
    #[arg(long, requires = "stack", value_name = "CPUS", value_parser = flags::nano_cpus)]
    cpus: Option<u64>,
    /// Quota for specs, secrets, configs and their history
    #[arg(long, requires = "stack", value_name = "BYTES", value_parser = flags::bytes)]
    stored_bytes: Option<u64>,
    /// Quota of networks
    #[arg(long, requires = "stack", value_name = "N")]
    max_networks: Option<u64>,
    /// Quota of published ports
    #[arg(long, requires = "stack", value_name = "N")]
    max_ports: Option<u64>,
    /// Quota of routes
    #[arg(long, requires = "stack", value_name = "N")]
    max_routes: Option<u64>,
    /// Return to the defaults before applying the other flags
    #[arg(long, requires = "stack")]
    reset: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Name of the stack (default: show all stacks that have grants or a deployer)
    stack: Option<String>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.grantContext",
    columns: "{{.Stack}}\t{{.Kind}}\t{{.Allowed}}\t{{.Used}}",
    headers: &[],
};

fn parser(kind: &'static str) -> impl Fn(&str) -> std::result::Result<Grant, ParseGrantError> + Clone + Send + Sync {
    move |value| Grant::parse(kind, value)
}

impl GrantArgs {
    /// Returns the change that the flags ask for, if any.
    fn into_change(self) -> Option<GrantChange> {
        let limits = [
            (Resource::Replicas, self.replicas),
            (Resource::Memory, self.memory),
            (Resource::Cpus, self.cpus),
            (Resource::StoredBytes, self.stored_bytes),
            (Resource::Networks, self.max_networks),
            (Resource::Ports, self.max_ports),
            (Resource::Routes, self.max_routes),
        ];
        let change = GrantChange {
            stack: self.stack?,
            reset: self.reset,
            remove: [
                self.port_rm,
                self.address_rm,
                self.route_rm,
                self.subnet_rm,
                self.backup_target_rm,
                self.network_rm,
                self.node_rm,
                self.allow_rm,
            ]
            .concat(),
            add: [
                self.port,
                self.address,
                self.route,
                self.subnet,
                self.backup_target,
                self.network,
                self.node,
                self.allow,
            ]
            .concat(),
            limits: limits.into_iter().filter_map(|(resource, limit)| Some((resource, limit?))).collect(),
        };

        let unchanged = GrantChange { stack: change.stack.clone(), ..GrantChange::default() };
        (change != unchanged).then_some(change)
    }
}

/// Applies the flags, and prints the quotas and grants.
pub async fn grant(host: &DaemonTarget, args: GrantArgs) -> Result<()> {
    let format = args.format.clone();
    let stack = args.stack.clone();
    let mut client = Client::connect(host).await?;
    let rows = match args.into_change() {
        Some(change) => client::grants::change(&mut client, change).await?,
        None => client::grants::list(&mut client, stack.clone()).await?,
    };

    if let Some(name) = stack.filter(|_| rows.is_empty()) {
        return Err(Error::NotFound { kind: "stack", name });
    }
    LISTING.print(&format, &Vec::from_iter(rows.iter().map(row)))
}

fn row(Row { stack, kind, allowed, used }: &Row) -> Value {
    Value::row(&json!({ "Stack": stack, "Kind": kind, "Allowed": allowed, "Used": used }), Default::default())
}
