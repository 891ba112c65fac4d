//! Runs the stages that turn files into one canonical model, for each document, file and set of files.

mod extends;
mod include;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path as FilePath, PathBuf};

use crate::budget::Budget;
use crate::canonical;
use crate::env::Env;
use crate::error::{Error, Errors, Warning};
use crate::files::{Files, path_string, relative};
use crate::interpolate;
use crate::key_path::KeyPath;
use crate::merge::reset::Resets;
use crate::merge::{self, unicity};
use crate::node::{Node, SourceFiles, Span};
use crate::normalize;
use crate::paths::{self, PathResolver};
use crate::project::STACK_ATTRIBUTE;
use crate::references;
use crate::schema;
use crate::validate;
use crate::yaml;

/// Maximum number of files that one load may open. Limits runaway includes.
const FILE_LIMIT: usize = 1_000;

/// The context in which a document is loaded.
pub struct DocumentScope<'a> {
    /// Base directory for relative `extends` and `include` paths.
    pub directory: &'a FilePath,
    /// The file that contains the document.
    pub file: &'a FilePath,
    /// Variables for interpolation.
    pub env: &'a Env,
    /// The chain of files that included this one, outermost first.
    pub including: &'a [PathBuf],
}

/// The state of one load: file access, source file names and collected warnings.
pub struct Loader<'f> {
    pub files: &'f dyn Files,
    pub stdin: Option<&'f [u8]>,
    pub sources: SourceFiles,
    pub warnings: Vec<Warning>,
    /// If set, paths are made relative to this directory instead of absolute.
    pub relative_to: Option<PathBuf>,
    /// Whether to leave `${NAME}` unsubstituted. Short syntax that then fails to parse is also left unchanged.
    pub uninterpolated: bool,
    /// Whether the files are read for `stack deploy`.
    pub is_stack: bool,
    /// Values of the secrets and configs that use `environment:`, keyed by `SECTION.KEY` and variable name.
    pub env_contents: BTreeMap<(String, String), String>,
    /// Whether the project name was derived from the directory name.
    pub named_by_directory: bool,
    /// Limits the total size of all documents, extended services and substituted variables.
    pub budget: Budget,
    opened: usize,
    /// Files that were already parsed to find `name:`, cached to avoid parsing them twice.
    peeked: HashMap<PathBuf, Vec<Node>>,
}

impl<'f> Loader<'f> {
    pub fn new(files: &'f dyn Files, stdin: Option<&'f [u8]>) -> Self {
        Self {
            files,
            stdin,
            sources: SourceFiles::default(),
            warnings: Vec::new(),
            relative_to: None,
            uninterpolated: false,
            is_stack: false,
            env_contents: BTreeMap::new(),
            named_by_directory: false,
            budget: Budget::default(),
            opened: 0,
            peeked: HashMap::new(),
        }
    }

    /// Parses a file ahead of loading it, and caches its documents.
    pub fn peek(&mut self, file: &FilePath) -> Result<Vec<Node>, Error> {
        let documents = self.documents(file, Span::default())?;
        self.peeked.insert(file.to_path_buf(), documents.clone());
        Ok(documents)
    }

    /// Parses a file into its YAML documents. `-` is standard input. `from` is the position of the reference to the
    /// file, used in error messages.
    pub fn documents(&mut self, file: &FilePath, from: Span) -> Result<Vec<Node>, Error> {
        if let Some(documents) = self.peeked.remove(file) {
            return Ok(documents);
        }

        let name = path_string(file);
        let unreadable =
            |reason: &str| Error::Read { at: from.into(), what: "open", file: name.clone(), reason: reason.to_owned() };
        self.opened += 1;
        if self.opened > FILE_LIMIT {
            return Err(unreadable(&format!("the project loads more than {FILE_LIMIT} files")));
        }

        let bytes = match (name.as_str(), self.stdin) {
            ("-", Some(bytes)) => bytes.to_vec(),
            ("-", None) => return Err(unreadable("no standard input was given")),
            _ => match self.files.read(file) {
                Ok(Some(bytes)) => bytes,
                Ok(None) => return Err(unreadable("no such file or directory")),
                Err(error) => return Err(unreadable(&error.reason)),
            },
        };

        let source = self.sources.add(&name);
        let documents = yaml::parse(&bytes, source)?;
        documents.iter().try_for_each(|document| self.budget.charge_node(document))?;
        Ok(documents)
    }

    /// Loads a set of files as one model, with defaults applied and paths resolved.
    pub fn load_model(
        &mut self,
        files: &[PathBuf],
        directory: &FilePath,
        env: &Env,
        including: &[PathBuf],
        from: Span,
    ) -> Result<Node, Errors> {
        let mut model = Node::map(Span::default());
        for file in files {
            let documents = self.documents(file, from)?;
            let scope = DocumentScope { directory, file, env, including };
            for document in documents {
                model = self.merge_document(model, document, &scope)?;
            }
        }

        if let Some(marker) = model.get(STACK_ATTRIBUTE).filter(|_| including.is_empty()) {
            let invalid = || Error::invalid(marker.span, STACK_ATTRIBUTE, "expected true or false");
            self.is_stack |= marker.as_bool().ok_or_else(invalid)?;
        }

        normalize::apply_defaults(&mut model, self.is_stack);
        validate::check_structure(&model)?;
        if self.relative_to.is_none() || !including.is_empty() {
            self.resolve_paths(&mut model, directory, env);
        }
        if including.is_empty() {
            if !self.is_stack {
                paths::unmark_project_paths(&mut model);
            }
            paths::restore_writable(&mut model);
        }

        if !self.uninterpolated {
            normalize::resolve_listed_variables(&mut model, env, &mut self.budget)?;
            self.record_env_contents(&model, env)?;
        }
        Ok(model)
    }

