//! Selects the project that a command operates on, and loads its Compose files.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use compose::DryRunStep;
use compose::create::Application;
use compose_spec::{FileError, Files, LoadOptions, Project, TranslateOptions};
use model::Stack;
use parking_lot::Mutex;

use super::consent::{self, Inputs};
use super::{models, provider, remote, settings};
use crate::client::DaemonTarget;
use crate::docker_config::DockerConfig;
use crate::error::{Error, Result};
use crate::output::dry_run;
use crate::output::options::{self, OutputArgs};

/// The maximum size of a Compose file, secret or config, in bytes.
const FILE_MAX: u64 = 16 << 20;

/// The flags that select a project.
#[derive(Debug, Clone, Args)]
pub struct ProjectArgs {
    /// Compose configuration file, or - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Project name
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Specify a profile to enable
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
    /// Include all resources, even those not used by services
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
    /// The proxy variables that the user's Docker configuration sets for the daemon's containers.
    #[arg(skip)]
    proxies: Vec<(String, String)>,
}

/// Gives the Compose loader access to the local filesystem.
#[derive(Debug)]
pub struct LocalFiles;

impl Files for LocalFiles {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        let error = |reason: String| FileError { is_directory: path.is_dir(), reason };
        let file = match std::fs::File::open(path) {
            Ok(file) => file,
            Err(source)
                if matches!(source.kind(), std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory) =>
            {
                return Ok(None);
            }
            Err(source) => return Err(error(source.to_string())),
        };

        let mut bytes = Vec::new();
        file.take(FILE_MAX + 1).read_to_end(&mut bytes).map_err(|source| error(source.to_string()))?;
        if bytes.len() as u64 > FILE_MAX {
            return Err(error(format!("the file is larger than {} MiB", FILE_MAX >> 20)));
        }
        Ok(Some(bytes))
    }

    fn resolve_symlinks(&self, path: &Path) -> Option<PathBuf> {
        let is_link = |part: &&Path| part.symlink_metadata().is_ok_and(|metadata| metadata.is_symlink());
        // As in the reference implementation, resolve only the first symlink and keep the rest of the path unchanged.
        let link = path.ancestors().collect::<Vec<_>>().into_iter().rev().find(is_link)?;
        Some(link.canonicalize().ok()?.join(path.strip_prefix(link).ok()?))
    }

    fn fetch_remote(&self, path: &str) -> Option<Result<PathBuf, FileError>> {
        let found = remote::fetch_if_remote(path)?;
        Some(found.map_err(|error| FileError { is_directory: false, reason: error.to_string() }))
    }

    fn check_reference(&self, from: &Path, _path: &str, variables: &BTreeSet<String>) -> Result<(), String> {
        consent::confirm_reference(from, variables).map_err(|error| error.to_string())
    }
}

/// A project loaded from its Compose files.
#[derive(Debug)]
pub struct LoadedProject {
    /// The project in canonical form.
    pub project: Project,
    /// Whether to include resources that no service uses.
    pub all_resources: bool,
    /// The absolute paths given with `--env-file`.
    env_files: Vec<String>,
    is_daemon_remote: bool,
    proxies: Vec<(String, String)>,
    inputs: Inputs,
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

    /// Returns `host` with this command's `--dry-run` flag applied.
    pub fn host(&self, host: &DaemonTarget) -> DaemonTarget {
        DaemonTarget { dry_run: host.dry_run || self.dry_run, for_projects: true, ..host.clone() }
    }

    /// Returns a copy that prepares the project for the daemon at `host`.
    pub fn for_daemon(&self, host: &DaemonTarget) -> Self {
        let proxies = DockerConfig::read().proxies(&host.address);
        Self { is_daemon_remote: !host.address.starts_with("unix://"), proxies, ..self.clone() }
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
        options.and_then(|options| compose_spec::load_environment(&options, &LocalFiles).ok()).unwrap_or_default()
    }

