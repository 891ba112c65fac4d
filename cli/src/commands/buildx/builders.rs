//! `orca buildx create|inspect|use|rm`.
//!
//! Scripts test whether a builder exists, so each name is stored as an empty file.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use build_client::BUILDKIT_VERSION;
use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;
use crate::output::options::warn;
use crate::{clock, docker_config, environment};

const DEFAULT: &str = "default";
/// The file that holds the name of the current builder. It is not a valid name itself.
const CURRENT: &str = ".current";

/// Arguments of `orca buildx create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Builder name (default: a new name)
    #[arg(long)]
    name: Option<String>,
    /// Make it the current builder
    #[arg(long = "use")]
    select: bool,
    /// Accept a builder that already exists
    #[arg(long, alias = "leave")]
    append: bool,
    /// Context or endpoint; builds run on the current daemon regardless
    endpoint: Option<String>,
}

/// Arguments of `orca buildx inspect` and `orca buildx stop`.
#[derive(Debug, Args)]
pub struct NameArgs {
    /// Builder name, if NAME is not given
    #[arg(long, value_name = "NAME")]
    builder: Option<String>,
    /// Builder name (default: the current builder)
    name: Option<String>,
}

/// Arguments of `orca buildx use`.
#[derive(Debug, Args)]
pub struct SelectArgs {
    /// Builder name
    name: String,
}

/// Arguments of `orca buildx rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Remove only inactive builders, of which there are none
    #[arg(long)]
    all_inactive: bool,
    /// Builder name, if NAMES are not given
    #[arg(long, value_name = "NAME")]
    builder: Option<String>,
    /// Builder names (default: the current builder)
    names: Vec<String>,
}

impl NameArgs {
    /// Returns the name of the selected builder. Fails if there is no such builder.
    pub fn resolve(self, host: &DaemonTarget) -> Result<String> {
        let given = self.name.or(self.builder).filter(|name| !name.is_empty());
        find(host, &given.unwrap_or_else(|| current(host)))
    }
}

/// Stores a name and prints it.
pub fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let given = args.name.filter(|name| !name.is_empty());
    let name = given.unwrap_or_else(|| format!("builder-{:x}", clock::now().0)).to_ascii_lowercase();
    if !is_name(&name) {
        let reason = "expected a letter, followed by letters, digits, '.', '_' or '-'".into();
        return Err(Error::Flag { flag: "--name", value: name, reason });
    }
    if !args.append && names(host).contains(&name) {
        return Err(Error::Precondition(format!("existing instance for {name:?}: choose another name, or remove it")));
    }

    if args.endpoint.is_some_and(|endpoint| endpoint != host.context) {
        warn("ignoring the endpoint: select the daemon that builds with --context or -H");
    }
    write(&name, "")?;
    if args.select {
        write(CURRENT, &name)?;
    }
    format::write(&format!("{name}\n"))
}

/// Describes a builder. Starts the daemon as a build would, and fails if it is unreachable.
pub async fn inspect(host: &DaemonTarget, args: NameArgs) -> Result<()> {
    let name = args.resolve(host)?;
    let platform = Client::connect_or_start(host).await?.platform().await?;

    format::write(&format!(
        "Name:   {name}\nDriver: docker\n\nNodes:\n\
         Name:             {name}\n\
         Endpoint:         {}\n\
         Status:           running\n\
         BuildKit version: {BUILDKIT_VERSION}\n\
         Platforms:        {platform}\n",
        host.address,
    ))
}

/// Sets the current builder.
pub fn select(host: &DaemonTarget, args: &SelectArgs) -> Result<()> {
    write(CURRENT, &find(host, &args.name)?)
}

/// Removes stored names.
pub fn remove(host: &DaemonTarget, mut args: RemoveArgs) -> Result<()> {
    if args.names.is_empty() && !args.all_inactive {
        args.names.push(args.builder.unwrap_or_else(|| current(host)));
    }

    for name in &args.names {
        let name = find(host, name)?;
        if name == DEFAULT || name == host.context {
            return Err(Error::Precondition(format!("builder {name} belongs to a context and cannot be removed")));
        }

        let path = directory()?.join(&name);
        fs::remove_file(&path).map_err(|source| Error::File { action: "remove", path, source })?;
        eprintln!("{name} removed");
    }
    Ok(())
}

/// Returns the names of all builders. As in buildx, the context is a builder too.
pub fn names(host: &DaemonTarget) -> BTreeSet<String> {
    let files = directory().ok().and_then(|path| fs::read_dir(path).ok()).into_iter().flatten();
    let stored = files.filter_map(|file| file.ok()?.file_name().into_string().ok()).filter(|name| is_name(name));
    stored.chain([DEFAULT.to_owned(), host.context.clone()]).collect()
}

/// Returns the name of the current builder.
pub fn current(host: &DaemonTarget) -> String {
    let stored = || find(host, &fs::read_to_string(directory().ok()?.join(CURRENT)).ok()?).ok();
    let variable = environment::variable("BUILDX_BUILDER");
    variable.or_else(stored).unwrap_or_else(|| host.context.clone())
}

fn find(host: &DaemonTarget, name: &str) -> Result<String> {
    // Kamal creates its builder after an error that contains "no builder".
    let missing = || Error::Precondition(format!("no builder {name:?} found: create it with `orca buildx create`"));
    names(host).into_iter().find(|known| known.eq_ignore_ascii_case(name)).ok_or_else(missing)
}

fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn directory() -> Result<PathBuf> {
    let missing =
        || Error::Usage("cannot locate the directory for builders: set --config, DOCKER_CONFIG or HOME".into());
    Ok(docker_config::directory().ok_or_else(missing)?.join("orca-builders"))
}

fn write(file: &str, text: &str) -> Result<()> {
    let directory = directory()?;
    let path = directory.join(file);
    let written =
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).and_then(|()| fs::write(&path, text));
    written.map_err(|source| Error::File { action: "write", path, source })
}
