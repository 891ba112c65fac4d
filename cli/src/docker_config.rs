//! Locates and reads the parts of Docker's `config.json` that Orca supports. Registry credentials are handled by
//! [`crate::registry`].

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::OnceLock;

use serde::Deserialize;

use crate::environment;
use crate::error::{Error, Result};
use crate::output::format::{self, Format};

/// The maximum number of bytes read from `config.json`.
const FILE_MAX: u64 = 4 << 20;

/// The directory given with `--config`.
static CONFIG_DIR: OnceLock<PathBuf> = OnceLock::new();

/// The settings that this module reads from `config.json`. Other keys are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DockerConfig {
    /// The default `--format` for `ps`.
    pub ps_format: Option<String>,
    /// The default `--format` for `images`.
    pub images_format: Option<String>,
    /// The default `--format` for `volume ls`.
    pub volumes_format: Option<String>,
    /// The default `--format` for `network ls`.
    pub networks_format: Option<String>,
    /// The default `--format` for `stats`.
    pub stats_format: Option<String>,
    /// The default `--format` for `node ls`.
    pub nodes_format: Option<String>,
    /// The default `--format` for `service ls` and `stack services`.
    pub services_format: Option<String>,
    /// The default `--format` for `service ps`, `stack ps` and `node ps`.
    pub tasks_format: Option<String>,
    /// The default `--format` for `secret ls`.
    pub secret_format: Option<String>,
    /// The default `--format` for `config ls`.
    pub config_format: Option<String>,
    /// The default `--detach-keys`.
    pub detach_keys: Option<String>,
    /// Additional `--filter` values for every prune command.
    prune_filters: Option<Vec<String>>,
    /// The proxy settings, keyed by daemon address or `default`.
    proxies: Option<BTreeMap<String, Proxies>>,
}

/// The proxy settings to pass to containers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Proxies {
    http_proxy: Option<String>,
    https_proxy: Option<String>,
    no_proxy: Option<String>,
    ftp_proxy: Option<String>,
    all_proxy: Option<String>,
}

/// Sets the directory that contains `config.json`, from `--config`.
pub fn set_directory(directory: PathBuf) {
    // A second call passes the same directory, so ignoring it is harmless.
    let _ = CONFIG_DIR.set(directory);
}

/// Returns Docker's configuration directory: `--config`, `$DOCKER_CONFIG` or `~/.docker`, in that order of precedence.
pub fn directory() -> Option<PathBuf> {
    resolve_directory(CONFIG_DIR.get().cloned(), environment::path)
}

fn resolve_directory(given: Option<PathBuf>, variable: impl Fn(&str) -> Option<PathBuf>) -> Option<PathBuf> {
    given.or_else(|| variable("DOCKER_CONFIG")).or_else(|| Some(variable("HOME")?.join(".docker")))
}

/// Returns the output format of a list command: `--format` if given, otherwise the default that `configured` selects
/// from `config.json`. With `--quiet`, the configured default is ignored.
pub fn listing_format(
    given: Option<Format>,
    quiet: bool,
    configured: impl FnOnce(&DockerConfig) -> &Option<String>,
) -> Result<Format> {
    match given {
        Some(format) => Ok(format),
        None if quiet => Ok(Format::Table),
        None => format::from_config(configured(DockerConfig::read()).clone()),
    }
}

/// Returns the filters for a prune command: those in `given`, plus `pruneFilters` from `config.json`. `by_age` is
/// whether the command supports `until`.
///
/// # Errors
/// Returns [`Error::File`] if `config.json` cannot be read, because pruning without its filters could delete objects
/// that they protect. Returns [`Error::Flag`] if the file has a filter that this command does not support, such as
/// `until` for volumes.
pub fn prune_filters(given: &[String], by_age: bool) -> Result<Vec<String>> {
    let more = DockerConfig::load()?.extra_prune_filters(given);
    for filter in &more {
        let reason = match filter.split_once('=') {
            Some(("label" | "label!", _)) => continue,
            Some(("until", _)) if by_age => continue,
            Some(("until", _)) => "volumes cannot be pruned by age: remove this filter from the file first",
            _ => "expected until=TIME, label=KEY[=VALUE] or label!=KEY[=VALUE]",
        };
        let flag = "pruneFilters in Docker's config.json";
        return Err(Error::Flag { flag, value: filter.clone(), reason: reason.into() });
    }
    Ok(given.iter().cloned().chain(more).collect())
}

