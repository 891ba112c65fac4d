//! The daemon's configuration file. Its keys become flags, so that both are parsed and validated by the same code.

mod document;
pub mod import;
mod keys;
pub mod published_address;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error as _;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches};
use serde_json::{Map, Value};
use tracing_subscriber::EnvFilter;

use self::document::{Document, Entry};
use self::keys::{KEYS, Key, Shape};
use super::DaemonArgs;
use crate::error::{Error, Result};
use crate::rootless::UserDaemon;

/// The configuration file of the host's daemon.
pub const DEFAULT_PATH: &str = "/etc/orca/daemon.json";

/// Names the mount point of the disk with the data directory of the host's daemon.
const DISK_RECORD: &str = "/etc/orca/data-root.disk";

/// The configuration file of Docker's daemon.
pub const DOCKER_PATH: &str = "/etc/docker/daemon.json";

/// Unparsed values of the daemon's flags, by long name.
pub type Flags = BTreeMap<String, Vec<OsString>>;

/// Returns the flags that are on the command line, given the matches of `orca daemon`.
pub fn given_flags(matches: &ArgMatches) -> Flags {
    let mut flags = Flags::new();
    for flag in command().get_arguments() {
        let id = flag.get_id().as_str();
        if let Some(name) = flag.get_long()
            && matches.value_source(id) == Some(ValueSource::CommandLine)
        {
            flags.insert(name.to_owned(), matches.get_raw(id).into_iter().flatten().map(OsString::from).collect());
        }
    }
    flags
}

fn command() -> clap::Command {
    crate::compat::with_docker_flag_syntax(DaemonArgs::augment_args(clap::Command::new("daemon")))
}

/// Runs the flags' parsers. On failure, returns the parser's own message.
fn parse_flags(flags: &Flags) -> Result<DaemonArgs, String> {
    let mut words = vec![OsString::from("daemon")];
    for (name, values) in flags {
        for value in values {
            let mut word = OsString::from(format!("--{name}="));
            word.push(value);
            words.push(word);
        }
    }

    let parsed = command().try_get_matches_from(words).and_then(|matches| DaemonArgs::from_arg_matches(&matches));
    parsed.map_err(|error| error.source().map_or_else(|| error.kind().to_string(), ToString::to_string))
}

/// Adds the file's settings to the flags from the command line.
fn combine(given: &Flags, document: &Document) -> Result<Flags> {
    let mut flags = given.clone();
    for entry in &document.entries {
        add_entry(&mut flags, given, entry).map_err(|reason| document.error(entry, &reason))?;
    }
    Ok(flags)
}

fn add_entry(flags: &mut Flags, given: &Flags, entry: &Entry) -> Result<(), String> {
    let Some(key) = keys::find(&entry.name) else { return check_unapplied(entry) };
    if entry.is_redundant() {
        return Ok(());
    }
    if given.contains_key(key.flag) {
        return Err(format!("specified both in the file and as the flag --{}; remove one of them", key.flag));
    }

    let values = key.shape.decode(&entry.value).ok_or_else(|| format!("expected {}", key.shape.expected()))?;
    for value in values {
        let alone = Flags::from([(key.flag.to_owned(), vec![OsString::from(&value)])]);
        parse_flags(&alone).map_err(|reason| format!("invalid value {value:?}: {reason}"))?;
        flags.entry(key.flag.to_owned()).or_default().push(value.into());
    }
    Ok(())
}

/// Decides whether the daemon may start although it does not apply `entry`.
fn check_unapplied(entry: &Entry) -> Result<(), String> {
    match keys::REFUSED.iter().find(|(name, _)| *name == entry.name) {
        Some(_) if entry.is_redundant() => Ok(()),
        Some((_, instead)) => Err(format!("not supported, and not safe to ignore; remove the key, and {instead}")),
        None if keys::IGNORED.contains(&entry.name.as_str()) => Ok(()),
        None => Err(match KEYS.iter().find(|key| key.flag == entry.name) {
            Some(key) => format!("unknown key; the key for --{} is {}", key.flag, key.name),
            None => "unknown key; correct or remove it".into(),
        }),
    }
}

