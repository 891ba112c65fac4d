//! Resolves flags, environment variables and contexts to the daemon that a command connects to.

use std::path::PathBuf;

use api::tls::Identity;
use clap::Args;

use super::DEFAULT;
use super::store::Store;
use crate::client::{DaemonTarget, default_host, incoming_host, read_pem};
use crate::docker_config;
use crate::environment::variable;
use crate::error::{Error, Result};

/// The connection settings from the command line and the environment.
#[derive(Debug, Clone, Default)]
pub struct ConnectionOptions {
    /// The value of `--host`.
    pub host: Option<String>,
    /// The value of `--context`.
    pub context: Option<String>,
    /// The value of `ORCA_HOST`, falling back to `DOCKER_HOST`.
    pub environment_host: Option<String>,
    /// The value of `ORCA_CONTEXT`, falling back to `DOCKER_CONTEXT`.
    pub environment_context: Option<String>,
    /// The value of `--config`.
    pub config: Option<PathBuf>,
    /// The TLS options for a `tcp://` address.
    pub tls: TlsOptions,
}

/// TLS options for a tcp:// address that does not come from a context
#[derive(Debug, Clone, Default, Args)]
pub struct TlsOptions {
    /// Use mutual TLS for tcp:// and verify the daemon (default: ORCA_TLS_VERIFY)
    #[arg(long)]
    tlsverify: bool,
    /// CA that must have signed the daemon's certificate (default: ca.pem in ORCA_CERT_PATH or ~/.docker)
    #[arg(long, value_name = "FILE")]
    tlscacert: Option<PathBuf>,
    /// File with the client's certificate (default: cert.pem in ORCA_CERT_PATH or ~/.docker)
    #[arg(long, value_name = "FILE")]
    tlscert: Option<PathBuf>,
    /// File with the client's private key (default: key.pem in ORCA_CERT_PATH or ~/.docker)
    #[arg(long, value_name = "FILE")]
    tlskey: Option<PathBuf>,
}

impl ConnectionOptions {
    /// Returns the global flags that the user has given, as arguments.
    pub(super) fn flags(&self) -> Vec<String> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let values = [
            ("config", path(&self.config)),
            ("context", self.context.clone()),
            ("host", self.host.clone()),
            ("tlscacert", path(&self.tls.tlscacert)),
            ("tlscert", path(&self.tls.tlscert)),
            ("tlskey", path(&self.tls.tlskey)),
        ];

        let given = values.into_iter().filter_map(|(name, value)| Some([format!("--{name}"), value?])).flatten();
        given.chain(self.tls.tlsverify.then(|| "--tlsverify".to_owned())).collect()
    }
}

/// Environment variables in order of precedence: Orca's first, then Docker's.
const HOST_VARS: [&str; 2] = ["ORCA_HOST", "DOCKER_HOST"];

const CONTEXT_VARS: [&str; 2] = ["ORCA_CONTEXT", "DOCKER_CONTEXT"];

/// Returns the name of the environment variable that overrides the context selected by `orca context use`, if any is
/// set.
pub fn overriding_variable() -> Option<&'static str> {
    HOST_VARS.into_iter().chain(CONTEXT_VARS).find(|name| variable(name).is_some())
}

impl TlsOptions {
    /// Returns whether any TLS flag was given on the command line.
    pub fn has_flags(&self) -> bool {
        self.tlsverify || self.tlscacert.is_some() || self.tlscert.is_some() || self.tlskey.is_some()
    }

    /// Loads the client identity if a flag or an environment variable enables TLS.
    fn identity(&self) -> Result<Option<Identity>> {
        if !self.has_flags() && ["ORCA_TLS_VERIFY", "DOCKER_TLS_VERIFY"].into_iter().find_map(variable).is_none() {
            return Ok(None);
        }

        let home = || docker_config::directory().unwrap_or_else(|| "/root/.docker".into());
        let directory = ["ORCA_CERT_PATH", "DOCKER_CERT_PATH"].into_iter().find_map(variable);
        let directory = directory.map_or_else(home, PathBuf::from);
        let read = |file: &Option<PathBuf>, name: &str| read_pem(&file.clone().unwrap_or_else(|| directory.join(name)));
        Ok(Some(Identity {
            ca: read(&self.tlscacert, "ca.pem")?,
            cert: read(&self.tlscert, "cert.pem")?,
            key: read(&self.tlskey, "key.pem")?,
        }))
    }
}

