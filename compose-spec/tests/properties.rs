//! Property tests over random projects built from samples of every attribute. The printed config must load as the same
//! project, and an empty override file must change nothing. `make mutate` runs many more random projects.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use compose_spec::{FileError, Files, LoadOptions, Project, TranslateOptions, load, translate};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::{Map, Value, json};

struct MemoryFiles(HashMap<PathBuf, Vec<u8>>);

impl Files for MemoryFiles {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        Ok(self.0.get(path).cloned())
    }
}

fn files(texts: &[(&str, &str)]) -> MemoryFiles {
    MemoryFiles(texts.iter().map(|(name, text)| (Path::new("/shop").join(name), text.as_bytes().to_vec())).collect())
}

fn project(files: &MemoryFiles) -> Result<Project, String> {
    let options = LoadOptions { working_dir: "/shop".into(), keep_unused: true, ..LoadOptions::default() };
    load(&options, files).map(|loaded| loaded.project).map_err(|errors| errors.to_string())
}

type Sample = (String, Value);

/// Returns the samples of service attributes and the samples of top-level resources.
fn samples() -> (Vec<Sample>, Vec<Sample>) {
    let mut services = Vec::new();
    let mut others = Vec::new();
    for line in include_str!("attributes.tsv").lines() {
        let mut columns = line.split('\t');
        let path: Vec<&str> = columns.next().unwrap().split('.').collect();
        let value: Value = serde_json::from_str(columns.next().unwrap()).unwrap();
        match path[..] {
            ["services", "*", key] => services.push((key.to_owned(), value)),
            [part, "*"] => others.push((part.to_owned(), value)),
            _ => {}
        }
    }
    (services, others)
}

/// Generates projects with a few services, each with random attributes, and some top-level resources.
fn projects() -> impl Strategy<Value = Value> {
    let (services, others) = samples();
    let service = prop::sample::subsequence(services, 0..6);
    let services = prop::collection::vec(service, 1..4);
    (services, prop::sample::subsequence(others, 0..4)).prop_map(|(services, others)| {
        let mut document = json!({
            "services": {},
            "networks": {"n": {}, "net": {}}, "volumes": {"v": {}, "data": {}},
            "configs": {"c": {"content": "x"}}, "secrets": {"s": {"environment": "S"}},
        });

        for (index, attributes) in services.into_iter().enumerate() {
            let mut service = Map::from_iter([("image".to_owned(), json!("busybox"))]);
            service.extend(attributes);
            document["services"][["web", "db", "c"][index]] = Value::Object(service);
        }

        for (part, value) in others {
            document[&part]["more"] = value;
        }
        document
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(2000) })]

    #[test]
    fn printed_config_loads_as_same_project(document in projects()) {
        let first = project(&files(&[("compose.yaml", &document.to_string())]));
        // Some samples are mutually exclusive.
        let Ok(first) = first else { return Ok(()) };
        let json = first.config_json().to_string();
        // Docker Compose's JSON output capitalizes the `blkio_config` device keys and cannot be loaded back, so test
        // only YAML in that case.
        let texts = if json.contains("\"Path\":") { vec![first.config_yaml()] } else { vec![first.config_yaml(), json] };
        for text in texts {
            let again = project(&files(&[("compose.yaml", &text)]));
            prop_assert_eq!(again.map(|project| project.config_json()), Ok(first.config_json()), "{}", text);
        }
    }

    #[test]
    fn empty_override_changes_nothing(document in projects()) {
        let text = document.to_string();
        let alone = project(&files(&[("compose.yaml", &text)])).map(|project| project.config_json());
        for nothing in ["{}", "services: {}", "services: {web: {}}", "x-nothing: 1"] {
            let both = project(&files(&[("compose.yaml", &text), ("compose.override.yaml", nothing)]));
            let both = both.map(|project| {
                let mut json = project.config_json();
                json.as_object_mut().unwrap().remove("x-nothing");
                json
            });
            prop_assert_eq!(both.is_ok(), alone.is_ok());
            if let Ok(alone) = &alone {
                prop_assert_eq!(both.as_ref(), Ok(alone), "{}", nothing);
            }
        }
    }
}

/// Mutates the text of projects at random and checks that loading neither panics nor hangs. `FUZZ_ROUNDS` sets the
/// number of inputs, in thousands.
#[test]
fn mutated_projects_never_panic_or_hang() {
    let rounds: u32 = std::env::var("FUZZ_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    let mut runner = TestRunner::new(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() });
    const WORDS: &[&str] = &[
        "&a ",
        "*a",
        "<<: ",
        "!reset ",
        "!override ",
        "${A:-",
        "}",
        "{",
        "[",
        "]",
        "\n",
        "\n---\n",
        ": ",
        "- ",
        "\"",
        "'",
        "\t",
        "null",
        "-1",
        "\u{feff}",
        "99999999999999999999",
    ];

    let cut = (any::<prop::sample::Index>(), 0usize..6, prop::sample::select(WORDS));
    let inputs = (projects(), prop::collection::vec(cut, 1..6));
    for _ in 0..rounds * 1000 {
        let (document, cuts) = inputs.new_tree(&mut runner).unwrap().current();
        let mut text: Vec<char> = document.to_string().chars().collect();
        for (at, length, word) in cuts {
            let at = at.index(text.len() + 1);
            text.splice(at..(at + length).min(text.len()), word.chars());
        }
        let text: String = text.into_iter().collect();
        let memory = files(&[("compose.yaml", &text)]);
        if let Ok(project) = project(&memory) {
            let _ = translate(&project, &TranslateOptions::default(), &memory);
        }
    }
}
