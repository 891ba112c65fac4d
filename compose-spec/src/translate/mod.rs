//! Translates a project into a [`model::Stack`].
//!
//! No attribute is silently ignored. Each one is translated, gets a warning that it has no effect, or is rejected,
//! with its file, line and key. [`fields`] enforces this by rejecting every key that the translation does not read.

mod anti_affinity;
mod api_socket;
mod autoscale;
mod build;
mod canary;
mod container;
mod deploy;
mod diagnostics;
mod endpoints;
mod fields;
mod file_objects;
mod groups;
mod hooks;
mod image_updates;
mod isolation;
mod labels;
mod mounts;
mod networks;
mod policies;
mod ports;
mod pre_start;
mod previews;
mod probes;
mod project_files;
mod providers;
mod report;
mod resources;
mod routes;
mod schedule;
mod scratch;
mod setting_labels;
mod swarm;
#[cfg(test)]
mod tests;
mod volume_policies;

use std::collections::BTreeMap;

use model::{NetworkSpec, ServiceSpec, Stack, StackMember, VolumeSpec};

use crate::error::{Error, Errors, Warning};
use crate::files::{ChargedFiles, Files};
use crate::node::Node;
use crate::profiles;
use crate::project::{Project, STACK_ATTRIBUTE};
use crate::service::Service;
use crate::validate::{check_container_names, dependency_order};
use diagnostics::Diagnostics;
use fields::Fields;
use project_files::ProjectFiles;

pub use build::{BuildConfig, build};
pub use providers::{
    AiModel, Provider, ServiceVariables, all_dependents, dependents, model_variables, models, providers,
};
pub use report::{NON_CONTAINER_ATTRIBUTES, ReportRow, Support, report};

/// Orca's extension attribute that marks a service as a singleton.
const SINGLETON: &str = "x-orca-singleton";

/// Options for translating a project.
#[derive(Debug, Clone, Default)]
pub struct TranslateOptions {
    /// Services to translate, along with their dependencies. If empty, all enabled services are translated.
    pub services: Vec<String>,
    /// Do not add the dependencies of the selected services.
    pub no_deps: bool,
    /// Replica count overrides (`--scale SERVICE=N`).
    pub scale: BTreeMap<String, u32>,
    /// Environment variables that services receive from providers and models. They override those in the Compose file.
    pub variables: ServiceVariables,
    /// Whether a model runner is available. If not, `models` is rejected.
    pub has_model_runner: bool,
    /// Whether the project is deployed as a stack, whose tasks get rolling updates according to `update_config`.
    pub is_stack: bool,
    /// Whether the deployment of the stack builds its images.
    pub builds_images: bool,
    /// Whether the caller deals with [`Project::withheld_secrets`], which are translated with empty values.
    pub allows_withheld_secrets: bool,
    /// The absolute paths given with `--env-file`, which are recorded in a label.
    pub env_files: Vec<String>,
    /// Whether the daemon runs on another machine, where the project's files cannot be bind-mounted.
    pub is_daemon_remote: bool,
}

/// A translated project.
#[derive(Debug, Clone)]
pub struct Translation {
    pub stack: Stack,
    /// One warning for each setting that has no effect.
    pub warnings: Vec<Warning>,
}

/// Translates a project into a stack. The contents of secrets and configs are read through `files`.
///
/// # Errors
/// Reports invalid values, unreadable files and unknown services. Returns [`Error::Unsupported`] for a setting that
/// Orca does not implement and that cannot be ignored safely.
pub fn translate(project: &Project, options: &TranslateOptions, files: &dyn Files) -> Result<Translation, Errors> {
    if project.is_stack_only() && !options.is_stack {
        return Err(stack_only_error(project));
    }

    let mut project = project.clone();
    let mut diagnostics = Diagnostics::default();
    let charged = ChargedFiles::new(files);
    let mut stack = build_stack(&mut project, options, &charged, &mut diagnostics);
    charged.check()?;

    if options.is_stack && !diagnostics.rejected.is_empty() {
        diagnostics = swarm::ignore_invalid(&mut project, &diagnostics.rejected);
        stack = build_stack(&mut project, options, &ChargedFiles::new(files), &mut diagnostics);
    }
    let stack = stack.map_err(|error| Errors::from(error).with_file_names(&project.sources))?;
    check_container_names(&project)?;
    Ok(Translation { stack, warnings: diagnostics.finish(&project.sources)? })
}

