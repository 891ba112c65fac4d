//! Translates the `build` section of a service.

use std::collections::{BTreeMap, BTreeSet};

use model::{ContainerSpec, SecretData};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use super::file_objects;
use super::isolation::WINDOWS_ONLY;
use super::networks::extra_hosts;
use super::resources::ulimits;
use crate::error::{Errors, Warning};
use crate::files::Files;
use crate::node::Node;
use crate::project::Project;
use crate::service::Service;

/// The settings for building a service's image.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct BuildConfig {
    /// The image name: the service's `image`, or by default `PROJECT-SERVICE` or `STACK_SERVICE`.
    pub image: String,
    /// The build context.
    pub context: String,
    /// Path of the Dockerfile, relative to the context.
    pub dockerfile: String,
    /// Inline Dockerfile text, used instead of `dockerfile`.
    pub dockerfile_inline: Option<String>,
    /// Build arguments (`ARG` values).
    pub args: BTreeMap<String, String>,
    /// The target build stage.
    pub target: Option<String>,
    /// Labels to set on the image.
    pub labels: BTreeMap<String, String>,
    /// Additional tags for the image.
    pub tags: Vec<String>,
    /// Network mode for `RUN` instructions.
    pub network: Option<String>,
    /// Do not use the build cache.
    pub no_cache: bool,
    /// Stages that do not use the build cache.
    pub no_cache_filter: Vec<String>,
    /// Pull base images even if they exist locally.
    pub pull: bool,
    /// The platform that the service's containers run on, if specified.
    pub platform: Option<String>,
    /// The platforms to build for when the image is only built and not run. If empty, only `platform` is built.
    pub platforms: Vec<String>,
    /// Additional named contexts: directories or `docker-image://NAME`.
    pub contexts: BTreeMap<String, String>,
    /// Services whose images are used as contexts and must therefore be built first.
    pub depends_on: BTreeSet<String>,
    /// Secrets available to `RUN --mount=type=secret`.
    pub secrets: BTreeMap<String, SecretData>,
    /// SSH agents available to `RUN`, as `ID` or `ID=SOCKET`.
    pub ssh: Vec<String>,
    /// External cache sources, in `--cache-from` syntax.
    pub cache_from: Vec<String>,
    /// Cache export destinations, in `--cache-to` syntax.
    pub cache_to: Vec<String>,
    /// Settings for the container of each `RUN` instruction.
    pub container: ContainerSpec,
    /// Allow `RUN --security=insecure`.
    pub insecure: bool,
    /// Allow `RUN --network=host`.
    pub host_network: bool,
    /// Allow `RUN --device`.
    pub devices: bool,
    /// One warning for each setting that has no effect.
    pub warnings: Vec<Warning>,
}

/// Returns the build settings of a service, or `None` if it has no `build` section.
///
/// # Errors
/// Reports each unsupported or invalid key.
pub fn build(project: &Project, service: Service, files: &dyn Files) -> Result<Option<BuildConfig>, Errors> {
    let mut diagnostics = Diagnostics::default();
    let fields = Fields::new(service.node, format!("services.{}", service.name));
    let Some(config) = spec(project, service, &fields, &mut diagnostics) else { return Ok(None) };
    let secrets =
        fields.nested("build").map(|build| secrets(project, &build, files, &mut diagnostics)).unwrap_or_default();
    Ok(Some(BuildConfig { secrets, warnings: diagnostics.finish(&project.sources)?, ..config }))
}

