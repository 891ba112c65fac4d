//! Builds the images of a stack on its cluster, for `stack deploy --build`.

use std::collections::{BTreeMap, BTreeSet};

use api::image::{BuildRelease, BuildStart, DistributeRequest, DistributeResponse};
use client::images::find_image;
use client::is_admin;
use client::pinned_image::{distribute, is_same_container, may_inherit};
use compose_spec::{BuildConfig, Project};
use model::{
    Availability, MountSource, Node, NodeId, NodeRole, NodeState, STACK_IMAGE_LABEL, Service, ServiceSpec,
    compose_label,
};
use oci::Reference;
use oci::manifest::Platform;

use crate::build::ordered_builds;
use crate::error::{Error, Result};
use crate::project::LoadedProject;
use crate::session::Session;

/// The architectures that Orca runs on. A worker can report any other.
const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

/// The tag of a deployer's build under a name of its stack whose `latest` an admin wrote.
const DEPLOYER_TAG: &str = "deployer";

/// Returns whether two texts name the same image, such as `web` and `web:latest`.
pub fn is_same_image(one: &str, other: &str) -> bool {
    let parse = |text: &str| text.parse::<Reference>().ok().map(Reference::with_default_tag);
    parse(one).is_some_and(|name| Some(name) == parse(other))
}

/// The names by which a stack refers to an image that it builds.
#[derive(Debug, Clone)]
pub struct ImageNames {
    /// The service's `image`, or else `STACK_SERVICE`.
    pub own: String,
    /// `STACK-SERVICE`, for a service without `image`. Compose builds that name, and earlier releases of Orca did.
    pub compose: Option<String>,
    /// The tag that a deployer moves if it may not move `latest`. Only a name of the stack without another tag has one.
    pub deployer: Option<String>,
}

impl ImageNames {
    /// Returns the names of the image of `service`, which has a `build` section.
    pub fn of(project: &Project, service: compose_spec::Service) -> Self {
        let is_built_elsewhere = |name: &str| {
            let mut builders = project.services().filter(|other| other.node.get("build").is_some());
            builders.any(|other| is_same_image(&project.image_name(other), name))
        };
        let compose = project.compose_image_name(service).filter(|name| !is_built_elsewhere(name));
        let own = project.image_name(service);

        let repository = own.strip_suffix(":latest").unwrap_or(&own);
        let is_of_stack = repository.starts_with(&format!("{}_", project.name)) && !repository.contains([':', '/']);
        let deployer = is_of_stack.then(|| format!("{repository}:{DEPLOYER_TAG}"));
        Self { own, compose, deployer }
    }

    /// Returns whether `image` is one of the names.
    pub fn contains(&self, image: &str) -> bool {
        self.all().any(|name| is_same_image(name, image))
    }

    fn all(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.own).chain(&self.compose)
    }

    fn references(&self) -> impl Iterator<Item = Reference> {
        self.all().filter_map(|name| name.parse::<Reference>().ok()).map(Reference::with_default_tag)
    }

    /// Returns the name that was tagged last on the connected manager. If it has neither, `deployed` decides, because
    /// services without digests use the tags of their nodes.
    pub async fn latest(&self, session: &Session, deployed: &[ServiceSpec]) -> Result<String> {
        let Some(of_deployer) = self.deployer.clone() else { return Ok(self.own.clone()) };
        let compose = self.compose.as_ref().unwrap_or(&self.own);

        let (own, of_compose, deployers) = tokio::try_join!(
            find_image(session.connection(), &self.own),
            find_image(session.connection(), compose),
            find_image(session.connection(), &of_deployer),
        )?;
        let [own_time, compose_time, deployer_time] = [own, of_compose, deployers].map(|it| Some(it?.tagged_at));
        if deployer_time.is_some() && deployer_time >= own_time.max(compose_time) {
            return Ok(of_deployer);
        }

        let is_deployed = deployed.iter().flat_map(ServiceSpec::images).any(|image| is_same_image(image, compose));
        let prefers_compose = compose_time > own_time || (own_time.is_none() && is_deployed);
        Ok(if prefers_compose { compose } else { &self.own }.clone())
    }

    /// Makes the mounts of this image in `spec` use `reference`.
    pub fn set_mounts(&self, spec: &mut ServiceSpec, reference: &str) {
        for mount in &mut spec.container.mounts {
            if let MountSource::Image { image, .. } = &mut mount.source
                && self.contains(image)
            {
                reference.clone_into(image);
            }
        }
    }
}

