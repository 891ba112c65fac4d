//! Benchmarks loading a large project against a plain YAML parse of the same text. Prints one line of JSON.
//!
//! `make bench-engine ARGS=compose_load`
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use compose_spec::{FileError, Files, LoadOptions, load};

const SERVICES: usize = 1_000;
const ROUNDS: usize = 15;
/// Target load time in milliseconds.
const TARGET_MS: u64 = 100;

struct SingleFile(String);

impl Files for SingleFile {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        Ok((path == Path::new("/shop/compose.yaml")).then(|| self.0.clone().into_bytes()))
    }
}

/// Generates a Compose file whose services use anchors, merge keys, `extends` and variables with defaults.
fn compose_file() -> String {
    let mut text = String::from(
        "x-common: &common\n  restart: unless-stopped\n  logging: {driver: json-file, options: {max-size: 10m}}\n\
         services:\n  base:\n    image: ${REGISTRY:-docker.io}/base:${TAG:-latest}\n    environment: {LEVEL: '${LEVEL:-info}', A: 1}\n",
    );
    for at in 0..SERVICES {
        text.push_str(&format!(
            "  s{at}:\n    <<: *common\n    extends: {{service: base}}\n    environment: [N={at}, 'URL=http://${{HOST:-h}}:{at}']\n    \
             ports: ['{}:80']\n    volumes: ['d{at}:/data', './c{at}:/etc/c:ro']\n    depends_on: [base]\n    \
             deploy: {{resources: {{limits: {{memory: 64m, cpus: '0.5'}}}}}}\n    healthcheck: {{test: 'curl localhost', interval: 30s}}\n",
            10_000 + at
        ));
    }

    text.push_str("volumes:\n");
    (0..SERVICES).for_each(|at| text.push_str(&format!("  d{at}: {{}}\n")));
    text
}

fn best_time(mut run: impl FnMut()) -> Duration {
    let mut time = || {
        let start = Instant::now();
        run();
        start.elapsed()
    };
    (0..ROUNDS).map(|_| time()).min().unwrap()
}

fn main() {
    let files = SingleFile(compose_file());
    let env = BTreeMap::from([("TAG".to_owned(), "1.0".to_owned())]);
    let options = LoadOptions { working_dir: "/shop".into(), env, ..LoadOptions::default() };
    let load = best_time(|| {
        let project = load(&options, &files).unwrap().project;
        assert_eq!(project.services.len(), SERVICES + 1);
    });
    let parse = best_time(|| {
        let value: yaml_serde::Value = yaml_serde::from_str(&files.0).unwrap();
        assert_eq!(value["services"].as_mapping().unwrap().len(), SERVICES + 1);
    });
    let ms = |time: Duration| (time.as_secs_f64() * 1e5).round() / 1e2;
    let line = serde_json::json!({
        "services": SERVICES, "bytes": files.0.len(), "load_ms": ms(load), "yaml_parse_ms": ms(parse),
        "ratio": (load.as_secs_f64() / parse.as_secs_f64() * 100.0).round() / 100.0, "target_ms": TARGET_MS,
    });
    println!("{line}");
}
