//! `orca backup target create|ls|update|check|confirm|rm`.

use std::path::{Path, PathBuf};

use api::backup::{CreateTargetRequest, UpdateTargetRequest};
use model::{BackupTarget, Node, TargetContent};
use serde_json::json;
use template::Value;

use super::credentials::{KeyArgs, S3Args, is_directory, read_secret};
use super::node_id;
use crate::client::{Client, DaemonTarget, read_pem};
use crate::clock;
use crate::error::{Error, Result, combine_errors};
use crate::output::format::{self, Format, Listing};
use crate::output::human;

/// Subcommands of `orca backup target`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Add an S3 bucket or a directory as a target, and print its generated password
    Create(Box<CreateArgs>),
    /// List targets
    #[command(alias = "list")]
    Ls {
        /// Only display target names
        #[arg(short, long)]
        quiet: bool,
        /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
        #[arg(long, value_parser = format::parse)]
        format: Option<Format>,
    },
    /// Change the URL, password, keys or other settings of a target, or suspend its retention
    Update(Box<UpdateArgs>),
    /// Check that a target works, and that the password you have kept is right
    Check {
        /// File with the password, or - for standard input
        #[arg(long, value_name = "FILE", default_value = "-")]
        password_file: PathBuf,
        /// Name of the target
        name: String,
    },
    /// Confirm that this rebuilt cluster replaces the original, and let its backups expire
    Confirm {
        /// Name of the target
        name: String,
    },
    /// Forget one or more targets and their backups; the files stay
    #[command(alias = "remove")]
    Rm {
        /// Remove a target even if it has backups or a volume uses it
        #[arg(short, long)]
        force: bool,
        /// Names of the targets
        #[arg(required = true)]
        names: Vec<String>,
    },
}

impl Command {
    /// Returns the node that the command names, also by default.
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::Create(args) => args.node(),
            Self::Update(args) => args.node.as_deref(),
            Self::Ls { .. } | Self::Check { .. } | Self::Confirm { .. } | Self::Rm { .. } => None,
        }
    }
}

/// The flags that say whether a target gets the cluster's state.
#[derive(Debug, clap::Args)]
struct ContentArgs {
    /// Also store the cluster state with all secrets, which a rebuild needs (default for the first target)
    #[arg(long)]
    cluster_state: bool,
    /// Store only volumes (default for further targets)
    #[arg(long, conflicts_with = "cluster_state")]
    no_cluster_state: bool,
}

impl ContentArgs {
    fn omits_cluster(&self) -> Option<bool> {
        (self.cluster_state || self.no_cluster_state).then_some(self.no_cluster_state)
    }
}

/// Arguments of `orca backup target create`.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// File with the password that encrypts the backups, or - for standard input (default: generate one)
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Node that has the directory: ID, hostname, or self (default: self)
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    content: ContentArgs,
    #[command(flatten)]
    s3: S3Args,
    /// Name of the target
    name: String,
    /// An absolute path, s3://BUCKET/PREFIX or s3:https://HOST/BUCKET/PREFIX
    url: String,
}

impl CreateArgs {
    fn node(&self) -> Option<&str> {
        self.node.as_deref().or(is_directory(&self.url).then_some("self"))
    }
}

/// Arguments of `orca backup target update`.
#[derive(Debug, clap::Args)]
pub struct UpdateArgs {
    /// New URL, to which the target's files have been copied; S3 settings are read as for a new target
    #[arg(long)]
    url: Option<String>,
    /// File with the new password, or - for standard input
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Replace the S3 keys with those in the environment; implied by a key file
    #[arg(long, conflicts_with = "url")]
    rotate_keys: bool,
    #[command(flatten)]
    s3: S3Args,
    #[command(flatten)]
    content: ContentArgs,
    /// Node that has the directory now: ID, hostname, or self
    #[arg(long)]
    node: Option<String>,
    /// Space that the backups of each node's volumes may take, such as 200g, or 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = docker_types::parse::bytes)]
    node_limit: Option<u64>,
    /// Keep all backups, regardless of their retention
    #[arg(long)]
    hold: bool,
    /// Let backups expire and be pruned again
    #[arg(long, conflicts_with = "hold")]
    release: bool,
    /// Name of the target
    name: String,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.backupTargetContext",
    columns: "{{.Name}}\t{{.Location}}\t{{.Node}}\t{{.Content}}\t{{.Retention}}\t{{.NodeLimit}}\t{{.CreatedSince}}",
    headers: &[("CreatedSince", "CREATED"), ("CreatedAt", "CREATED AT"), ("NodeLimit", "LIMIT PER NODE")],
};

/// Runs an `orca backup target` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Create(args) => create(host, *args).await,
        Command::Ls { quiet, format } => list(host, &format.unwrap_or_default().with_quiet(quiet, "{{.Name}}")).await,
        Command::Update(args) => update(host, *args).await,
        Command::Check { password_file, name } => check(host, name, &password_file).await,
        Command::Confirm { name } => confirm(host, name).await,
        Command::Rm { force, names } => remove(host, names, force).await,
    }
}

