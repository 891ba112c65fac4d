//! `orca node add`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use client::binaries::Source;
use client::servers::{self, Added, Frontend, Request};
use compose::StepStatus;
use model::{IpSubnet, NodeRole};

use crate::client::failover::KnownCluster;
use crate::client::{Client, DaemonTarget};
use crate::context::ConnectionOptions;
use crate::context::resolve::overriding_variable;
use crate::context::store::{Context, Store, validate_name};
use crate::error::{Error, Result};
use crate::output::progress::Progress;
use crate::output::{format, options, prompt};

/// The name of a new context, unless it is taken.
const CONTEXT_NAME: &str = "cluster";

/// Arguments of `orca node add`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Role of the new nodes: worker or manager [default: three managers, or one with fewer servers]
    #[arg(long, value_name = "ROLE")]
    role: Option<NodeRole>,
    /// Context of the cluster, instead of the current one; it is created if it does not exist
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Binary, tarball or release directory to install [default: this version of Orca]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Use only addresses in this subnet between the nodes [default: private addresses if they work]
    #[arg(long, value_name = "SUBNET")]
    subnet: Option<IpSubnet>,
    /// Servers, as [USER@]HOST[:PORT] or names from your SSH configuration
    #[arg(required = true, value_name = "SSH_TARGET", value_parser = parse_target)]
    targets: Vec<String>,
}

/// Parses the name of a server.
pub fn parse_target(text: &str) -> Result<String, &'static str> {
    let target = text.strip_prefix("ssh://").unwrap_or(text);
    api::client::ssh_destination(target).map(|_| target.to_owned()).ok_or("expected [USER@]HOST[:PORT]")
}

/// Adds servers to a cluster, and saves a context for it.
pub async fn add(choice: &ConnectionOptions, args: Args) -> Result<()> {
    let store = Store::open(choice.config.clone());
    let host = selected_daemon(choice, &store, args.cluster.as_deref())?;
    let manager = match &host {
        Some(host) => connect_to_cluster(host, choice.host.is_some()).await?,
        None => None,
    };
    let joined = host.filter(|_| manager.is_some());
    if let Some(client) = &manager {
        eprintln!("Adding to the cluster at {}", client.address());
    }

    let manager_target = manager.as_ref().and_then(|client| client.address().strip_prefix("ssh://")?.split('/').next());
    let request = Request {
        targets: args.targets,
        role: args.role,
        subnet: args.subnet,
        binaries: Source { given: args.binary, has_daemon: cfg!(feature = "daemon") },
        manager: manager.as_deref().cloned(),
        manager_target: manager_target.map(str::to_owned),
    };
    let console = Console::default();
    let added = servers::add(&request, &console).await;
    let added = console.finish(added)?;

    match joined {
        Some(host) => remember_managers(&store, &host.context, &added),
        None => create_context(&store, choice, args.cluster, &added).await,
    }
}

fn resolve_context(choice: &ConnectionOptions, name: &str) -> Result<DaemonTarget> {
    let config = choice.config.clone();
    crate::context::resolve(&ConnectionOptions { context: Some(name.to_owned()), config, ..Default::default() })
}

fn selected_daemon(choice: &ConnectionOptions, store: &Store, cluster: Option<&str>) -> Result<Option<DaemonTarget>> {
    let Some(name) = cluster else { return crate::context::resolve(choice).map(Some) };
    if choice.host.is_some() || choice.context.is_some() {
        return Err(Error::Usage("specify only one of --cluster, --context and --host".into()));
    }

    validate_name(name)?;
    store.context_path(name).exists().then(|| resolve_context(choice, name)).transpose()
}

/// Connects to the daemon if servers should join its cluster. A local daemon counts only if `--host` names it.
async fn connect_to_cluster(host: &DaemonTarget, is_named: bool) -> Result<Option<Client>> {
    let connect = async {
        let client = Client::connect(host).await?;
        let is_member = client.is_in_swarm().await?;
        Ok::<_, Error>(is_member.then_some(client))
    };

    let address = &host.address;
    let is_ignored = address.starts_with("unix://") && !is_named;
    let reason = match connect.await {
        Ok(Some(_)) if is_ignored => {
            format!(
                "this machine is in a cluster. To add the servers to it, run `orca -H {address} node add USER@HOST`"
            )
        }
        Ok(None) if is_named => format!("{address} is not in a cluster; run `orca swarm init` there"),
        Ok(client) => return Ok(client),
        Err(_) if is_ignored => return Ok(None),
        Err(error) if is_named => format!("cannot reach the cluster at {address}: {error}"),
        Err(error) => format!(
            "cannot reach the cluster of the context {0}: {error}. If its servers are gone or were reinstalled, run \
             `orca context rm --force {0}` first",
            host.context
        ),
    };
    Err(Error::Precondition(format!("{reason}. For a separate cluster, use --cluster with a new name")))
}

fn with_managers(mut context: Context, added: &Added) -> Context {
    let known = context.cluster.take().filter(|known| known.id == added.cluster);
    let KnownCluster { mut managers, mut nodes, .. } = known.unwrap_or_default();
    nodes.extend(added.nodes.iter().map(|(target, node)| (format!("ssh://{target}"), node.to_string())));
    for address in added.managers.iter().map(|target| format!("ssh://{target}")) {
        if address != context.host && !managers.contains(&address) {
            managers.push(address);
        }
    }
    Context { cluster: Some(KnownCluster { id: added.cluster.clone(), managers, nodes }), ..context }
}

