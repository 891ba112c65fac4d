//! `orca backup rebuild`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::backup::{LostVolumeStatus, RebuildStatus};
use api::client::Connection;
use api::swarm::RebuildRequest;
use client::binaries::Source;
use client::servers::{self, Request};
use compose::StepStatus;
use model::{IpSubnet, Timestamp};

use super::credentials::{S3Args, read_secret};
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::commands::node::add::{Console, create_context, parse_target};
use crate::context::ConnectionOptions;
use crate::context::store::Store;
use crate::error::{Error, Result};
use crate::opts::address_flags::AddressFlags;
use crate::output::progress::Progress;
use crate::output::{format, options};

/// Arguments of `orca backup rebuild`.
#[derive(Debug, clap::Args)]
pub struct RebuildArgs {
    /// File with the target's password, or - for standard input (default: prompt for it)
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Cluster to rebuild, if the target has the backups of several
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Ignore backups after this time, such as 2026-01-02T15:04:05Z or 3h
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Check the servers, and show what the backup has
    #[arg(long)]
    dry_run: bool,
    /// Accept the keys of the backup's users, including any that were revoked since
    #[arg(long)]
    keep_users: bool,
    /// Start nothing until this many nodes have joined, and then let them replace all old nodes
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    nodes: Option<u32>,
    /// Binary, tarball or release directory to install (default: this version of Orca)
    #[arg(long, value_name = "PATH", requires = "servers")]
    binary: Option<PathBuf>,
    /// Use only addresses in this subnet between the servers (default: private addresses if they work)
    #[arg(long, value_name = "SUBNET", requires = "servers")]
    subnet: Option<IpSubnet>,
    #[command(flatten)]
    addresses: AddressFlags,
    #[command(flatten)]
    s3: S3Args,
    /// An absolute path on the first server, s3://BUCKET/PREFIX or s3:https://HOST/BUCKET/PREFIX
    url: String,
    /// Blank servers, as [USER@]HOST[:PORT] (default: the current daemon, which other nodes can join later)
    #[arg(value_name = "SSH_TARGET", value_parser = parse_target)]
    #[arg(conflicts_with_all = ["nodes", "advertise", "listen_addr", "data_path"])]
    servers: Vec<String>,
}

/// Rebuilds a cluster, or continues to, and waits for its volumes.
pub async fn rebuild(choice: &ConnectionOptions, host: &DaemonTarget, args: RebuildArgs) -> Result<()> {
    let source = RebuildRequest {
        until: clock::parse_flag("--at", args.at.as_deref(), clock::now())?,
        s3: args.s3.read(&args.url)?,
        password: read_secret(args.password_file.as_deref().unwrap_or(Path::new("-")), "Password")?,
        url: args.url,
        cluster: args.cluster.unwrap_or_default(),
        dry_run: args.dry_run,
        nodes: args.nodes.unwrap_or_default(),
        hostnames: Vec::new(),
        keep_users: args.keep_users,
        listen_address: args.addresses.listen,
        advertise_address: args.addresses.advertise,
        data_path_address: args.addresses.data_path,
    };
    let request = Request {
        targets: args.servers,
        role: None,
        subnet: args.subnet,
        binaries: Source { given: args.binary, has_daemon: cfg!(feature = "daemon") },
        manager: None,
        manager_target: None,
    };

    if !request.targets.is_empty() {
        if !args.dry_run {
            return on_servers(choice, &request, source).await;
        }
        let console = Console::default();
        let checked = servers::check_rebuild(&request, source, &console).await;
        return preview(&console.finish(checked)?);
    }

    eprintln!("Reading the backup");
    if args.dry_run {
        return preview(&read_backup(host, source).await?);
    }

    let mut client = Client::connect_or_start(host).await?;
    let planned = client::rebuild::start(&mut client, source).await?;
    follow(&mut client, &planned).await
}

/// Does a dry run in the daemon, or in this process where a rebuild would start one.
async fn read_backup(host: &DaemonTarget, source: RebuildRequest) -> Result<RebuildStatus> {
    let connected = Client::connect(host).await;
    #[cfg(feature = "daemon")]
    if !host.explicit && connected.as_ref().is_err_and(crate::client::autostart::is_daemon_down) {
        return Ok(daemon::backup::preview_rebuild(&source, &http_client::Proxies::from_environment()).await?);
    }

    let mut client = connected?;
    Ok(client::rebuild::start(&mut client, source).await?)
}

async fn on_servers(choice: &ConnectionOptions, request: &Request, source: RebuildRequest) -> Result<()> {
    let console = Console::default();
    let rebuilt = servers::rebuild(request, source, &console).await;
    let mut rebuilt = console.finish(rebuilt)?;

    create_context(&Store::open(choice.config.clone()), choice, None, &rebuilt.added).await?;
    follow(&mut rebuilt.manager, &rebuilt.status).await
}

