//! Checks that `docs/reference/compose.md` describes how the code handles every key of the Compose Specification.
//!
//! Each line of `attributes.tsv` has a key, a sample value that includes its nested keys, and an optional note for the
//! page. A key is *supported* if removing it from the sample changes the stack, *has no effect* if translation
//! warns about it, and is *rejected* if translation reports it as unsupported. Any other key would be silently ignored,
//! which fails the test unless [`NO_EFFECT`] explains why the key has no effect. `ORCA_BLESS=1 cargo test -p
//! compose-spec` regenerates the tables in the page.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use compose_spec::{
    Error, FileError, Files, LoadOptions, NON_CONTAINER_ATTRIBUTES, ReportRow, Support, TranslateOptions, Translation,
    attributes, load, model_variables, models, report, translate,
};
use serde_json::{Value, json};

/// Keys whose sample value has no effect by design, each with the reason.
const NO_EFFECT: [(&str, &str); 5] = [
    ("models.*.name", "the name is only descriptive"),
    ("services.*.gpus.capabilities", "gpu is always implied"),
    (
        "networks.*.attachable",
        "under `up`, standalone containers can join any network by default; as in Swarm, a stack's network is attachable only if this is set",
    ),
    ("services.*.ports.app_protocol", "it is a hint for other tools"),
    ("networks.*.ipam.driver", "default is the only IPAM driver"),
];

struct MemoryFiles(HashMap<PathBuf, Vec<u8>>);

impl Files for MemoryFiles {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        Ok(self.0.get(path).cloned())
    }
}

/// Builds a project around `sample`, with every resource that a sample may reference.
fn project(section: &str, key: Option<&str>, sample: Option<&Value>) -> Value {
    let mut service = json!({"image": "x"});
    let mut top = json!({
        "services": {"b": {"image": "x", "ports": ["1:1"]}},
        "networks": {"n": {"enable_ipv6": true, "ipam": {"config": [{"subnet": "10.0.0.0/24"}, {"subnet": "fd00::/64"}]}}, "n2": null},
        "volumes": {"v": null},
        "secrets": {"s": {"file": "./f"}}, "configs": {"c": {"file": "./f"}}, "models": {"m": {"model": "y"}},
    });

    match (section, key) {
        ("services", Some(key)) => {
            if let Some(sample) = sample {
                if key == "provider" {
                    service = json!({});
                }
                if key == "pull_refresh_after" {
                    service["pull_policy"] = json!("refresh");
                }
                service[key] = sample.clone();
            }
        }
        _ => {
            let (name, key, user) = match section {
                "networks" => ("n", "networks", json!(["n"])),
                "volumes" => ("v", "volumes", json!([{"type": "volume", "source": "v", "target": "/v"}])),
                "secrets" => ("s", "secrets", json!(["s"])),
                "configs" => ("c", "configs", json!(["c"])),
                _ => ("m", "models", json!(["m"])),
            };
            service[key] = user;
            top[section][name] = sample.cloned().unwrap_or(Value::Null);
        }
    }

    top["services"]["a"] = service;
    top
}

