//! Discovers the Compose files, env files and directory of a project, and normalizes its name.

use std::path::{Path, PathBuf};

use super::LoadOptions;
use crate::dotenv::Variables;
use crate::env::Env;
use crate::error::{Error, Errors, Warning};
use crate::files::{Files, clean, path_string};
use crate::node::Span;

/// Default Compose file names, in order of preference.
const FILE_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
/// Default names of the override file, which is merged over the Compose file.
const OVERRIDE_NAMES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

/// The files, directory and environment that a project is loaded from.
pub struct LoadPlan {
    /// Absolute paths of the Compose files. `-` is standard input.
    pub files: Vec<PathBuf>,
    pub directory: PathBuf,
    /// Variables from the process environment and from env files. The process environment takes precedence.
    pub env: Env,
    /// Warnings from file discovery and from parsing env files.
    pub warnings: Vec<Warning>,
}

/// Finds the Compose files and reads the env files.
///
/// # Errors
/// Returns [`Error::NoFile`], [`Error::Read`] or [`Error::EnvFile`].
pub fn plan(options: &LoadOptions, files: &dyn Files) -> Result<LoadPlan, Errors> {
    let mut warnings = Vec::new();
    let (mut env, searched) = initial_environment(options, files, &mut warnings)?;
    let given = given_directory(options);
    let mut paths: Vec<PathBuf> = options.files.iter().map(|path| absolute(&options.working_dir, path)).collect();
    if paths.is_empty() {
        paths = from_environment(&env, &options.working_dir);
    }
    if paths.is_empty() {
        paths = discover(given.as_deref().unwrap_or(&options.working_dir), files, &mut warnings)?;
    }

    let directory =
        given.or_else(|| directory_of(&paths, &options.working_dir)).unwrap_or_else(|| options.working_dir.clone());
    if searched.is_some_and(|searched| searched != directory) {
        default_env_file(&directory, &mut env, files, &mut warnings)?;
    }
    Ok(LoadPlan { files: paths, directory, env, warnings })
}

/// Reads the env files that are known before the Compose files are found. Also returns the directory in which it looked
/// for `.env`, unless that file is disabled or replaced.
///
/// # Errors
/// Returns [`Error::Read`] or [`Error::EnvFile`].
pub fn initial_environment(
    options: &LoadOptions,
    files: &dyn Files,
    warnings: &mut Vec<Warning>,
) -> Result<(Env, Option<PathBuf>), Errors> {
    let mut env = Env::new(options.env.clone());
    let explicit = explicit_env_files(options, &env);
    if !explicit.is_empty() || env.setting("COMPOSE_DISABLE_ENV_FILE").is_some_and(|flag| is_truthy(flag)) {
        read_env_files(&explicit, &options.working_dir, &mut env, files, warnings)?;
        return Ok((env, None));
    }
    let directory = given_directory(options)
        .or_else(|| directory_of(&options.files, &options.working_dir))
        .unwrap_or_else(|| options.working_dir.clone());
    default_env_file(&directory, &mut env, files, warnings)?;
    Ok((env, Some(directory)))
}

fn given_directory(options: &LoadOptions) -> Option<PathBuf> {
    options.project_directory.as_ref().map(|path| clean(&options.working_dir.join(path)))
}

fn absolute(base: &Path, path: &Path) -> PathBuf {
    if path == Path::new("-") { path.to_path_buf() } else { clean(&base.join(path)) }
}

fn directory_of(files: &[PathBuf], base: &Path) -> Option<PathBuf> {
    let first = files.iter().find(|path| path.as_path() != Path::new("-"))?;
    absolute(base, first).parent().map(Path::to_path_buf)
}

/// Returns whether a variable's value means true, as in Go's `strconv.ParseBool`.
pub fn is_truthy(text: &str) -> bool {
    model::parse_go_bool(text) == Some(true)
}

fn explicit_env_files(options: &LoadOptions, env: &Env) -> Vec<PathBuf> {
    if !options.env_files.is_empty() {
        return options.env_files.clone();
    }
    let named = env.setting("COMPOSE_ENV_FILES").map(String::as_str).unwrap_or_default();
    named.split(',').map(str::trim).filter(|name| !name.is_empty()).map(PathBuf::from).collect()
}

