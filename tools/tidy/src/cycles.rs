//! Checks that sibling modules form no import cycle, at any level of any crate.
//!
//! A module imports a sibling if it, or a module below it, names something in that sibling, directly or through a
//! re-export. A module and its own submodules may use each other. Test code is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::imports::{Imports, ItemPath};
use super::source::{code, crates, files, root, without_tests};

/// The crate that must never change, because it reads an earlier format.
const FROZEN: &str = "crates/format1";

/// The longest chain of re-exports that is followed.
const REEXPORTS_MAX: usize = 8;

/// The modules of one crate that have a file of their own.
type Modules = BTreeMap<ItemPath, Imports>;

/// For each module, the siblings that it imports, each with one example.
type Graph = BTreeMap<ItemPath, BTreeMap<ItemPath, String>>;

pub fn violations() -> Vec<String> {
    let mut found = Vec::new();
    for krate in crates().into_iter().filter(|krate| !krate.ends_with(FROZEN)) {
        let name = krate.strip_prefix(root()).unwrap().display();
        found.extend(cycle_edges(&modules(&krate.join("src"))).into_iter().map(|edge| format!("{name}: {edge}")));
    }
    found
}

/// Reads the modules of the library in `source`, or those of the binary if there is no library.
fn modules(source: &Path) -> Modules {
    let is_test = |name: &String| name.split('_').any(|word| ["test", "tests", "testing"].contains(&word));

    let mut modules = Modules::new();
    for file in files(source, ".rs") {
        let relative = file.strip_prefix(source).unwrap().with_extension("");
        let names = Vec::from_iter(relative.iter().filter_map(|name| name.to_str()).filter(|name| *name != "mod"));
        let module: ItemPath = match names[..] {
            ["bin", ..] => continue,
            ["main"] if source.join("lib.rs").exists() => continue,
            ["lib" | "main"] => Vec::new(),
            _ => names.iter().map(|name| name.to_string()).collect(),
        };

        if !module.iter().any(is_test) {
            let imports = Imports::parse(&module, &without_tests(&code(&file)));
            modules.insert(module, imports);
        }
    }
    modules
}

/// Describes each import that is part of a cycle.
fn cycle_edges(modules: &Modules) -> Vec<String> {
    let mut graph = Graph::new();
    for (module, imports) in modules {
        for path in &imports.paths {
            let Some(sibling) = imported_sibling(modules, module, path) else { continue };
            let example = format!("{} uses {}", module.join("::"), path.join("::"));
            graph.entry(module[..sibling.len()].to_vec()).or_default().insert(sibling, example);
        }
    }

    let mut found = Vec::new();
    for (from, targets) in &graph {
        for (to, example) in targets.iter().filter(|(to, _)| reaches(&graph, to, from)) {
            found.push(format!("{example}, but {} depends on {}", to.join("::"), from.join("::")));
        }
    }
    found
}

/// Returns the sibling of `module`, or of one of its ancestors, to which `path` leads.
fn imported_sibling(modules: &Modules, module: &[String], path: &[String]) -> Option<ItemPath> {
    let mut path = path.to_vec();
    for _ in 0..REEXPORTS_MAX {
        let shared = module.iter().zip(&path).position(|(own, other)| own != other)?;
        if modules.contains_key(&path[..=shared]) {
            return Some(path[..=shared].to_vec());
        }

        let origin = origin(modules, &path[..shared], &path[shared])?;
        path = [&origin[..], &path[shared + 1..]].concat();
    }
    None
}

/// Returns the path from which `module` imports `name`, or `None` if it defines the name itself.
fn origin(modules: &Modules, module: &[String], name: &str) -> Option<ItemPath> {
    let imports = modules.get(module)?;
    let through_glob = || {
        let source = imports.globs.iter().find(|source| exports(modules, source, name))?;
        Some([&source[..], &[name.to_owned()]].concat())
    };
    imports.bindings.get(name).cloned().or_else(through_glob)
}

fn exports(modules: &Modules, module: &[String], name: &str) -> bool {
    let Some(imports) = modules.get(module) else { return false };
    imports.exports.contains(name) || imports.globs.iter().any(|source| exports(modules, source, name))
}

fn reaches(graph: &Graph, from: &ItemPath, to: &ItemPath) -> bool {
    let mut visited = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        let targets = graph.get(module).into_iter().flat_map(BTreeMap::keys);
        pending.extend(targets.filter(|target| visited.insert(*target)));
    }
    visited.contains(to)
}

/// Returns the cycle edges of a crate that is given as the path and the code of each module.
fn edges_in(sources: &[(&str, &str)]) -> Vec<String> {
    let parse = |(name, code): &(&str, &str)| {
        let module = Vec::from_iter(name.split_terminator("::").map(str::to_owned));
        let imports = Imports::parse(&module, code);
        (module, imports)
    };
    cycle_edges(&sources.iter().map(parse).collect())
}

#[test]
fn finds_indirect_cycles_through_grouped_imports() {
    let a = ("a", "use crate::{b::{x, y}, e};");
    let b = ("b", "fn f() { crate::c::f() }");
    let d = ("d", "use crate::a;");
    assert_eq!(edges_in(&[a, b, ("c", "use super::a::A;"), d]).len(), 3);
    assert_eq!(edges_in(&[a, b, ("c", ""), d]).len(), 0);
}

#[test]
fn finds_cycles_at_every_level() {
    let edges = edges_in(&[
        ("top::a", ""),
        ("top::a::deep", "use super::super::b::B;"),
        ("top::b", "use crate::top::a::deep;"),
    ]);
    assert_eq!(
        edges,
        [
            "top::a::deep uses top::b::B, but top::b depends on top::a",
            "top::b uses top::a::deep, but top::a depends on top::b",
        ]
    );
}

#[test]
fn follows_reexports() {
    let edges = edges_in(&[
        ("", "pub use a::*;\nuse b::B as Renamed;"),
        ("a", "pub use inner::*;"),
        ("a::inner", "use crate::Renamed;\npub struct A;"),
        ("b", "use crate::A;\npub struct B;"),
    ]);
    assert_eq!(edges.len(), 2, "{edges:?}");
}

#[test]
fn module_and_its_submodules_may_use_each_other() {
    let parent = ("a", "use b::B;\nuse c::C;\npub struct A;");
    assert_eq!(edges_in(&[parent, ("a::b", "use super::A;"), ("a::c", "use super::{A, B};")]), [""; 0]);
}
