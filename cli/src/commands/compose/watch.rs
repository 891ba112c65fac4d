//! `orca compose watch` and `up --watch`: applies local file changes to containers, as configured in `develop.watch`.

use std::path::PathBuf;

use api::node::stream_output::Output;
use api::node::{ExecInput, ExecStart, exec_input};
use clap::Args;
use compose::create::CreateOptions;
use compose::pull::ImageOptions;
use compose::watch::{WatchHooks, WatchOptions, WatchSession};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::interrupt::INTERRUPTED;
use super::project::ProjectArgs;
use crate::client::{Client, DaemonTarget};
use crate::commands::container::copy;
use crate::error::{Error, Result};
use crate::output::format;
use crate::output::screen::{self, Stream};

/// Arguments of `orca compose watch`.
#[derive(Debug, Args)]
pub struct WatchArgs {
    /// Only watch, without building and starting the services first
    #[arg(long)]
    no_up: bool,
    /// Remove dangling images after a rebuild (use --prune=false to keep them)
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = crate::compat::go_bool, hide_default_value = true, hide_possible_values = true)]
    prune: bool,
    /// Hide build output
    #[arg(long)]
    quiet: bool,
    /// Services to watch (default: all)
    services: Vec<String>,
}

/// Watches for file changes until the user presses Ctrl-C. The application keeps running afterwards.
pub async fn watch(host: &DaemonTarget, project: &ProjectArgs, args: WatchArgs) -> Result<()> {
    let loaded = project.load(&args.services)?;
    // Start watching first, so that changes made during startup are not missed.
    let watching =
        WatchSession::new(&loaded, WatchOptions { quiet: args.quiet, prune: args.prune, dry_run: host.dry_run })?;
    let mut client = Client::connect_or_start(host).await?;
    let error = |source| Error::Terminal { action: "watch for Ctrl-C", source };
    let mut interrupts = signal(SignalKind::interrupt()).map_err(error)?;
    let mut terminations = signal(SignalKind::terminate()).map_err(error)?;
    let work = async {
        if !args.no_up {
            let images = ImageOptions { rebuilds_watched: true, quiet_build: args.quiet, ..ImageOptions::default() };
            let options = CreateOptions { services: &args.services, images, ..CreateOptions::default() };
            compose::up::start(&mut client, &loaded, &options, host.dry_run).await?;
        }
        watching.run(&mut client, &loaded).await
    };

    tokio::select! {
        ended = work => ended,
        _ = interrupts.recv() => Err(Error::Exit(INTERRUPTED)),
        _ = terminations.recv() => Err(Error::Exit(INTERRUPTED)),
    }
}

impl WatchHooks for Client {
    async fn sync_files(&mut self, container: &str, remove: &[Vec<u8>], files: &[(PathBuf, Vec<u8>)]) -> Result<()> {
        copy::sync(self, container, remove, files).await
    }

    async fn run_command(&mut self, name: &str, start: ExecStart) -> Result<i32> {
        // Dropping this sender closes the process's standard input.
        let (inputs, requests) = mpsc::channel(1);
        let _ = inputs.try_send(ExecInput { input: Some(exec_input::Input::Start(start)) });
        let mut outputs = self.node.exec(ReceiverStream::new(requests)).await?.into_inner();
        while let Some(message) = outputs.message().await? {
            // Ignore write errors, so that the command finishes even if the output is closed.
            match message.output {
                Some(Output::Stdout(bytes)) => drop(screen::write_raw(Stream::Stdout, &bytes)),
                Some(Output::Stderr(bytes)) => drop(screen::write_raw(Stream::Stderr, &bytes)),
                Some(Output::ExitCode(code)) => return Ok(code),
                _ => {}
            }
        }
        Err(Error::Protocol(format!("{name}: the exec stream ended without an exit code")))
    }

    fn announce(&self, line: &str) {
        let _ = format::write(&format!("{line}\n"));
    }
}