    /// Records the values of secrets and configs that use `environment:`. They must be resolved now, because an
    /// included file has a separate environment.
    fn record_env_contents(&mut self, model: &Node, env: &Env) -> Result<(), Error> {
        for section in ["secrets", "configs"] {
            for (key, object) in model.entries(section) {
                let variable = object.get("environment").and_then(Node::as_str);
                // The variable name is part of the key, because an including file may override it.
                if let Some((variable, value)) = variable.and_then(|variable| Some((variable, env.get(variable)?))) {
                    self.budget.charge_at(object.span, value.len())?;
                    let content_key = (format!("{section}.{key}"), variable.to_owned());
                    self.env_contents.entry(content_key).or_insert_with(|| value.clone());
                }
            }
        }
        Ok(())
    }

    /// Resolves the paths of a model located in `directory`. They become absolute, or relative to the project directory
    /// if path resolution is disabled.
    pub fn resolve_paths(&self, model: &mut Node, directory: &FilePath, env: &Env) {
        let relative = self.relative_to.as_ref().map(|root| relative(root, directory));
        let directory = relative.as_deref().unwrap_or(directory);
        paths::resolve(
            model,
            PathResolver { directory, home: env.setting("HOME").map(String::as_str), files: self.files },
        );
    }

    /// Merges a document over the model built so far.
    fn merge_document(&mut self, mut model: Node, mut document: Node, scope: &DocumentScope) -> Result<Node, Errors> {
        let resets = self.prepare_document(&mut document, scope.file, scope.env)?;
        include::apply(self, &mut document, scope, &resets)?;
        resets.apply(&mut model);
        extends::apply(self, &mut document, scope, &resets)?;
        let mut model = merge::merge(model, document, &KeyPath::ROOT)?;
        unicity::enforce(&mut model, &KeyPath::ROOT)?;
        if self.is_stack && !self.uninterpolated {
            self.ignore_invalid_container_names(&mut model);
        }

        schema::check(&model)?;
        if let Some(version) = model.as_map_mut().and_then(|map| map.shift_remove("version")) {
            let message = "the attribute `version` is obsolete, it will be ignored, please remove it to avoid potential confusion";
            self.warnings.push(Warning::new(version.key_span, message));
        }

        canonical::canonicalize(&mut model, &mut self.warnings, self.uninterpolated, &mut self.budget)?;
        unicity::enforce(&mut model, &KeyPath::ROOT)?;
        Ok(model)
    }

    /// Removes invalid container names before the schema rejects them. Swarm accepts any string, even an empty one.
    fn ignore_invalid_container_names(&mut self, model: &mut Node) {
        for (key, service) in model.entries_mut("services") {
            let Some(name) = service.get("container_name").and_then(Node::as_str) else { continue };
            if let Err(error) = model::check_object_name("container", name.strip_prefix('/').unwrap_or(name))
                && let Some(node) = service.remove_path(&["container_name"])
            {
                let message = format!("services.{key}.container_name has no effect: {error}");
                self.warnings.push(Warning::new(node.key_span, message));
            }
        }
    }

    /// Loads a file referenced by `extends.file`. Does not follow the file's `include` or `extends`. The schema is
    /// checked later, after merging.
    pub fn load_base_file(&mut self, file: &FilePath, env: &Env, from: Span) -> Result<(Node, Resets), Errors> {
        let mut model = Node::map(from);
        let mut last = Resets::default();
        for mut document in self.documents(file, from)? {
            let resets = self.prepare_document(&mut document, file, env)?;
            resets.apply(&mut model);
            model = merge::merge(model, document, &KeyPath::ROOT)?;
            unicity::enforce(&mut model, &KeyPath::ROOT)?;
            canonical::canonicalize(&mut model, &mut self.warnings, self.uninterpolated, &mut self.budget)?;
            last = resets;
        }
        Ok((model, last))
    }

    /// Checks that the document and its services are mappings, interpolates it, and extracts its `!reset` and
    /// `!override` paths.
    fn prepare_document(&mut self, document: &mut Node, file: &FilePath, env: &Env) -> Result<Resets, Errors> {
        if document.as_map().is_none() {
            return Err(Error::Yaml {
                at: document.span.into(),
                reason: format!("top-level object must be a mapping, not {}", document.kind()),
            }
            .into());
        }

        let resets = Resets::take(document);
        if !self.uninterpolated {
            references::check(document, file, env, self.files)?;
            interpolate::interpolate(document, &|name| env.get(name).cloned(), &mut self.warnings, &mut self.budget)?;
        }

        if let Some(services) = document.get("services").filter(|node| !node.is_null()) {
            let map = services.as_map().ok_or_else(|| Error::wrong_type(services, "services", "a mapping"))?;
            if let Some((name, service)) =
                map.iter().find(|(_, service)| !service.is_null() && service.as_map().is_none())
            {
                let mut error = Error::wrong_type(service, format!("services.{name}"), "a mapping");
                if schema::is_service_key(name) {
                    error = error.with_hint(format!(": {name} is a service attribute, so indent it under a service"));
                }
                return Err(error.into());
            }
        }
        Ok(resets)
    }
}