/// Formats the time of a backup, in whole seconds.
pub(super) fn date(nanos: i64) -> String {
    model::rfc3339::format_utc(Timestamp(nanos).unix_seconds(), 0)
}

fn title(volume: &LostVolumeStatus) -> String {
    format!("Volume {} of {}", volume.name, volume.hostname)
}

fn role(is_manager: bool) -> &'static str {
    if is_manager { "manager" } else { "worker" }
}

fn preview(status: &RebuildStatus) -> Result<()> {
    let mut lines = vec![format!("Cluster {}, saved at {}", status.source, date(status.saved_at))];
    let places = status.places.iter().filter(|_| status.is_swarm);
    lines.extend(places.map(|place| format!("Node {} ({})", place.hostname, role(place.is_manager))));
    lines.extend(status.services.iter().map(|name| format!("Service {name}")));
    lines.extend(status.volumes.iter().map(|volume| match volume.saved_at {
        Some(at) => format!("{}: backup of {}", title(volume), date(at)),
        None => format!("{}: no backup, so its services would wait", title(volume)),
    }));

    lines.extend(status.notes.iter().cloned());
    format::write(&format!("{}\nNothing was changed.\n", lines.join("\n")))
}

/// Shows the restores that were `planned`, and then what remains to be done.
async fn follow(client: &mut Connection, planned: &RebuildStatus) -> Result<()> {
    let mut display = Progress::new();
    let mut shown = BTreeMap::new();
    let status = client::rebuild::follow(client, |status| {
        for volume in &planned.volumes {
            let Some(at) = volume.saved_at else { continue };
            let current = status.volumes.iter().find(|it| title(it) == title(volume));
            let (text, step) = match current {
                None if status.skipped.iter().any(|it| title(it) == title(volume)) => ("Skipped", StepStatus::Done),
                None => ("Done", StepStatus::Done),
                Some(now) if now.awaits_dump => ("Empty, needs its dump", StepStatus::Failed),
                Some(now) if now.error.is_some() && now.is_restoring => ("Retrying", StepStatus::Working),
                Some(now) if now.error.is_some() => ("Error", StepStatus::Failed),
                Some(now) if now.is_restoring => ("Restoring", StepStatus::Working),
                Some(_) => continue,
            };
            if shown.insert(title(volume), text) != Some(text) {
                let cause = current.and_then(|it| it.error.as_ref()).map(|it| format!(": {it}")).unwrap_or_default();
                display.set(&title(volume), &format!("{text} (backup of {}){cause}", date(at)), step);
            }
        }
    });
    let status = status.await?;
    drop(display);

    format::write(&summary(&status))?;
    status.volumes.iter().for_each(|volume| options::warn(&volume.reason));

    if status.volumes.iter().any(|volume| volume.awaits_dump) {
        return Err(Error::Incomplete("databases are empty until you load their dumps with the commands above".into()));
    }

    let Some(error) = status.volumes.iter().find_map(|volume| volume.error.as_ref()) else { return Ok(()) };
    Err(Error::Incomplete(format!(
        "a restore has failed, and is retried: {error}. Fix the cause and repeat the command, or choose another backup \
         with `orca backup restore --backup ID`"
    )))
}

fn summary(status: &RebuildStatus) -> String {
    let verb =
        if status.volumes.iter().any(|it| it.error.is_some() || it.awaits_dump) { "Partly rebuilt" } else { "Rebuilt" };
    let mut lines = vec![format!("{verb} cluster {} from its backup of {}.", status.source, date(status.saved_at))];
    lines.extend(status.places.iter().map(|place| match &place.successor {
        Some(replacement) => format!("{replacement} replaces {}.", place.hostname),
        None if status.awaited_nodes > 0 => {
            format!("Node {} ({}) is replaced when all nodes have joined.", place.hostname, role(place.is_manager))
        }
        None => format!("Node {} has no replacement: join a {} to replace it.", place.hostname, role(place.is_manager)),
    }));

    if status.awaited_nodes > 0 {
        lines.push(format!("Nothing starts until the cluster has {} nodes.", status.awaited_nodes));
    }
    if status.places.iter().any(|place| place.successor.is_none()) {
        lines.push("To finish with fewer nodes, repeat this command with --nodes COUNT.".into());
    }

    lines.extend(status.notes.iter().cloned());
    if status.is_held {
        let name = &status.target;
        lines.push(format!(
            "No backup expires yet. Unless this is a rehearsal, run `orca backup target confirm {name}`."
        ));
    }
    lines.join("\n") + "\n"
}
