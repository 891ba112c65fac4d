//! `orca context`: named daemon endpoints, and the choice of the endpoint that commands connect to.

mod export;
mod resolve;
mod store;

pub use resolve::{ConnectionOptions, TlsOptions, resolve};

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;

use crate::error::{Error, Result};
use crate::inspect;
use crate::output::format::{self, Format, Listing, natural_key};
use store::{Context, Store, Tls};
use template::Value;

/// The name of the built-in context, which always exists.
pub const DEFAULT: &str = "default";

/// Manage contexts
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Create a context
    Create(CreateArgs),
    /// Export a context to a tar archive
    Export(ExportArgs),
    /// Import a context from a tar archive
    Import(ImportArgs),
    /// Display detailed information on one or more contexts
    Inspect(InspectArgs),
    /// List contexts
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove one or more contexts
    #[command(alias = "remove")]
    Rm(RemoveArgs),
    /// Print the name of the current context
    Show,
    /// Update a context
    Update(UpdateArgs),
    /// Set the current context
    Use(UseArgs),
}

/// Arguments of `orca context create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Description of the context
    #[arg(long)]
    description: Option<String>,
    /// Daemon endpoint: host=unix://PATH, host=ssh://[USER@]HOST[:PORT], or
    /// host=tcp://HOST[:PORT],ca=FILE,cert=FILE,key=FILE
    #[arg(long, value_name = "KEY=VALUE,...")]
    docker: Vec<String>,
    /// Create the context from a named context
    #[arg(long, value_name = "CONTEXT")]
    from: Option<String>,
    /// Context name
    name: String,
}

/// Arguments of `orca context update`.
#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// Description of the context
    #[arg(long)]
    description: Option<String>,
    /// Daemon endpoint: host=unix://PATH, host=ssh://[USER@]HOST[:PORT], or
    /// host=tcp://HOST[:PORT],ca=FILE,cert=FILE,key=FILE
    #[arg(long, value_name = "KEY=VALUE,...")]
    docker: Vec<String>,
    /// Context name
    name: String,
}

/// Arguments of `orca context export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Context name
    name: String,
    /// File to write, or - for STDOUT (default: NAME.dockercontext)
    file: Option<PathBuf>,
}

/// Arguments of `orca context import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Name for the imported context
    name: String,
    /// File to read, or - for STDIN
    file: PathBuf,
}

/// Arguments of `orca context inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Format output as json or with a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Context names (default: the current context)
    names: Vec<String>,
}

/// Arguments of `orca context ls`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only show context names
    #[arg(short, long)]
    quiet: bool,
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

/// Arguments of `orca context rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Force the removal of a context in use
    #[arg(short, long)]
    force: bool,
    /// Context names
    #[arg(required = true)]
    names: Vec<String>,
}

/// Arguments of `orca context use`.
#[derive(Debug, Args)]
pub struct UseArgs {
    /// Context name
    name: String,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.clientContextContext",
    columns: "{{.Name}}{{if .Current}} *{{end}}\t{{.Description}}\t{{.DockerEndpoint}}\t{{.Error}}",
    headers: &[("DockerEndpoint", "DOCKER ENDPOINT"), ("Current", "")],
};

/// Runs an `orca context` subcommand.
pub async fn run(options: &ConnectionOptions, command: ContextCommand) -> Result<()> {
    let store = Store::open(options.config.clone());
    match command {
        ContextCommand::Create(args) => create(&store, options, args),
        ContextCommand::Update(args) => update(&store, args),
        ContextCommand::Export(args) => export::export(&find(&store, options, &args.name)?, args.file),
        ContextCommand::Import(args) => {
            let context = export::import(&args.name, &args.file)?;
            store.add(&context)?;
            print_success(&args.name, "Successfully imported context")
        }
        ContextCommand::Inspect(args) => inspect_contexts(&store, options, args).await,
        ContextCommand::Ls(args) => list(&store, options, args),
        ContextCommand::Rm(args) => remove(&store, options, args),
        ContextCommand::Show => format::write(&format!("{}\n", options.effective_context(&store.current()?))),
        ContextCommand::Use(args) => {
            store.get(&args.name)?;
            store.set_current(&args.name)?;
            if let Some(variable) = resolve::overriding_variable() {
                eprintln!("orca: {variable} is set and overrides the current context; unset it to use {}", args.name);
            }
            print_success(&args.name, "Current context is now")
        }
    }
}