/// Like [`build`], but does not read the secrets, which need not exist unless the image is built.
pub(super) fn spec(
    project: &Project,
    service: Service,
    service_fields: &Fields,
    diagnostics: &mut Diagnostics,
) -> Option<BuildConfig> {
    let fields = service_fields.nested("build")?;
    warn_unused(&fields, diagnostics);
    let entitlements = fields.texts("entitlements");
    for item in
        entitlements.iter().filter(|item| !["device", "network.host", "security.insecure"].contains(&item.as_str()))
    {
        let reason = format!("{item:?} is none of device, network.host and security.insecure");
        fields.no_effect("entitlements", reason, diagnostics);
    }

    let (contexts, depends_on) = contexts(project, &fields);
    let container = ContainerSpec {
        extra_hosts: extra_hosts(&fields, diagnostics),
        shm_size: fields.bytes("shm_size"),
        ulimits: ulimits(&fields),
        ..ContainerSpec::default()
    };

    let network = fields.text("network");
    if network.as_deref().is_some_and(|network| !["default", "none", "host"].contains(&network)) {
        fields.unsupported("network", Some("the build network must be default, none or host"), diagnostics);
    }

    let found = BuildConfig {
        image: project.image_name(service),
        context: fields.text("context").unwrap_or_else(|| ".".to_owned()),
        dockerfile: fields.text("dockerfile").unwrap_or_else(|| "Dockerfile".to_owned()),
        dockerfile_inline: fields.text("dockerfile_inline"),
        args: fields.strings("args"),
        target: fields.text("target"),
        labels: fields.strings("labels"),
        tags: fields.texts("tags"),
        network,
        no_cache: fields.flag("no_cache"),
        no_cache_filter: fields.texts("no_cache_filter"),
        pull: fields.flag("pull"),
        platform: project.platform(service),
        platforms: fields.texts("platforms"),
        contexts,
        depends_on,
        secrets: BTreeMap::new(),
        ssh: fields.texts("ssh"),
        cache_from: fields.texts("cache_from"),
        cache_to: fields.texts("cache_to"),
        container,
        insecure: fields.flag("privileged") || entitlements.iter().any(|item| item == "security.insecure"),
        host_network: entitlements.iter().any(|item| item == "network.host"),
        devices: entitlements.iter().any(|item| item == "device"),
        warnings: Vec::new(),
    };

    fields.finish(diagnostics);
    Some(found)
}

/// Warns about the build attributes that the builder does not use.
fn warn_unused(fields: &Fields, diagnostics: &mut Diagnostics) {
    for key in ["provenance", "sbom"] {
        if fields.text(key).is_some_and(|value| value != "false") {
            fields.no_effect(key, "the builder does not generate attestations", diagnostics);
        }
    }

    if fields.text("isolation").is_some_and(|isolation| isolation != "default") {
        fields.no_effect("isolation", WINDOWS_ONLY, diagnostics);
    }

    for (index, node) in fields.list("secrets").iter().enumerate() {
        let item = Fields::new(node, format!("{}[{index}]", fields.path("secrets")));
        item.ignore(&["uid", "gid", "mode"], "set it on --mount=type=secret in the Dockerfile", diagnostics);
    }
}

fn contexts(project: &Project, fields: &Fields) -> (BTreeMap<String, String>, BTreeSet<String>) {
    let mut needs = BTreeSet::new();
    let mut resolve = |source: String| match source.strip_prefix("service:") {
        Some(name) => {
            needs.insert(name.to_owned());
            let image = project.any_service(name).map(|service| project.image_name(service));
            format!("docker-image://{}", image.unwrap_or_default())
        }
        None => source,
    };

    let contexts = fields.strings("additional_contexts").into_iter();
    let contexts = contexts.map(|(name, source)| (name, resolve(source))).collect();
    (contexts, needs)
}

/// Returns the build secrets, keyed by the ID that `RUN` uses: the target if set, otherwise the source.
fn secrets(
    project: &Project,
    fields: &Fields,
    files: &dyn Files,
    diagnostics: &mut Diagnostics,
) -> BTreeMap<String, SecretData> {
    let mut found = BTreeMap::new();
    for (index, node) in fields.list("secrets").iter().enumerate() {
        let item = Fields::new(node, format!("{}[{index}]", fields.path("secrets")));
        let source = item.text("source").unwrap_or_default();
        let id = item.text("target").unwrap_or_else(|| source.clone());
        let object = project.secrets.get(&source);
        let data = object.and_then(|object| file_objects::build_secret(project, &source, object, files, diagnostics));

        match data {
            Some(data) => drop(found.insert(id, SecretData::new(data))),
            None if object.is_some_and(|object| object.get("external").and_then(Node::as_bool) == Some(true)) => {
                item.invalid(
                    "source",
                    format!(
                        "secret {source:?} is external: a build secret must come from a file or an environment variable"
                    ),
                    diagnostics,
                );
            }
            None => {}
        }
    }
    found
}
