//! Builds, promotes or resolves the images of a stack.

use client::groups;
use client::pinned_image::{is_same_container, may_inherit};
use compose::deployer_images;
use compose::project::LoadedProject;
use compose::promotion::Promotion;
use compose::stack_build::{self, BuiltImages, ImageNames, keep_built_image};
use compose_spec::Project;
use model::{Service, ServiceSpec, Timestamp};

use crate::client::Client;
use crate::commands::compose::build_stack;
use crate::error::{Error, Result};
use crate::output::reporter;
use crate::registry::{ResolveImage, pin_images};

/// How a deployment gets its images.
#[derive(Clone, Copy, Default)]
pub struct ImageOptions<'a> {
    /// Whether to build the services that have a `build` section.
    pub build: bool,
    /// Whether builds run every step again, even for an unchanged source.
    pub no_cache: bool,
    /// Whether to refuse [needless restarts](deployer_images). A plan shows them instead.
    pub check_restarts: bool,
    /// Whether to hide the progress of builds.
    pub quiet: bool,
    /// Applies to the images that are not built.
    pub resolve: ResolveImage,
    /// The release of another stack whose images take the place of builds and lookups.
    pub promotion: Option<&'a Promotion>,
}

/// A release of a stack, written `STACK[:RELEASE]`. Without a number, it is the last one that has succeeded.
#[derive(Debug, Clone)]
pub struct ReleaseName {
    stack: String,
    number: Option<u64>,
}

impl std::str::FromStr for ReleaseName {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        let (stack, number) = text.split_once(':').map_or((text, None), |(stack, number)| (stack, Some(number)));
        let number = number.map(str::parse).transpose().ok().filter(|_| model::check_project_name(stack).is_ok());
        let number = number.ok_or("expected a stack, or a stack and a release number such as shop-staging:7")?;
        Ok(Self { stack: stack.to_owned(), number })
    }
}

impl ReleaseName {
    /// Reads the release, and gives `loaded` its commit.
    pub async fn promote(&self, client: &Client, loaded: &mut LoadedProject) -> Result<Promotion> {
        let promotion = Promotion::new(&client::releases::successful(client, &self.stack, self.number).await?);
        loaded.source = promotion.source(loaded.source.take())?;
        Ok(promotion)
    }
}

/// Pins the images of `services` to digests. `deployed` holds the current services.
pub async fn pin(
    client: &Client,
    loaded: &LoadedProject,
    services: &mut [ServiceSpec],
    deployed: &[Service],
    options: ImageOptions<'_>,
) -> Result<BuiltImages> {
    let mut parts = Vec::from_iter(services.iter().flat_map(groups::split));
    let built = pin_parts(client, loaded, &mut parts, deployed, options).await?;
    groups::join(services, parts)?;
    Ok(built)
}

/// Like [`pin`], for specs that have one container each.
async fn pin_parts(
    client: &Client,
    loaded: &LoadedProject,
    services: &mut [ServiceSpec],
    deployed: &[Service],
    options: ImageOptions<'_>,
) -> Result<BuiltImages> {
    // A retiring service may have the image of a release that has failed, so it comes last.
    let (retiring, current): (Vec<_>, Vec<_>) = deployed.iter().partition(|service| service.retiring);
    let before = Vec::from_iter(current.into_iter().chain(retiring).flat_map(|service| groups::split(&service.spec)));
    let changes =
        deployed.iter().flat_map(|it| it.update.iter().map(|update| update.started_at).chain([it.revised_at]));
    let changed_at = changes.max().unwrap_or_default();
    let resolver = Resolver { client, before: &before, changed_at, when: options.resolve };
    if !options.build && options.promotion.is_none() {
        resolver.pin_unbuilt(&loaded.project, services).await?;
        return Ok(BuiltImages::default());
    }

    let targets = stack_build::plan(&reporter::session(client), loaded, services, deployed).await?;
    if let Some(promotion) = options.promotion {
        let (built, others) = promotion.pin(&reporter::session(client), targets, services).await?;
        return resolver.pin(others).await.map(|()| built);
    }

    let is_built = |image: &str| targets.iter().any(|target| target.names.contains(image));
    let others = services.iter_mut().filter(|spec| !is_built(&spec.container.image)).collect();

    // Registries can take as long to respond as a small build takes.
    let building = Box::pin(build_stack(client, loaded, targets, options.no_cache, options.quiet));
    let (built, ()) = tokio::try_join!(building, resolver.pin(others))?;
    services.iter_mut().for_each(|spec| built.pin(spec));

    if options.check_restarts {
        deployer_images::check_restarts(client, services, &before).await?;
    }
    Ok(built)
}

