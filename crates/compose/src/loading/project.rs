//! Loads a project's Compose files, and translates the project into a stack.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use compose_spec::dotenv::EnvFile;
use compose_spec::{FileError, Files, LoadOptions, PackError, Packed, Project, TranslateOptions, UninterpolatedModel};
use model::Stack;

use super::consent;
use super::models;
use super::pack;
use crate::error::{Error, Result};
use crate::frontend::Frontend;
use crate::provider::{self, SelectedProviders};
use crate::report::plan::DryRunStep;
use crate::{remote, sops, warnings};

/// Gives the Compose loader access to the local filesystem.
#[derive(Debug)]
pub struct LocalFiles(pub &'static dyn Frontend);

impl LocalFiles {
    /// Asks before `sops` runs for a project with remote files. Anyone can copy the user's encrypted file into such a
    /// project, and a file's metadata can name a key server that would receive the user's token.
    #[expect(clippy::result_large_err, reason = "the loader's `Files` trait returns this error")]
    fn confirm_decryption(&self, path: &Path, bytes: &[u8]) -> Result<(), compose_spec::Error> {
        if sops::is_encrypted(bytes) && (!remote::fetched().is_empty() || remote::is_cached(path)) {
            self.0.confirm_decryption(path).map_err(|error| sops::failure(path, error.to_string()))?;
        }
        Ok(())
    }
}

impl Files for LocalFiles {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        let restored = restore_bytes(path);
        let path = restored.as_deref().unwrap_or(path);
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

        model::input::read(file, model::input::FILE_MAX).map(Some).map_err(|source| error(source.to_string()))
    }

    fn decrypt_env(&self, path: &Path, bytes: Vec<u8>) -> Result<EnvFile, compose_spec::Error> {
        self.confirm_decryption(path, &bytes)?;
        sops::decrypt_env(path, bytes)
    }

    fn read_decrypted(&self, path: &Path) -> Result<Option<Vec<u8>>, compose_spec::Error> {
        // Reading a pipe or a device would consume its data.
        if !restore_bytes(path).as_deref().unwrap_or(path).is_file() {
            return Ok(None);
        }
        let Some(bytes) = self.read(path).ok().flatten().filter(|bytes| sops::is_encrypted(bytes)) else {
            return Ok(None);
        };

        self.confirm_decryption(path, &bytes)?;
        sops::decrypt(path, bytes).map(Some)
    }

    fn is_directory(&self, path: &Path) -> bool {
        restore_bytes(path).as_deref().unwrap_or(path).is_dir()
    }

    fn pack(&self, path: &Path) -> Result<Packed, PackError> {
        pack::pack(restore_bytes(path).as_deref().unwrap_or(path))
    }

    fn resolve_symlinks(&self, path: &Path) -> Option<PathBuf> {
        let is_link = |part: &&Path| part.symlink_metadata().is_ok_and(|metadata| metadata.is_symlink());
        // As in the reference implementation, resolve only the first symlink and keep the rest of the path unchanged.
        let link = path.ancestors().collect::<Vec<_>>().into_iter().rev().find(is_link)?;
        Some(link.canonicalize().ok()?.join(path.strip_prefix(link).ok()?).components().collect())
    }

    fn fetch_remote(&self, path: &str) -> Option<Result<PathBuf, FileError>> {
        let found = remote::fetch_if_remote(self.0, path)?;
        Some(found.map_err(|error| FileError { is_directory: false, reason: error.to_string() }))
    }

    fn check_reference(&self, from: &Path, _path: &str, variables: &BTreeSet<String>) -> Result<(), String> {
        if !remote::is_cached(from) || variables.is_empty() {
            return Ok(());
        }
        self.0.confirm_reference(from, variables).map_err(|error| error.to_string())
    }
}

/// Returns the real form of a path that shares a name with the working directory, if that name is not UTF-8. The loader
/// keeps paths as text, in which such bytes are replaced.
fn restore_bytes(path: &Path) -> Option<PathBuf> {
    let working_dir = sys::path::working_dir().ok()?;
    let mut affected = working_dir.ancestors().filter(|directory| directory.to_str().is_none());
    affected.find_map(|directory| Some(directory.join(path.strip_prefix(directory.display().to_string()).ok()?)))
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
    /// Whether the daemon runs on another machine.
    pub is_daemon_remote: bool,
    /// The proxy variables that containers receive by default.
    pub proxies: Vec<(String, String)>,
    /// The commit that the files of a stack come from.
    pub source: Option<model::ReleaseSource>,
    variables_read: BTreeSet<String>,
    files_read: BTreeSet<PathBuf>,
    /// The source of all files, if the project comes from Kubernetes manifests.
    conversion: Option<kube::Conversion>,
    pub(crate) frontend: &'static dyn Frontend,
}

