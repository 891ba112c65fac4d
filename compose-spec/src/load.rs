//! Entry points for loading a project.

mod discover;
mod stack;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::env::Env;
use crate::environment;
use crate::error::{Error, Errors, Warning};
use crate::files::{ChargedFiles, Files, RecordingFiles, path_string};
use crate::groups;
use crate::interpolate;
use crate::node::{Node, Span, Value};
use crate::normalize;
use crate::pipeline::Loader;
use crate::profiles;
use crate::project::Project;
use crate::typed;
use crate::uninterpolated::UninterpolatedModel;
use crate::validate;
use discover::{LoadPlan, is_truthy, normalized_name};

/// Options for loading a project. All process state, such as the environment and working directory, is passed in here.
#[derive(Debug, Clone, Default)]
pub struct LoadOptions {
    /// Compose files (`-f`), in order. `-` is standard input. If empty, `COMPOSE_FILE` or the nearest Compose file is
    /// used.
    pub files: Vec<PathBuf>,
    /// The contents of standard input, for `-f -`.
    pub stdin: Option<Vec<u8>>,
    /// The project directory (`--project-directory`).
    pub project_directory: Option<PathBuf>,
    /// The project name (`-p`).
    pub project_name: Option<String>,
    /// The process environment.
    pub env: BTreeMap<String, String>,
    /// Env files (`--env-file`), in order.
    pub env_files: Vec<PathBuf>,
    /// Profiles to activate (`--profile`). If empty, `COMPOSE_PROFILES` is used.
    pub profiles: Vec<String>,
    /// Absolute path of the current directory.
    pub working_dir: PathBuf,
    /// Services to select, along with their dependencies. If empty, all services are selected.
    pub services: Vec<String>,
    /// Do not add the dependencies of the selected services.
    pub no_deps: bool,
    /// Skip consistency checks, such as whether referenced resources exist (`config --no-consistency`).
    pub no_consistency: bool,
    /// Do not add defaults, resource names or implied dependencies (`config --no-normalize`).
    pub no_normalize: bool,
    /// Keep paths relative to the project directory instead of making them absolute (`config --no-path-resolution`).
    pub no_path_resolution: bool,
    /// Do not merge `env_file` into `environment` (`config --no-env-resolution`).
    pub no_env_resolution: bool,
    /// Keep networks, volumes, secrets and configs that no enabled service uses.
    pub keep_unused: bool,
    /// Generate names in the style of Compose V1 (`--compatibility` or `COMPOSE_COMPATIBILITY`).
    pub compatibility: bool,
    /// Read the files for `stack deploy`, which cannot honor every setting and requires every variable.
    pub is_stack: bool,
}

/// A loaded project, with its warnings and the variables and files that it used.
#[derive(Debug, Clone)]
pub struct LoadResult {
    pub project: Project,
    /// Warnings in the order they were found.
    pub warnings: Vec<Warning>,
    /// Names of the variables that the Compose files and their env files refer to, whether or not they are set.
    pub variables: BTreeSet<String>,
    /// Files that were read because a Compose file references them in `include`, `extends`, `env_file` or `label_file`.
    pub files_read: BTreeSet<PathBuf>,
}

/// Returns the process environment merged over the env files, for callers that need it before the project is loaded.
///
/// # Errors
/// Fails if an env file cannot be read. No Compose file needs to exist.
pub fn load_environment(options: &LoadOptions, files: &dyn Files) -> Result<BTreeMap<String, String>, Errors> {
    Ok(discover::initial_environment(options, files, &mut Vec::new())?.0.to_map())
}

/// Loads a project: finds its files, then interpolates, merges, validates and normalizes them, and selects services.
///
/// # Errors
/// Returns all errors from the first stage that fails, each with its file, line, column and key path.
pub fn load(options: &LoadOptions, files: &dyn Files) -> Result<LoadResult, Errors> {
    let plan = discover::plan(options, files)?;
    let env = plan.env.clone();
    let main_files = plan.files.clone();
    let recorded = RecordingFiles { files, read: Default::default() };
    let mut loader = Loader::new(&recorded, options.stdin.as_deref());
    loader.is_stack = options.is_stack;
    loader.relative_to = options.no_path_resolution.then(|| plan.directory.clone());
    loader.warnings.extend_from_slice(&plan.warnings);

    let project = assemble(options, plan, &mut loader);
    let Loader { sources, warnings, is_stack, .. } = loader;
    let warnings: Vec<Warning> = warnings.into_iter().map(|warning| warning.with_file_name(&sources)).collect();
    // This comes first, because an empty value often causes other errors.
    if is_stack {
        stack::check_variables(&warnings)?;
    }

    let mut project = project.map_err(|errors| errors.with_file_names(&sources))?;
    project.sources = sources;
    let mut files_read = recorded.read.take();
    files_read.retain(|file| !main_files.contains(file));
    Ok(LoadResult { project, warnings, variables: env.used(), files_read })
}