async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let mut client = Client::connect_or_start(host).await?;
    let request = CreateTargetRequest {
        node: node_id(&mut client, args.node()).await?.unwrap_or_default(),
        name: args.name.clone(),
        url: args.url.clone(),
        s3: args.s3.read(&args.url)?,
        password: args.password_file.map(|path| read_secret(&path, "Password")).transpose()?,
        omits_cluster: args.content.omits_cluster(),
    };

    let created = client::backups::create_target(&mut client, request).await?;

    // Standard output has only the password, so that it can be redirected into a password file.
    match created.generated_password {
        Some(password) => {
            eprintln!("Created backup target {}. Its password is shown only this once:\n", args.name);
            format::write(&format!("{password}\n"))?;
        }
        None => eprintln!("Created backup target {}.", args.name),
    }
    if let Some(target) = created.target {
        describe_new(&BackupTarget::try_from(target)?);
    }
    for note in &created.notes {
        eprintln!("{note}");
    }

    eprintln!("\nTo recover from the loss of your servers, keep these somewhere else:");
    eprintln!("  - the password, which is required to read the backups");
    if is_directory(&args.url) {
        eprintln!("  - the directory {}, or an up-to-date copy of it", args.url);
    } else {
        eprintln!("  - the URL {}, and the bucket's server, region and keys", args.url);
    }
    Ok(())
}

/// Says what a new target gets, and whether it shares the fate of the volumes.
fn describe_new(target: &BackupTarget) {
    let name = &target.name;
    match target.content {
        TargetContent::VolumesAndCluster => eprintln!(
            "It also gets the cluster state, so its password opens all secrets of all stacks. To send it only volumes, \
             run `orca backup target update --no-cluster-state {name}`."
        ),
        TargetContent::Volumes => eprintln!(
            "It gets only volumes, so a lost cluster cannot be rebuilt from it. To send it the cluster state with all \
             secrets, run `orca backup target update --cluster-state {name}`."
        ),
    }

    if target.is_on_data_disk {
        eprintln!(
            "The directory is on the same disk as that node's volumes, so it does not survive the loss of that disk."
        );
    }
}

async fn list(host: &DaemonTarget, format: &Format) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let targets = client::backups::targets(&mut client).await?;
    let nodes = client.control.nodes().await?;
    LISTING.print(format, &Vec::from_iter(targets.iter().map(|target| row(target, &nodes))))
}

fn row(target: &BackupTarget, nodes: &[Node]) -> Value {
    let node = target.node.map(|id| match nodes.iter().find(|node| node.id == id) {
        Some(node) => node.description.hostname.clone(),
        None => format!("{id} (removed)"),
    });
    let retention = if target.is_held { "held" } else { "active" };
    let limit =
        if target.node_limit_bytes == 0 { "none".to_owned() } else { human::binary_size(target.node_limit_bytes) };
    let content = match target.content {
        TargetContent::VolumesAndCluster => "volumes, cluster state",
        TargetContent::Volumes => "volumes",
    };
    let row = json!({
        "Content": content,
        "CreatedAt": target.created_at.to_rfc3339_trimmed(),
        "CreatedSince": human::ago(target.created_at, clock::now()),
        "Location": target.location,
        "Name": target.name,
        "Node": node.unwrap_or_default(),
        "NodeLimit": limit,
        "Retention": retention,
    });
    Value::row(&row, Default::default())
}

/// Returns the request that changes where a target is, and how to reach it.
fn access_changes(url: Option<String>, s3: S3Args, rotate_keys: bool) -> Result<UpdateTargetRequest> {
    if let Some(url) = url {
        return Ok(UpdateTargetRequest { s3: s3.read(&url)?, url: Some(url), ..UpdateTargetRequest::default() });
    }

    // The environment may have the keys of another bucket, so they are used only on request.
    let (keys, cacert) = s3.into_credentials()?;
    let has_new_keys = rotate_keys || keys != KeyArgs::default();
    let (access_key, secret_key) = has_new_keys.then(|| keys.read()).transpose()?.unzip();
    let ca_pem = cacert.as_deref().map(read_pem).transpose()?;
    Ok(UpdateTargetRequest { access_key, secret_key, ca_pem, ..UpdateTargetRequest::default() })
}

async fn update(host: &DaemonTarget, args: UpdateArgs) -> Result<()> {
    let access = access_changes(args.url, args.s3, args.rotate_keys)?;
    let password = args.password_file.map(|path| read_secret(&path, "New password")).transpose()?;

    let mut client = Client::connect(host).await?;
    let changes = UpdateTargetRequest {
        password,
        node: node_id(&mut client, args.node.as_deref()).await?,
        is_held: (args.hold || args.release).then_some(args.hold),
        node_limit_bytes: args.node_limit,
        omits_cluster: args.content.omits_cluster(),
        ..access
    };
    if changes == UpdateTargetRequest::default() {
        return Err(Error::Usage("nothing to change: see `orca backup target update --help`".into()));
    }

    let request = UpdateTargetRequest { name: args.name.clone(), ..changes };
    for note in client::backups::update_target(&mut client, request).await? {
        eprintln!("{note}");
    }
    format::write(&format!("{}\n", args.name))
}

async fn check(host: &DaemonTarget, name: String, password_file: &Path) -> Result<()> {
    let password = read_secret(password_file, "Password")?;
    let mut client = Client::connect(host).await?;

    client::backups::check_target(&mut client, name.clone(), password).await?;
    format::write(&format!("Backup target {name} works, and the password is right.\n"))
}

async fn confirm(host: &DaemonTarget, name: String) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let request = UpdateTargetRequest { name: name.clone(), is_held: Some(false), ..UpdateTargetRequest::default() };
    client::backups::update_target(&mut client, request).await?;
    format::write(&format!("{name}\n"))
}

async fn remove(host: &DaemonTarget, names: Vec<String>, force: bool) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut failures = Vec::new();
    for name in names {
        match client::backups::remove_target(&mut client, name.clone(), force).await {
            Ok(()) => format::write(&format!("{name}\n"))?,
            Err(status) => failures.push(Error::from(status).to_string()),
        }
    }
    combine_errors(failures)
}
