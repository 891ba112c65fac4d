//! Tests for scratch volumes, subpaths and secret variables.

use super::*;

#[test]
fn scratch_volumes_and_created_subpaths_are_translated() {
    let stack = stack(
        "services:
  web:
    image: a
    x-orca-fs-group: ${GID:-7}
    volumes:
      - {type: volume, source: work, target: /a, volume: {subpath: a}}
      - {type: volume, source: data, target: /b, volume: {subpath: b, x-orca-create-subpath: true}}
volumes:
  work: {x-orca-scratch: {memory: true, size: 1M}}
  data: {x-orca-scratch: false}",
    );

    let web = &stack.services[0].container;
    let work =
        MountSource::Scratch { name: "work".into(), memory: true, size: Some(1 << 20), subpath: Some("a".into()) };
    assert_eq!(web.fs_group, Some(7));
    assert_eq!(web.mounts[0].source, work);
    assert!(matches!(&web.mounts[1].source, MountSource::Volume { spec, .. } if spec.create_subpath));
}

#[test]
fn scratch_volume_rejects_the_settings_of_lasting_data() {
    let errors = translation_errors(
        "services: {web: {image: a, volumes: ['work:/a']}}\nvolumes: {work: {x-orca-scratch: true, driver: rclone}}",
    );
    assert!(errors[0].contains("cannot be combined with x-orca-scratch"), "{errors:?}");
}

#[test]
fn secret_of_a_variable_is_stored_under_up() {
    let stack =
        stack("services: {web: {image: a, x-orca-secret-environment: {KEY: key}}}\nsecrets: {key: {file: key.txt}}");

    assert_eq!(stack.secrets[0].data.reveal(), b"hunter2");
    assert_eq!(stack.services[0].container.secrets, [SecretFile::for_variable("KEY", "p_key")]);
}
