//! Resolves `include`. Each included file is loaded with its own directory and environment, and the including file is
//! merged over it.

use std::path::{Path as FilePath, PathBuf};

use super::{DocumentScope, Loader};
use crate::dotenv::Variables;
use crate::env::Env;
use crate::error::{Error, Errors};
use crate::files::{join, path_string};
use crate::key_path::KeyPath;
use crate::merge;
use crate::merge::reset::Resets;
use crate::node::{Map, Node, Value};
use crate::publish::is_remote;

/// Maximum nesting depth of includes.
const NESTING_LIMIT: usize = 50;

/// Loads the files that `document` includes, merges the document over them, and removes the `include` key.
///
/// # Errors
/// Fails on a cycle ([`Error::IncludeCycle`]), or if an included file is missing or invalid.
pub fn apply(loader: &mut Loader, document: &mut Node, scope: &DocumentScope, resets: &Resets) -> Result<(), Errors> {
    let Some(include) = document.as_map_mut().and_then(|map| map.shift_remove("include")) else { return Ok(()) };
    if include.is_null() {
        return Ok(());
    }

    let Value::List(entries) = &include.value else {
        return Err(Error::wrong_type(&include, "include", "a list").into());
    };
    for (index, entry) in entries.iter().enumerate() {
        let included = load_entry(loader, entry, &format!("include[{index}]"), scope)?;
        import(included, document, resets)?;
    }
    Ok(())
}

fn load_entry(loader: &mut Loader, entry: &Node, key_path: &str, scope: &DocumentScope) -> Result<Node, Errors> {
    let paths = match entry.as_str() {
        Some(_) => strings(Some(entry)),
        None => strings(entry.get("path")),
    };
    let files: Result<Vec<PathBuf>, Error> =
        paths.iter().map(|path| local_path(loader, entry, path, key_path, scope)).collect();
    let files = files?;
    let Some(main) = files.first() else {
        return Err(Error::invalid(entry.span, key_path, "path is required").into());
    };

    if scope.including.contains(main) || scope.file == main {
        let chain = scope.including.iter().chain([main]).map(|file| path_string(file)).collect();
        return Err(Error::IncludeCycle { at: entry.span.into(), chain }.into());
    }

    if scope.including.len() >= NESTING_LIMIT {
        return Err(Error::invalid(
            entry.span,
            key_path,
            format!("includes are nested more than {NESTING_LIMIT} levels deep"),
        )
        .into());
    }

    let directory = match entry.get("project_directory").and_then(Node::as_str).filter(|path| !path.is_empty()) {
        Some(path) => join(scope.directory, path),
        None => main.parent().unwrap_or(FilePath::new("/")).to_path_buf(),
    };
    let env = environment(loader, entry, &directory, scope)?;
    let mut including = scope.including.to_vec();
    including.push(scope.file.to_path_buf());
    loader.load_model(&files, &directory, &env, &including, entry.span)
}

/// Returns the local path of an included file, fetching the file first if it is remote.
fn local_path(
    loader: &Loader,
    entry: &Node,
    path: &str,
    key_path: &str,
    scope: &DocumentScope,
) -> Result<PathBuf, Error> {
    if !is_remote(path) {
        return Ok(join(scope.directory, path));
    }

    match loader.files.fetch_remote(path) {
        Some(Ok(file)) => Ok(file),
        Some(Err(error)) => {
            let file = path.to_owned();
            let reason = error.reason;
            Err(Error::Read { at: entry.span.into(), what: "fetch", file, reason })
        }
        None => Err(Error::Unsupported {
            at: entry.span.into(),
            path: format!("{key_path}: {path}"),
            hint: Some("only local files can be included"),
        }),
    }
}

/// Builds the environment of an included project from the entry's env files, or else from the `.env` in its directory.
/// Variables of the including project take precedence.
fn environment(loader: &mut Loader, entry: &Node, directory: &FilePath, scope: &DocumentScope) -> Result<Env, Errors> {
    let named = strings(entry.get("env_file"));
    let explicit = !named.is_empty();
    let files = if explicit {
        named.iter().filter(|path| *path != "/dev/null").map(|path| join(scope.directory, path)).collect()
    } else {
        vec![directory.join(".env")]
    };

    let mut variables = Variables::new();
    for file in files {
        let bytes = match loader.files.read(&file) {
            Ok(Some(bytes)) => bytes,
            Ok(None) if !explicit => continue,
            Err(error) if !explicit && error.is_directory => continue,
            Ok(None) => return Err(env_file_error(entry, &file, "not found")),
            Err(error) => return Err(env_file_error(entry, &file, &error.reason)),
        };
        let lookup = |name: &str| scope.env.get(name).cloned();
        let content = loader.files.decrypt_env(&file, bytes)?;
        content.parse(&path_string(&file), &lookup, &mut variables, &mut loader.warnings)?;
    }

    let mut env = scope.env.clone();
    env.add_defaults(variables);
    Ok(env)
}

fn env_file_error(entry: &Node, file: &FilePath, reason: &str) -> Errors {
    Error::Read { at: entry.span.into(), what: "env file", file: path_string(file), reason: reason.to_owned() }.into()
}

fn strings(node: Option<&Node>) -> Vec<String> {
    match node.map(|node| &node.value) {
        Some(Value::String(text)) => vec![text.clone()],
        Some(Value::List(items)) => items.iter().filter_map(Node::as_str).map(str::to_owned).collect(),
        _ => Vec::new(),
    }
}

/// Adds the included resources to the document. If both define a resource, the document's definition is merged over the
/// included one.
fn import(included: Node, document: &mut Node, resets: &Resets) -> Result<(), Error> {
    let (Value::Map(mut included), Some(document)) = (included.value, document.as_map_mut()) else { return Ok(()) };
    for section in ["services", "volumes", "networks", "secrets", "configs", "models"] {
        let Some(Node { value: Value::Map(from), span, .. }) = included.shift_remove(section) else { continue };
        let target = document.entry(section.to_owned()).or_insert_with(|| Node::map(span));
        if target.is_null() {
            target.value = Value::Map(Map::new());
        }

        let root = KeyPath::ROOT.key(section);
        let Some(into) = target.as_map_mut() else {
            return Err(Error::wrong_type(target, section, "a mapping"));
        };
        for (name, mut resource) in from {
            if let Some(existing) = into.get_mut(&name) {
                resets.apply_to_entry(section, &name, &mut resource);
                let existing_value = std::mem::replace(existing, Node::new(Value::Null, resource.span));
                *existing = merge::merge(resource, existing_value, &root.key(&name))?;
            } else {
                into.insert(name, resource);
            }
        }
    }
    Ok(())
}
