//! The scratch volumes that a deployer may use. Files in memory outlive the cgroup of the run that wrote them, so a
//! container could evade its memory limit by restarting.

use std::collections::BTreeSet;

use model::{ContainerSpec, MountSource, ServiceSpec};

use super::{Verdict, forbid};

/// Checks the number and sizes of a task's scratch volumes in memory.
pub fn check(spec: &ServiceSpec) -> Verdict {
    let volumes = BTreeSet::from_iter(spec.mounts().filter_map(|mount| match &mount.source {
        MountSource::Scratch { name, memory: true, size, .. } => Some((name, *size)),
        _ => None,
    }));
    let total = volumes.iter().map(|(_, size)| size.unwrap_or(u64::MAX)).fold(0, u64::saturating_add);

    let limit = |container: &ContainerSpec| container.resources.limits.memory.filter(|limit| *limit > 0);
    let allowed = spec.peak(|container| limit(container).unwrap_or(u64::MAX));

    forbid([
        (volumes.len() > 8, "volumes", "more than 8 scratch volumes in memory"),
        (
            total > allowed,
            "volumes",
            "scratch volumes in memory that have no size, or that together exceed the memory limit",
        ),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(volumes: &[(&str, Option<u64>)]) -> bool {
        let mut spec = ContainerSpec::default();
        spec.resources.limits.memory = Some(100);
        for &(name, size) in volumes {
            let source = MountSource::Scratch { name: name.into(), memory: true, size, subpath: None };
            spec.mounts.push(model::Mount { target: "/a".into(), read_only: false, source });
        }
        check(&ServiceSpec { container: spec, ..ServiceSpec::default() }).is_ok()
    }

    #[test]
    fn volumes_in_memory_must_fit_into_the_memory_limit() {
        assert!(is_allowed(&[("a", Some(60)), ("a", Some(60)), ("b", Some(40))]));
        assert!(!is_allowed(&[("a", Some(60)), ("b", Some(60))]));
        assert!(!is_allowed(&[("a", None)]));
    }
}
