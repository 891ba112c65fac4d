//! The `orca run` and `orca create` commands.

use api::node::{AttachStart, CreateContainerRequest, RemoveContainerRequest, StartContainerRequest};
use clap::Args;
use model::Maker;

use super::attach::{self, KeyArgs, ProxyArgs};
use super::cidfile::Cidfile;
use super::create::CreateArgs;
use crate::client::{Client, Host};
use crate::error::{Error, Result};
use crate::output::format;
use crate::stream;
use crate::{registry, terminal};

/// Arguments of `orca run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Run container in background and print container ID
    #[arg(short, long, conflicts_with = "attach")]
    detach: bool,
    #[command(flatten)]
    keys: KeyArgs,
    #[command(flatten)]
    proxy: ProxyArgs,
    #[command(flatten)]
    create: CreateArgs,
}

/// Options for attaching to a new container and recording its ID
#[derive(Debug, Args)]
pub struct StreamArgs {
    /// Attach only to these streams: stdin, stdout, stderr
    #[arg(short, long, value_name = "STREAM", value_parser = ["stdin", "stdout", "stderr"], ignore_case = true)]
    pub attach: Vec<String>,
    /// Write the container ID to the file, which must not exist
    #[arg(long, value_name = "FILE")]
    pub cidfile: Option<std::path::PathBuf>,
}

impl StreamArgs {
    /// Returns the streams to attach and the container ID file. With `detached`, no stream is attached.
    pub fn maker(&self, interactive: bool, detached: bool) -> Maker {
        let joins = |stream: &str| !detached && self.attach.iter().any(|name| name.eq_ignore_ascii_case(stream));
        let all = !detached && self.attach.is_empty();
        let id_file = self.cidfile.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        Maker {
            stdin: !detached && interactive || joins("stdin"),
            stdout: all || joins("stdout"),
            stderr: all || joins("stderr"),
            id_file,
        }
    }
}

/// Creates a container and prints its ID.
pub async fn create(host: &Host, args: CreateArgs) -> Result<()> {
    let (cidfile, pull) = (args.streams.cidfile.clone(), args.pull.clone());
    let request = args.request(false)?;
    let mut cidfile = cidfile.map(Cidfile::create).transpose()?;
    let mut client = Client::connect_or_start(host).await?;
    let id = make(&mut client, request, &pull, cidfile.as_mut()).await?;
    format::write(&format!("{id}\n"))
}

/// Creates a container, prints the daemon's warnings and writes the ID to `cidfile`. Adds the user's proxy settings as
/// environment variables unless the request already sets or unsets them.
async fn make(
    client: &mut Client,
    mut request: CreateContainerRequest,
    pull: &registry::PullFlags,
    cidfile: Option<&mut Cidfile>,
) -> Result<String> {
    let spec = request.spec.get_or_insert_default();
    for (name, value) in client.proxies() {
        if !spec.unset_env.contains(&name) {
            spec.env.entry(name).or_insert(value);
        }
    }
    let reply = registry::create(client, request, pull).await?;
    for warning in &reply.warnings {
        eprintln!("WARNING: {warning}");
    }
    if let Some(file) = cidfile {
        file.write(&reply.id)?;
    }
    Ok(reply.id)
}

/// Creates and starts a container. Unless detached, stays attached until the container exits, then exits with its exit
/// code.
pub async fn run(host: &Host, args: RunArgs) -> Result<()> {
    let streams = &args.create.streams;
    let Maker { stdout, stderr, .. } = streams.maker(args.create.interactive, args.detach);
    let options = stream::Options {
        stdin: args.create.interactive,
        stdout,
        stderr,
        tty: args.create.tty,
        signals: args.proxy.sig_proxy,
        detach: Some(terminal::detach_keys(args.keys.detach_keys.as_deref())?),
    };
    if options.tty && options.stdin && !args.detach {
        terminal::check_input()?;
    }
    let cidfile = streams.cidfile.clone();
    let pull = args.create.pull.clone();
    let request = args.create.request(args.detach)?;
    let auto_remove = request.auto_remove;
    let mut cidfile = cidfile.map(Cidfile::create).transpose()?;
    let mut client = Client::connect_or_start(host).await?;
    let id = make(&mut client, request, &pull, cidfile.as_mut()).await?;
    let ended = if args.detach {
        let started = client.node.start_container(StartContainerRequest { container: id.clone() }).await;
        started.map(|_| None).map_err(Error::from)
    } else {
        join(&mut client, &id, options.clone()).await
    };
    match ended {
        Ok(_) if args.detach => format::write(&format!("{id}\n")),
        Ok(code) => attach::exit(code),
        Err(error) => {
            discard(&mut client, auto_remove, &id).await;
            Err(error)
        }
    }
}

async fn join(client: &mut Client, id: &str, options: stream::Options) -> Result<Option<i32>> {
    if !options.stdout && !options.stderr {
        // No output is attached, so print the ID instead.
        format::write(&format!("{id}\n"))?;
    }
    let start = AttachStart {
        container: id.into(),
        stdin: options.stdin,
        start_container: true,
        logs: false,
        size: if options.tty { terminal::size() } else { None },
    };
    attach::join(client, start, options).await
}

/// Removes an auto-remove container that failed to start. If only attaching failed and the container is running, it
/// keeps running until it exits.
pub async fn discard(client: &mut Client, auto_remove: bool, id: &str) {
    if auto_remove {
        let remove = RemoveContainerRequest { container: id.into(), force: false, volumes: true };
        let _ = client.node.remove_container(remove).await;
    }
}