impl DockerConfig {
    /// Returns the cached configuration. If the file is invalid, prints a warning and uses the defaults.
    pub fn read() -> &'static Self {
        static READ: OnceLock<DockerConfig> = OnceLock::new();
        READ.get_or_init(|| {
            Self::load().unwrap_or_else(|error| {
                eprintln!("WARNING: {error}; ignoring the file");
                Self::default()
            })
        })
    }

    /// Loads the file. A missing file yields the defaults.
    fn load() -> Result<Self> {
        let Some(path) = directory().map(|directory| directory.join("config.json")) else { return Ok(Self::default()) };
        let failed = |source: io::Error| Error::File { action: "read", path: path.clone(), source };
        let text = match File::open(&path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(Self::default());
            }
            file => file.and_then(|file| model::input::read(file, FILE_MAX)).map_err(failed)?,
        };
        Self::parse(&text).map_err(failed)
    }

    fn parse(bytes: &[u8]) -> io::Result<Self> {
        let text = model::text::decode(bytes)?;
        if text.trim().is_empty() { Ok(Self::default()) } else { Ok(serde_json::from_str(&text)?) }
    }

    /// Returns the file's prune filters, except those that `given` duplicates, contradicts or overrides.
    fn extra_prune_filters(&self, given: &[String]) -> Vec<String> {
        let is_overridden = |filter: &String| match filter.split_once('=') {
            Some(("label", label)) => given.contains(&format!("label!={label}")),
            Some(("label!", label)) => given.contains(&format!("label={label}")),
            Some(("until", _)) => given.iter().any(|other| other.starts_with("until=")),
            _ => false,
        };
        let configured = self.prune_filters.iter().flatten();
        configured.filter(|filter| !given.contains(filter) && !is_overridden(filter)).cloned().collect()
    }

    /// Returns the proxy environment variables for containers. Each is set in both upper and lower case, because
    /// programs differ in which they read.
    pub fn proxies(&self, address: &str) -> Vec<(String, String)> {
        let all = self.proxies.as_ref();
        let Some(configured) = all.and_then(|all| all.get(address).or_else(|| all.get("default"))) else {
            return Vec::new();
        };
        let named = [
            ("HTTP_PROXY", &configured.http_proxy),
            ("HTTPS_PROXY", &configured.https_proxy),
            ("NO_PROXY", &configured.no_proxy),
            ("FTP_PROXY", &configured.ftp_proxy),
            ("ALL_PROXY", &configured.all_proxy),
        ];

        let set = named.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let set = set.filter(|(_, value)| !value.is_empty());
        set.flat_map(|(name, value)| [name.to_owned(), name.to_lowercase()].map(|name| (name, value.clone()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_formats_and_ignores_other_keys() {
        let text = br#"{ "psFormat": "table {{.ID}}", "auths": { "x": {} }, "detachKeys": "ctrl-e,e" }"#;
        let config = DockerConfig::parse(text).unwrap();
        assert_eq!(config.ps_format.as_deref(), Some("table {{.ID}}"));
        assert_eq!(config.detach_keys.as_deref(), Some("ctrl-e,e"));
        assert_eq!(DockerConfig::parse(b" \n").unwrap(), DockerConfig::default());
        assert!(DockerConfig::parse(b"{").is_err());
    }

    #[test]
    fn config_flag_takes_precedence_over_docker_config_and_home() {
        let set = |name: &str| Some(PathBuf::from(if name == "HOME" { "/home/ann" } else { "/variable" }));
        let home = |name: &str| set(name).filter(|_| name == "HOME");
        assert_eq!(resolve_directory(Some("/given".into()), set), Some("/given".into()));
        assert_eq!(resolve_directory(None, set), Some("/variable".into()));
        assert_eq!(resolve_directory(None, home), Some("/home/ann/.docker".into()));
        assert_eq!(resolve_directory(None, |_| None), None);
    }

    #[test]
    fn prune_flags_override_configured_filters() {
        let text = br#"{ "pruneFilters": ["until=24h", "label!=keep", "label=old"] }"#;
        let config = DockerConfig::parse(text).unwrap();
        let further = |given: &[&str]| {
            config.extra_prune_filters(&given.iter().map(|filter| (*filter).to_owned()).collect::<Vec<_>>()).join(" ")
        };
        assert_eq!(further(&[]), "until=24h label!=keep label=old");
        assert_eq!(further(&["until=1h", "label=keep", "label=old"]), "");
        assert_eq!(further(&["label!=old"]), "until=24h label!=keep");
    }

    #[test]
    fn per_daemon_proxies_override_default() {
        let text = br#"{ "proxies": {
            "default": { "httpProxy": "http://proxy:1", "noProxy": "10.0.0.0/8", "ftpProxy": "" },
            "ssh://far": { "allProxy": "socks5://far:2" }
        } }"#;
        let config = DockerConfig::parse(text).unwrap();
        let names =
            |address: &str| config.proxies(address).into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(" ");
        assert_eq!(names("unix:///run/orca/orca.sock"), "HTTP_PROXY http_proxy NO_PROXY no_proxy");
        assert_eq!(names("ssh://far"), "ALL_PROXY all_proxy");
        assert_eq!(config.proxies("x")[1], ("http_proxy".to_owned(), "http://proxy:1".to_owned()));
        assert!(DockerConfig::default().proxies("x").is_empty());
    }
}