/// Loads a project without interpolating variables, and reports its warnings.
pub fn load_uninterpolated(frontend: &'static dyn Frontend, options: &LoadOptions) -> Result<UninterpolatedModel> {
    let model = compose_spec::load_uninterpolated(options, &LocalFiles(frontend))?;
    warnings::report(frontend, model.warnings.iter());
    Ok(model)
}

impl LoadedProject {
    /// Loads a project and reports its warnings. Call [`confirm`](Self::confirm) before acting on it.
    ///
    /// # Errors
    /// Fails if a file cannot be read or fetched, or is invalid.
    pub fn load(frontend: &'static dyn Frontend, options: &LoadOptions) -> Result<Self> {
        let loaded = compose_spec::load(options, &LocalFiles(frontend))?;
        warnings::report(frontend, loaded.warnings.iter());
        remote::check_paths(&loaded.project)?;
        Ok(Self::new(frontend, options, loaded))
    }

    /// Loads converted manifests as the stack `name`. Reads neither local files nor the environment.
    pub(crate) fn converted(
        frontend: &'static dyn Frontend,
        conversion: &kube::Conversion,
        name: &str,
    ) -> Result<Self> {
        let options = kube::Conversion::load_options(name);
        let loaded = compose_spec::load(&options, conversion)?;
        warnings::report(frontend, loaded.warnings.iter().map(|warning| conversion.relocate(&warning.to_string())));
        Ok(Self { conversion: Some(conversion.clone()), ..Self::new(frontend, &options, loaded) })
    }

    fn new(frontend: &'static dyn Frontend, options: &LoadOptions, loaded: compose_spec::LoadResult) -> Self {
        let env_files = options.env_files.iter().filter_map(|path| sys::path::absolute(path).ok());
        Self {
            project: loaded.project,
            all_resources: options.keep_unused,
            env_files: env_files.map(|path| model::path::clean(&path.to_string_lossy())).collect(),
            is_daemon_remote: false,
            proxies: Vec::new(),
            source: None,
            variables_read: loaded.variables,
            files_read: loaded.files_read,
            conversion: None,
            frontend,
        }
    }

    /// Asks the user to confirm the variables, files and privileges that the project uses, if it has remote files.
    pub fn confirm(&self) -> Result<()> {
        let access = consent::required(&self.project, &self.variables_read, &self.files_read);
        access.map_or(Ok(()), |access| self.frontend.confirm_project(&self.project, &access))
    }

    pub fn name(&self) -> &str {
        &self.project.name
    }

