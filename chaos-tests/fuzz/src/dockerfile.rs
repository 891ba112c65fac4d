//! Fuzzes Dockerfiles and `.dockerignore` files.

use std::collections::{BTreeMap, BTreeSet};

use builder::dockerfile::{
    Dockerfile, Expander, Graph, IgnoreRules, Kind, LintConfig, LintInput, Mount, Options, apply, excerpt, lint,
};
use oci::manifest::{Platform, RunConfig};

/// Parses, plans and lints `data` as a Dockerfile, and applies its instructions to an image configuration.
pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(ignore) = IgnoreRules::parse(&text) {
        let _ = (ignore.ignores(b"src/a/README.md"), ignore.prunes(b"src"));
    }

    let file = match Dockerfile::parse(&text) {
        Ok(file) => file,
        Err(error) => return drop(excerpt("Dockerfile", &text, error.span)),
    };
    let options = Options {
        target: None,
        args: BTreeMap::from([("VERSION".to_owned(), "1.2".to_owned())]),
        contexts: BTreeSet::from(["extra".to_owned()]),
        platform: Platform::host(),
        host: Platform::host(),
    };

    if let Ok(graph) = Graph::plan(&file, &options) {
        let bases = (0..file.stages.len()).map(|stage| (stage, RunConfig::default())).collect();
        let _ = lint(LintInput {
            file: &file,
            options: &options,
            graph: &graph,
            checks: &LintConfig::default(),
            bases: &bases,
        });
    }

    let mut config = RunConfig::default();
    for instruction in file.stages.iter().flat_map(|stage| &stage.instructions) {
        let before = config.clone();
        let lookup = |name: &str| before.env_value(name).map(str::to_owned);
        let expander = Expander::new(&lookup, file.directives.escape);
        let _ = apply(&mut config, &instruction.kind, &expander);
        if let Kind::Run(run) = &instruction.kind {
            run.mounts.iter().for_each(|mount| drop(Mount::parse(mount, &expander)));
        }
    }
}
