//! Selects the project that a command operates on, and loads its Compose files.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use compose::project::{LoadedProject, LocalFiles};
use compose::{remote, settings, source};
use compose_spec::LoadOptions;
use parking_lot::Mutex;

use crate::client::DaemonTarget;
use crate::docker_config::DockerConfig;
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::options::OutputArgs;
use crate::output::reporter::StderrReporter;

/// The flags that select a project.
#[derive(Debug, Clone, Default, Args)]
pub struct ProjectArgs {
    /// Compose configuration file, or - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Project name
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Enable the services of this profile
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Specify an environment file to use instead of .env
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Base directory for relative paths (default: the directory of the first Compose file)
    #[arg(long, alias = "workdir", value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Show what would be done without making changes
    #[arg(long, global = true)]
    dry_run: bool,
    /// Keep the networks, volumes, secrets and configs that no service uses
    #[arg(long)]
    all_resources: bool,
    /// Generate names as Compose V1 did, such as project_service_1
    #[arg(long)]
    compatibility: bool,
    #[command(flatten)]
    manner: OutputArgs,
    /// Whether the command neither changes nor enters containers, and so may use an unconfirmed project name.
    #[arg(skip)]
    pub(super) read_only: bool,
    /// Whether the files are read as a stack.
    #[arg(skip)]
    is_stack: bool,
    /// Whether the daemon runs on another machine.
    #[arg(skip)]
    is_daemon_remote: bool,
    /// The variables that Orca sets for the files of a stack.
    #[arg(skip)]
    variables: Vec<(&'static str, String)>,
    /// The proxy variables that the user's Docker configuration sets for the daemon's containers.
    #[arg(skip)]
    proxies: Vec<(String, String)>,
}

/// Options that control which parts of a project are loaded and how they are processed.
#[derive(Debug, Clone, Default)]
pub struct LoadMode {
    /// The services to load, along with their dependencies. Empty means all.
    pub services: Vec<String>,
    /// Whether to omit the dependencies of `services`.
    pub no_deps: bool,
    /// Whether to skip checking that referenced resources exist.
    pub no_consistency: bool,
    /// Whether to enable every profile.
    pub all_profiles: bool,
    /// Whether to skip adding defaults and generated names.
    pub no_normalize: bool,
    /// Keep the networks, volumes, secrets and configs that no service refers to.
    pub keep_unused: bool,
    /// Whether to leave relative paths unresolved.
    pub no_path_resolution: bool,
    /// Whether to leave `env_file` entries unresolved.
    pub no_env_resolution: bool,
    /// Whether the command only inspects the Compose files, without running, building or sending anything. If so, the
    /// user is not asked to confirm remote files.
    pub inspect_only: bool,
}

impl ProjectArgs {
    /// Returns arguments that read the same files as `docker stack deploy` would.
    pub fn as_stack(&self) -> Self {
        Self { is_stack: true, ..self.clone() }
    }

    /// Loads the project as a stack for the daemon at `host`.
    pub fn load_stack(&self, host: &DaemonTarget) -> Result<LoadedProject> {
        Self { is_daemon_remote: host.is_remote(), ..self.as_stack() }.load(&[])
    }

    /// Returns `host` with this command's `--dry-run` flag applied.
    pub fn host(&self, host: &DaemonTarget) -> DaemonTarget {
        DaemonTarget { dry_run: host.dry_run || self.dry_run, for_projects: true, ..host.clone() }
    }

    /// Returns a copy that prepares the project for the daemon at `host`.
    pub fn for_daemon(&self, host: &DaemonTarget) -> Self {
        let proxies = DockerConfig::read().proxies(&host.address);
        Self { is_daemon_remote: host.is_remote(), proxies, ..self.clone() }
    }

    /// Configures this process from the output flags and the `COMPOSE_*` variables, including those in env files.
    pub fn configure(&self) -> Result<()> {
        self.manner.init(settings::init(self.environment()))
    }

    /// Returns the variables from the process environment and the env files.
    ///
    /// Returns an empty map if a Compose file is remote, because this function fetches nothing. Errors are ignored here
    /// and reported when the project is loaded.
    fn environment(&self) -> BTreeMap<String, String> {
        let is_remote = |path: &PathBuf| path.to_str().is_some_and(compose_spec::publish::is_remote);
        if self.file.iter().any(is_remote) {
            return BTreeMap::new();
        }
        let options = self.options(LoadMode::default()).ok();
        options
            .and_then(|options| compose_spec::load_environment(&options, &LocalFiles(&StderrReporter)).ok())
            .unwrap_or_default()
    }