/// Returns the keys of Docker's file that do not have the same value in Orca's configuration.
fn unapplied_keys<'a>(docker: &'a Document, own: &Document, flags: &Flags) -> Vec<&'a str> {
    let is_applied = |entry: &Entry| match keys::find(&entry.name) {
        // The two daemons cannot share a directory, so any choice settles the matter.
        Some(key) if matches!(key.flag, "data-dir" | "run-dir") => flags.contains_key(key.flag),
        Some(key) => key.shape.decode(&entry.value).is_some_and(|values| {
            values.iter().all(|value| flags.get(key.flag).is_some_and(|set| set.contains(&OsString::from(value))))
        }),
        // Orca's own file already causes a warning about this key.
        None => own.settings().any(|other| other.name == entry.name),
    };
    docker.settings().filter(|entry| !is_applied(entry)).map(|entry| entry.name.as_str()).collect()
}

/// Returns the keys that have changed since the daemon started, and that a reload does not apply.
fn keys_needing_restart(started: &Flags, now: &Flags) -> Vec<&'static str> {
    let mut changed: Vec<&Key> = KEYS.iter().filter(|key| started.get(key.flag) != now.get(key.flag)).collect();
    changed.dedup_by_key(|key| key.flag);
    changed.iter().filter(|key| !keys::RELOADED_FLAGS.contains(&key.flag)).map(|key| key.name).collect()
}

fn warning(text: &str, names: &[&str]) -> Option<String> {
    (!names.is_empty()).then(|| format!("{text}: {}", names.join(", ")))
}

/// Reads a configuration file. A missing file counts as empty unless it is required.
fn read(path: &Path, is_required: bool) -> Result<Document> {
    match std::fs::File::open(path).and_then(model::text::read) {
        Ok(text) => Document::parse(path, &text),
        Err(error) if error.kind() == ErrorKind::NotFound && !is_required => Document::parse(path, ""),
        Err(source) => Err(Error::File { action: "read", path: path.into(), source }),
    }
}

/// A valid configuration.
pub struct Loaded {
    pub config: daemon::Config,
    pub filter: EnvFilter,
    pub warnings: Vec<String>,
    flags: Flags,
}

impl Loaded {
    /// Replaces the defaults of the system's daemon with those of `user`.
    pub fn apply_user(&mut self, user: &UserDaemon) {
        self.config.rootless = Some(user.ids);
        if !self.flags.contains_key("data-dir") {
            self.config.data_dir = user.data_dir();
        }
        if !self.flags.contains_key("run-dir") {
            self.config.run_dir = user.run_dir();
        }

        // The system's directories may hold client keys that only root can read.
        if !self.flags.contains_key("registry-certs") {
            let directories = ["orca/certs.d", "docker/certs.d"].map(|name| user.config_home.join(name));
            self.config.registries.certificates = directories.into();
        }
    }
}

fn validate(given: &Flags, document: &Document) -> Result<Loaded> {
    let flags = combine(given, document)?;
    let args = parse_flags(&flags).map_err(Error::Usage)?;
    let filter = args.log_filter().map_err(|error| document.locate(error))?;
    let config = args.into_config().map_err(|error| document.locate(error))?;

    let ignored = document.settings().filter(|entry| entry.flag().is_none());
    let ignored: Vec<&str> = ignored.map(|entry| entry.name.as_str()).collect();
    let ignored = warning(&format!("these keys in {} have no effect in Orca", document.path.display()), &ignored);
    let warnings = ignored.into_iter().chain(config.registries.proxies.warnings()).collect();
    Ok(Loaded { config, filter, warnings, flags })
}

/// Returns the file that the daemon reads. The host's file is not meant for a daemon with its own directories.
pub fn path(args: &DaemonArgs) -> Option<PathBuf> {
    let is_default = super::are_default_dirs(&args.data_dir, &args.run_dir);
    args.config_file.clone().or_else(|| is_default.then(|| default_path(args)))
}

/// Returns the configuration file of the system's daemon, or of the user's.
pub fn default_path(args: &DaemonArgs) -> PathBuf {
    args.user.map_or_else(|| DEFAULT_PATH.into(), UserDaemon::config_file)
}

/// Returns the record of the data directory's disk, which only the host's daemon has.
pub fn disk_record(args: &DaemonArgs) -> Option<&'static Path> {
    (path(args)? == Path::new(DEFAULT_PATH)).then_some(Path::new(DISK_RECORD))
}

/// Checks that the disk of the data directory is mounted. Without it, a daemon would start as a new node, and later
/// overwrite the real one's files.
///
/// # Errors
/// Fails if the disk is missing.
pub fn check_disk(args: &DaemonArgs, config: &daemon::Config) -> Result<()> {
    super::require_disk(&config.data_dir, disk_record(args))
}

