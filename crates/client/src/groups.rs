//! Lets operations that work on one container address the sidecars and init steps of a service.

use api::client::Connection;
use api::control::ListServicesRequest;
use model::{ContainerStatus, GROUP_MEMBER_LABEL, GroupMember, STACK_IMAGE_LABEL, Service, ServiceSpec, Task};
use tonic::Status;

/// The number of underscores in a name that are tried as the end of a stack's name.
const MAX_PREFIXES: usize = 4;

/// Resolves `STACK_MEMBER` to the service that has this member, and the member's key.
pub async fn find_member(client: &Connection, name: &str) -> Option<(Service, String)> {
    for (at, _) in name.match_indices('_').take(MAX_PREFIXES) {
        let key = &name[at + 1..];
        let request = ListServicesRequest { stack: Some(name[..at].to_owned()), ..Default::default() };
        // A deployer may not list the other stacks.
        let services = client.control.clone().services(request).await.unwrap_or_default();
        if let Some(service) = services.into_iter().find(|service| service.spec.group.member(key).is_some()) {
            return Some((service, key.to_owned()));
        }
    }
    None
}

/// Returns the member `name` of a service, or `None` if `name` is the service's own key.
///
/// # Errors
/// Fails with a list of the valid names.
pub fn select<'a>(spec: &'a ServiceSpec, name: &str) -> Result<Option<&'a GroupMember>, Status> {
    let found = spec.group.member(name);
    if found.is_some() || name == spec.key() {
        return Ok(found);
    }

    let names = Vec::from_iter(std::iter::once(spec.key()).chain(spec.group.members().map(|it| it.name.as_str())));
    Err(Status::invalid_argument(format!("service {} has no member {name}: choose {}", spec.name, names.join(", "))))
}

/// Returns the containers of a task that have started, each with its member or with `None` for the main container.
pub fn started(task: &Task) -> impl Iterator<Item = (Option<&GroupMember>, &ContainerStatus)> {
    let members = task.member_statuses().map(|(member, status)| (Some(member), status));
    let main = task.status.container.iter().map(|status| (None, status));
    members.chain(main).filter(|(_, status)| status.started_at.is_set())
}

/// Exchanges the main container with that of the member `name`, so that code which edits the main container edits the
/// member. A second call undoes the exchange. The restart policy and the hostname stay, because they are the task's.
pub fn swap_main(spec: &mut ServiceSpec, name: Option<&str>) {
    let Some(member) = spec.group.members_mut().find(|member| Some(member.name.as_str()) == name) else { return };
    std::mem::swap(&mut spec.container, &mut member.container);
    std::mem::swap(&mut spec.container.restart, &mut member.container.restart);
    std::mem::swap(&mut spec.container.hostname, &mut member.container.hostname);
}

/// Returns a copy of a service for each of its containers, for pinning their images. A member's copy has the label
/// [`GROUP_MEMBER_LABEL`].
pub fn split(spec: &ServiceSpec) -> Vec<ServiceSpec> {
    let mut main = spec.clone();
    let group = std::mem::take(&mut main.group);
    main.labels.remove(GROUP_MEMBER_LABEL);

    let mut parts = vec![main];
    for member in group.members() {
        let mut part = ServiceSpec { container: member.container.clone(), ..parts[0].clone() };
        part.labels.remove(STACK_IMAGE_LABEL);
        part.labels.insert(GROUP_MEMBER_LABEL.into(), member.name.clone());
        parts.push(part);
    }
    parts
}

/// Copies the containers back from the `parts` that [`split`] returned for `services`. Each service gets the platforms
/// on which all of its images run.
///
/// # Errors
/// Fails if there is no such platform.
pub fn join(services: &mut [ServiceSpec], parts: Vec<ServiceSpec>) -> Result<(), Status> {
    let mut parts = parts.into_iter();
    for spec in services {
        let mut platforms = Vec::new();
        for (container, part) in spec.containers_mut().zip(&mut parts) {
            platforms = common_platforms(&platforms, &part)?;
            *container = part.container;
        }
        spec.placement.platforms = platforms;
    }
    Ok(())
}

/// Returns the platforms of `spec` after one of its containers gets the image of `pinned`.
///
/// # Errors
/// Fails if the other containers are not known to run on any platform of that image.
pub fn platforms_with(spec: &ServiceSpec, pinned: &ServiceSpec) -> Result<Vec<String>, Status> {
    let others: &[String] = if spec.group.is_empty() { &[] } else { &spec.placement.platforms };
    common_platforms(others, pinned)
}

/// Intersects `others` with the platforms of `pinned`. An empty list stands for all platforms.
fn common_platforms(others: &[String], pinned: &ServiceSpec) -> Result<Vec<String>, Status> {
    let own = pinned.placement.platforms.as_slice();
    if own.is_empty() || others.is_empty() {
        return Ok([own, others].concat());
    }

    let runs = |list: &[String], on: &str| list.iter().any(|it| it == on || it == "linux/386" && on == "linux/amd64");
    let candidates = others.iter().chain(own.iter().filter(|it| !others.contains(it)));
    let common = Vec::from_iter(candidates.filter(|on| runs(own, on) && runs(others, on)).cloned());
    if common.is_empty() {
        return Err(Status::invalid_argument(format!(
            "no node can run service {}: the image {} is for {}, and its other containers are for {}; deploy the \
             stack with images that share a platform",
            pinned.name,
            pinned.container.image,
            own.join(", "),
            others.join(", ")
        )));
    }
    Ok(common)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web() -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        spec.group.before.push(GroupMember { name: "proxy".into(), ..GroupMember::default() });
        spec
    }

    #[test]
    fn group_runs_only_where_all_of_its_images_do() {
        let pinned = |platform: &str| {
            let mut services = [web(), ServiceSpec::default()];
            let mut parts = Vec::from_iter(services.iter().flat_map(split));
            parts[0].placement.platforms = vec!["linux/amd64".into(), "linux/arm64".into()];
            parts[1].placement.platforms = vec![platform.into()];
            parts[1].container.image = "proxy@1".into();
            parts[2].container.image = "db@2".into();
            join(&mut services, parts).ok().map(|()| services)
        };

        let [grouped, plain] = pinned("linux/arm64").unwrap();
        assert_eq!(grouped.placement.platforms, ["linux/arm64"]);
        assert_eq!(grouped.group.before[0].container.image, "proxy@1");
        assert_eq!(plain.container.image, "db@2");
        assert_eq!(pinned("linux/386").unwrap()[0].placement.platforms, ["linux/amd64"]);
        assert!(pinned("linux/s390x").is_none());
    }

    #[test]
    fn edit_between_two_swaps_changes_the_member() {
        let mut spec = web();
        swap_main(&mut spec, Some("proxy"));
        spec.container.image = "proxy:2".into();
        spec.container.restart.max_attempts = Some(3);
        swap_main(&mut spec, Some("proxy"));

        let mut expected = web();
        expected.group.before[0].container.image = "proxy:2".into();
        expected.container.restart.max_attempts = Some(3);
        assert_eq!(spec, expected);
    }
}