/// Gives `spec` the built image that it runs, unless its `image` has changed. A new service gets that of another with
/// the same `image`. The tag would not do, because a rollback does not move it. Returns whether there is such an image.
///
/// `spec` and `deployed` are [split](client::groups::split).
pub fn keep_built_image(
    spec: &mut ServiceSpec,
    names: &ImageNames,
    deployed: &[ServiceSpec],
    is_deployer: bool,
) -> bool {
    let has_name = |old: &ServiceSpec| old.container.image.split_once('@').is_some_and(|it| names.contains(it.0));
    // `service update --image` does not change what the file named.
    let had_name = |old: &ServiceSpec| {
        old.labels.get(STACK_IMAGE_LABEL).is_some_and(|it| names.contains(it)) && old.container.image.contains('@')
    };

    let mut trusted = deployed.iter().filter(|old| may_inherit(spec, old, is_deployer));
    let own = trusted.clone().find(|old| is_same_container(old, spec) && (has_name(old) || had_name(old)));
    // Jobs keep the image of a release that was rolled back.
    let Some(kept) = own.or_else(|| trusted.find(|old| has_name(old) && !old.mode.is_job())) else { return false };

    spec.container.image.clone_from(&kept.container.image);
    spec.placement.platforms.clone_from(&kept.placement.platforms);
    true
}

/// One image of a stack, which several services may use.
pub struct Target {
    /// The first service that has this `build` section.
    pub service: String,
    pub config: BuildConfig,
    /// The platforms to build, each with the manager that builds it. `None` is the connected manager.
    pub platforms: BTreeMap<Platform, Option<NodeId>>,
    pub names: ImageNames,
    name: Reference,
    /// The tag that moves after the release.
    tag: String,
    /// The digests of the deployed images that may be kept, in order of preference.
    deployed: Vec<String>,
}

impl Target {
    fn is_used_by(&self, spec: &ServiceSpec) -> bool {
        spec.images().any(|image| self.names.contains(image))
    }
}

/// Decides which images to build for `services`, in which order and where. `deployed` holds the current services.
///
/// # Errors
/// Fails if a `build` section is invalid, or if its platforms exclude every node that its services can use.
pub async fn plan(
    session: &Session,
    loaded: &LoadedProject,
    services: &[ServiceSpec],
    deployed: &[Service],
) -> Result<Vec<Target>> {
    let mut targets = distinct_images(ordered_builds(loaded, |_| true)?)?;
    let nodes = session.control().nodes().await?;
    let connected = session.connection().clone().local_node().await?;
    let is_deployer = !is_admin(session.connection()).await;

    // An image is also built for the platforms of the later images that may be based on it.
    let mut as_base = BTreeMap::<String, BTreeSet<Platform>>::new();
    for target in targets.iter_mut().rev() {
        let service = loaded.project.any_service(&target.service);
        if let Some(names) = service.map(|service| ImageNames::of(&loaded.project, service)) {
            target.names = ImageNames { own: target.names.own.clone(), ..names };
        }

        let users = Vec::from_iter(services.iter().filter(|spec| target.is_used_by(spec)));
        let needed = node_platforms(&nodes, &users, as_base.remove(&target.service).unwrap_or_default());
        let platforms = allowed_platforms(target, &needed)?;
        for base in &target.config.depends_on {
            as_base.entry(base.clone()).or_default().extend(platforms.iter().cloned());
        }

        for platform in platforms {
            // A deployer's rights are known only to the manager that it is connected to.
            let node = native_manager(&nodes, &connected, &platform).filter(|_| !is_deployer);
            target.platforms.insert(platform, node);
        }

        let is_trusted =
            |old: &&ServiceSpec| users.iter().any(|spec| spec.name == old.name && may_inherit(spec, old, is_deployer));
        // After a failed release, the stable revision still runs.
        let specs = deployed.iter().map(|service| &service.spec).chain(deployed.iter().map(Service::stable_spec));
        let images = specs.filter(is_trusted).flat_map(|old| old.images());
        let images = images.filter_map(|image| image.parse::<Reference>().ok());
        let own = images.filter(|image| target.names.references().any(|name| name.name() == image.name()));
        let digests = own.filter_map(|image| image.digest().map(ToString::to_string));
        let mut seen = BTreeSet::new();
        target.deployed = digests.filter(|digest| seen.insert(digest.clone())).collect();
    }
    Ok(targets)
}

