//! Tests realistic Compose files. Each must load, match the canonical form stored next to it, and translate without
//! errors. `ORCA_BLESS=1 cargo test -p compose-spec real::` regenerates the canonical forms.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use compose_spec::{FileError, Files, LoadOptions, Project, TranslateOptions, load, translate};

struct MemoryFiles(HashMap<PathBuf, Vec<u8>>);

impl Files for MemoryFiles {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        Ok(self.0.get(path).cloned())
    }
}

/// Builds a directory with `text` as its only Compose file, plus the files that the samples reference.
fn directory(text: &str) -> MemoryFiles {
    let file = |name: &str, text: &str| (Path::new("/srv/app").join(name), text.as_bytes().to_vec());
    MemoryFiles(HashMap::from([
        file("compose.yaml", text),
        file("dkim.key", "key"),
        file("db.secret", "secret"),
        file("theme.css", "body {}"),
    ]))
}

fn loaded(name: &str, files: &MemoryFiles) -> Project {
    let variables = [("DB_PASSWORD", "pass"), ("GRAFANA_PASSWORD", "graf"), ("HOME", "/root")];
    let env = variables.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let options = LoadOptions {
        working_dir: "/srv/app".into(),
        env: BTreeMap::from(env),
        profiles: vec!["*".into()],
        ..LoadOptions::default()
    };
    load(&options, files).unwrap_or_else(|errors| panic!("{name}: {errors}")).project
}

#[test]
fn realistic_files_load_and_match_golden_output() {
    let samples_dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/real");
    let mut seen = 0;
    let mut wrong = Vec::new();
    for entry in std::fs::read_dir(&samples_dir).unwrap().flatten() {
        let path = entry.path();
        if path.extension().is_none_or(|extension| extension != "yaml") {
            continue;
        }

        seen += 1;
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let project = loaded(&name, &directory(&std::fs::read_to_string(&path).unwrap()));
        let canonical = project.config_yaml();
        assert_eq!(
            loaded(&name, &directory(&canonical)).config_yaml(),
            canonical,
            "{name}: the canonical form changes when it is loaded again"
        );

        let golden = path.with_extension("canonical");
        if std::env::var_os("ORCA_BLESS").is_some() {
            std::fs::write(&golden, &canonical).unwrap();
        } else if std::fs::read_to_string(&golden).unwrap_or_default() != canonical {
            wrong.push(name.clone());
        }

        translate(&project, &TranslateOptions::default(), &directory(""))
            .unwrap_or_else(|errors| panic!("{name}: {errors}"));
    }

    assert!(seen >= 15, "{seen} files");
    assert!(wrong.is_empty(), "the canonical forms of {wrong:?} have changed");
}