impl ConnectionOptions {
    /// Fills in the host and context from the environment.
    pub fn with_environment(self) -> Self {
        self.with_variables(variable)
    }

    /// Returns the options for a connection that arrives over SSH. It is meant for this machine, whichever remote
    /// daemon the user's own commands go to, so only flags and a local socket in the environment apply.
    pub fn for_incoming(&self) -> Self {
        let local = self.environment_host.clone().filter(|address| address.starts_with("unix://"));
        Self { environment_host: Some(local.unwrap_or_else(incoming_host)), ..self.clone() }
    }

    fn with_variables(self, variable: impl Fn(&str) -> Option<String>) -> Self {
        Self {
            environment_host: HOST_VARS.into_iter().find_map(&variable),
            environment_context: CONTEXT_VARS.into_iter().find_map(&variable),
            ..self
        }
    }

    /// Returns the name of the context that commands use. `current` is the context selected by `orca context use`.
    ///
    /// If `--host` or the environment gives a daemon address, the result is the default context, unless `--context` is
    /// given.
    pub fn effective_context(&self, current: &str) -> String {
        let name = match (&self.context, &self.host, &self.environment_host, &self.environment_context) {
            (Some(context), ..) => context,
            (None, Some(_), ..) | (None, None, Some(_), _) => DEFAULT,
            (None, None, None, Some(context)) => context,
            (None, None, None, None) => current,
        };
        name.to_owned()
    }
}

/// Returns the daemon to connect to.
///
/// # Errors
/// Fails if both `--host` and `--context` are given, or if the context does not exist.
pub fn resolve(options: &ConnectionOptions) -> Result<DaemonTarget> {
    if let (Some(_), Some(_)) = (&options.host, &options.context) {
        return Err(Error::Unsupported {
            what: "--host together with --context".into(),
            instead: "specify only one of them".into(),
        });
    }

    let address = options.host.as_ref().or(options.environment_host.as_ref()).filter(|_| options.context.is_none());
    if options.tls.has_flags() && !address.is_some_and(|address| address.starts_with("tcp://")) {
        return Err(Error::Unsupported {
            what: "using TLS flags without a tcp:// address".into(),
            instead: "add -H tcp://HOST, or store the certificates in a context with `context create --docker`".into(),
        });
    }

    if let Some(address) = address {
        let is_tcp = address.starts_with("tcp://");
        let identity = if is_tcp { options.tls.identity()? } else { None };
        return Ok(DaemonTarget {
            address: address.clone(),
            explicit: true,
            context: DEFAULT.into(),
            identity,
            dry_run: false,
            for_projects: false,
            cluster: None,
        });
    }

    let store = Store::open(options.config.clone());
    let name = match options.context.as_ref().or(options.environment_context.as_ref()) {
        Some(name) => name.clone(),
        None => store.current()?,
    };

    if name == DEFAULT {
        return Ok(DaemonTarget {
            address: default_host(),
            explicit: false,
            context: name,
            identity: None,
            dry_run: false,
            for_projects: false,
            cluster: None,
        });
    }

    let context = store.get(&name)?;
    let identity = context.tls.map(Identity::from);
    Ok(DaemonTarget {
        address: context.host,
        explicit: true,
        context: name,
        identity,
        dry_run: false,
        for_projects: false,
        cluster: context.cluster,
    })
}

