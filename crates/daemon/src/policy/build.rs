//! The build settings that a deployer may use. The request is destructured without `..`, so that a new field
//! does not compile until it has a rule.

use api::image::build_input::Input;
use api::image::{BuildCacheExport, BuildInput, BuildStart};
use model::{ContainerSpec, Resources};
use tonic::Status;

use super::restrict::Restrict;

impl Restrict for BuildInput {
    /// The other messages only answer the builder's requests.
    fn restrict(&mut self) -> Result<(), Status> {
        let Some(Input::Start(start)) = &self.input else { return Ok(()) };
        check(start).map_err(|setting| {
            Status::permission_denied(format!(
                "permission denied: a deployer cannot build with {setting}; change that, or ask an admin to build"
            ))
        })
    }
}

/// Fails with the first forbidden setting.
fn check(start: &BuildStart) -> Result<(), String> {
    #[rustfmt::skip]
    let BuildStart {
        // These act only inside the build.
        dockerfile: _, name: _, target: _, args: _, labels: _, no_cache: _, no_cache_filter: _, source_date_epoch: _,
        check: _, context_error: _, classic: _, platform_split: _,
        // The client supplies these.
        secrets: _, ssh: _, request_mounts: _,
        // The builder checks the image names that these read and write.
        contexts: _, pull: _, push: _, push_by_digest: _, export: _,
        tags, platform, cache_from, cache_to, network, container, insecure, host_network, devices, annotations, release,
    } = start;

    let rules = [
        (*insecure, "the entitlement security.insecure"),
        (*host_network, "the entitlement network.host"),
        (*devices, "the entitlement device"),
        (
            !matches!(network.as_deref(), None | Some("default" | "bridge" | "none")),
            "a network other than default or none",
        ),
        // The client would read the cache by its ID, from an image without an owner.
        (*cache_to != i32::from(BuildCacheExport::None), "a --cache-to other than type=inline"),
        (tags.len() > 32, "more than 32 tags"),
        (annotations.iter().map(String::len).sum::<usize>() > (64 << 10), "more than 64 KiB of annotations"),
        (release.as_ref().is_some_and(|it| it.deployed.len() > 16), "more than 16 deployed images"),
        (cache_from.len() > 16, "more than 16 --cache-from sources"),
        (platform.as_ref().is_some_and(|list| list.split(',').count() > 16), "more than 16 platforms"),
    ];
    if let Some((_, setting)) = rules.into_iter().find(|(is_used, _)| *is_used) {
        return Err(setting.to_owned());
    }

    let Some(container) = container.clone() else { return Ok(()) };
    check_container(&ContainerSpec::try_from(container).map_err(|error| format!("invalid settings ({error})"))?)
}

/// Allows only the settings that the flags of a build can express, within the rules for a deployer's containers.
fn check_container(spec: &ContainerSpec) -> Result<(), String> {
    // The stack matters only for labels and mounts, which a build cannot set.
    manager::users::deployer::check_container(spec, "").map_err(|setting| setting.to_string())?;

    let allowed = ContainerSpec {
        extra_hosts: spec.extra_hosts.clone(),
        shm_size: spec.shm_size,
        ulimits: spec.ulimits.clone(),
        resources: Resources { limits: spec.resources.limits.clone(), ..Resources::default() },
        ..ContainerSpec::default()
    };
    if *spec == allowed { Ok(()) } else { Err("container settings other than hosts and limits".to_owned()) }
}

#[cfg(test)]
mod tests {
    use model::{HostAddress, HostEntry};

    use super::*;

    fn running(change: impl FnOnce(&mut ContainerSpec)) -> BuildStart {
        let mut spec = ContainerSpec::default();
        change(&mut spec);
        BuildStart { container: Some(spec.into()), ..BuildStart::default() }
    }

    #[test]
    fn build_settings_that_leave_the_container_are_denied() {
        check(&running(|it| it.resources.limits.memory = Some(64 << 20))).unwrap();

        let gateway = HostEntry { host: "host".into(), address: HostAddress::HostGateway };
        for (expected, start) in [
            ("security.insecure", BuildStart { insecure: true, ..BuildStart::default() }),
            ("network.host", BuildStart { host_network: true, ..BuildStart::default() }),
            ("device", BuildStart { devices: true, ..BuildStart::default() }),
            ("a network", BuildStart { network: Some("container:db".into()), ..BuildStart::default() }),
            ("cgroup_parent", running(|it| it.cgroup_parent = Some("/".into()))),
            ("host-gateway", running(|it| it.extra_hosts.push(gateway))),
            (
                "container settings",
                running(|it| it.sysctls.extend([("net.ipv4.conf.all.proxy_arp".into(), "1".into())])),
            ),
        ] {
            let setting = check(&start).unwrap_err();
            assert!(setting.contains(expected), "{expected}: {setting}");
        }
    }
}