/// Loads and translates a project. Returns a dump of the stack, or the paths that are rejected or have no effect.
/// Returns `Err(None)` if the project is invalid.
fn translate_project(project: &Value, is_stack: bool) -> Result<String, Option<Vec<(String, KeyStatus)>>> {
    let file = |name: &str, text: &str| (Path::new("/p").join(name), text.as_bytes().to_vec());
    let files = MemoryFiles(HashMap::from([
        file("compose.yaml", &project.to_string()),
        file("base.yaml", "services: {base: {image: x, tty: true}}"),
        file("x.env", "A=$HOME\n"),
        file("x.labels", "l=1\n"),
        file("f", "secret"),
    ]));

    let env = BTreeMap::from([("VARIABLE".to_owned(), "v".to_owned())]);
    let options = LoadOptions { working_dir: "/p".into(), env, ..LoadOptions::default() };
    let reported = |errors: compose_spec::Errors| println!("{errors}");
    let loaded = load(&options, &files).map_err(reported).ok().ok_or(None)?.project;
    let variables = model_variables(&loaded, "http://models");
    let options = TranslateOptions { variables, has_model_runner: true, is_stack, ..TranslateOptions::default() };

    match translate(&loaded, &options, &files) {
        Ok(Translation { warnings, .. }) if !warnings.is_empty() => {
            let inert = |row: ReportRow| match row.support {
                Support::NoEffect(reason) => Some((row.path, KeyStatus::NoEffect(reason))),
                _ => None,
            };
            Err(Some(report(&loaded, &options, &files).into_iter().filter_map(inert).collect()))
        }
        Ok(Translation { stack, .. }) => {
            let models = models(&loaded);
            let secrets: Vec<_> = stack.secrets.iter().map(|secret| secret.data.reveal().to_vec()).collect();
            let service = loaded.service("a");
            let indirect: Vec<_> = report(&loaded, &options, &files)
                .into_iter()
                .filter(|row| matches!(row.support, Support::Indirect(_)) && row.path.starts_with("services.a."))
                .map(|row| {
                    let path: Vec<&str> = row.path.split('.').skip(2).collect();
                    service.and_then(|a| a.node.get_path(&path)).map(|node| node.value.clone())
                })
                .collect();

            let policy = service.map(|a| format!("{:?} {:?}", a.text("pull_policy"), a.text("pull_refresh_after")));
            // Remove the config hash. It changes with every key, so it would make every key look supported.
            let mut stack = stack;
            for service in &mut stack.services {
                service.container.labels.remove(model::compose_label::CONFIG_HASH);
                for mount in &mut service.container.mounts {
                    if let model::MountSource::Volume { spec, .. } = &mut mount.source {
                        spec.labels.remove(model::compose_label::CONFIG_HASH);
                    }
                }
            }

            for network in &mut stack.networks {
                network.labels.remove(model::compose_label::CONFIG_HASH);
            }
            Ok(format!("{stack:?} {secrets:?} {indirect:?} {policy:?} {models:?}"))
        }
        Err(errors) => {
            let rejected = errors.0.iter().map(unsupported_path).collect();
            reported(errors);
            Err(rejected)
        }
    }
}

/// Returns the path and hint of an unsupported attribute, or `None` for any other error.
fn unsupported_path(error: &Error) -> Option<(String, KeyStatus)> {
    match error {
        Error::Unsupported { path, hint, .. } => {
            Some((path.clone(), KeyStatus::Rejected(hint.unwrap_or_default().to_owned())))
        }
        _ => None,
    }
}

/// Converts a concrete path such as `services.a.ports[0].target` to its schema path, `services.*.ports.target`.
fn schema_path(path: &str, known: &[String]) -> String {
    let plain: String = path
        .split('[')
        .enumerate()
        .map(|(at, part)| if at == 0 { part } else { part.split_once(']').map_or("", |(_, rest)| rest) })
        .collect();

    let mut at = String::new();
    for part in plain.split('.') {
        let key = if at.is_empty() { part.to_owned() } else { format!("{at}.{part}") };
        let star = format!("{at}.*");
        let is_known = |path: &str| known.iter().any(|k| k == path || k.starts_with(&format!("{path}.")));
        at = if is_known(&key) {
            key
        } else if is_known(&star) {
            star
        } else {
            return at;
        };
    }
    at
}

fn remove(value: &mut Value, path: &[&str]) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| remove(item, path)),
        Value::Object(map) => match path {
            [] => {}
            [key] => {
                map.shift_remove(*key);
            }
            ["*", rest @ ..] => map.values_mut().for_each(|child| remove(child, rest)),
            [key, rest @ ..] => {
                if let Some(child) = map.get_mut(*key) {
                    remove(child, rest);
                }
            }
        },
        _ => {}
    }
}

fn has(value: &Value, path: &[&str]) -> bool {
    match (value, path) {
        (_, []) => true,
        (Value::Array(items), _) => items.iter().any(|item| has(item, path)),
        (Value::Object(map), ["*", rest @ ..]) => map.values().any(|child| has(child, rest)),
        (Value::Object(map), [key, rest @ ..]) => map.get(*key).is_some_and(|child| has(child, rest)),
        _ => false,
    }
}

