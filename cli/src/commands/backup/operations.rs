//! `orca backup create|restore|accept|verify|rm`.

use std::collections::BTreeMap;

use api::backup::{CreateBackupRequest, RestoreBackupRequest};
use clap::builder::NonEmptyStringValueParser;
use client::backups::Operation;
use compose::StepStatus;
use model::{Backup, BackupRepository};

use super::list::print_ids;
use super::rebuild::date;
use super::{RepositoryArgs, node_id};
use crate::client::{Client, DaemonTarget};
use crate::error::{Result, combine_errors};
use crate::output::progress::Progress;
use crate::output::{format, human};

/// Arguments of `orca backup create`.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// Target that stores the backup (default: that of the volume's x-orca-backup, or the only target)
    #[arg(long, value_name = "NAME")]
    target: Option<String>,
    /// Node whose copy to back up, if several nodes have one: ID, hostname, or self
    #[arg(long)]
    pub(super) node: Option<String>,
    /// Back up the cluster state and its images instead, by default to every target
    #[arg(long, conflicts_with_all = ["node", "volume"])]
    cluster: bool,
    /// Name of the volume
    #[arg(required_unless_present = "cluster")]
    volume: Option<String>,
}

/// Arguments of `orca backup restore`.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// Backup to restore (default: the newest good one)
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    backup: Option<String>,
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Do not restore the other volumes that were backed up at the same moment
    #[arg(long, requires = "volumes")]
    alone: bool,
    /// Restore only this file or directory, given from the volume's root (repeatable)
    #[arg(long = "path", value_name = "PATH", requires = "volumes")]
    paths: Vec<String>,
    /// Restore only this volume, under another name
    #[arg(long, requires = "volumes", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Node to restore to: ID, hostname, or self (default: the volume's node)
    #[arg(long)]
    pub(super) node: Option<String>,
    /// Give up the copy on a node that is down, or data that cannot be dumped before a dump replaces it
    #[arg(long)]
    accept_data_loss: bool,
    /// Names of the volumes (default: all volumes of --backup)
    #[arg(value_name = "VOLUME", required_unless_present = "backup", value_parser = NonEmptyStringValueParser::new())]
    volumes: Vec<String>,
}

/// Arguments of `orca backup accept`.
#[derive(Debug, clap::Args)]
pub struct AcceptArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Name of the volume
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

/// Arguments of `orca backup verify`.
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    /// Only this backup
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Name of the volume (default: all volumes)
    volume: Option<String>,
}

/// Arguments of `orca backup rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Remove even the last good backup of a volume
    #[arg(short, long)]
    force: bool,
    /// Remove all backups of a volume; requires --volume and --force
    #[arg(long, requires = "volume", conflicts_with = "backups")]
    all: bool,
    /// Only backups of this volume
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    volume: Option<String>,
    #[command(flatten)]
    repository: RepositoryArgs,
    /// IDs of the backups
    #[arg(required_unless_present = "all", value_parser = NonEmptyStringValueParser::new())]
    backups: Vec<String>,
}

/// Backs up a volume or the cluster, and prints the backup's ID.
pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let target = args.target.unwrap_or_default();
    let operation = if args.cluster {
        client::backups::create_of_cluster(&mut client, target).await?
    } else {
        let node = node_id(&mut client, args.node.as_deref()).await?.unwrap_or_default();
        let request = CreateBackupRequest { volume: args.volume.unwrap_or_default(), target, node };
        client::backups::create(&mut client, request).await?
    };

    let repositories = follow(operation, None, |backups| {
        let total = |bytes: fn(&Backup) -> u64| human::total_size(backups.last().map_or(0, bytes));
        format!("Backed up {} ({} added)", total(|it| it.bytes), total(|it| it.added_bytes))
    });
    print_ids(&repositories.await?)
}