/// Loads the model without interpolation, for `config --no-interpolate` and for listing its variables. Ignores profiles
/// and service selection, and keeps unused resources.
///
/// # Errors
/// Same as [`load`].
pub fn load_uninterpolated(options: &LoadOptions, files: &dyn Files) -> Result<UninterpolatedModel, Errors> {
    let plan = discover::plan(options, files)?;
    let mut loader = Loader::new(files, options.stdin.as_deref());
    loader.relative_to = options.no_path_resolution.then(|| plan.directory.clone());
    loader.uninterpolated = true;
    loader.is_stack = options.is_stack;
    loader.warnings.extend_from_slice(&plan.warnings);

    let model = assemble_model(options, plan, &mut loader);
    let Loader { sources, warnings, is_stack, .. } = loader;
    let MergedModel { mut model, name, .. } = model.map_err(|errors| errors.with_file_names(&sources))?;
    if !options.no_normalize {
        normalize::default_absent_keys(&mut model, &name);
        let mains = groups::find(&model, is_stack);
        // Pass an empty environment, so that variables without a value remain unset.
        normalize::normalize(&mut model, &Env::default(), &mains, &mut loader.budget)?;
        if let Some(map) = model.as_map_mut() {
            map.insert("name".into(), Node::string(name, Span::default()));
        }
    }

    Ok(UninterpolatedModel {
        model,
        warnings: warnings.into_iter().map(|warning| warning.with_file_name(&sources)).collect(),
    })
}

/// The canonical model merged from a set of files, and the inputs that it was loaded with.
struct MergedModel {
    model: Node,
    name: String,
    files: Vec<PathBuf>,
    directory: PathBuf,
    env: Env,
}

fn assemble_model(options: &LoadOptions, plan: LoadPlan, loader: &mut Loader) -> Result<MergedModel, Errors> {
    let LoadPlan { files, directory, mut env, .. } = plan;
    let name = project_name(options, &files, &directory, &env, loader)?;
    env.set("COMPOSE_PROJECT_NAME".into(), name.clone());
    let model = loader.load_model(&files, &directory, &env, &[], Span::default())?;
    if model.as_map().is_none_or(|map| map.is_empty()) {
        return Err(Error::Empty { file: files.first().map(|file| path_string(file)).unwrap_or_default() }.into());
    }
    if name.is_empty() {
        return Err(Error::NoProjectName.into());
    }
    Ok(MergedModel { model, name, files, directory, env })
}