fn stack_only_error(project: &Project) -> Errors {
    let at = project.extensions.get(STACK_ATTRIBUTE).map(|marker| marker.key_span).unwrap_or_default();
    let files = project.files.join(" -c ");
    let reason = format!("this file works only as a stack: run `orca stack deploy -c {files} {}`", project.name);
    Errors::from(Error::invalid(at, STACK_ATTRIBUTE, reason)).with_file_names(&project.sources)
}

/// The networks and volumes of a project that no service uses.
#[derive(Debug, Default)]
pub struct UnusedResources {
    pub networks: Vec<NetworkSpec>,
    /// Volume names and specs.
    pub volumes: Vec<(String, VolumeSpec)>,
}

/// Returns the networks and volumes that no service uses. The result is empty unless the project was loaded with
/// `keep_unused`. External resources are skipped, because Orca never creates them.
///
/// # Errors
/// Reports each unsupported attribute of an unused volume.
pub fn unused_resources(project: &Project) -> Result<UnusedResources, Errors> {
    let mut used = project.clone();
    profiles::prune(&mut used);
    let name = |key: &str, node: &Node| node.get("name").and_then(Node::as_str).unwrap_or(key).to_owned();
    let is_managed =
        |node: &Node| node.get("external").and_then(Node::as_bool) != Some(true) && !scratch::is_scratch(node);
    let mut unused = UnusedResources::default();
    let mut diagnostics = Diagnostics::default();
    let mut stack = Stack::default();
    let mut rest = project.clone();
    rest.networks.retain(|key, _| !used.networks.contains_key(key));
    networks::declare(&rest, false, &mut stack, &mut diagnostics);
    labels::add_to_resources(&rest, &mut stack);
    unused.networks = stack.networks;

    for (key, node) in project.volumes.iter().filter(|(key, node)| !used.volumes.contains_key(*key) && is_managed(node))
    {
        let mut spec = mounts::volume_spec(project, key, node, &mut diagnostics);
        spec.labels.extend(labels::of_resource(crate::config::hash::volume_hash(node)));
        unused.volumes.push((name(key, node), spec));
    }

    diagnostics.finish(&project.sources)?;
    Ok(unused)
}

/// Translates the selected services. Fails only if they cannot be selected or ordered, and adds all other problems to
/// `diagnostics`.
fn build_stack(
    project: &mut Project,
    options: &TranslateOptions,
    files: &dyn Files,
    diagnostics: &mut Diagnostics,
) -> Result<Stack, Error> {
    profiles::select(project, &options.services, !options.no_deps)?;
    // Problems of the services that are left out do not matter, and the others are reported below.
    let whole = profiles::unselected(project);
    let whole = whole.as_ref().map(|whole| groups::fold(whole, options.is_stack, &mut Diagnostics::default()));
    profiles::prune(project);
    if let Some(name) = options.scale.keys().find(|name| !project.services.contains_key(*name)) {
        return Err(Error::NoSuchService { name: name.clone() });
    }

    if let Some((name, main)) = options.scale.keys().find_map(|name| Some((name, project.main_of(name)?))) {
        let at = project.service(name).map(|service| service.span("network_mode")).unwrap_or_default();
        let reason = format!("it runs once in each task of {main}, so scale {main} instead");
        return Err(Error::invalid(at, format!("services.{name}"), reason));
    }

    let folded = groups::fold(project, options.is_stack, diagnostics);
    let project: &Project = &folded;
    let mut stack = Stack { name: project.name.clone(), ..Stack::default() };
    networks::declare(project, options.is_stack, &mut stack, diagnostics);
    file_objects::declare(project, options, files, &mut stack, diagnostics);
    let sent = if options.is_stack && options.is_daemon_remote {
        ProjectFiles::declare(project, files, &mut stack, diagnostics)
    } else {
        ProjectFiles::default()
    };

    providers::check_models(project, options, diagnostics);
    for name in dependency_order(project)? {
        let Some(service) = project.service(name).filter(|_| project.main_of(name).is_none()) else { continue };
        if providers::has_provider(project, name) {
            let fields = Fields::new(service.node, format!("services.{name}"));
            providers::check_provider(service, fields, options, diagnostics);
        } else {
            let mut spec = self::service_spec(project, service, options, files, &stack, &sent, diagnostics);
            if let Some(whole) = &whole {
                add_skipped_dependencies(whole, &mut spec);
            }
            stack.services.extend(pre_start::hook_services(project, service, &mut spec, diagnostics));
            networks::declare_external(&spec.network, &mut stack);
            stack.services.push(spec);
        }
    }

    file_objects::declare_unmounted_secrets(project, options, files, &mut stack, diagnostics);
    if options.is_stack {
        networks::check_bridges(project, &stack, diagnostics);
        stack.external_networks.retain(|name| name != "host");
        labels::add_stack_namespace(&mut stack);
        stack.previews = previews::read(project, &stack, diagnostics);
    } else {
        labels::add_to_resources(project, &mut stack);
    }
    Ok(stack)
}