    /// Returns a copy with a different project name.
    pub fn with_name(&self, name: &str) -> Self {
        Self { project_name: Some(name.to_owned()), ..self.clone() }
    }

    /// Returns a copy that selects a whole project by its name, without Compose files.
    pub fn only_name(&self, name: &str) -> Self {
        Self { file: Vec::new(), ..self.with_name(name) }
    }

    /// Returns a copy in which these profiles are active.
    pub fn with_profiles(&self, profiles: &[String]) -> Self {
        Self { profile: profiles.to_vec(), ..self.clone() }
    }

    /// Selects the given Compose files, without setting a project name.
    pub fn from_files(file: Vec<PathBuf>) -> Self {
        Self { project_name: None, ..Self::for_stack(file, "") }
    }

    /// Selects the given Compose files, with the stack name as the project name.
    pub fn for_stack(file: Vec<PathBuf>, name: &str) -> Self {
        let profile = Vec::new();
        let env_file = Vec::new();
        let project_directory = None;
        let project_name = Some(name.to_owned());
        let dry_run = false;
        let all_resources = false;
        let compatibility = false;
        let manner = OutputArgs::default();

        Self {
            file,
            project_name,
            profile,
            env_file,
            project_directory,
            dry_run,
            all_resources,
            compatibility,
            manner,
            read_only: false,
            is_stack: false,
            is_daemon_remote: false,
            proxies: Vec::new(),
        }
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
        let options = LoadOptions { stdin: self.stdin()?, ..self.options(mode)? };
        let loaded = compose_spec::load(&options, &LocalFiles).map_err(|errors| Error::Compose(errors.to_string()))?;
        warn_once(loaded.warnings.iter());
        remote::check_paths(&loaded.project)?;

        let inputs = Inputs { variables: loaded.variables, files: loaded.files_read };
        let absolute = self.env_file.iter().filter_map(|path| std::path::absolute(path).ok());
        let env_files = absolute.map(|path| path.display().to_string()).collect();
        let loaded = LoadedProject {
            project: loaded.project,
            all_resources: self.all_resources,
            env_files,
            is_daemon_remote: self.is_daemon_remote,
            proxies: self.proxies.clone(),
            inputs,
        };
        if !inspect_only {
            loaded.confirm()?;
        }
        Ok(loaded)
    }

    /// Loads the project without interpolating variables, and prints any warnings to standard error.
    pub fn load_uninterpolated(&self, mode: LoadMode) -> Result<compose_spec::UninterpolatedModel> {
        let options = LoadOptions { stdin: self.stdin()?, ..self.options(mode)? };
        let model = compose_spec::load_uninterpolated(&options, &LocalFiles)
            .map_err(|errors| Error::Compose(errors.to_string()))?;
        warn_once(model.warnings.iter());
        Ok(model)
    }

    /// Returns the Compose file from standard input, if `-f -` was given.
    fn stdin(&self) -> Result<Option<Vec<u8>>> {
        self.file.iter().any(|path| path.as_os_str() == "-").then(read_stdin).transpose()
    }