/// Prints the context name to stdout and a confirmation to stderr, as Docker does.
fn print_success(name: &str, what: &str) -> Result<()> {
    format::write(&format!("{name}\n"))?;
    eprintln!("{what} {name:?}");
    Ok(())
}

/// Looks up a context by name. For the default context, an address from `--host` or the environment replaces the
/// default address.
fn find(store: &Store, options: &ConnectionOptions, name: &str) -> Result<Context> {
    let context = store.get(name)?;
    match options.host.as_ref().or(options.environment_host.as_ref()).filter(|_| name == DEFAULT) {
        Some(host) => Ok(Context { host: host.clone(), ..context }),
        None => Ok(context),
    }
}

fn create(store: &Store, options: &ConnectionOptions, args: CreateArgs) -> Result<()> {
    let mut context = match (&args.from, parse_endpoint(&args.docker)?) {
        (Some(_), Some(_)) => {
            return Err(Error::Unsupported {
                what: "--from with --docker".into(),
                instead: "specify only one of them".into(),
            });
        }
        (None, Some((host, tls))) => Context { tls, ..Context::new(&args.name, &host) },
        (from, None) => {
            let from =
                from.clone().map_or_else(|| store.current().map(|current| options.effective_context(&current)), Ok)?;
            let context = find(store, options, &from)?;
            if context.host.starts_with("tcp://") && context.tls.is_none() {
                let instead = "specify --docker host=tcp://HOST,ca=FILE,cert=FILE,key=FILE".into();
                return Err(Error::Unsupported {
                    what: format!("copying context {from:?} without its certificates"),
                    instead,
                });
            }
            Context { name: args.name.clone(), ..context }
        }
    };
    if let Some(description) = args.description {
        context.description = description;
    }
    store.add(&context)?;
    print_success(&args.name, "Successfully created context")
}

fn update(store: &Store, args: UpdateArgs) -> Result<()> {
    let mut context = store.get(&args.name)?;
    if let Some(description) = args.description {
        context.description = description;
    }
    if let Some(endpoint) = parse_endpoint(&args.docker)? {
        (context.host, context.tls) = endpoint;
    }
    store.update(&context)?;
    print_success(&args.name, "Successfully updated context")
}

