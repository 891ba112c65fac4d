//! Checks that the top-level modules of each crate, and the CLI's command modules, form no import cycle.
//!
//! A module imports a sibling if it names the sibling in a path that starts with `crate::` or `super::`. Test code and
//! names that the parent module re-exports are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::source::{code, crates, files, location, root, without_tests};

/// For each top-level module, the modules that it imports, each with the location of one importing file.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

pub fn violations() -> Vec<String> {
    let top_level = crates().into_iter().map(|krate| imports(&krate.join("src"), "crate::"));
    let commands = root().join("cli/src/commands");
    assert!(commands.is_dir(), "{} does not exist", commands.display());
    top_level.chain([imports(&commands, "crate::commands::")]).flat_map(|imports| cycle_edges(&imports)).collect()
}

/// Returns the imports between the modules directly below the directory `source`, whose module path is `parent`.
fn imports(source: &Path, parent: &str) -> Imports {
    let mut imports = Imports::new();
    for path in files(source, ".rs") {
        let relative = path.strip_prefix(source).unwrap().with_extension("");
        let parts: Vec<&str> = relative.iter().filter_map(|part| part.to_str()).filter(|part| *part != "mod").collect();
        let is_parent = parts.first().is_none_or(|first| ["lib", "main", "bin"].contains(first));
        if is_parent || parts.iter().any(|part| part.contains("test")) {
            continue;
        }
        let code = without_tests(&code(&path));
        let names = [parent.to_owned(), "super::".repeat(parts.len())].map(|root| first_segments(&code, &root));
        for name in names.into_iter().flatten().filter(|name| *name != parts[0]) {
            imports.entry(parts[0].to_owned()).or_default().insert(name.to_owned(), location(&path, 1));
        }
    }
    imports
}

/// Returns the names that follow `root` in paths: `a` for `crate::a::b`, and `a` and `c` for `crate::{a::b, c}`.
fn first_segments<'a>(code: &'a str, root: &str) -> Vec<&'a str> {
    let word = |text: &'a str| text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
    let mut names = Vec::new();
    for rest in code.split(root).skip(1) {
        if !rest.starts_with('{') {
            names.push(word(rest));
            continue;
        }

        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (0, _) => break,
                (1, '{' | ',') => names.push(word(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    names
}

fn cycle_edges(imports: &Imports) -> Vec<String> {
    let edges = imports.iter().flat_map(|(from, targets)| targets.iter().map(move |(to, file)| (from, to, file)));
    let edges = edges.filter(|(from, to, _)| reaches(imports, to, from));
    edges.map(|(from, to, file)| format!("{file}: {from} imports {to}, which depends on {from}")).collect()
}

fn reaches(imports: &Imports, from: &str, to: &str) -> bool {
    let mut visited = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        let targets = imports.get(module).into_iter().flat_map(BTreeMap::keys).map(String::as_str);
        pending.extend(targets.filter(|target| visited.insert(*target)));
    }
    visited.contains(to)
}

#[test]
fn finds_indirect_cycles_through_grouped_imports() {
    assert_eq!(first_segments("use crate::{a::{x, y}, b}; crate::c::f()", "crate::"), ["a", "b", "c"]);
    let graph = |edges: &[(&str, &str)]| -> Imports {
        edges.iter().map(|&(from, to)| (from.into(), [(to.into(), String::new())].into())).collect()
    };
    assert_eq!(cycle_edges(&graph(&[("a", "b"), ("b", "c"), ("c", "a"), ("d", "a")])).len(), 3);
    assert_eq!(cycle_edges(&graph(&[("a", "b"), ("b", "c")])).len(), 0);
}