/// Adds the dependencies that the service has in the `whole` project, and that the selection has left out. Later
/// commands and the node need them to stop the containers in order.
fn add_skipped_dependencies(whole: &Project, spec: &mut ServiceSpec) {
    let Some(service) = whole.service(spec.key()) else { return };
    let declared = providers::dependencies(whole, service);
    for (key, dependency) in declared.into_iter().filter(|(key, _)| whole.main_of(key).is_none()) {
        spec.depends_on.entry(key).or_insert(model::Dependency { skipped: true, ..dependency });
    }
    labels::set_dependencies(whole, service, spec);
}

fn service_spec(
    project: &Project,
    service: Service,
    options: &TranslateOptions,
    files: &dyn Files,
    stack: &Stack,
    sent: &ProjectFiles,
    diagnostics: &mut Diagnostics,
) -> ServiceSpec {
    let fields = Fields::new(service.node, format!("services.{}", service.name));
    check_untranslated(&fields, diagnostics);
    groups::check_role(project, service, &fields, diagnostics);
    // dockerd prints container names with a leading slash, and accepts them in that form.
    let container_name = fields.text("container_name").map(|name| name.strip_prefix('/').unwrap_or(&name).to_owned());
    if let Some(reason) = container_name.as_ref().and_then(|name| model::check_object_name("container", name).err()) {
        fields.invalid("container_name", reason.to_string(), diagnostics);
    }

    let mut spec = ServiceSpec {
        name: format!("{}-{}", project.name, service.name),
        stack: Some(StackMember { stack: project.name.clone(), key: service.name.to_owned() }),
        container_name,
        container_prefix: container_prefix(project, service.name),
        // A provider service is set up before the containers that depend on it.
        depends_on: providers::dependencies(project, service),
        network: networks::network_mode(project, &fields, diagnostics),
        container: container::spec(project, service, &fields, options, files, diagnostics),
        ..ServiceSpec::default()
    };

    groups::apply(project, service, &mut spec, diagnostics, |member, diagnostics| {
        service_spec(project, member, options, files, stack, sent, diagnostics).container
    });

    spec.container.env.extend(options.variables.get(service.name).cloned().unwrap_or_default());
    if options.is_stack {
        networks::use_external_host(&fields, stack, &mut spec.network, diagnostics);
    }

    networks::check_addresses(project, &fields, stack, &mut spec.network, diagnostics);
    sent.mount(service, &fields, &mut spec.container, diagnostics);
    api_socket::apply(&fields, &mut spec.container.mounts, diagnostics);
    file_objects::mount(project, &fields, stack, &mut spec.container, diagnostics);
    file_objects::set_variables(project, &fields, &mut spec.container, diagnostics);
    spec.ports = ports::published(&fields, &spec.network, stack, options.is_stack, diagnostics);
    if !options.is_stack {
        networks::use_container_endpoints(&mut spec);
    }

    let replicas = options.scale.get(service.name).copied().or_else(|| u32::try_from(service.replicas()).ok());
    match replicas {
        Some(replicas) => deploy::apply(&fields, options.is_stack, replicas, &mut spec, diagnostics),
        None => fields.invalid("scale", "too many replicas", diagnostics),
    }

    if replicas.is_some_and(|replicas| replicas > 1) && spec.container_name.is_some() {
        fields.invalid(
            "container_name",
            "container name must be unique: remove container_name or scale the service to 1",
            diagnostics,
        );
    }

    if options.is_stack {
        swarm::relax_dependencies(project, &mut spec);
    }

    ports::mark_public(&fields, &mut spec, diagnostics);
    endpoints::apply(&fields, &mut spec, diagnostics);
    routes::apply(project, &fields, stack, &mut spec, diagnostics);
    volume_policies::apply(project, service, &mut spec, diagnostics);
    setting_labels::apply(&fields, &mut spec, diagnostics);
    image_updates::apply(project, service, &fields, &mut spec, diagnostics);
    schedule::check_dependencies(project, &fields, &spec, diagnostics);
    // Mark the key as read. The deploy code uses it to preserve a replica count that was set by scaling the service.
    fields.take("x-orca-replicas");
    spec.singleton = singleton(&fields, diagnostics);
    autoscale::finish(&fields, options.scale.contains_key(service.name), &mut spec, diagnostics);
    canary::check(&fields, &spec, diagnostics);
    fields.finish(diagnostics);
    labels::add_to_service(project, service, options, &mut spec);
    spec
}