/// Parses `--docker` values such as `host=tcp://a,ca=…,cert=…,key=…` into an address and TLS material. The fields may
/// be spread over several flags.
fn parse_endpoint(given: &[String]) -> Result<Option<(String, Option<Tls>)>> {
    if given.is_empty() {
        return Ok(None);
    }
    let endpoint = given.join(",");
    let invalid = |reason: &str| Error::Flag { flag: "--docker", value: endpoint.clone(), reason: reason.into() };
    let pairs = model::csv::fields(&endpoint).map_err(|error| invalid(&error.to_string()))?;
    let (mut host, mut files) = (None, [None, None, None]);
    for pair in &pairs {
        match pair.split_once('=') {
            Some(("host", address)) => host = Some(address.to_owned()),
            Some(("ca", path)) => files[0] = Some(path),
            Some(("cert", path)) => files[1] = Some(path),
            Some(("key", path)) => files[2] = Some(path),
            Some(("skip-tls-verify", "false")) => {}
            Some(("skip-tls-verify", _)) => {
                return Err(invalid(
                    "skipping TLS verification would let any server impersonate the daemon: specify the daemon's CA with ca=",
                ));
            }
            Some(("from", _)) => return Err(invalid("use --from CONTEXT")),
            _ => {
                return Err(invalid(
                    "expected host=unix://PATH, host=ssh://[USER@]HOST[:PORT] or host=tcp://HOST[:PORT],ca=FILE,cert=FILE,key=FILE",
                ));
            }
        }
    }
    let host = host.ok_or_else(|| invalid("expected host=ADDRESS"))?;
    let is_tcp = matches!(api::client::Endpoint::parse(&host)?, api::client::Endpoint::Tcp { .. });
    match (is_tcp, files) {
        (false, [None, None, None]) => Ok(Some((host, None))),
        (false, _) => Err(invalid("certificates are for tcp:// only")),
        (true, [Some(ca), Some(cert), Some(key)]) => {
            let read = |path: &str| crate::client::read_pem(std::path::Path::new(path));
            let tls = Tls { ca: read(ca)?, cert: read(cert)?, key: read(key)? };
            api::tls::Identity::from(tls.clone()).client()?;
            Ok(Some((host, Some(tls))))
        }
        (true, _) => Err(invalid("tcp:// requires mutual TLS: specify ca=FILE, cert=FILE and key=FILE")),
    }
}

async fn inspect_contexts(store: &Store, options: &ConnectionOptions, args: InspectArgs) -> Result<()> {
    let names = if args.names.is_empty() { vec![options.effective_context(&store.current()?)] } else { args.names };
    inspect::print_all(args.format.as_deref(), &names, async |name| {
        let context = find(store, options, name)?;
        let metadata = match context.description.is_empty() {
            true => json!({}),
            false => json!({ "Description": context.description }),
        };
        Ok(json!({
            "Name": context.name,
            "Metadata": metadata,
            "Endpoints": { "docker": { "Host": context.host, "SkipTLSVerify": false } },
            "TLSMaterial": context.tls.as_ref().map_or_else(
                || json!({}), |_| json!({ "docker": ["ca.pem", "cert.pem", "key.pem"] })),
            "Storage": { "MetadataPath": store.context_path(name), "TLSPath": "<IN MEMORY>" },
        }))
    })
    .await
}

fn list(store: &Store, options: &ConnectionOptions, args: ListArgs) -> Result<()> {
    let in_use = options.effective_context(&store.current()?);
    let mut names = store.names();
    // List the current context even if it no longer exists, because every other command fails on it.
    if !names.contains(&in_use) {
        names.push(in_use.clone());
    }
    names.sort_by(|a, b| natural_key(a).cmp(&natural_key(b)));
    if args.quiet {
        return format::write(&names.iter().map(|name| format!("{name}\n")).collect::<String>());
    }
    let row = |name: &String| {
        let (context, error) = match find(store, options, name) {
            Ok(context) => (context, String::new()),
            Err(error) => (Context::new(name, ""), error.to_string()),
        };
        Value::from(&json!({
            "Current": *name == in_use,
            "Description": context.description,
            "DockerEndpoint": context.host,
            "Error": error,
            "Name": name,
        }))
    };
    LISTING.print(&args.format, &names.iter().map(row).collect::<Vec<_>>())
}

fn remove(store: &Store, options: &ConnectionOptions, args: RemoveArgs) -> Result<()> {
    let in_use = options.effective_context(&store.current()?);
    let mut failures = 0;
    for name in &args.names {
        let result = match name == &in_use && !args.force {
            true => Err(Error::Unsupported {
                what: format!("removing the current context {name:?}"),
                instead: "switch to another context with `orca context use`, or use --force".into(),
            }),
            false => match store.remove(name) {
                Err(Error::NotFound { .. }) if args.force => Ok(()),
                removed => removed,
            },
        };
        match result {
            Ok(()) => format::write(&format!("{name}\n"))?,
            Err(error) => {
                failures += 1;
                eprintln!("orca: {error}");
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}
