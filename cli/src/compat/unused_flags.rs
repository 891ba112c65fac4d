//! Tests that every flag the CLI accepts is read by its command, so that no flag is silently ignored.
//!
//! The test searches the source code. The compiler cannot report unused flags, because the code that clap derives uses
//! every field.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use regex::Regex;

/// Flags that clap handles itself: `--help` and `--version`.
const HANDLED_BY_CLAP: [&str; 2] = ["CreateArgs.help", "GlobalArgs.version"];

/// A top-level item in a source file: a struct, enum, function or `impl`.
struct Item<'a> {
    /// The command group or other top-level module that contains the item.
    module: &'a str,
    text: &'a str,
    words: BTreeSet<&'a str>,
    /// The tokens that follow a colon, such as enum variants in patterns.
    paths: BTreeSet<&'a str>,
    /// Field accesses such as `args.all`, as pairs of receiver and field.
    reads: Vec<(&'a str, &'a str)>,
    /// Destructured fields such as `Args { all, .. }`, as pairs of struct and field.
    destructured: Vec<(&'a str, &'a str)>,
}

impl<'a> Item<'a> {
    fn new(module: &'a str, text: &'a str, word: &Regex) -> Self {
        let words: Vec<&str> = word.find_iter(text).map(|found| found.as_str()).collect();
        let mut item = Self {
            module,
            text,
            words: BTreeSet::new(),
            paths: BTreeSet::new(),
            reads: Vec::new(),
            destructured: Vec::new(),
        };

        for (index, three) in words.windows(3).enumerate() {
            match three {
                [holder, ".", field] => item.reads.push((*holder, *field)),
                [":", path, _] => drop(item.paths.insert(*path)),
                [name, "{", _] => {
                    let inside = words[index + 2..].split(|word| *word == "}").next().unwrap_or_default();
                    let is_ignored = |at: usize| inside.get(at + 1..at + 3) == Some(&[":", "_"][..]);
                    let fields = inside.iter().enumerate().filter(|(at, _)| !is_ignored(*at));
                    item.destructured.extend(fields.map(|(_, field)| (*name, *field)));
                }
                _ => {}
            }
        }

        item.words = words.into_iter().collect();
        item
    }
}

/// Collects all Rust files under a directory, without comments and tests, each with its command group or
/// top-level module.
fn collect(directory: &Path, module: Option<&str>, comment: &Regex, texts: &mut Vec<(String, String)>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        let module = module.unwrap_or(name);
        if path.is_dir() {
            collect(&path, Some(module).filter(|module| *module != "commands"), comment, texts);
        } else if name.ends_with(".rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            let text = text.split("#[cfg(test)]\nmod tests").next().unwrap();
            texts.push((module.to_owned(), comment.replace_all(text, "").into_owned()));
        }
    }
}

#[test]
fn every_flag_is_read() {
    let [comment, word, field, flags, variant] = [
        r"(?m)^\s*//.*\n",
        r"\w+|[^\s\w]",
        r"(?m)^    (?:pub )?(\w+): (.+),$",
        r"(?s)derive\([^)]*\b(?:Args|Parser)\b.*?\bstruct (\w+) \{\n",
        r"(?m)^    (\w+)\((\w+)\)",
    ]
    .map(|pattern| Regex::new(pattern).unwrap());

    let mut texts = Vec::new();
    collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), None, &comment, &mut texts);
    let items = texts.iter().flat_map(|(module, text)| text.split("\n}\n").map(move |item| (module, item)));
    let items: Vec<Item<'_>> = items.map(|(module, text)| Item::new(module, text, &word)).collect();

    // Index the accessed fields by receiver name, and the receiver names by type, to resolve accesses such as
    // `args.streams.attach`.
    let mut accessed: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for item in &items {
        for (name, field) in &item.reads {
            accessed.entry(name).or_default().insert(field);
        }
        for found in field.captures_iter(item.text).filter(|_| item.words.contains("struct")) {
            let name = found.get(1).unwrap().as_str();
            let kinds = found.get(2).unwrap().as_str();
            for kind in word.find_iter(kinds) {
                names.entry(kind.as_str()).or_default().insert(name);
            }
        }
    }

    let mut unread = Vec::new();
    for item in &items {
        let Some(name) = flags.captures(item.text).map(|found| found.get(1).unwrap().as_str()) else { continue };
        let near = || items.iter().filter(|other| other.module == item.module && !std::ptr::eq(*other, item));
        // Find enum variants that wrap the struct, such as `Rm(RemoveArgs)`. A match arm such as `Command::Rm(args) =>
        // …` reads its fields.
        let enums =
            near().filter(|other| other.words.contains("enum")).flat_map(|other| variant.captures_iter(other.text));
        let variants: Vec<&str> =
            enums.filter(|found| &found[2] == name).map(|found| found.get(1).unwrap().as_str()).collect();
        let mut read: BTreeSet<&str> =
            names.get(name).into_iter().flatten().filter_map(|name| accessed.get(name)).flatten().copied().collect();
        for other in near().filter(|other| !other.words.contains("enum")) {
            if other.words.contains(name) || variants.iter().any(|variant| other.paths.contains(variant)) {
                read.extend(other.reads.iter().map(|(_, field)| field));
                read.extend(
                    other.destructured.iter().filter(|(of, _)| [name, "Self"].contains(of)).map(|(_, field)| field),
                );
            }
        }

        let own = field.captures_iter(item.text).map(|found| found.get(1).unwrap().as_str());
        unread.extend(own.filter(|field| !read.contains(field)).map(|field| format!("{name}.{field}")));
    }

    unread.sort();
    assert_eq!(unread, HANDLED_BY_CLAP, "these flags are accepted but never read");
}
