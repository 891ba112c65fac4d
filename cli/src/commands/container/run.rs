//! `orca container run`.

use api::node::AttachStart;
use clap::Args;
use model::AttachConfig;

use super::attach::{self, DetachKeysArgs, SigProxyArgs};
use super::cidfile::Cidfile;
use super::create::create_container;
use super::request::CreateArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{format, terminal};
use crate::stdio;

/// Arguments of `orca run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Print the container's ID and return without waiting
    #[arg(short, long)]
    detach: bool,
    #[command(flatten)]
    keys: DetachKeysArgs,
    #[command(flatten)]
    proxy: SigProxyArgs,
    #[command(flatten)]
    create: CreateArgs,
}

/// Creates and starts a container. Without `--detach`, stays attached until the container exits, and the command then
/// exits with the container's exit code.
pub async fn run(host: &DaemonTarget, args: RunArgs) -> Result<()> {
    let streams = &args.create.streams;
    if let Some(stream) = streams.attach.first().filter(|_| args.detach) {
        let reason = "cannot specify both --attach and --detach".into();
        return Err(Error::Flag { flag: "--attach", value: stream.clone(), reason }.with_exit_code(1));
    }

    let AttachConfig { stdout, stderr, .. } = streams.attach_config(args.create.interactive, args.detach);
    let options = stdio::AttachOptions {
        stdin: args.create.interactive,
        stdout,
        stderr,
        tty: args.create.tty,
        signals: args.proxy.sig_proxy,
        detach: Some(stdio::detach_keys(args.keys.detach_keys.as_deref())?),
    };

    if options.tty && options.stdin && !args.detach {
        // Docker exits with 1 here, not with 125.
        terminal::require_tty().map_err(|error| error.with_exit_code(1))?;
    }

    let cidfile = streams.id_file();
    let pull = args.create.pull.clone();
    let request = args.create.request(args.detach)?;
    let auto_remove = request.auto_remove;
    let mut cidfile = cidfile.map(Cidfile::create).transpose()?;
    let mut client = Client::connect_or_start(host).await?;
    let id = create_container(&mut client, request, &pull, cidfile.as_mut()).await?;
    let result = if args.detach {
        client::containers::start(&client, id.clone()).await.map(|()| None).map_err(Error::from)
    } else {
        start_and_attach(&mut client, &id, options.clone()).await
    };

    match result {
        Ok(_) if args.detach => format::write(&format!("{id}\n")),
        Ok(code) => attach::exit_result(code),
        Err(error) => {
            remove_after_failure(&mut client, auto_remove, &id).await;
            Err(error)
        }
    }
}

async fn start_and_attach(client: &mut Client, id: &str, options: stdio::AttachOptions) -> Result<Option<i32>> {
    if !options.stdout && !options.stderr {
        // No output is attached, so print the ID instead.
        format::write(&format!("{id}\n"))?;
    }

    let start = AttachStart {
        container: id.into(),
        stdin: options.stdin,
        start_container: true,
        logs: false,
        wait_for_start: false,
        size: if options.tty { terminal::size() } else { None },
    };
    attach::attach_streams(client, start, options).await
}

/// Removes a `--rm` container after starting it or attaching to it has failed. The removal is not forced, so a
/// container that did start keeps running.
pub async fn remove_after_failure(client: &mut Client, auto_remove: bool, id: &str) {
    if auto_remove {
        let _ = client::containers::remove(client, id.into(), false, true).await;
    }
}