    fn options(&self, mode: LoadMode) -> Result<LoadOptions> {
        let cwd = std::env::current_dir();
        let working_dir = cwd.map_err(|source| Error::File { action: "find", path: ".".into(), source })?;
        let variable = |(key, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((key.into_string().ok()?, value.into_string().ok()?))
        };
        let mut env: BTreeMap<String, String> = std::env::vars_os().filter_map(variable).collect();
        env.entry("PWD".to_owned()).or_insert_with(|| working_dir.to_string_lossy().into_owned());

        let profiles = if mode.all_profiles { vec!["*".into()] } else { self.profile.clone() };
        let local =
            |path: &PathBuf| path.to_str().and_then(remote::fetch_if_remote).unwrap_or_else(|| Ok(path.clone()));
        Ok(LoadOptions {
            files: self.file.iter().map(local).collect::<Result<_>>()?,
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
            keep_unused: self.all_resources,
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

/// Prints each distinct warning only once, even if a command loads the files several times.
fn warn_once(warnings: impl Iterator<Item = impl ToString>) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut printed = PRINTED.lock();
    for warning in warnings.map(|warning| warning.to_string()) {
        if printed.insert(warning.clone()) {
            options::warn(&warning);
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

    let mut bytes = Vec::new();
    let read = std::io::stdin().lock().take(FILE_MAX + 1).read_to_end(&mut bytes);
    let error = |source| Error::File { action: "read", path: "standard input".into(), source };
    if read.map_err(error)? as u64 > FILE_MAX {
        return Err(error(std::io::Error::other("the input is larger than 16 MiB")));
    }

    *cached = Some(bytes.clone());
    Ok(bytes)
}

impl LoadedProject {
    /// Asks the user to confirm the variables, files and privileges that the project uses, if it has remote files.
    pub fn confirm(&self) -> Result<()> {
        consent::confirm(&self.project, &self.inputs)
    }

    pub fn name(&self) -> &str {
        &self.project.name
    }

    /// Returns whether the project's directory is in the cache of remote Compose files.
    pub fn is_remote(&self) -> bool {
        remote::cache_path("").is_ok_and(|cache| self.project.directory.starts_with(cache))
    }

    /// Converts the project into the [`Application`] that `compose::create` takes.
    pub fn application(&self) -> Result<Application<'_>> {
        let unused = self.unused_resources()?;
        Ok(Application {
            project: &self.project,
            is_remote: self.is_remote(),
            unused_volumes: unused.volumes,
            unused_networks: unused.networks,
            kept_replicas: self.kept_replicas()?,
        })
    }

    /// Returns the keys of the services with `attach: false`.
    pub fn unattached_services(&self) -> BTreeSet<String> {
        let is_silent = |service: &compose_spec::Service<'_>| {
            service.node.get("attach").and_then(compose_spec::node::Node::as_bool) == Some(false)
        };
        self.project.services().filter(is_silent).map(|service| service.name.to_owned()).collect()
    }

    /// Returns the keys of the services with `x-orca-replicas: keep`, whose replica count is managed outside the
    /// Compose file.
    pub fn kept_replicas(&self) -> Result<Vec<String>> {
        let mut kept = Vec::new();
        for service in self.project.services() {
            match service.node.get("x-orca-replicas") {
                None => {}
                Some(value) if value.as_str() == Some("keep") => kept.push(service.name.to_owned()),
                Some(_) => {
                    let key_path = format!("services.{}.x-orca-replicas", service.name);
                    return Err(Error::Compose(format!("{key_path}: the only supported value is keep")));
                }
            }
        }
        Ok(kept)
    }

    /// Returns the keys of all services, including those disabled by profiles.
    pub fn all_services(&self) -> BTreeSet<String> {
        self.project.all_services().map(|service| service.name.to_owned()).collect()
    }

    /// Returns the build definition of a service, or `None` if it has no `build` section.
    pub fn build(&self, service: &str) -> Result<Option<compose_spec::BuildConfig>> {
        let Some(service) = self.project.any_service(service) else { return Ok(None) };
        let build = compose_spec::build(&self.project, service, &LocalFiles);
        let build = build.map_err(|errors| Error::Compose(errors.to_string()))?;
        warn_once(build.iter().flat_map(|build| &build.warnings));
        Ok(build)
    }

    /// Returns the networks and volumes that no service uses. The result is empty without `--all-resources`.
    fn unused_resources(&self) -> Result<compose_spec::UnusedResources> {
        if !self.all_resources {
            return Ok(Default::default());
        }

        let unused =
            compose_spec::unused_resources(&self.project).map_err(|errors| Error::Compose(errors.to_string()))?;
        match unused.networks.iter().find(|network| network.driver == "overlay") {
            None => Ok(unused),
            Some(network) => Err(Error::Unsupported {
                what: format!("creating overlay network {}, which no service uses,", network.name),
                instead: "create it with `orca network create -d overlay`".into(),
            }),
        }
    }

    /// Translates the given services and their dependencies into a [`Stack`], without the variables from providers and
    /// models.
    pub fn stack(&self, services: &[String], no_deps: bool, scale: &[(String, u32)]) -> Result<Stack> {
        self.translate(&translate_options(services, no_deps, scale))
    }

    /// Translates the project for deployment to a cluster, where tasks are replaced by rolling updates.
    pub fn cluster_stack(&self) -> Result<Stack> {
        self.translate(&TranslateOptions { is_stack: true, ..translate_options(&[], false, &[]) })
    }

    /// Like [`stack`](Self::stack), but first runs the providers and the model runner, and adds the environment
    /// variables that they return.
    ///
    /// If a provider depends on containers, `before` is called first with a stack of only those services. With
    /// `dry_run`, the steps are printed instead of performed.
    pub async fn stack_with_providers(
        &self,
        services: &[String],
        no_deps: bool,
        scale: &[(String, u32)],
        dry_run: bool,
        mut before: impl AsyncFnMut(Stack, &compose_spec::Provider) -> Result<()>,
    ) -> Result<Stack> {
        let mut options = translate_options(services, no_deps, scale);
        // Translate first, so that no provider runs for an invalid file.
        let stack = self.translate(&options)?;
        let providers = compose_spec::providers(&self.project, &options);
        let providers = providers.map_err(|errors| Error::Compose(errors.to_string()))?;

        if dry_run {
            dry_run::print(
                providers.into_iter().map(|provider| DryRunStep::new("Service", provider.service, "Provided")),
            );
            dry_run::print(
                compose_spec::models(&self.project).into_iter().map(|m| DryRunStep::new("Model", m.key, "Configured")),
            );
            return Ok(stack);
        }

        options.variables = models::ensure(&self.project).await?;
        for provider in &providers {
            if !provider.depends_on.is_empty() && !no_deps {
                let services = provider.depends_on.iter().map(|(service, _)| service.clone()).collect();
                let mut needed = TranslateOptions { services, scale: Default::default(), ..options.clone() };
                let part = self.translate(&needed)?;
                // Keep only the `--scale` values for services that the provider depends on.
                let is_in_part = |key: &String| part.services.iter().any(|service| service.key() == key);
                let scale = options.scale.iter().filter(|(key, _)| is_in_part(key));
                needed.scale = scale.map(|(key, number)| (key.clone(), *number)).collect();
                before(self.translate(&needed)?, provider).await?;
            }

            let provided = provider::run(&self.project, provider, provider::ProviderAction::Up).await?;
            provider::inject_env(&self.project, provider, &provided, &mut options.variables);
        }
        self.translate(&options)
    }

    /// Returns the services that have a `provider`.
    pub fn providers(&self) -> Result<Vec<compose_spec::Provider>> {
        let providers = compose_spec::providers(&self.project, &TranslateOptions::default());
        providers.map_err(|errors| Error::Compose(errors.to_string()))
    }

    fn translate(&self, options: &TranslateOptions) -> Result<Stack> {
        let options = TranslateOptions {
            env_files: self.env_files.clone(),
            is_daemon_remote: self.is_daemon_remote,
            ..options.clone()
        };

        let translation = compose_spec::translate(&self.project, &options, &LocalFiles);
        let translation = translation.map_err(|errors| Error::Compose(errors.to_string()))?;
        warn_once(translation.warnings.iter());
        let mut stack = translation.stack;
        for service in &mut stack.services {
            let container = &mut service.container;
            for (name, value) in self.proxies.iter().filter(|(name, _)| !container.unset_env.contains(name)) {
                container.env.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        Ok(stack)
    }
}

fn translate_options(services: &[String], no_deps: bool, scale: &[(String, u32)]) -> TranslateOptions {
    TranslateOptions {
        services: services.to_vec(),
        no_deps,
        scale: scale.iter().cloned().collect(),
        variables: Default::default(),
        has_model_runner: models::runner().is_some(),
        ..TranslateOptions::default()
    }
}

#[cfg(test)]
mod tests;
