//! Runs the scenarios of `chaos-tests/compat/` and compares Orca's output with the recorded output of Docker.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::orca_binary;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn run_area(area: &str) {
    let mut command = Command::new(root().join("chaos-tests/compat/run"));
    let status = command.arg(orca_binary()).arg(format!("{area}/")).status().unwrap();
    assert!(
        status.success(),
        "Orca differs from Docker. To repeat one scenario: chaos-tests/compat/run ORCA_BINARY {area}/NAME"
    );
}

/// Defines one test for each directory of scenarios, so that the directories run in parallel.
macro_rules! areas {
    ($($area:ident),* $(,)?) => {
        const AREAS: &[&str] = &[$(stringify!($area)),*];
        $(
            #[test]
            fn $area() {
                run_area(stringify!($area));
            }
        )*
    };
}

areas![
    addressing,
    bridge,
    builds,
    compose_commands,
    compose_file,
    compose_up,
    containers,
    dns,
    images,
    logging,
    registries,
    runtime,
    swarm,
    volumes
];

#[test]
fn every_directory_of_scenarios_has_a_test() {
    let directories = entries(&root().join("chaos-tests/compat/scenarios"));
    let names: Vec<_> = directories.iter().map(|path| path.file_name().unwrap().to_str().unwrap()).collect();
    assert_eq!(names, AREAS);
}

#[test]
fn every_accepted_difference_is_documented() {
    let document = fs::read_to_string(root().join("docs/compatibility.md")).unwrap();
    for area in AREAS {
        for path in entries(&root().join("chaos-tests/compat/scenarios").join(area)) {
            let Some(name) = path.file_name().unwrap().to_str().unwrap().strip_suffix(".orca.out") else { continue };
            assert!(document.contains(&format!("`{area}/{name}`")), "docs/compatibility.md omits `{area}/{name}`");
            let docker = fs::read(path.with_file_name(format!("{name}.out"))).unwrap();
            assert_ne!(fs::read(&path).unwrap(), docker, "{area}/{name} no longer differs from Docker");
        }
    }
}