/// Adds the new servers to an SSH context. Any other context has a role, which SSH would bypass.
fn remember_managers(store: &Store, name: &str, added: &Added) -> Result<()> {
    let context = store.get(name)?;
    if context.host.starts_with("ssh://") {
        store.update(&with_managers(context, added))?;
    }
    format::write("The servers are in the cluster.\n")
}

/// Saves, selects and tests a context for the cluster.
pub async fn create_context(
    store: &Store,
    choice: &ConnectionOptions,
    name: Option<String>,
    added: &Added,
) -> Result<()> {
    let first = added.managers.first().ok_or_else(|| Error::Incomplete("none of the servers is a manager".into()))?;
    let name = name.unwrap_or_else(|| context_name(store, &added.cluster));
    let context = context_of(store, &name, &added.cluster);
    let context = context.unwrap_or_else(|| Context::new(&name, &format!("ssh://{first}")));
    store.update(&with_managers(context, added))?;
    store.set_current(&name)?;

    let host = DaemonTarget { cluster: None, ..resolve_context(choice, &name)? };
    let test = async { Ok::<_, Error>(Client::connect(&host).await?.is_in_swarm().await?) };
    test.await.map_err(|error| {
        Error::Incomplete(format!("the cluster is ready, but the context {name} does not work: {error}"))
    })?;

    if let Some(variable) = overriding_variable() {
        options::warn(&format!("{variable} is set and overrides the current context; unset it to use {name}"));
    }
    format::write(&format!("The cluster is ready. Current context is now {name:?}.\n"))
}

fn context_of(store: &Store, name: &str, cluster: &str) -> Option<Context> {
    store.get(name).ok().filter(|context| context.cluster.as_ref().is_some_and(|known| known.id == cluster))
}

/// Returns the name of the cluster's context, or else an unused name.
fn context_name(store: &Store, cluster: &str) -> String {
    let names = store.names();
    if let Some(name) = names.iter().find(|name| context_of(store, name, cluster).is_some()) {
        return name.clone();
    }

    let numbered = (2..=names.len() + 1).map(|number| format!("{CONTEXT_NAME}-{number}"));
    std::iter::once(CONTEXT_NAME.to_owned()).chain(numbered).find(|name| !names.contains(name)).unwrap_or_default()
}

/// Shows one row for each server, and asks for passwords.
#[derive(Default)]
pub struct Console {
    progress: RefCell<Progress>,
    unfinished: RefCell<BTreeSet<String>>,
    password: RefCell<Option<String>>,
}

impl Console {
    /// Ends the display, and converts the error of the operation that has used it.
    pub fn finish<T>(self, result: Result<T, servers::Error>) -> Result<T> {
        let mut progress = self.progress.into_inner();
        for server in self.unfinished.into_inner() {
            progress.set(&server, "Not completed", StepStatus::Failed);
        }

        result.map_err(|error| match error {
            servers::Error::Check(_) => Error::CheckFailed(error.to_string()),
            servers::Error::Incomplete(_) => Error::Incomplete(error.to_string()),
        })
    }
}

impl Frontend for Console {
    fn connecting(&self, server: &str) {
        eprintln!("Connecting to {server}");
    }

    fn sudo_password(&self, server: &str) -> Option<String> {
        let mut last = self.password.borrow_mut();
        let hint = if last.is_some() { " (Enter for the previous one)" } else { "" };
        let typed = prompt::read_secret(&format!("Password for sudo on {server}{hint}: ")).ok()?;
        if !typed.is_empty() {
            *last = Some(typed);
        }
        last.clone()
    }

    fn wrong_password(&self, server: &str) {
        self.password.take();
        eprintln!("The password for sudo on {server} is wrong.");
    }

    fn step(&self, server: &str, text: &str) {
        self.unfinished.borrow_mut().insert(server.to_owned());
        self.progress.borrow_mut().set(server, text, StepStatus::Working);
    }

    fn detail(&self, server: &str, text: &str) {
        self.progress.borrow_mut().set_transient(server, text);
    }

    fn done(&self, server: &str, text: &str) {
        self.unfinished.borrow_mut().remove(server);
        self.progress.borrow_mut().set(server, text, StepStatus::Done);
    }

    fn warn(&self, message: &str) {
        options::warn(message);
    }

    async fn lookup(&self, name: &str) -> Vec<IpAddr> {
        http_client::dns::lookup(name).await.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_is_reused_only_for_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(Some(dir.path().into()));
        let added =
            Added { cluster: "a".into(), managers: vec!["one".into(), "two".into()], nodes: Default::default() };
        let context = with_managers(Context::new(&context_name(&store, "a"), "ssh://one"), &added);
        store.add(&context).unwrap();

        assert_eq!(with_managers(context, &added).cluster.unwrap().managers, ["ssh://two"]);
        assert_eq!(context_name(&store, "a"), "cluster");
        assert_eq!(context_name(&store, "b"), "cluster-2");
    }
}
