//! Applies a batch of changes to containers by copying or deleting files and running commands.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use api::node::stream_output::Output;
use api::node::{Container, ExecInput, ExecStart, exec_input};
use client::projects::containers;
use compose::watch::rules::{SyncMap, topmost};
use compose_spec::watch::Hook;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::client::Client;
use crate::commands::container::copy;
use crate::error::{Error, Result};

/// Returns a service's containers, excluding one-off containers and `pre_start` steps.
async fn containers(client: &mut Client, project: &str, service: &str, all: bool) -> Result<Vec<Container>> {
    let mut found = containers::list(client, project, &[service.to_owned()], all).await?;
    found.retain(|container| container.task.is_some() && !containers::is_step(container));
    Ok(found)
}

/// Copies the files in `copies` to each of a service's containers. Files that no longer exist locally are deleted in
/// the containers.
pub async fn copy_files(client: &mut Client, project: &str, service: &str, copies: &SyncMap) -> Result<()> {
    let is_deleted = |path: &Path| {
        use std::io::ErrorKind::{NotADirectory, NotFound};
        std::fs::symlink_metadata(path).is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
    };
    let (deleted, present): (Vec<_>, Vec<_>) = copies.iter().partition(|(_, path)| is_deleted(path));
    let deleted: Vec<Vec<u8>> = topmost(deleted.into_iter().map(|(target, _)| target.as_slice()))
        .into_iter()
        // Do not delete a path if another file is being copied into it. That path is now a directory.
        .filter(|target| !present.iter().any(|(other, _)| is_inside(other, target)))
        .map(<[u8]>::to_vec)
        .collect();

    let present: Vec<_> = present.into_iter().map(|(target, path)| (path.clone(), target.clone())).collect();
    for container in containers(client, project, service, true).await? {
        copy::sync(client, &container.id, &deleted, &present).await?;
    }
    Ok(())
}

fn is_inside(path: &[u8], dir: &[u8]) -> bool {
    Path::new(OsStr::from_bytes(path)).starts_with(OsStr::from_bytes(dir))
}

/// Runs a command in each running container of a service, and prints its output.
pub async fn run_hook(client: &mut Client, project: &str, service: &str, hook: &Hook) -> Result<()> {
    for container in containers(client, project, service, false).await? {
        let code = exec(client, &container, hook).await?;
        if code != 0 {
            let command = hook.command.join(" ");
            return Err(Error::Process(format!("{}: `{command}` exited with code {code}", container.name)));
        }
    }
    Ok(())
}

async fn exec(client: &mut Client, container: &Container, hook: &Hook) -> Result<i32> {
    let variables = hook.environment.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
    let start = ExecStart {
        container: container.id.clone(),
        args: hook.command.clone(),
        env: variables.collect::<BTreeMap<_, _>>().into_iter().collect(),
        user: hook.user.clone(),
        working_dir: hook.working_dir.clone(),
        privileged: hook.privileged,
        ..ExecStart::default()
    };

    // Dropping this sender closes the process's standard input.
    let (inputs, requests) = mpsc::channel(1);
    let _ = inputs.try_send(ExecInput { input: Some(exec_input::Input::Start(start)) });
    let mut outputs = client.node.exec(ReceiverStream::new(requests)).await?.into_inner();
    while let Some(message) = outputs.message().await? {
        // Ignore write errors, so that the command finishes even if the output is closed.
        match message.output {
            Some(Output::Stdout(bytes)) => drop(std::io::stdout().write_all(&bytes)),
            Some(Output::Stderr(bytes)) => drop(std::io::stderr().write_all(&bytes)),
            Some(Output::ExitCode(code)) => return Ok(code),
            _ => {}
        }
    }
    Err(Error::Protocol(format!("{}: the exec stream ended without an exit code", container.name)))
}
