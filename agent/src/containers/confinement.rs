//! Keeps the containers of a deployer's service from mounting host paths and the data of other stacks through volumes
//! that already exist on this node, and from posing as other containers.

use std::collections::BTreeMap;
use std::time::Duration;

use model::confinement::CONFINED_LABEL;
use model::{RestartPolicy, STACK_LABEL, VolumeSpec, compose_label};
use volume::VolumeRecord;

use crate::health::Check;
use crate::{Error, Result};

/// Checks that a container that is confined to `stack` may mount `wanted`, and labels a new volume with the stack.
///
/// # Errors
/// Returns [`Error::Volume`] if the `existing` volume with that name is not a plain volume of the stack.
pub fn confine_volume(stack: &str, wanted: &mut VolumeRecord, existing: Option<VolumeRecord>) -> Result<()> {
    let Some(problem) = existing.and_then(|volume| mount_obstacle(stack, &volume.spec)) else {
        wanted.spec.labels.insert(STACK_LABEL.into(), stack.into());
        wanted.spec.labels.insert(CONFINED_LABEL.into(), stack.into());
        return Ok(());
    };

    let reason = format!(
        "a deployer's service cannot mount this volume, because it {problem}; use another name, or ask an admin to \
         remove the service's label {CONFINED_LABEL}"
    );
    Err(Error::Volume { name: wanted.name.clone(), reason })
}

/// Returns why a container that is confined to `stack` cannot mount a volume. The text follows "because it".
pub fn mount_obstacle(stack: &str, volume: &VolumeSpec) -> Option<String> {
    if volume.driver.is_some() {
        Some("belongs to a volume plugin".to_owned())
    } else if !volume.driver_opts.is_empty() {
        Some("has driver options".to_owned())
    } else if volume.labels.get(STACK_LABEL).is_none_or(|owner| owner != stack) {
        Some(format!("does not have the label {STACK_LABEL}={stack}"))
    } else {
        None
    }
}

/// Checks that an admin's container with the given `labels` does not mistake a deployer's volume for its own. The name
/// `a_b_c` fits the stacks `a` and `a_b`, so the deployer of `a` can fill that volume before `a_b` exists.
///
/// # Errors
/// Returns [`Error::Volume`] if a deployer's service created `existing`, and another stack or project declares `wanted`
/// or is a longer prefix of its name.
pub fn check_creator(
    labels: &BTreeMap<String, String>,
    wanted: &VolumeRecord,
    existing: Option<VolumeRecord>,
) -> Result<()> {
    fn owner(labels: &BTreeMap<String, String>) -> Option<&String> {
        labels.get(STACK_LABEL).or(labels.get(compose_label::PROJECT))
    }
    let Some(creator) = existing.and_then(|mut volume| volume.spec.labels.remove(CONFINED_LABEL)) else {
        return Ok(());
    };
    let by_name = owner(labels).filter(|own| own.len() > creator.len() && wanted.name.starts_with(&format!("{own}_")));
    let declared = owner(&wanted.spec.labels).filter(|_| !wanted.spec.external);
    let Some(own) = declared.or(by_name).filter(|own| **own != creator) else { return Ok(()) };
    let reason = format!(
        "a deployer of stack {creator} created this volume, so {own} cannot use it as its own; remove the volume, or \
         use another name"
    );
    Err(Error::Volume { name: wanted.name.clone(), reason })
}

/// Returns the labels that a container with the labels `own` inherits from its image. The managers cannot check those,
/// so a confined container inherits none that would make it part of another stack or project.
pub fn inherited_labels(own: &BTreeMap<String, String>, image: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    const RESERVED: [&str; 4] = ["com.docker.compose.", "com.docker.stack.", "com.docker.swarm.", "io.orca."];
    let mut labels = image.clone();
    if own.contains_key(CONFINED_LABEL) {
        labels.retain(|key, _| !RESERVED.iter().any(|prefix| key.starts_with(prefix)));
    }
    labels
}

/// Limits how often a confined container is restarted and probed. That work happens outside its CPU limit, and the
/// managers cannot check the intervals of an image.
pub fn limit_rates<'a>(restart: &mut RestartPolicy, checks: impl IntoIterator<Item = &'a mut Check>) {
    const PAUSE_MIN: Duration = Duration::from_secs(1);

    restart.delay = restart.delay.map(|delay| delay.max(PAUSE_MIN));
    for check in checks {
        check.interval = check.interval.max(PAUSE_MIN);
        check.start_interval = check.start_interval.max(PAUSE_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deployer_cannot_mount_a_plugin_volume_of_its_own_stack() {
        let spec = model::VolumeSpec { labels: [(STACK_LABEL.into(), "shop".into())].into(), ..Default::default() };
        let mut wanted = VolumeRecord {
            name: "shop_data".into(),
            spec,
            created_at: model::Timestamp(1),
            anonymous: false,
            owner: None,
        };
        let mut existing = wanted.clone();
        assert!(confine_volume("shop", &mut wanted, Some(existing.clone())).is_ok());

        existing.spec.driver = Some("san".into());
        assert!(confine_volume("shop", &mut wanted, Some(existing)).is_err());
    }

    #[test]
    fn volume_of_a_deployer_is_not_adopted_by_another_stack() {
        let of = |stack: &str| BTreeMap::from([(STACK_LABEL.to_owned(), stack.to_owned())]);
        let volume = |labels| VolumeRecord {
            name: "a_b_c".into(),
            spec: model::VolumeSpec { labels, ..Default::default() },
            created_at: Default::default(),
            anonymous: false,
            owner: None,
        };

        let mut planted = volume(BTreeMap::new());
        confine_volume("a", &mut planted, None).unwrap();
        let may_mount = |stack, declared| check_creator(&of(stack), &volume(declared), Some(planted.clone())).is_ok();
        assert!(!may_mount("a_b", of("a_b")));
        assert!(!may_mount("a_b", BTreeMap::new()));
        assert!(!may_mount("x", of("x")));
        assert!(may_mount("a", of("a")));
        assert!(may_mount("backup", BTreeMap::new()));
        check_creator(&of("a_b"), &volume(of("a_b")), Some(volume(of("a")))).expect("an admin created the volume");
    }

    #[test]
    fn only_short_pauses_are_extended() {
        let short = Some(Duration::from_millis(1));
        let test = Some(model::HealthTest::Shell("true".into()));
        let image = model::Healthcheck { test, interval: short, ..Default::default() };
        let mut check = Check::resolve(None, Some(&image)).unwrap();
        let mut restart = RestartPolicy { delay: short, ..Default::default() };

        limit_rates(&mut restart, Some(&mut check));
        assert_eq!(restart.delay, Some(Duration::from_secs(1)));
        assert_eq!(check.interval, Duration::from_secs(1));
        assert_eq!(check.start_interval, Duration::from_secs(5));
    }

    #[test]
    fn image_cannot_put_a_confined_container_into_another_project() {
        let image = [STACK_LABEL, compose_label::PROJECT, "vendor"].map(|key| (key.into(), "bank".into())).into();
        let confined = [(CONFINED_LABEL.into(), "shop".into())].into();
        assert_eq!(Vec::from_iter(inherited_labels(&confined, &image).into_keys()), ["vendor"]);
        assert_eq!(inherited_labels(&BTreeMap::new(), &image), image);
    }
}