/// Restores a backup, and prints the names of its volumes.
pub async fn restore(host: &DaemonTarget, args: RestoreArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut volumes = args.volumes.into_iter();
    let request = RestoreBackupRequest {
        selector: Some(args.repository.select(volumes.next(), args.backup)),
        other_volumes: volumes.collect(),
        paths: args.paths,
        alone: args.alone,
        name: args.name.clone().unwrap_or_default(),
        node: node_id(&mut client, args.node.as_deref()).await?.unwrap_or_default(),
        accept_data_loss: args.accept_data_loss,
    };

    let operation = client::backups::restore(&mut client, request).await?;
    let repositories = follow(operation, args.name.as_deref(), |backups| match backups.last() {
        Some(backup) => format!("Restored the backup of {}", date(backup.at.0)),
        None => "Restored".to_owned(),
    });
    for repository in repositories.await? {
        format::write(&format!("{}\n", args.name.as_ref().unwrap_or(&repository.volume)))?;
    }
    Ok(())
}

/// Confirms the replacement of a volume, and prints its name.
pub async fn accept(host: &DaemonTarget, args: AcceptArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let selector = args.repository.select(Some(args.volume.clone()), None);

    let operation = client::backups::accept_replacement(&mut client, selector).await?;
    follow(operation, None, |_| "Replacement accepted".to_owned()).await?;
    format::write(&format!("{}\n", args.volume))
}

/// Verifies backups. Fails if one is damaged.
pub async fn verify(host: &DaemonTarget, args: VerifyArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let operation = client::backups::verify(&mut client, args.repository.select(args.volume, args.backup)).await?;
    print_ids(&follow(operation, None, |_| "Verified".to_owned()).await?)
}

/// Removes backups, and prints their IDs.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let backups = if args.all { vec![None] } else { args.backups.into_iter().map(Some).collect() };

    let mut failures = Vec::new();
    for backup in backups {
        let selector = args.repository.select(args.volume.clone(), backup);
        let removed = match client::backups::remove(&mut client, selector, args.force).await {
            Ok(operation) => follow(operation, None, |_| "Backup removed".to_owned()).await,
            Err(status) => Err(status.into()),
        };

        match removed {
            Ok(repositories) => print_ids(&repositories)?,
            Err(error) => failures.push(error.to_string()),
        }
    }
    combine_errors(failures)
}

/// Shows the progress of an operation, and then what `summary` says about the backups of each volume.
/// `new_name` is the name under which the only volume is restored.
async fn follow(
    operation: Operation,
    new_name: Option<&str>,
    summary: impl Fn(&[Backup]) -> String,
) -> Result<Vec<BackupRepository>> {
    let row = |volume: &str| match volume {
        "" => "Backup".to_owned(),
        BackupRepository::CLUSTER => "Cluster".to_owned(),
        _ => format!("Volume {}", new_name.unwrap_or(volume)),
    };
    let mut display = Progress::new();
    let mut steps = BTreeMap::new();

    let result = operation.follow(|progress| {
        let id = row(&progress.volume);
        if steps.insert(id.clone(), progress.step.clone()).as_ref() != Some(&progress.step) {
            display.set(&id, &progress.step, StepStatus::Working);
        }
        if progress.bytes > 0 {
            display.set_transient(&id, &format!("{} {}", progress.step, human::total_size(progress.bytes)));
        }
    });
    let result = result.await;

    for repository in result.iter().flat_map(|outcome| &outcome.repositories) {
        let id = row(&repository.volume);
        display.set(&id, &summary(&repository.backups), StepStatus::Done);
        steps.remove(&id);
    }
    let (text, status) = if result.is_ok() { ("Done", StepStatus::Done) } else { ("Error", StepStatus::Failed) };
    steps.keys().for_each(|id| display.set(id, text, status));
    drop(display);

    let outcome = result?;
    for note in &outcome.notes {
        eprintln!("{note}");
    }
    Ok(outcome.repositories)
}