#[derive(Debug, Clone, PartialEq)]
enum KeyStatus {
    Supported,
    NoEffect(String),
    Rejected(String),
}

/// Classifies every key in one sample as supported, rejected or without effect.
fn classify_keys(
    target: &str,
    sample: &Value,
    known: &[String],
    statuses: &mut BTreeMap<String, KeyStatus>,
    ignored: &mut Vec<String>,
) {
    let (section, rest) = target.split_once('.').unwrap();
    let key = rest.strip_prefix("*.");
    // Under `up`, many of these keys have no effect. The notes in `attributes.tsv` list them.
    let is_stack = matches!(key.unwrap_or(section), "deploy" | "ports" | "secrets" | "configs");
    let steps = target.split('.').count();
    let mut remaining = Some(sample.clone());
    let mut stack = None;
    for _ in 0..20 {
        match translate_project(&project(section, key, remaining.as_ref()), is_stack) {
            Ok(found) => {
                stack = Some(found);
                break;
            }
            Err(None) => panic!("{target}: invalid sample {}", remaining.unwrap_or_default()),
            Err(Some(rejected)) => {
                let mut whole = false;
                for (path, status) in rejected {
                    let path = schema_path(&path, known);
                    let below = |key: &String| *key == path || key.starts_with(&format!("{path}."));
                    for key in known.iter().filter(|key| below(key)) {
                        statuses.insert(key.clone(), status.clone());
                    }
                    whole |= path == target;
                    if let Some(remaining) = remaining.as_mut().filter(|_| path.starts_with(&format!("{target}."))) {
                        remove(remaining, &path.split('.').skip(steps).collect::<Vec<_>>());
                    }
                }

                if whole {
                    return;
                }
            }
        }
    }

    let stack = stack.unwrap_or_else(|| panic!("{target} never translates"));
    let Some(remaining) = remaining else { return };
    for path in known.iter().filter(|path| *path == target || path.starts_with(&format!("{target}."))) {
        let below: Vec<&str> = path.split('.').skip(steps).collect();
        if !has(&remaining, &below) || matches!(statuses.get(path), Some(KeyStatus::Supported)) {
            continue;
        }

        let mut without = remaining.clone();
        remove(&mut without, &below);
        let without = if below.is_empty() { None } else { Some(&without) };
        let differs = match translate_project(&project(section, key, without), is_stack) {
            Ok(other) => other != stack,
            Err(_) => true,
        };
        let inert =
            NO_EFFECT.iter().find(|(name, _)| name == path).map(|(_, why)| KeyStatus::NoEffect((*why).to_owned()));

        match (differs, inert) {
            (true, _) => statuses.insert(path.clone(), KeyStatus::Supported),
            (false, Some(inert)) => statuses.insert(path.clone(), inert),
            (false, None) => {
                ignored.push(format!("{path} in {remaining}"));
                None
            }
        };
    }
}

fn schema_keys() -> Vec<String> {
    let sections = ["services.*.", "networks.*.", "volumes.*.", "secrets.*.", "configs.*.", "models.*."];
    attributes().into_iter().filter(|path| sections.iter().any(|section| path.starts_with(section))).collect()
}

