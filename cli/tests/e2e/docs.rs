//! Runs the examples of the README, the tutorial and the guides. `chaos-tests/compat/README.md` says which blocks run.

use std::path::Path;
use std::process::Command;

use crate::support::orca_binary;

/// The guides whose examples need other servers, a user's session or a browser. Their topics have other tests.
const NOT_RUN: &[&str] = &["dashboard", "kubelet", "rootless", "servers", "standby"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn run_examples(page: &str) {
    let mut command = Command::new(root().join("chaos-tests/compat/run"));
    let status = command.args(["--guide", orca_binary()]).arg(root().join(page)).status().unwrap();
    assert!(status.success(), "an example failed. To repeat it: chaos-tests/compat/run --guide ORCA_BINARY {page}");
}

#[test]
fn readme_commands_work() {
    run_examples("README.md");
}

#[test]
fn getting_started_commands_work() {
    run_examples("docs/getting-started.md");
}

/// Defines one test for each guide, so that the guides run in parallel.
macro_rules! guides {
    ($($guide:ident),* $(,)?) => {
        const GUIDES: &[&str] = &[$(stringify!($guide)),*];
        mod guides {
            $(
                #[test]
                fn $guide() {
                    super::run_examples(&format!("docs/guides/{}.md", stringify!($guide).replace('_', "-")));
                }
            )*
        }
    };
}

guides![
    alerts,
    autoscaling,
    backups,
    certificates,
    cluster,
    compose_to_production,
    database_backups,
    deploy_from_ci,
    disaster_recovery,
    docker_tools,
    images,
    install,
    jobs,
    kubernetes,
    migrate,
    networking,
    previews,
    releases,
    routing,
    secrets,
    sidecars,
    users,
    volumes,
];

#[test]
fn every_guide_is_listed() {
    let entries = std::fs::read_dir(root().join("docs/guides")).unwrap();
    let mut found: Vec<_> =
        entries.map(|entry| entry.unwrap().path().file_stem().unwrap().to_str().unwrap().replace('-', "_")).collect();
    found.sort();

    let mut listed = [GUIDES, NOT_RUN].concat();
    listed.sort_unstable();
    assert_eq!(found, listed);
}
