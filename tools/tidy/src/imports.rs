//! Finds the paths by which a module names the items of its own crate.

use std::collections::{BTreeMap, BTreeSet};

/// A path from the crate root: `["a", "b"]` for `crate::a::b`.
pub type ItemPath = Vec<String>;

/// The keywords that precede the name of an item.
const ITEM_KEYWORDS: &[&str] = &["const", "enum", "fn", "mod", "static", "struct", "trait", "type"];

/// What one file takes from its crate, and what it offers to it.
#[derive(Debug, Default)]
pub struct Imports {
    /// The paths in `use` declarations, and all others that start with `crate::` or `super::`.
    pub paths: Vec<ItemPath>,
    /// The origin of each name that a `use` declaration binds.
    pub bindings: BTreeMap<String, ItemPath>,
    /// The modules that a `pub use` re-exports with `*`.
    pub globs: Vec<ItemPath>,
    /// The names of the `pub` items and re-exports, whatever their restriction.
    pub exports: BTreeSet<String>,
}

impl Imports {
    /// Reads the `code` of `module`, which must have no comments or literals.
    pub fn parse(module: &[String], code: &str) -> Self {
        let exports = code.lines().filter_map(exported_name).map(str::to_owned).collect();
        let mut imports = Self { exports, ..Self::default() };

        let tokens = tokens(code);
        let mut rest = tokens.as_slice();
        while !rest.is_empty() {
            let before = &tokens[..tokens.len() - rest.len()];
            let is_use = matches!(before, [.., "use"]);
            let is_export = matches!(before, [.., "pub" | ")", "use"]);
            if !is_use && !matches!(rest, ["crate" | "super", "::", ..]) {
                rest = &rest[1..];
                continue;
            }

            let mut leaves = Vec::new();
            let after = expand(rest, Vec::new(), &mut leaves);
            rest = if after.len() < rest.len() { after } else { &rest[1..] };
            for (segments, name) in leaves {
                let path = absolute(module, &segments);
                if is_export && name == "*" {
                    imports.globs.push(path[..path.len() - 1].to_vec());
                } else if is_use {
                    imports.bindings.insert(name.to_owned(), path.clone());
                    imports.exports.extend(is_export.then(|| name.to_owned()));
                }
                imports.paths.push(path);
            }
        }
        imports
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Splits code into words, `::` and single characters.
fn tokens(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let word_length = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
        let length = if rest.starts_with("::") { 2 } else { word_length.max(first.len_utf8()) };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

/// Returns the name of the item that `line` declares, if the item is `pub` and not indented.
fn exported_name(line: &str) -> Option<&str> {
    let words = line.strip_prefix("pub")?.split(|c| !is_word(c)).filter(|word| !word.is_empty());
    let mut words = words.skip_while(|word| !ITEM_KEYWORDS.contains(word));
    words.find(|word| !ITEM_KEYWORDS.contains(word))
}

/// Adds each path of the tree at the start of `rest` to `leaves`, with the name that it binds. Returns the tokens that
/// follow the tree.
fn expand<'t, 'a>(
    mut rest: &'t [&'a str],
    mut path: Vec<&'a str>,
    leaves: &mut Vec<(Vec<&'a str>, &'a str)>,
) -> &'t [&'a str] {
    loop {
        match rest {
            ["{", group @ ..] => {
                rest = group;
                while !matches!(rest, [] | ["}", ..]) {
                    let after = expand(rest, path.clone(), leaves);
                    rest = if matches!(after, ["}", ..]) { after } else { after.get(1..).unwrap_or_default() };
                }
                return rest.get(1..).unwrap_or_default();
            }
            [segment, "::", after @ ..] => {
                path.extend(Some(*segment).filter(|segment| *segment != "self"));
                rest = after;
            }
            [segment, after @ ..] if segment.starts_with(is_word) || *segment == "*" => {
                path.extend(Some(*segment).filter(|segment| *segment != "self"));
                let (name, after) = match after {
                    ["as", alias, after @ ..] => (*alias, after),
                    _ => (path.last().copied().unwrap_or_default(), after),
                };
                leaves.push((path, name));
                return after;
            }
            // The path continues with generic arguments.
            _ => {
                leaves.push((path, "_"));
                return rest;
            }
        }
    }
}

/// Resolves a path that is written in `module`. The path of another crate ends up below `module`, where it is harmless.
fn absolute(module: &[String], segments: &[&str]) -> ItemPath {
    let mut path = module.to_vec();
    for segment in segments {
        match *segment {
            "crate" => path.clear(),
            "super" => drop(path.pop()),
            name => path.push(name.to_owned()),
        }
    }
    path
}

#[test]
fn paths_are_expanded_and_made_absolute() {
    let code =
        "use crate::{a::{self, x as y}, b,};\npub use inner::*;\npub(crate) const fn f() { super::c::g::<u8>() }";
    let imports = Imports::parse(&["parent".into(), "own".into()], code);

    let paths = Vec::from_iter(imports.paths.iter().map(|path| path.join("::")));
    assert_eq!(paths, ["a", "a::x", "b", "parent::own::inner::*", "parent::c::g"]);
    assert_eq!(imports.bindings["y"], ["a", "x"]);
    assert_eq!(imports.globs, [["parent", "own", "inner"]]);
    assert_eq!(Vec::from_iter(imports.exports), ["f"]);
}