    /// Returns whether the project's directory is in the cache of remote Compose files.
    pub fn is_remote(&self) -> bool {
        remote::cache_path("").is_ok_and(|cache| self.project.directory.starts_with(cache))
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
        for service in self.project.services().filter(|it| self.project.main_of(it.name).is_none()) {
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
        let build = compose_spec::build(&self.project, service, &LocalFiles(self.frontend))?;
        warnings::report(self.frontend, build.iter().flat_map(|build| &build.warnings));
        Ok(build)
    }

    /// Returns the networks and volumes that no service uses. The result is empty without `--all-resources`.
    pub(crate) fn unused_resources(&self) -> Result<compose_spec::UnusedResources> {
        if !self.all_resources {
            return Ok(Default::default());
        }

        let unused = compose_spec::unused_resources(&self.project)?;
        match unused.networks.iter().find(|network| network.driver == "overlay") {
            None => Ok(unused),
            Some(network) => Err(Error::Unsupported {
                what: format!("creating overlay network {}, which no service uses,", network.name),
                instead: format!("create it with `orca network create -d overlay {}`", network.name),
            }),
        }
    }

    /// Translates the given services and their dependencies into a [`Stack`], without the variables from providers and
    /// models.
    pub fn stack(&self, services: &[String], no_deps: bool, scale: &[(String, u32)]) -> Result<Stack> {
        self.translate(&self.translate_options(services, no_deps, scale))
    }

    /// Translates the project for deployment to a cluster, where tasks are replaced by rolling updates.
    /// Pass the result to [`withheld::resolve`](crate::withheld::resolve).
    pub fn cluster_stack(&self, builds_images: bool) -> Result<Stack> {
        let stack = self.translate(&TranslateOptions {
            is_stack: true,
            builds_images,
            allows_withheld_secrets: true,
            ..self.translate_options(&[], false, &[])
        })?;
        Ok(Stack { source: self.source.clone(), ..stack })
    }

    /// Like [`stack`](Self::stack), but first runs the providers and the model runner, and adds the environment
    /// variables that they return.
    ///
    /// If a provider depends on containers, `before` is called first with a stack of only those services. With
    /// `dry_run`, the steps are reported instead of performed.
    pub(crate) async fn stack_with_providers<E: From<Error>>(
        &self,
        services: &[String],
        no_deps: bool,
        scale: &[(String, u32)],
        dry_run: bool,
        mut before: impl AsyncFnMut(Stack, &compose_spec::Provider) -> Result<(), E>,
    ) -> Result<Stack, E> {
        let mut options = self.translate_options(services, no_deps, scale);
        // Translate first, so that no provider runs for an invalid file.
        let stack = self.translate(&options)?;
        let providers = compose_spec::providers(&self.project, &options).map_err(Error::from)?;

        if dry_run {
            for provider in providers {
                self.frontend.dry_run_step(&DryRunStep::new("Service", provider.service, "Provided"));
            }
            for model in compose_spec::models(&self.project) {
                self.frontend.dry_run_step(&DryRunStep::new("Model", model.key, "Configured"));
            }
            return Ok(stack);
        }

        options.variables = models::ensure(self.frontend, &self.project).await?;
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

            let provided = provider::run(self.frontend, &self.project, provider, provider::ProviderAction::Up).await?;
            provider::inject_env(self.frontend, &self.project, provider, &provided, &mut options.variables);
        }
        Ok(self.translate(&options)?)
    }

    /// Returns the services that have a `provider`.
    pub fn providers(&self) -> Result<Vec<compose_spec::Provider>> {
        Ok(compose_spec::providers(&self.project, &TranslateOptions::default())?)
    }

    /// Selects the provider services among `named`, or all of them if `named` is empty.
    pub fn select_providers(&self, named: &[String]) -> Result<SelectedProviders<'_>> {
        let has_provider = self.project.services().any(|service| service.node.get("provider").is_some());
        let mut providers = if has_provider { self.providers()? } else { Vec::new() };
        providers.retain(|provider| named.is_empty() || named.contains(&provider.service));

        // Stopping a provider service runs a program that the Compose file chooses.
        if !providers.is_empty() {
            self.confirm()?;
        }
        Ok(SelectedProviders { providers: Some((self.frontend, &self.project, providers)) })
    }

    fn translate_options(&self, services: &[String], no_deps: bool, scale: &[(String, u32)]) -> TranslateOptions {
        TranslateOptions {
            services: services.to_vec(),
            no_deps,
            scale: scale.iter().cloned().collect(),
            variables: Default::default(),
            has_model_runner: models::runner(self.frontend).is_some(),
            ..TranslateOptions::default()
        }
    }

    fn translate(&self, options: &TranslateOptions) -> Result<Stack> {
        let options = TranslateOptions {
            env_files: self.env_files.clone(),
            is_daemon_remote: self.is_daemon_remote,
            ..options.clone()
        };

        if let Some(conversion) = &self.conversion {
            let translation = compose_spec::translate(&self.project, &options, conversion)?;
            warnings::report(self.frontend, translation.warnings.iter().map(|it| conversion.relocate(&it.to_string())));
            return Ok(translation.stack);
        }

        let translation = compose_spec::translate(&self.project, &options, &LocalFiles(self.frontend))?;
        warnings::report(self.frontend, translation.warnings.iter());
        let mut stack = translation.stack;
        for container in stack.services.iter_mut().flat_map(model::ServiceSpec::containers_mut) {
            for (name, value) in self.proxies.iter().filter(|(name, _)| !container.unset_env.contains(name)) {
                container.env.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        Ok(stack)
    }
}
