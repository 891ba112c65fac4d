//! Tests `use_api_socket` and `x-orca-api-role`.

use super::*;

fn file(settings: &str) -> &'static str {
    format!("services: {{a: {{image: x, {settings}}}}}").leak()
}

#[test]
fn api_socket_keys_become_one_bind_mount() {
    let docker = "/var/run/docker.sock";
    let viewer = "/run/orca/viewer.sock";
    for (settings, source, target) in [
        ("use_api_socket: true", docker, docker),
        ("use_api_socket: true, volumes: ['/var/run/docker.sock:/var/run/docker.sock']", docker, docker),
        ("x-orca-api-role: viewer", viewer, docker),
        ("x-orca-api-role: viewer, use_api_socket: true", viewer, docker),
        ("x-orca-api-role: viewer, volumes: ['/run/docker.sock:/tmp/api:ro']", viewer, "/tmp/api"),
    ] {
        let stack = stack(file(settings));
        let [mount] = &stack.services[0].container.mounts[..] else { panic!("{settings}: expected one mount") };
        assert!(matches!(&mount.source, MountSource::Bind { path, .. } if path == source), "{settings}: {mount:?}");
        assert_eq!(mount.target, target, "{settings}");
    }
}

#[test]
fn api_role_that_cannot_be_enforced_is_rejected() {
    for (settings, reason) in [
        ("x-orca-api-role: veiwer", "expected viewer"),
        ("x-orca-api-role: null, use_api_socket: true", "expected viewer"),
        ("x-orca-api-role: viewer, volumes: ['/var/run:/host']", "contains the unrestricted socket"),
        ("x-orca-api-role: viewer, volumes: ['/srv/a.sock:/var/run/docker.sock']", "another volume is mounted"),
    ] {
        let errors = translation_errors(file(settings));
        assert!(errors.iter().any(|error| error.contains(reason)), "{settings}: {errors:?}");
    }
}
