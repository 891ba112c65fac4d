//! `orca compose cp`.

use clap::Args;
use client::projects::containers;
use compose::DryRunStep;

use super::project::ProjectArgs;
use super::select;
use crate::client::{Client, DaemonTarget};
use crate::commands::container::copy::{self, CopyOptions, container_path};
use crate::error::{Error, Result};
use crate::output::{dry_run, progress};

/// Arguments of `orca compose cp`.
#[derive(Debug, Args)]
pub struct CopyArgs {
    #[command(flatten)]
    options: CopyOptions,
    /// Include containers created by `compose run`
    #[arg(long)]
    all: bool,
    /// Number of the replica, for a service that has several
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "NUMBER")]
    index: u32,
    /// SERVICE:PATH, a local path, or - for a tar archive on standard input
    source: String,
    /// SERVICE:PATH, a local path, or - to write a tar archive to standard output
    target: String,
}

/// Copies local files to all of a service's containers, or copies files from one container to the local filesystem.
pub async fn copy(host: &DaemonTarget, project: &ProjectArgs, args: CopyArgs) -> Result<()> {
    let CopyArgs { options, all, index, source, target } = args;
    let mut client = Client::connect(host).await?;
    match (container_path(&source), container_path(&target)) {
        (Some((service, path)), None) => {
            let container = select::container_of_service(&mut client, project, service, index, true).await?;
            if host.dry_run {
                dry_run::print([DryRunStep::new("File", format!("{}:{path} to {target}", container.name), "Copied")]);
                return Ok(());
            }
            copy::from_container(&mut client, options, &container.id, path, &target).await?;
            progress::done(&container.name, "Copied", &format!("{}:{path} to {target}", container.name));
            Ok(())
        }
        (None, Some((service, path))) => {
            let mut found = select::containers_of_service(&mut client, project, service, index, true).await?;
            // One-off containers from `compose run` are sorted last.
            let replicas = found.iter().filter(|container| !containers::is_one_off(container)).count();
            found.truncate(if all || replicas == 0 { found.len() } else { replicas });
            if source == "-" && found.len() > 1 {
                return Err(Error::Unsupported {
                    what: "copying from standard input to multiple containers".into(),
                    instead: "the archive can be read only once; select one container with --index".into(),
                });
            }

            for container in found {
                if host.dry_run {
                    dry_run::print([DryRunStep::new(
                        "File",
                        format!("{source} to {}:{path}", container.name),
                        "Copied",
                    )]);
                    continue;
                }
                copy::to_container(&mut client, options, &source, &container.id, path).await?;
                progress::done(&container.name, "Copied", &format!("{source} to {}:{path}", container.name));
            }
            Ok(())
        }
        (Some(_), Some(_)) => Err(Error::Unsupported {
            what: "copying between services".into(),
            instead: "copy to the local filesystem first".into(),
        }),
        (None, None) => {
            let reason = "one of source and destination must be SERVICE:PATH".into();
            Err(Error::Flag { flag: "the source", value: source, reason })
        }
    }
}