/// Renders the tables for the page, with one row per service or resource key, including its nested keys.
fn render_tables(known: &[String], statuses: &BTreeMap<String, KeyStatus>, notes: &BTreeMap<String, String>) -> String {
    let mut out = String::new();
    for (section, title) in [
        ("services", "Services"),
        ("networks", "Networks"),
        ("volumes", "Volumes"),
        ("secrets", "Secrets"),
        ("configs", "Configs"),
        ("models", "Models"),
    ] {
        out.push_str(&format!("### {title}\n\n| key | |\n|---|---|\n"));
        let own = known.iter().filter(|path| path.starts_with(section) && path.split('.').count() == 3);
        for path in own {
            let prefix = format!("{path}.");
            let below: Vec<&String> = known.iter().filter(|other| other.starts_with(&prefix)).collect();
            let indirect = NON_CONTAINER_ATTRIBUTES.iter().find(|(key, _)| *path == format!("services.*.{key}"));
            let mut cell = match &statuses[path] {
                KeyStatus::Supported if indirect.is_some() => format!("supported: {}", indirect.unwrap().1),
                KeyStatus::Supported => "supported".to_owned(),
                KeyStatus::NoEffect(why) => format!("no effect: {why}"),
                KeyStatus::Rejected(hint) if hint.is_empty() => "rejected".into(),
                KeyStatus::Rejected(hint) => format!("rejected: {hint}"),
            };
            if let Some(note) = notes.get(path) {
                cell.push_str(&format!(" — {note}"));
            }

            let same = |a: &str, b: &str| statuses.get(a) == statuses.get(b);
            let reported = |other: &str| other.rsplit_once('.').is_some_and(|(parent, _)| same(parent, other));
            let odd = below.iter().filter(|other| !same(other, path) && !reported(other));
            for other in odd {
                let name = &other[prefix.len()..];
                match &statuses[*other] {
                    KeyStatus::Supported => cell.push_str(&format!("; `{name}` supported")),
                    KeyStatus::NoEffect(why) => cell.push_str(&format!("; `{name}` has no effect: {why}")),
                    KeyStatus::Rejected(hint) if hint.is_empty() => cell.push_str(&format!("; `{name}` rejected")),
                    KeyStatus::Rejected(hint) => cell.push_str(&format!("; `{name}` rejected: {hint}")),
                }
            }

            let names: Vec<String> = below.iter().map(|other| format!("`{}`", &other[prefix.len()..])).collect();
            let with = if names.is_empty() { String::new() } else { format!(" with {}", names.join(" ")) };
            out.push_str(&format!("| `{}`{with} | {cell} |\n", &path[section.len() + 3..]));
        }

        if let Some(note) = notes.get(&format!("{section}.*")) {
            out.push_str(&format!("\n{note}.\n"));
        }
        out.push('\n');
    }
    out
}

const BEGIN: &str = "<!-- keys: written by ORCA_BLESS=1 cargo test -p compose-spec attributes:: -->\n";
const END: &str = "<!-- end of keys -->\n";

#[test]
fn every_key_is_handled_as_documented() {
    let known = schema_keys();
    let mut statuses = BTreeMap::new();
    let mut notes = BTreeMap::new();
    let mut ignored = Vec::new();
    for line in include_str!("attributes.tsv").lines() {
        let mut columns = line.split('\t');
        let target = columns.next().unwrap();
        let sample = columns.next().unwrap();
        let sample = serde_json::from_str(sample).unwrap_or_else(|error| panic!("{line}: {error}"));
        classify_keys(target, &sample, &known, &mut statuses, &mut ignored);
        if let Some(note) = columns.next() {
            notes.insert(target.to_owned(), note.to_owned());
        }
    }

    ignored.retain(|line| !statuses.contains_key(line.split(' ').next().unwrap()));
    assert!(ignored.is_empty(), "keys are accepted but silently ignored:\n{}", ignored.join("\n"));
    let missing: Vec<&String> = known.iter().filter(|path| !statuses.contains_key(*path)).collect();
    assert!(missing.is_empty(), "no sample covers {missing:?}");

    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/compose.md");
    let text = std::fs::read_to_string(&page).unwrap();
    let (before, rest) = text.split_once(BEGIN).unwrap();
    let (written, after) = rest.split_once(END).unwrap();
    let tables = render_tables(&known, &statuses, &notes);

    if std::env::var_os("ORCA_BLESS").is_some() {
        std::fs::write(&page, format!("{before}{BEGIN}{tables}{END}{after}")).unwrap();
        return;
    }

    assert!(!text.contains("ignored"));
    assert_eq!(
        written, tables,
        "docs/reference/compose.md is out of date: ORCA_BLESS=1 cargo test -p compose-spec attributes::"
    );
}