fn assemble(options: &LoadOptions, plan: LoadPlan, loader: &mut Loader) -> Result<Project, Errors> {
    let MergedModel { mut model, name, files, directory, env } = assemble_model(options, plan, loader)?;
    let mains = groups::find(&model, loader.is_stack);
    let refused_modes = if loader.is_stack {
        stack::remove_namespace_modes(&mut model, &mains, &mut loader.warnings)
    } else {
        Vec::new()
    };
    if !options.no_normalize {
        normalize::default_absent_keys(&mut model, &name);
    }

    crate::paths::mark_stated_access(&mut model);
    typed::coerce(&mut model)?;
    crate::paths::restore_writable(&mut model);
    if loader.is_stack {
        // Coercion drops `true` as Compose's default, but the output of `stack config` needs it.
        normalize::default_create_host_path(&mut model, true);
    }
    if !options.no_normalize {
        normalize::normalize(&mut model, &env, &mains, &mut loader.budget)?;
    }

    let mut project = Project::from_model(model, name, directory, env.to_map(), Default::default());
    if options.compatibility || project.environment.get("COMPOSE_COMPATIBILITY").is_some_and(|flag| is_truthy(flag)) {
        project.separator = '_';
    }

    project.needs_owned_images = loader.is_stack;
    project.set_groups(mains);
    project.env_contents = std::mem::take(&mut loader.env_contents);
    project.named_by_directory = loader.named_by_directory;
    project.files = files.iter().map(|file| path_string(file)).collect();
    if loader.is_stack {
        stack::ignore_inapplicable(&mut project, &mut loader.warnings);
    }

    let profiles = active_profiles(options, &env);
    profiles::activate(&mut project, &profiles);
    let refused_modes = refused_modes.into_iter().filter(|(name, _)| project.services.contains_key(name));
    Errors(refused_modes.map(|(_, error)| error).collect()).into_result()?;
    if !options.no_consistency {
        validate::check_consistency(&project, &options.services)?;
        validate::check_unmounted_volumes(&project)?;
        normalize::copy_scale_to_replicas(project.services.values_mut());
    }

    profiles::select(&mut project, &options.services, !options.no_deps)?;
    if !options.keep_unused {
        profiles::prune(&mut project);
    }

    let mut errors = Vec::new();
    let entry_files = ChargedFiles::with_entries(loader.files);
    for node in project.services.values_mut() {
        let Some(service) = node.as_map_mut() else { continue };
        let read = environment::ResolveOptions { directory: &project.directory, env_files: !options.no_env_resolution };
        errors.extend(environment::resolve(service, &env, &read, &entry_files, &mut loader.warnings).err());
        entry_files.check()?;

        for resolved in ["environment", "labels"].into_iter().filter_map(|key| service.get(key)) {
            loader.budget.charge_node(resolved)?;
        }
        loader.budget.charge_service(node)?;
    }

    Errors(errors).into_result()?;
    Ok(project)
}

fn active_profiles(options: &LoadOptions, env: &Env) -> Vec<String> {
    if !options.profiles.is_empty() {
        return options.profiles.clone();
    }
    let named = env.setting("COMPOSE_PROFILES").map(String::as_str).unwrap_or_default();
    // Without profiles this yields the empty name, so that `profiles: ["${PROFILE:-}"]` enables a service by default.
    named.split(',').map(|name| name.trim().to_owned()).collect()
}

/// Determines the project name from `-p`, `COMPOSE_PROJECT_NAME`, the last `name:` or the directory name, in that
/// order. A name from `-p` or `COMPOSE_PROJECT_NAME` must already be valid. Other names are normalized.
fn project_name(
    options: &LoadOptions,
    files: &[PathBuf],
    directory: &Path,
    env: &Env,
    loader: &mut Loader,
) -> Result<String, Errors> {
    let from_env = || env.setting("COMPOSE_PROJECT_NAME").cloned();
    if let Some(name) =
        options.project_name.clone().filter(|name| !name.is_empty()).or_else(from_env).filter(|name| !name.is_empty())
    {
        let is_valid = normalized_name(&name) == name || options.is_stack && model::check_project_name(&name).is_ok();
        return if is_valid { Ok(name) } else { Err(Error::ProjectName { name }.into()) };
    }

    let mut declared = None;
    for file in files {
        for mut document in loader.peek(file)? {
            let name = document.as_map_mut().and_then(|map| map.shift_remove("name"));
            if let Some(name) = name.filter(|name| name.as_str().is_some_and(|text| !text.is_empty())) {
                declared = Some(name);
            }
        }
    }

    let Some(mut name) = declared else {
        loader.named_by_directory = true;
        let base = directory.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        return Ok(normalized_name(&base));
    };

    if loader.uninterpolated {
        let name = name.as_str().unwrap_or_default();
        return Ok(if options.no_normalize { name.to_owned() } else { normalized_name(name) });
    }

    let mut unused = Vec::new();
    let mut root = Node::map(name.span);
    if let Some(map) = root.as_map_mut() {
        map.insert("name".into(), std::mem::replace(&mut name, Node::new(Value::Null, Span::default())));
    }

    interpolate::interpolate(&mut root, &|name| env.get(name).cloned(), &mut unused, &mut loader.budget)?;
    let name = root.get("name").and_then(Node::as_str).unwrap_or_default();
    Ok(if options.no_normalize { name.to_owned() } else { normalized_name(name) })
}
