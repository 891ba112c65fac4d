//! Tests for the project flags.

use super::*;

#[test]
fn dot_env_is_read_without_loading_the_project() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("compose.yml");
    std::fs::write(&file, "no: project").unwrap();
    std::fs::write(dir.path().join(".env"), "COMPOSE_PARALLEL_LIMIT=2").unwrap();
    let environment = ProjectArgs::from_files(vec![file]).environment();
    assert_eq!(environment["COMPOSE_PARALLEL_LIMIT"], "2");
    assert_eq!(ProjectArgs::from_files(vec!["oci://nobody.example/app".into()]).environment(), BTreeMap::new());
}