fn distinct_images(builds: Vec<(String, BuildConfig)>) -> Result<Vec<Target>> {
    let mut targets = Vec::<Target>::new();
    for (service, config) in builds {
        let name = config.image.parse::<Reference>().ok().filter(|name| name.digest().is_none());
        let Some(name) = name.map(Reference::with_default_tag) else {
            let image = &config.image;
            return Err(Error::Compose(format!("services.{service}.image: cannot build {image}: expected NAME[:TAG]")));
        };

        let config = BuildConfig { image: name.familiar(), warnings: Vec::new(), ..config };
        match targets.iter().find(|earlier| earlier.name == name) {
            Some(earlier) if earlier.config == config => {}
            Some(earlier) => {
                return Err(Error::Compose(format!(
                    "services {} and {service} build the image {} differently: give each its own image name",
                    earlier.service, config.image
                )));
            }
            None => {
                let names = ImageNames { own: config.image.clone(), compose: None, deployer: None };
                let tag = config.image.clone();
                targets.push(Target {
                    service,
                    config,
                    names,
                    name,
                    tag,
                    platforms: BTreeMap::new(),
                    deployed: Vec::new(),
                });
            }
        }
    }
    Ok(targets)
}

fn platform_of(node: &Node) -> Option<Platform> {
    let platform = Platform::new("linux", &node.description.architecture).normalize();
    ARCHITECTURES.contains(&platform.architecture.as_str()).then_some(platform)
}

/// Adds the platforms of the nodes that `users` may run on to `needed`. Nodes that are down or drained count, because
/// they can return. If nothing needs a platform yet, any node may later.
fn node_platforms(nodes: &[Node], users: &[&ServiceSpec], mut needed: BTreeSet<Platform>) -> BTreeSet<Platform> {
    let is_eligible = |node: &&Node| users.iter().any(|spec| spec.placement.unmet(node).is_none());
    needed.extend(nodes.iter().filter(is_eligible).filter_map(platform_of));
    if needed.is_empty() { nodes.iter().filter_map(platform_of).collect() } else { needed }
}

/// Limits `needed` to the service's `platform`, or else to its `build.platforms`.
fn allowed_platforms(target: &Target, needed: &BTreeSet<Platform>) -> Result<BTreeSet<Platform>> {
    let Target { service, config, .. } = target;
    let listed = if config.platform.is_some() { config.platform.as_slice() } else { config.platforms.as_slice() };
    let mut allowed = if listed.is_empty() { needed.clone() } else { BTreeSet::new() };
    for text in listed {
        let platform =
            text.parse::<Platform>().map_err(|error| Error::Compose(format!("services.{service}: {error}")))?;
        allowed.insert(platform.normalize());
    }

    allowed.retain(|platform| needed.iter().any(|node| node.architecture == platform.architecture));
    if allowed.is_empty() {
        return Err(Error::Compose(format!(
            "services.{service}: the image would be built for [{}], but its nodes are [{}]: change platform, \
             build.platforms or DOCKER_DEFAULT_PLATFORM",
            listed.join(", "),
            Vec::from_iter(needed.iter().map(ToString::to_string)).join(", ")
        )));
    }
    Ok(allowed)
}

/// Returns another manager that runs `platform` natively, if the connected one does not. A worker never builds, because
/// it would read the build's secrets and choose what other nodes run.
fn native_manager(nodes: &[Node], connected: &str, platform: &Platform) -> Option<NodeId> {
    let native =
        nodes.iter().filter(|node| platform_of(node).is_some_and(|it| it.architecture == platform.architecture));
    if native.clone().any(|node| node.id.to_string() == connected) {
        return None;
    }

    // A standalone node has no key.
    let managers = native.filter(|node| node.spec.role == NodeRole::Manager && !node.key.is_empty());
    let ready = managers.filter(|node| node.state == NodeState::Ready);
    ready.min_by_key(|node| (node.spec.availability != Availability::Active, node.id)).map(|node| node.id)
}

