//! Resolves `extends`, which merges a service over a base service from the same file or another file.

use std::collections::HashMap;
use std::path::{Path as FilePath, PathBuf};

use super::{DocumentScope, Loader};
use crate::error::{Error, Errors};
use crate::files::{join, path_string};
use crate::key_path::KeyPath;
use crate::merge;
use crate::merge::reset::Resets;
use crate::node::{Map, Node};

/// Maximum length of an `extends` chain.
const CHAIN_LIMIT: usize = 100;

/// A file referenced by `extends.file`, cached so that it is parsed only once.
struct BaseFile {
    services: Map,
    resets: Resets,
}

/// State for resolving `extends` in one document.
struct ExtendsResolver<'l, 'f, 's> {
    loader: &'l mut Loader<'f>,
    scope: &'s DocumentScope<'s>,
    bases: HashMap<PathBuf, BaseFile>,
    /// The services currently being resolved, outermost first.
    chain: Vec<(PathBuf, String)>,
}

/// Resolves `extends` in every service of a document.
///
/// # Errors
/// Fails on a cycle ([`Error::ExtendsCycle`]), a missing base service, or an invalid base file.
pub fn apply(loader: &mut Loader, document: &mut Node, scope: &DocumentScope, resets: &Resets) -> Result<(), Errors> {
    let Some(services) = document.get_mut("services").and_then(Node::as_map_mut) else { return Ok(()) };
    let names: Vec<String> =
        services.iter().filter(|(_, node)| node.get("extends").is_some()).map(|(name, _)| name.clone()).collect();
    let mut resolver = ExtendsResolver { loader, scope, bases: HashMap::new(), chain: Vec::new() };
    for name in names {
        resolver.resolve_service(&name, services, scope.file, resets)?;
    }
    Ok(())
}

impl ExtendsResolver<'_, '_, '_> {
    /// Merges `services[name]` over its base service, recursively, and removes its `extends` key.
    fn resolve_service(
        &mut self,
        name: &str,
        services: &mut Map,
        file: &FilePath,
        resets: &Resets,
    ) -> Result<(), Errors> {
        let Some(extends) = services.get(name).and_then(|service| service.get("extends")).cloned() else {
            return Ok(());
        };
        let path = format!("services.{name}.extends");
        let base_name = match extends.as_str().or_else(|| extends.get("service").and_then(Node::as_str)) {
            Some(base) => base.to_owned(),
            None => {
                return Err(Error::invalid(extends.span, path, format!("extends.{name}.service is required")).into());
            }
        };

        self.enter(name, file, &extends)?;
        let base = match extends.get("file").and_then(Node::as_str) {
            Some(other) => self.resolve_base_in_file(name, &base_name, other, &extends)?,
            None => {
                if !services.contains_key(&base_name) {
                    let reason = format!(
                        "cannot extend service {name:?} in {}: service {base_name:?} not found",
                        path_string(file)
                    );
                    return Err(Error::invalid(extends.span, path, reason).into());
                }
                self.resolve_service(&base_name, services, file, resets)?;
                services.get(&base_name).cloned()
            }
        };

        self.chain.pop();
        let Some(slot) = services.get_mut(name) else { return Ok(()) };
        if let Some(mut base) = base.filter(|base| !base.is_null()) {
            self.loader.budget.charge_node(&base)?;
            resets.apply_to_entry("services", name, &mut base);
            let own = std::mem::replace(slot, Node::map(extends.span));
            let root = KeyPath::ROOT.key("services");
            *slot = merge::merge(base, own, &root.key(name))?;
        }

        if let Some(map) = slot.as_map_mut() {
            map.shift_remove("extends");
        }
        Ok(())
    }

    fn enter(&mut self, name: &str, file: &FilePath, extends: &Node) -> Result<(), Error> {
        let here = (file.to_path_buf(), name.to_owned());
        let cycle = self.chain.contains(&here);
        if self.chain.len() >= CHAIN_LIMIT {
            let path = format!("services.{name}.extends");
            return Err(Error::invalid(
                extends.span,
                path,
                format!("extends chain is longer than {CHAIN_LIMIT} services"),
            ));
        }

        self.chain.push(here);
        if cycle {
            let chain = self.chain.iter().map(|(file, name)| format!("{name} in {}", path_string(file))).collect();
            return Err(Error::ExtendsCycle { at: extends.span.into(), chain });
        }
        Ok(())
    }

    fn resolve_base_in_file(
        &mut self,
        name: &str,
        base: &str,
        other: &str,
        extends: &Node,
    ) -> Result<Option<Node>, Errors> {
        let path = match self.loader.files.fetch_remote(other) {
            None => join(self.scope.directory, other),
            Some(Ok(path)) => path,
            Some(Err(error)) => {
                let file = other.to_owned();
                let reason = error.reason;
                return Err(Error::Read { at: extends.span.into(), what: "fetch", file, reason }.into());
            }
        };

        // Remove the file from the cache while its services are resolved. A nested reference loads the file again, and
        // the cycle check stops any loop.
        let mut file = match self.bases.remove(&path) {
            Some(file) => file,
            None => self.load(&path, extends)?,
        };
        if !file.services.contains_key(base) {
            let reason = format!(
                "cannot extend service {name:?} in {}: service {base:?} not found in {other}",
                path_string(self.scope.file)
            );
            return Err(Error::invalid(extends.span, format!("services.{name}.extends"), reason).into());
        }

        let resets = file.resets.clone();
        self.resolve_service(base, &mut file.services, &path, &resets)?;
        let found = file.services.get(base).cloned();
        self.bases.insert(path, file);
        Ok(found)
    }

    fn load(&mut self, path: &FilePath, extends: &Node) -> Result<BaseFile, Errors> {
        let directory = path.parent().unwrap_or(FilePath::new("/"));
        let (mut model, resets) = self.loader.load_base_file(path, self.scope.env, extends.span)?;
        self.loader.resolve_paths(&mut model, directory, self.scope.env);
        let services = model.as_map_mut().and_then(|map| map.shift_remove("services"));
        match services.map(|node| node.value) {
            Some(crate::node::Value::Map(services)) => Ok(BaseFile { services, resets }),
            _ => {
                let reason = format!("{} has no services section", path_string(path));
                Err(Error::invalid(extends.span, "extends.file", reason).into())
            }
        }
    }
}
