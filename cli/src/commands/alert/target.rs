//! `orca alert target create|ls|rm|test`.

use std::path::PathBuf;

use docker_types::convert::human;
use model::{AlertChange, AlertTarget, AlertTargetKind, SecretData};
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::commands::secret;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};

/// Manage where alerts are sent
#[derive(Debug, clap::Subcommand)]
pub enum TargetCommand {
    /// Add a target, if it accepts a test message
    Create(Box<CreateArgs>),
    /// List targets
    #[command(alias = "list")]
    Ls {
        /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
        #[arg(long, default_value = "table", value_parser = format::parse)]
        format: Format,
    },
    /// Remove a target and its credentials
    #[command(alias = "remove")]
    Rm {
        /// Name of the target
        name: String,
    },
    /// Send a test message from the connected manager
    Test {
        /// Name of the target
        name: String,
    },
}

/// Arguments of `orca alert target create`.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// File with additional CA certificates for the server (PEM)
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Sender of the mails
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// Add the target without sending a test message
    #[arg(long)]
    no_test: bool,
    /// File with the password of --user, or else with a bearer token ("-" for STDIN)
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Recipient of the mails
    #[arg(long, value_name = "ADDRESS")]
    to: Vec<String>,
    /// Type of the target: webhook, slack, ntfy, alertmanager, smtp or heartbeat (default: smtp or webhook, by the URL)
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<AlertTargetKind>,
    /// File with the URL, which keeps it out of the shell's history ("-" for STDIN)
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    url_file: Option<PathBuf>,
    /// User for SMTP or for HTTP basic authentication
    #[arg(long)]
    user: Option<String>,
    /// Name of the target
    name: String,
    /// URL with the scheme https, http, smtp (STARTTLS), smtps (TLS) or smtp+insecure
    #[arg(required_unless_present = "url_file")]
    url: Option<String>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.alertTargetContext",
    columns: "{{.Name}}\t{{.Type}}\t{{.Server}}\t{{.Status}}\t{{.Error}}",
    headers: &[],
};

/// Runs an `orca alert target` subcommand.
pub async fn run(host: &DaemonTarget, command: TargetCommand) -> Result<()> {
    match command {
        TargetCommand::Create(args) => create(host, *args).await,
        TargetCommand::Ls { format } => list(host, &format).await,
        TargetCommand::Rm { name } => {
            let mut client = Client::connect(host).await?;
            client::alerts::change(&mut client, AlertChange::RemoveTarget(name.clone())).await?;
            format::write(&format!("{name}\n"))
        }
        TargetCommand::Test { name } => {
            let mut client = Client::connect(host).await?;
            client::alerts::test_target(&mut client, name.clone()).await?;
            format::write(&format!("{name} accepted the test message\n"))
        }
    }
}

async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let url = match args.url {
        Some(url) => url,
        None => read(args.url_file)?,
    };
    let default_kind = if url.starts_with("smtp") { AlertTargetKind::Smtp } else { AlertTargetKind::Webhook };
    let target = AlertTarget {
        kind: args.kind.unwrap_or(default_kind),
        url: SecretData::new(url.into_bytes()),
        user: args.user.unwrap_or_default(),
        password: SecretData::new(read(args.password_file)?.into_bytes()),
        ca: read(args.ca_file)?,
        from: args.from.unwrap_or_default(),
        to: args.to,
    };

    let mut client = Client::connect_or_start(host).await?;
    client::alerts::create_target(&mut client, args.name.clone(), target, !args.no_test).await?;
    format::write(&format!("{}\n", args.name))
}

/// Returns the text of `file` without its final line break, or nothing if there is no file.
fn read(file: Option<PathBuf>) -> Result<String> {
    let Some(file) = file else { return Ok(String::new()) };
    let bytes = secret::create::read(&file, AlertTarget::SIZE_MAX)?;
    let text = model::text::read(bytes.as_slice());
    let text = text.map_err(|source| crate::error::Error::File { action: "read", path: file, source })?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

async fn list(host: &DaemonTarget, format: &Format) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let alerts = client::alerts::list(&mut client).await?;

    let rows = alerts.targets.iter().map(|(name, target)| {
        let failure = alerts.log.failures.get(name);
        let age = failure.map(|it| human::duration(clock::now().since(it.since)).to_lowercase());
        let row = json!({
            "Name": name,
            "Type": target.kind.to_string(),
            "Server": model::text::replace_invalid(target.url.reveal()),
            "Status": age.map_or_else(|| "ok".to_owned(), |age| format!("failing for {age}")),
            "Error": failure.map(|it| it.error.as_str()).unwrap_or_default(),
        });
        Value::row(&row, Default::default())
    });
    LISTING.print(format, &Vec::from_iter(rows))
}