/// The images that one deployment has built so far.
#[derive(Default)]
pub struct BuiltImages {
    images: Vec<(Target, DistributeResponse)>,
    /// Why the user may not store the others.
    denials: Vec<String>,
}

impl BuiltImages {
    /// Turns the request of a Compose build into the one that builds `target` for `platform`.
    pub fn prepare(&self, start: &mut BuildStart, target: &Target, platform: &Platform) {
        start.tags = vec![target.config.image.clone()];
        start.platform = Some(platform.to_string());
        // Otherwise an upgrade of the client could cause a new release.
        start.labels.remove(compose_label::VERSION);

        let earlier = self.images.iter().flat_map(|(earlier, image)| {
            earlier.names.references().map(move |name| (name.to_string(), image.digest.clone()))
        });
        start.release = Some(BuildRelease {
            deployed: target.deployed.clone(),
            built: earlier.collect(),
            compose_name: target.names.compose.clone(),
        });
    }

    /// Stores the results of the builds of `target` on all managers. Returns whether that image is already deployed.
    /// A denial is left to [`Self::check_permitted`].
    pub async fn add(&mut self, session: &Session, mut target: Target, digests: Vec<String>) -> Result<bool> {
        let name = &target.config.image;
        let store = |name: &str| {
            distribute(
                session.connection(),
                DistributeRequest { name: name.into(), digests: digests.clone(), tag: false },
            )
        };

        let mut stored = store(name).await;
        if let Some(tag) = target.names.deployer.clone()
            && stored.as_ref().is_err_and(|status| status.code() == tonic::Code::PermissionDenied)
        {
            stored = store(&tag).await;
            target.tag = tag;
        }

        let image = match stored {
            Ok(image) => image,
            Err(status) => {
                let reason = api::client::status_message(&status);
                let text = format!("cannot store the image {name} on the managers: {reason}");
                if status.code() != tonic::Code::PermissionDenied {
                    return Err(Error::Registry(text));
                }

                self.denials.push(text);
                return Ok(false);
            }
        };

        for warning in &image.warnings {
            session.reporter().warn(&format!("{warning}; that manager will fetch the image when it can"));
        }
        for Platform { os, architecture, .. } in target.platforms.keys() {
            if !image.platforms.contains(&format!("{os}/{architecture}")) {
                let text = format!("{name} will not run on {architecture} nodes: its last FROM has another platform");
                session.reporter().warn(&text);
            }
        }

        let is_deployed = target.deployed.contains(&image.digest);
        self.images.push((target, image));
        Ok(is_deployed)
    }

    /// Fails if the user may not store some of the images, and names all of them, so that an admin is asked only once.
    pub fn check_permitted(&self) -> Result<()> {
        if self.denials.is_empty() { Ok(()) } else { Err(Error::Registry(self.denials.join("\n"))) }
    }

    /// Pins the built images that `spec` runs or mounts.
    pub fn pin(&self, spec: &mut ServiceSpec) {
        for (target, built) in &self.images {
            let name = &target.config.image;
            let pinned = format!("{name}@{}", built.digest);
            target.names.set_mounts(spec, &pinned);

            if target.names.contains(&spec.container.image) {
                spec.container.image = pinned;
                spec.placement.platforms.clone_from(&built.platforms);
            }
        }
    }

