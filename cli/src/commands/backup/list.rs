//! `orca backup ls`.

use std::collections::BTreeSet;

use explain::protection::backup_status;
use model::{Backup, BackupFailure, BackupRepository, Timestamp};
use serde_json::{Value as Json, json};
use template::Value;

use super::RepositoryArgs;
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::{human, options};

/// Arguments of `orca backup ls`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Only display backup IDs
    #[arg(short, long)]
    quiet: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
    /// Name of the volume (default: all volumes)
    volume: Option<String>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.backupContext",
    columns: "{{.ID}}\t{{.Volume}}\t{{.Copy}}\t{{.Target}}\t{{.CreatedSince}}\t{{.Size}}\t{{.Content}}\t{{.Status}}\t\
              {{.Location}}",
    headers: &[("ID", "BACKUP ID"), ("CreatedSince", "CREATED"), ("CreatedAt", "CREATED AT")],
};

/// Lists the backups of each repository, newest first, below its problems.
pub async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut repositories = client::backups::list(&mut client, args.repository.select(args.volume, None)).await?;
    repositories.sort_by_cached_key(|it| {
        let newest_first = std::cmp::Reverse(it.backups.last().map(|backup| backup.at));
        (it.volume.clone(), newest_first, it.copy_name(), it.target.clone())
    });

    let format = args.format.unwrap_or_default();
    if args.quiet && format == Format::Table {
        return print_ids(&repositories);
    }

    let targets = client::backups::targets(&mut client).await?;
    let mut all = Vec::new();
    for repository in &repositories {
        let target = targets.iter().find(|target| target.name == repository.target && !target.location.is_empty());
        let location = target.map(|target| target.location_of(repository)).unwrap_or_default();
        let listed = rows(repository, &repositories, &location, clock::now());
        all.extend(listed.iter().map(|row| Value::row(row, Default::default())));
    }
    LISTING.print(&format, &all)?;

    if format == Format::Table {
        for repository in &repositories {
            repository.failures.iter().for_each(|failure| options::warn(&describe(repository, failure)));
        }
    }
    Ok(())
}

/// Prints the ID of each backup once, although several volumes may share it.
pub fn print_ids(repositories: &[BackupRepository]) -> Result<()> {
    let mut seen = BTreeSet::new();
    let backups = repositories.iter().flat_map(|repository| repository.backups.iter().rev());
    format::write(&backups.filter(|it| seen.insert(it.id)).map(|it| it.short_id() + "\n").collect::<String>())
}

fn describe(repository: &BackupRepository, failure: &BackupFailure) -> String {
    let times = if failure.count > 1 { format!(" {} times in a row", failure.count) } else { String::new() };
    format!(
        "{} of {} ({}) in target {} failed{times}: {}",
        failure.operation,
        repository.volume,
        repository.copy_name(),
        repository.target,
        failure.error
    )
}

/// Returns whether the copy of `repository` has backups in its target. After a rebuild or an adoption, it has several
/// repositories there.
fn is_backed_up(repository: &BackupRepository, all: &[BackupRepository]) -> bool {
    all.iter().any(|other| {
        !other.backups.is_empty()
            && other.volume == repository.volume
            && other.target == repository.target
            && other.copy_name() == repository.copy_name()
    })
}

/// Returns the rows of one of `all` repositories. A volume without any backup gets one too, so that it is noticed.
fn rows(repository: &BackupRepository, all: &[BackupRepository], location: &str, now: Timestamp) -> Vec<Json> {
    let row = |status: &str, at: Option<Timestamp>, backup: Option<&Backup>, error: &str| {
        json!({
            "Added": backup.map(|it| human::total_size(it.added_bytes)).unwrap_or_default(),
            "Content": backup.map(|it| it.content.to_string()).unwrap_or_default(),
            "Copy": repository.copy_name(),
            "CreatedAt": at.map(|at| at.to_rfc3339_trimmed()).unwrap_or_default(),
            "CreatedSince": at.map(|at| human::ago(at, now)).unwrap_or_default(),
            "Error": error,
            "Files": backup.map_or(0, |it| it.files),
            "ID": backup.map(Backup::short_id).unwrap_or_default(),
            "Kind": backup.map(|it| it.kind.to_string()).unwrap_or_default(),
            "Location": location,
            "Size": backup.map(|it| human::total_size(it.bytes)).unwrap_or_default(),
            "Snapshot": backup.map_or("", |it| it.snapshot.as_str()),
            "Status": status,
            "Target": repository.target,
            "Volume": repository.volume,
        })
    };

    let mut rows = Vec::new();
    if repository.is_overdue(now) {
        rows.push(row("overdue", Some(repository.due_at), None, ""));
    }
    for failure in &repository.failures {
        rows.push(row(&format!("{} failed", failure.operation), Some(failure.at), None, &failure.error));
    }

    for backup in repository.backups.iter().rev() {
        rows.push(row(backup_status(repository, backup), Some(backup.at), Some(backup), ""));
    }

    if rows.is_empty() && !is_backed_up(repository, all) {
        rows.push(row("no backups", None, None, ""));
    }
    rows
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::{BackupContent, BackupId, BackupKind, NodeId, RepositoryId, RepositoryUpkeep};

    use super::*;

    fn empty(volume: &str, owner: &str, target: &str) -> BackupRepository {
        BackupRepository {
            id: RepositoryId::from_random(1),
            version: 0,
            target: target.into(),
            path: String::new(),
            volume: volume.into(),
            owner: owner.parse().unwrap(),
            stack: None,
            node: NodeId::from_random(1),
            hostname: String::new(),
            services: BTreeSet::new(),
            backups: Vec::new(),
            failures: Vec::new(),
            due_at: Timestamp::NEVER,
            verified_at: Timestamp::NEVER,
            restored_at: Timestamp::NEVER,
            replaced_at: Timestamp::NEVER,
            upkeep: RepositoryUpkeep::default(),
        }
    }

    #[test]
    fn only_a_copy_without_any_backup_in_its_target_has_an_empty_row() {
        let now = Timestamp(1);
        let mut inherited = empty("data", "db.1", "offsite");
        inherited.backups.push(Backup {
            id: BackupId::from_random(1),
            at: now,
            snapshot: String::new(),
            kind: BackupKind::Scheduled,
            content: BackupContent::Files,
            files: 0,
            bytes: 0,
            added_bytes: 0,
            is_incomplete: false,
            headroom: model::BackupHeadroom::default(),
            is_damaged: false,
            grace: Duration::ZERO,
        });

        let all = [
            inherited,
            empty("data", "db.1", "offsite"),
            empty("wal", "db.1", "offsite"),
            empty("data", "db.2", "offsite"),
            empty("data", "db.1", "local"),
        ];
        assert_eq!(all.each_ref().map(|it| rows(it, &all, "", now).len()), [1, 0, 1, 1, 1]);
    }
}