    /// Returns a copy with a different project name.
    pub fn with_name(&self, name: &str) -> Self {
        Self { project_name: Some(name.to_owned()), ..self.clone() }
    }

    /// Returns a copy that selects a whole project by its name, without Compose files.
    pub fn only_name(&self, name: &str) -> Self {
        Self { file: Vec::new(), ..self.with_name(name) }
    }

    /// Returns a copy that reads these env files, and sets `variables` for the Compose files.
    pub fn with_environment(self, env_file: Vec<PathBuf>, variables: Vec<(&'static str, String)>) -> Self {
        Self { env_file, variables, ..self }
    }

    /// Returns a copy in which these profiles are active.
    pub fn with_profiles(&self, profiles: &[String]) -> Self {
        Self { profile: profiles.to_vec(), ..self.clone() }
    }

    /// Selects the given Compose files, without setting a project name.
    pub fn from_files(file: Vec<PathBuf>) -> Self {
        Self { file, ..Self::default() }
    }

    /// Selects the given Compose files, with the stack name as the project name.
    pub fn for_stack(file: Vec<PathBuf>, name: &str) -> Self {
        Self::from_files(file).with_name(name)
    }

    /// Loads the given services of the project and prints any warnings to standard error.
    pub fn load(&self, services: &[String]) -> Result<LoadedProject> {
        self.load_with(LoadMode { services: services.to_vec(), ..LoadMode::default() })
    }

    /// Loads the project with every profile enabled, to find all of its services. Does not read their env files.
    pub fn load_all_profiles(&self) -> Result<LoadedProject> {
        self.load_with(LoadMode {
            all_profiles: true,
            no_consistency: true,
            no_env_resolution: true,
            inspect_only: true,
            ..LoadMode::default()
        })
    }

    /// Loads the project. Unless `mode.inspect_only` is set, also asks the user to confirm any remote files.
    pub fn load_with(&self, mode: LoadMode) -> Result<LoadedProject> {
        let inspect_only = mode.inspect_only;
        let mut options = LoadOptions { stdin: self.stdin()?, ..self.options(mode)? };
        let first = options.files.first().map(|file| options.working_dir.join(file));
        let directory = first.as_deref().and_then(std::path::Path::parent).unwrap_or(&options.working_dir);
        let source = self.is_stack.then(|| source::detect(directory)).flatten();
        if let Some(source) = &source {
            options.env.entry(source::COMMIT_VARIABLE.into()).or_insert_with(|| source.commit.clone());
        }
        options.env.extend(self.variables.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));

        let mut loaded = LoadedProject::load(&StderrReporter, &options)?;
        loaded.source = source;
        loaded.is_daemon_remote = self.is_daemon_remote;
        loaded.proxies.clone_from(&self.proxies);

        if !inspect_only {
            loaded.confirm()?;
        }
        Ok(loaded)
    }

    /// Loads the project without interpolating variables, and prints any warnings to standard error.
    pub fn load_uninterpolated(&self, mode: LoadMode) -> Result<compose_spec::UninterpolatedModel> {
        let options = LoadOptions { stdin: self.stdin()?, ..self.options(mode)? };
        Ok(compose::project::load_uninterpolated(&StderrReporter, &options)?)
    }

    /// Returns the Compose file from standard input, if `-f -` was given.
    fn stdin(&self) -> Result<Option<Vec<u8>>> {
        self.file.iter().any(|path| path.as_os_str() == "-").then(read_stdin).transpose()
    }

    fn options(&self, mode: LoadMode) -> Result<LoadOptions> {
        let cwd = sys::path::working_dir();
        let working_dir = cwd.map_err(|source| Error::File { action: "find", path: ".".into(), source })?;
        let mut env: BTreeMap<String, String> =
            std::env::vars_os().map(|(key, value)| (flags::decode(key), flags::decode(value))).collect();
        env.entry("PWD".to_owned()).or_insert_with(|| working_dir.to_string_lossy().into_owned());

        let profiles = if mode.all_profiles { vec!["*".into()] } else { self.profile.clone() };
        let fetch = |path: &str| remote::fetch_if_remote(&StderrReporter, path);
        let local = |path: &PathBuf| path.to_str().and_then(fetch).unwrap_or_else(|| Ok(path.clone()));
        Ok(LoadOptions {
            files: self.file.iter().map(local).collect::<compose::Result<_>>()?,
            stdin: None,
            project_directory: self.project_directory.clone(),
            project_name: self.project_name.clone(),
            env,
            env_files: self.env_file.clone(),
            profiles,
            working_dir,
            services: mode.services,
            no_deps: mode.no_deps,
            is_stack: self.is_stack,
            no_consistency: mode.no_consistency,
            no_normalize: mode.no_normalize,
            no_path_resolution: mode.no_path_resolution,
            no_env_resolution: mode.no_env_resolution,
            keep_unused: self.all_resources || mode.keep_unused,
            compatibility: self.compatibility,
        })
    }