/// Returns whether the daemon with the file `own` is the host's, whose users may expect Docker's file to apply.
fn replaces_docker(own: &Path, loaded: &Loaded) -> bool {
    super::are_default_dirs(&loaded.config.data_dir, &loaded.config.run_dir) || own == Path::new(DEFAULT_PATH)
}

/// Reads the configuration file, combines it with the command line, and validates the result.
///
/// # Errors
/// Fails if the file cannot be read, a setting is invalid, or a flag and the file have the same setting.
pub fn load(args: &DaemonArgs) -> Result<Loaded> {
    let document = path(args).map(|path| read(&path, args.config_file.is_some())).transpose()?.unwrap_or_default();
    let mut loaded = validate(&args.given, &document)?;
    if let Some(user) = args.user {
        loaded.apply_user(user);
    }

    published_address::check(Path::new(DOCKER_PATH), &document.path, &loaded)?;
    if replaces_docker(&document.path, &loaded) {
        let text = format!("Orca is configured in {}, and does not apply {DOCKER_PATH}", document.path.display());
        let unapplied = match read(Path::new(DOCKER_PATH), false) {
            Ok(docker) => {
                warning(&format!("{text}; these keys differ"), &unapplied_keys(&docker, &document, &loaded.flags))
            }
            Err(_) => Some(format!("{text}, which is unreadable or invalid")),
        };
        loaded.warnings.extend(unapplied);
    }
    Ok(loaded)
}

/// Returns the configuration of a daemon that has no flags but `config_file`, and prints the warnings about it.
///
/// # Errors
/// Fails like [`load`] and [`check_disk`].
pub fn read_config(config_file: Option<PathBuf>, user: Option<&'static UserDaemon>) -> Result<daemon::Config> {
    let defaults = parse_flags(&Flags::new()).map_err(Error::Usage)?;
    let args = DaemonArgs { config_file, user, ..defaults };
    let loaded = load(&args)?;
    check_disk(&args, &loaded.config)?;

    loaded.warnings.iter().for_each(|warning| crate::output::options::warn(warning));
    Ok(loaded.config)
}

/// Returns the text of the file at `path` after the `given` flags have replaced their keys, and its configuration.
///
/// # Errors
/// Fails if the file cannot be read, or if the result would be invalid.
pub fn merge(path: &Path, given: &Flags) -> Result<(String, Loaded)> {
    let mut document = read(path, false)?;
    document.entries.retain(|entry| entry.flag().is_none_or(|flag| !given.contains_key(flag)));
    let loaded = validate(given, &document)?;

    let mut object: Map<String, Value> = document.entries.into_iter().map(|entry| (entry.name, entry.value)).collect();
    for (flag, values) in given {
        let Some(key) = KEYS.iter().find(|key| key.flag == flag.as_str()) else { continue };
        let text = |value: &OsString| match key.shape {
            Shape::Path | Shape::Paths => value.to_str().map(|path| super::absolute(Path::new(path))),
            _ => value.to_str().map(str::to_owned),
        };
        let value = values.iter().map(text).collect::<Option<Vec<_>>>().and_then(|texts| key.shape.encode(&texts));
        let value = value.ok_or_else(|| Error::Usage(format!("the value of --{flag} cannot be written as JSON")))?;
        object.insert(key.name.to_owned(), value);
    }
    Ok((format!("{:#}\n", document::nest(object)), loaded))
}

/// The command line of a running daemon, and what it started with.
pub struct Source {
    args: DaemonArgs,
    flags: Flags,
    warnings: Vec<String>,
}

impl Source {
    /// Creates the source for a daemon that starts with the configuration `loaded`.
    pub fn new(args: DaemonArgs, loaded: &Loaded) -> Self {
        Self { args, flags: loaded.flags.clone(), warnings: loaded.warnings.clone() }
    }
}

impl daemon::ConfigSource for Source {
    fn initial_warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }

    fn check(&self) -> Result<(), String> {
        load(&self.args).and_then(|loaded| check_disk(&self.args, &loaded.config)).map_err(|error| error.to_string())
    }

    fn reload(&self) -> Result<daemon::Reloaded, String> {
        let Loaded { config, filter, mut warnings, flags } = load(&self.args).map_err(|error| error.to_string())?;
        crate::logging::set_filter(filter);

        let pending = keys_needing_restart(&self.flags, &flags);
        warnings.extend(warning("restart the daemon to apply these changed keys", &pending));
        Ok(daemon::Reloaded {
            labels: config.labels,
            runtimes: config.runtimes,
            registries: config.registries,
            log_retention: config.logging.retention,
            warnings,
        })
    }
}