/// Reads env files into `env`. Later files override earlier ones, and the process environment overrides all of them.
fn read_env_files(
    paths: &[PathBuf],
    base: &Path,
    env: &mut Env,
    files: &dyn Files,
    warnings: &mut Vec<Warning>,
) -> Result<(), Errors> {
    let mut variables = Variables::new();
    for path in paths {
        let path = absolute(base, path);
        let problem = |reason: String| Error::Read {
            at: Span::default().into(),
            what: "couldn't find env file:",
            file: path_string(&path),
            reason,
        };
        let bytes =
            files.read(&path).map_err(|error| problem(error.reason))?.ok_or_else(|| problem("not found".into()))?;
        let content = files.decrypt_env(&path, bytes)?;
        content.parse(&path_string(&path), &|name| env.get(name).cloned(), &mut variables, warnings)?;
    }

    env.add_defaults(variables);
    Ok(())
}

fn default_env_file(
    directory: &Path,
    env: &mut Env,
    files: &dyn Files,
    warnings: &mut Vec<Warning>,
) -> Result<(), Errors> {
    let path = directory.join(".env");
    let bytes = match files.read(&path) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(()),
        Err(error) if error.is_directory => return Ok(()),
        Err(error) => {
            return Err(Error::Read {
                at: Span::default().into(),
                what: "env file",
                file: path_string(&path),
                reason: error.reason,
            }
            .into());
        }
    };

    let mut variables = Variables::new();
    let content = files.decrypt_env(&path, bytes)?;
    content.parse(&path_string(&path), &|name| env.get(name).cloned(), &mut variables, warnings)?;
    env.add_defaults(variables);
    Ok(())
}

fn from_environment(env: &Env, base: &Path) -> Vec<PathBuf> {
    let Some(list) = env.setting("COMPOSE_FILE").filter(|list| !list.is_empty()) else { return Vec::new() };
    let separator = env.setting("COMPOSE_PATH_SEPARATOR").filter(|text| !text.is_empty()).map_or(":", String::as_str);
    list.split(separator).filter(|name| !name.is_empty()).map(|name| absolute(base, Path::new(name))).collect()
}

/// Returns the first Compose file in `from` or one of its ancestors, followed by the override file in the same
/// directory, if any.
fn discover(from: &Path, files: &dyn Files, warnings: &mut Vec<Warning>) -> Result<Vec<PathBuf>, Error> {
    for directory in from.ancestors() {
        let Some(main) = first_existing(directory, FILE_NAMES, "config", files, warnings) else { continue };
        let mut found = vec![main];
        found.extend(first_existing(directory, OVERRIDE_NAMES, "override", files, warnings));
        return Ok(found);
    }
    Err(Error::NoFile { directory: path_string(from) })
}

/// Returns the first of `names` that exists in `directory`. Adds a warning if more than one exists.
fn first_existing(
    directory: &Path,
    names: [&str; 4],
    kind: &str,
    files: &dyn Files,
    warnings: &mut Vec<Warning>,
) -> Option<PathBuf> {
    let exists = |path: &PathBuf| matches!(files.read(path), Ok(Some(_)));
    let mut found = names.iter().map(|name| directory.join(name)).filter(exists);
    let first = found.next()?;
    let others: Vec<String> = found.map(|path| path_string(&path)).collect();
    if !others.is_empty() {
        let first = path_string(&first);
        let others = others.join(", ");
        let message = format!("Found multiple {kind} files with supported names: {first}, {others}; using {first}");
        warnings.push(Warning::new(Span::default(), message));
    }
    Some(first)
}

/// Normalizes a project name: converts it to lower case, keeps only `[a-z0-9_-]`, and strips leading `_` and `-`.
pub fn normalized_name(name: &str) -> String {
    let kept: String = name
        .to_lowercase()
        .chars()
        .filter(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '_' | '-'))
        .collect();
    kept.trim_start_matches(['_', '-']).to_owned()
}