    /// Returns the project name from `-p` or `COMPOSE_PROJECT_NAME`, without reading a Compose file.
    fn given_name(&self) -> Option<String> {
        let given = self.project_name.clone().or_else(|| settings::get("COMPOSE_PROJECT_NAME"));
        given.filter(|name| !name.is_empty())
    }

    /// Returns the explicitly given project name, or else the name from the Compose files.
    ///
    /// If the project has remote files and the command is not read-only, asks the user for confirmation. A remote file
    /// could set the name of any local project, and the command would then act on that project.
    pub fn name(&self) -> Result<String> {
        if let Some(name) = self.given_name() {
            return Ok(name);
        }
        let loaded = self.load_all_profiles()?;
        if !self.read_only {
            loaded.confirm()?;
        }
        Ok(loaded.project.name)
    }

    /// Returns the project name, and the project with the given services selected. As in Compose, the files are not
    /// read with `-p` and no `-f`, and need not exist if `COMPOSE_PROJECT_NAME` is set.
    pub fn name_and_file(&self, services: &[String]) -> Result<(String, Option<LoadedProject>)> {
        let name = self.name()?;
        if self.file.is_empty() && self.project_name.is_some() || !self.has_file()? {
            return Ok((name, None));
        }
        let services = services.to_vec();
        let no_consistency = true;
        let no_env_resolution = true;
        let mode = LoadMode { services, no_consistency, no_env_resolution, inspect_only: true, ..LoadMode::default() };
        Ok((name, Some(self.load_with(mode)?)))
    }

    /// Expands each bare `KEY` to `KEY=VALUE` using the project's environment, including `.env`.
    pub fn resolve_env(&self, items: &mut [String]) -> Result<()> {
        let mut bare_keys = items.iter_mut().filter(|item| !item.contains('=')).peekable();
        if bare_keys.peek().is_none() || !self.has_file()? {
            return Ok(());
        }
        let environment = self.load_all_profiles()?.project.environment;
        bare_keys.for_each(|item| {
            if let Some(value) = environment.get(item.as_str()) {
                *item = format!("{item}={value}");
            }
        });
        Ok(())
    }

    /// Checks that the Compose file defines all of the named services. Succeeds if there is no Compose file.
    pub fn require_services<'a>(&self, names: impl Iterator<Item = &'a String>) -> Result<()> {
        let names: Vec<&String> = names.collect();
        if names.is_empty() || !self.has_file()? {
            return Ok(());
        }
        let cached = self.load_all_profiles()?.all_services();
        match names.into_iter().find(|name| !cached.contains(*name)) {
            None => Ok(()),
            Some(name) => Err(Error::NotFound { kind: "service", name: name.clone() }),
        }
    }

    /// Returns whether there is a Compose file to load. The file is optional if the project is selected only by `-p` or
    /// `COMPOSE_PROJECT_NAME`.
    pub fn has_file(&self) -> Result<bool> {
        match self.load_all_profiles() {
            Ok(_) => Ok(true),
            Err(_) if self.file.is_empty() && self.given_name().is_some() => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Reads standard input and caches it, because a command may load the files several times.
fn read_stdin() -> Result<Vec<u8>> {
    static READ: Mutex<Option<Vec<u8>>> = Mutex::new(None);
    let mut cached = READ.lock();
    if let Some(bytes) = &*cached {
        return Ok(bytes.clone());
    }

    let read = model::input::read(std::io::stdin().lock(), model::input::FILE_MAX);
    let bytes = read.map_err(|source| Error::File { action: "read", path: "standard input".into(), source })?;

    *cached = Some(bytes.clone());
    Ok(bytes)
}

#[cfg(test)]
mod tests;