/// Returns whether the service is a singleton, which must never have two containers running at the same time.
fn singleton(fields: &Fields, diagnostics: &mut Diagnostics) -> bool {
    let Some(node) = fields.take(SINGLETON) else { return false };
    node.as_bool().unwrap_or_else(|| {
        fields.invalid(SINGLETON, "expected true or false", diagnostics);
        false
    })
}

/// Returns the container name prefix for a service, or `None` if the default applies.
fn container_prefix(project: &Project, key: &str) -> Option<String> {
    (project.separator != '-').then(|| project.scoped_name(&[key, ""]))
}

/// Validates the attributes that need no translation, and marks them as read. Normalization has already applied them,
/// or other commands read them.
fn check_untranslated(fields: &Fields, diagnostics: &mut Diagnostics) {
    for (key, _) in report::NON_CONTAINER_ATTRIBUTES {
        fields.take(key);
    }

    match (fields.text("pull_policy").as_deref(), fields.text("pull_refresh_after")) {
        (Some("refresh"), None) => {
            let reason = "refresh needs an interval: set pull_refresh_after, or use daily, weekly or every_<duration>";
            fields.no_effect("pull_policy", reason, diagnostics);
        }
        (Some("refresh"), Some(period)) if !is_period(&period) => {
            let reason = "expected a duration such as 1d12h, with units w, d, h, m or s";
            fields.no_effect("pull_refresh_after", reason, diagnostics);
        }
        (Some("refresh"), Some(_)) | (_, None) => {}
        (_, Some(_)) => fields.no_effect("pull_refresh_after", "it requires pull_policy: refresh", diagnostics),
    }

    // `pre_start` hooks are translated into separate services.
    fields.take("pre_start");
    isolation::check_platform(fields, diagnostics);
}

/// Returns whether `text` is a duration such as `1w2d12h30m10s`, in which any unit may be omitted.
fn is_period(text: &str) -> bool {
    let units = text.split_inclusive(['w', 'd', 'h', 'm', 's']);
    let number = |part: &str| part.len() > 1 && part[..part.len() - 1].bytes().all(|b| b.is_ascii_digit());
    let ends = text.ends_with(['w', 'd', 'h', 'm', 's']);
    ends && units.into_iter().all(number)
}