/// Checks the daemon for a command that starts, stops or removes a project's containers.
///
/// # Errors
/// Fails if the command does not name a context that `orca node add` has set up, because that context was selected for
/// the cluster's stacks.
pub fn check_project_target(options: &ConnectionOptions, host: &DaemonTarget) -> Result<()> {
    let is_named = options.context.is_some() || options.environment_context.is_some();
    if is_named || host.cluster.is_none() || !host.is_remote() {
        return Ok(());
    }

    let DaemonTarget { context, address, .. } = host;
    Err(Error::Precondition(format!(
        "the current context {context} is a cluster, so this command would act on the server {address}. Name the \
         target before the command: `-c {DEFAULT}` for this machine, or `-c {context}` for that server. To deploy to \
         the cluster, use `orca stack deploy -c FILE STACK`"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_environment() {
        let dir = tempfile::tempdir().unwrap();
        let config = Some(dir.path().to_path_buf());
        let store = Store::open(config.clone());
        store.add(&super::super::store::Context::new("far", "ssh://far")).unwrap();
        let options = |host: &str, context: &str, environment_host: &str, environment_context: &str| {
            let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
            ConnectionOptions {
                host: some(host),
                context: some(context),
                environment_host: some(environment_host),
                environment_context: some(environment_context),
                config: config.clone(),
                ..ConnectionOptions::default()
            }
        };

        let address = |options: &ConnectionOptions| {
            resolve(options).map(|host| host.address).unwrap_or_else(|error| error.to_string())
        };
        assert_eq!(address(&options("", "", "", "")), default_host());
        assert_eq!(address(&options("unix:///a", "", "unix:///b", "far")), "unix:///a");
        assert_eq!(address(&options("", "far", "unix:///b", "")), "ssh://far");
        assert_eq!(address(&options("", "", "unix:///b", "far")), "unix:///b");
        assert_eq!(address(&options("", "", "", "far")), "ssh://far");
        assert!(address(&options("unix:///a", "far", "", "")).contains("--context"));

        let tls = TlsOptions { tlsverify: true, ..TlsOptions::default() };
        for other in [options("", "", "", ""), options("unix:///a", "", "", ""), options("", "far", "tcp://a", "")] {
            assert!(address(&ConnectionOptions { tls: tls.clone(), ..other }).contains("tcp://"));
        }

        assert!(address(&options("", "nowhere", "", "")).contains("nowhere"));
        store.set_current("far").unwrap();
        assert_eq!(address(&options("", "", "", "")), "ssh://far");
        assert_eq!(address(&options("", "default", "", "")), default_host());

        assert_eq!(address(&options("", "", "", "").for_incoming()), incoming_host());
        assert_eq!(address(&options("", "", "ssh://far", "far").for_incoming()), incoming_host());
        assert_eq!(address(&options("", "", "unix:///b", "").for_incoming()), "unix:///b");
    }

    #[test]
    fn project_reaches_a_cluster_only_if_the_command_names_it() {
        use crate::client::failover::KnownCluster;
        use crate::context::store::Context;

        let dir = tempfile::tempdir().unwrap();
        let current = ConnectionOptions { config: Some(dir.path().into()), ..ConnectionOptions::default() };
        let store = Store::open(current.config.clone());
        let cluster = Some(KnownCluster { id: "id".into(), ..KnownCluster::default() });
        store.add(&Context { cluster, ..Context::new("prod", "ssh://one") }).unwrap();
        store.add(&Context::new("far", "ssh://far")).unwrap();
        let check = |options: &ConnectionOptions| check_project_target(options, &resolve(options).unwrap());

        store.set_current("prod").unwrap();
        let error = check(&current).unwrap_err().to_string();
        assert!(error.contains("`-c prod`"), "{error}");
        check(&ConnectionOptions { context: Some("prod".into()), ..current.clone() }).unwrap();
        check(&ConnectionOptions { environment_context: Some("prod".into()), ..current.clone() }).unwrap();
        check(&ConnectionOptions { host: Some("ssh://one".into()), ..current.clone() }).unwrap();

        store.set_current("far").unwrap();
        check(&current).unwrap();
    }

    #[test]
    fn docker_variables_are_fallback_for_orca_variables() {
        let from_env = |set: &[&str]| {
            let variable = |name: &str| set.contains(&name).then(|| name.to_owned());
            let options = ConnectionOptions::default().with_variables(variable);
            (options.environment_host.unwrap_or_default(), options.environment_context.unwrap_or_default())
        };
        assert_eq!(from_env(&["DOCKER_HOST", "DOCKER_CONTEXT"]), ("DOCKER_HOST".into(), "DOCKER_CONTEXT".into()));
        let all = ["DOCKER_HOST", "ORCA_HOST", "DOCKER_CONTEXT", "ORCA_CONTEXT"];
        assert_eq!(from_env(&all), ("ORCA_HOST".into(), "ORCA_CONTEXT".into()));
    }
}