/// Resolves tags through the managers and registries.
struct Resolver<'a> {
    client: &'a Client,
    before: &'a [ServiceSpec],
    /// When a deployment or a rollback last changed the stack.
    changed_at: Timestamp,
    when: ResolveImage,
}

impl Resolver<'_> {
    async fn pin(&self, services: Vec<&mut ServiceSpec>) -> Result<()> {
        let mut pinned = Vec::from_iter(services.iter().map(|spec| ServiceSpec::clone(spec)));
        pin_images(&mut self.client.clone(), &mut pinned, self.before, self.when).await?;
        for (spec, pinned) in services.into_iter().zip(pinned) {
            *spec = pinned;
        }
        Ok(())
    }

    /// Pins all `services`. An image that `project` could build stays as deployed, unless there is a newer build.
    /// It is resolved separately, so that its error can say so.
    async fn pin_unbuilt(&self, project: &Project, services: &mut [ServiceSpec]) -> Result<()> {
        let mut left = Vec::from_iter(services);
        let mut mounted = Vec::new();
        let mut pinned = Vec::new();
        for service in project.services().filter(|service| service.node.get("build").is_some()) {
            let names = ImageNames::of(project, service);
            let latest = names.latest(&reporter::session(self.client), self.before).await?;
            let (at, path) = project.locate(service.name, &["build"], "");
            let advice = format!("{at}{path}: add --build to build the image {}", names.own);

            let is_deployer = !client::is_admin(self.client).await;
            let is_deployers_tag = names.deployer.as_ref() == Some(&latest);
            if is_deployers_tag && !is_deployer {
                return Err(Error::Precondition(format!("{advice}: a deployer made the latest build")));
            }

            let mut users: Vec<_> = left.extract_if(.., |spec| names.contains(&spec.container.image)).collect();
            let is_rebuilt = self.is_rebuilt(&names, &latest).await?;
            let mut unpinned = Vec::new();
            for spec in &mut users {
                if is_rebuilt || !keep_built_image(spec, &names, self.before, is_deployer) {
                    spec.container.image.clone_from(&latest);
                    unpinned.push(&mut **spec);
                }
            }

            // A deployer can move the default tag, which the admin's file has not asked to trust.
            let is_default_tag = names.compose.is_some() && latest == names.own;
            if is_default_tag && unpinned.iter().any(|spec| self.leaves_confinement(spec, is_deployer)) {
                return Err(Error::Precondition(format!("{advice}: a deployer chose the image that runs now")));
            }

            self.pin(unpinned).await.map_err(|error| {
                let Error::Daemon { message, missing: true, .. } = &error else { return error };
                Error::Precondition(format!("{advice}\n{message}"))
            })?;

            // The same image under another name would replace the tasks.
            for spec in users.iter_mut().filter(|_| is_deployers_tag) {
                if let Some(digest) = spec.container.image.strip_prefix(&latest).filter(|rest| rest.starts_with('@')) {
                    spec.container.image = format!("{}:latest{digest}", names.own);
                }
            }
            pinned.append(&mut users);
            mounted.push((names, latest));
        }

        for spec in pinned.iter_mut().chain(&mut left) {
            for (names, latest) in &mounted {
                names.set_mounts(spec, latest);
            }
        }
        self.pin(left).await
    }

    /// Returns whether the tag `latest` may name a build that the stack has not seen: it was moved after the stack's
    /// last change, or only a registry has it. An older tag may name the image of a release that was rolled back.
    async fn is_rebuilt(&self, names: &ImageNames, latest: &str) -> Result<bool> {
        if self.when != ResolveImage::Always {
            return Ok(false);
        }

        Ok(match client::images::find_image(self.client, latest).await? {
            Some(image) => Timestamp(image.tagged_at) > self.changed_at,
            None => names.compose.is_none(),
        })
    }

    fn leaves_confinement(&self, spec: &ServiceSpec, is_deployer: bool) -> bool {
        self.before.iter().any(|old| is_same_container(old, spec) && !may_inherit(spec, old, is_deployer))
    }
}