    /// Moves the tags on all managers.
    ///
    /// # Errors
    /// Fails if a tag still names an older image, which a later deployment could get. The other tags have moved.
    pub async fn tag(&self, session: &Session) -> Result<()> {
        let mut failures = Vec::new();
        for (target, image) in &self.images {
            for name in std::iter::once(&target.tag).chain(&target.config.tags) {
                let request = DistributeRequest { name: name.clone(), digests: vec![image.digest.clone()], tag: true };
                if let Err(status) = distribute(session.connection(), request).await {
                    failures.push(format!("cannot move the tag {name}: {}", api::client::status_message(&status)));
                }
            }
        }

        if failures.is_empty() {
            return Ok(());
        }
        Err(Error::Registry(format!(
            "{}\nThe release has the new images. To move their tags, deploy again with --build",
            failures.join("\n")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8, architecture: &str, role: NodeRole) -> Node {
        Node {
            id: NodeId::from_random(number.into()),
            meta: model::Meta::default(),
            description: model::NodeDescription { architecture: architecture.into(), ..Default::default() },
            state: NodeState::Ready,
            spec: model::NodeSpec { role, ..Default::default() },
            key: vec![number],
            manager: None,
            address: String::new(),
            agent_key: Vec::new(),
            stale_since: None,
            lost_in_outage: false,
            removed_replicas: BTreeSet::new(),
        }
    }

    fn linux(architecture: &str) -> Platform {
        Platform::new("linux", architecture)
    }

    fn build(image: &str, platform: &str) -> (String, BuildConfig) {
        ("web".into(), BuildConfig { image: image.into(), platforms: vec![platform.into()], ..BuildConfig::default() })
    }

    #[test]
    fn only_a_running_manager_builds_for_another_platform() {
        let mut nodes = [node(1, "x86_64", NodeRole::Manager), node(2, "aarch64", NodeRole::Worker)];
        let connected = nodes[0].id.to_string();
        assert_eq!(native_manager(&nodes, &connected, &linux("amd64")), None);
        assert_eq!(native_manager(&nodes, &connected, &linux("arm64")), None);

        nodes[1].spec.role = NodeRole::Manager;
        assert_eq!(native_manager(&nodes, &connected, &linux("arm64")), Some(nodes[1].id));

        nodes[1].state = NodeState::Down;
        assert_eq!(native_manager(&nodes, &connected, &linux("arm64")), None);
    }

    #[test]
    fn constraints_and_the_file_limit_the_platforms() {
        let nodes = [
            node(1, "x86_64", NodeRole::Manager),
            node(2, "aarch64", NodeRole::Worker),
            node(3, "z80", NodeRole::Worker),
        ];
        let mut spec = ServiceSpec::default();
        let all = node_platforms(&nodes, &[&spec], BTreeSet::new());
        assert_eq!(all, BTreeSet::from([linux("amd64"), linux("arm64")]));

        let targets = distinct_images(vec![build("web", "linux/arm64/v8")]).unwrap();
        assert_eq!(allowed_platforms(&targets[0], &all).unwrap(), BTreeSet::from([linux("arm64")]));

        spec.placement.constraints.push("node.role==manager".parse().unwrap());
        assert!(allowed_platforms(&targets[0], &node_platforms(&nodes, &[&spec], BTreeSet::new())).is_err());
    }

    #[test]
    fn built_image_is_kept_until_its_name_changes() {
        let spec = |name: &str, image: &str| {
            let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
            spec.container.image = image.into();
            spec
        };
        let pinned = format!("app:latest@{}", oci::Digest::sha256(b""));
        let deployed = [spec("web", &pinned)];

        for (name, image, expected) in [("web", "app", &*pinned), ("worker", "app", &pinned), ("web", "app:2", "app:2")]
        {
            let mut spec = spec(name, image);
            keep_built_image(
                &mut spec,
                &ImageNames { own: image.into(), compose: None, deployer: None },
                &deployed,
                false,
            );
            assert_eq!(spec.container.image, expected, "{name} {image}");
        }
    }

    #[test]
    fn image_that_runs_under_the_compose_name_is_kept() {
        let names = ImageNames { own: "shop_web".into(), compose: Some("shop-web".into()), deployer: None };
        for running in ["shop-web:latest", "hotfix:1"] {
            let mut deployed = ServiceSpec::default();
            deployed.container.image = format!("{running}@{}", oci::Digest::sha256(b""));
            deployed.labels.insert(STACK_IMAGE_LABEL.into(), "shop-web".into());

            let mut spec = ServiceSpec::default();
            spec.container.image = "shop_web".into();
            assert!(keep_built_image(&mut spec, &names, std::slice::from_ref(&deployed), false));
            assert_eq!(spec.container.image, deployed.container.image);
        }
    }

    #[test]
    fn shared_image_has_one_definition() {
        let with = |platform| distinct_images(vec![build("web", "linux/amd64"), build("web:latest", platform)]);
        assert_eq!(with("linux/amd64").unwrap().len(), 1);
        assert!(with("linux/arm64").is_err());
    }
}
