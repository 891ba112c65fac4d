//! Removes environment values, commands and credentials from the responses to viewers and deployers. Pure.
//!
//! A deployer sees its own stacks unchanged, because clients update a service by sending back the spec that they read.

use std::collections::{BTreeMap, BTreeSet};

use api::{control, image, node, types};
use model::access::{Principal, Role};
use model::compose_label::CONFIG_HASH;
use model::{ErrorText, REDACTED, STACK_LABEL, setting_label};
use serde_json::{Map, Value};

/// The logging options that cannot contain an address or a credential.
const PUBLIC_LOG_OPTIONS: [&str; 5] = ["max-size", "max-file", "compress", "mode", "max-buffer-size"];
/// The keys of an image configuration that are kept. Others, such as `container_config`, record the build's variables.
const PUBLIC_IMAGE_KEYS: [&str; 8] =
    ["architecture", "author", "config", "created", "os", "os.version", "rootfs", "variant"];
/// The prefixes of the labels whose settings may include a command.
const COMMAND_LABELS: [&str; 2] = [setting_label::BACKUP, setting_label::PROBE];

/// A message that may contain values that only an admin may read.
pub trait Redact {
    /// Replaces the values that `reader`, who is not an admin, may not read.
    fn redact(&mut self, reader: &Principal);
}

/// Implements [`Redact`] for messages by redacting the named optional or repeated fields.
macro_rules! redact_fields {
    ($($message:ty: $($field:ident),+;)+) => {$(
        impl Redact for $message {
            fn redact(&mut self, reader: &Principal) {
                $(self.$field.iter_mut().for_each(|inner| inner.redact(reader));)+
            }
        }
    )+};
}

redact_fields! {
    control::GetClusterResponse: cluster, nodes;
    control::ListClusterVolumesResponse: moves, standbys;
    control::ListConfigsResponse: configs;
    control::ListReleasesResponse: releases;
    control::ListServicesResponse: services;
    image::ListPullsResponse: pulls;
    node::ListContainersResponse: containers;
    node::ListImagesResponse: images;
    node::ListVolumesResponse: volumes;
    types::Cluster: identity;
    types::Config: spec;
    types::Node: description;
    types::NodeDescription: project_backups, move_reports;
    types::Revision: spec;
    types::Standby: copies;
    types::StandbyCopy: report;
}

fn owns(reader: &Principal, stack: Option<&String>) -> bool {
    reader.role == Role::Deployer && stack.is_some_and(|stack| model::preview::is_covered(&reader.stacks, stack))
}

fn owns_service(reader: &Principal, spec: &types::ServiceSpec) -> bool {
    owns(reader, spec.stack.as_ref().map(|member| &member.stack).or(spec.labels.get(STACK_LABEL)))
}

fn hide(value: &mut String) {
    *value = REDACTED.into();
}

/// Hides a whole command line, since any word may be a password. An empty one keeps its meaning.
fn hide_command(words: &mut Vec<String>) {
    words.truncate(1);
    words.iter_mut().for_each(hide);
}

/// Returns whether only admins may read a label's value. The hash covers environment values and volume options, so it
/// would let a reader test guesses offline.
pub fn is_hidden_label(key: &str) -> bool {
    key == CONFIG_HASH || COMMAND_LABELS.into_iter().any(|prefix| key.starts_with(prefix))
}

fn hide_label_values(labels: &mut BTreeMap<String, String>) {
    for (key, value) in labels {
        if is_hidden_label(key) {
            hide(value);
        }
    }
}

/// Removes the user name and password from a URL.
fn hide_userinfo(url: &mut String) {
    let start = url.find("://").map_or(0, |scheme| scheme + "://".len());
    if let Some(end) = url.rfind('@').filter(|end| *end >= start) {
        url.replace_range(start..=end, "");
    }
}

/// Replaces the full text of an [`ErrorText`] with its public text.
fn drop_private(text: &mut String, public: &str) {
    (_, *text) = ErrorText::from_parts(std::mem::take(text), public.to_owned()).into_parts();
}

fn drop_optional_private(text: &mut Option<String>, public: Option<&str>) {
    text.iter_mut().for_each(|text| drop_private(text, public.unwrap_or_default()));
}

fn hide_probe_values(probe: &mut types::ProbeSpec) {
    match &mut probe.test {
        Some(types::probe_spec::Test::Http(http)) => hide_request_values(http),
        Some(types::probe_spec::Test::Command(command)) => hide_command(&mut command.values),
        _ => {}
    }
}

fn hide_healthcheck_command(check: &mut types::Healthcheck) {
    match &mut check.test {
        Some(types::healthcheck::Test::Exec(command)) => hide_command(&mut command.values),
        Some(types::healthcheck::Test::Shell(script)) => hide(script),
        Some(types::healthcheck::Test::Disabled(_)) | None => {}
    }
}

fn hide_hook_values(hook: &mut types::Hook) {
    hide_command(&mut hook.command);
    hook.env.values_mut().for_each(hide);
    if let Some(types::hook::Builtin::Http(http)) = &mut hook.builtin {
        hide_request_values(http);
    }
}

fn hide_request_values(http: &mut types::HttpProbe) {
    http.headers.values_mut().for_each(hide);
    if let Some(start) = http.path.find('?') {
        http.path.replace_range(start + 1.., REDACTED);
    }
}

fn hide_container_values(spec: &mut types::ContainerSpec) {
    spec.env.values_mut().for_each(hide);
    spec.entrypoint.iter_mut().chain(&mut spec.command).for_each(|command| hide_command(&mut command.values));
    spec.healthcheck.iter_mut().for_each(hide_healthcheck_command);
    spec.post_start.iter_mut().chain(&mut spec.pre_stop).for_each(hide_hook_values);
    spec.probes.values_mut().for_each(hide_probe_values);
    hide_label_values(&mut spec.labels);
    if let Some(log) = &mut spec.log {
        log.options.retain(|option, _| PUBLIC_LOG_OPTIONS.contains(&option.as_str()));
    }

    for mount in &mut spec.mounts {
        if let Some(types::mount::Source::Volume(types::VolumeMount { spec: Some(volume), .. })) = &mut mount.source {
            volume.driver_opts.values_mut().for_each(hide);
            hide_label_values(&mut volume.labels);
        }
    }
}

fn hide_member_values(group: &mut types::TaskGroup) {
    let members = group.before.iter_mut().chain(&mut group.after);
    members.filter_map(|member| member.container.as_deref_mut()).for_each(hide_container_values);
}

/// A command that dumps a database often contains its password.
fn hide_backup_commands(policy: &mut types::BackupPolicy) {
    let commands = policy.hooks.iter_mut().flat_map(|hooks| [&mut hooks.before, &mut hooks.after]);
    commands.filter(|command| !command.is_empty()).for_each(hide);

    let dumps = policy.method.iter_mut().filter_map(|method| method.dump.as_mut());
    dumps.flat_map(|commands| commands.dump.iter_mut().chain(&mut commands.restore)).for_each(hide);
}

impl Redact for types::ServiceSpec {
    fn redact(&mut self, reader: &Principal) {
        if !owns_service(reader, self) {
            self.container.iter_mut().for_each(hide_container_values);
            self.group.iter_mut().for_each(hide_member_values);
            self.verbatim.clear();
            hide_label_values(&mut self.labels);
            self.volume_policies.values_mut().filter_map(|it| it.backup.as_mut()).for_each(hide_backup_commands);
        }
    }
}

impl Redact for types::Service {
    fn redact(&mut self, reader: &Principal) {
        if !self.spec.as_ref().is_some_and(|spec| owns_service(reader, spec)) {
            if let Some(update) = &mut self.update {
                drop_private(&mut update.message, &update.public_message);
                drop_optional_private(&mut update.reason, update.public_reason.as_deref());
                update.canary.iter_mut().for_each(|canary| drop_private(&mut canary.reason, &canary.public_reason));
            }
            let runs = self.runs.iter_mut().flat_map(|runs| &mut runs.history);
            runs.filter_map(|run| run.status.as_mut())
                .for_each(|status| drop_private(&mut status.message, &status.public_message));
        }
        self.spec.iter_mut().chain(&mut self.former).chain(&mut self.previous).for_each(|spec| spec.redact(reader));
        self.revisions.iter_mut().for_each(|revision| revision.redact(reader));
    }
}

impl Redact for types::Release {
    fn redact(&mut self, reader: &Principal) {
        self.services.iter_mut().for_each(|spec| spec.redact(reader));
        if !owns(reader, Some(&self.stack)) {
            drop_optional_private(&mut self.failure, self.public_failure.as_deref());
            self.previews.iter_mut().flat_map(|it| it.scrub.values_mut()).for_each(|script| *script = REDACTED.into());
        }
    }
}

impl Redact for control::ReleaseSummary {
    fn redact(&mut self, reader: &Principal) {
        if !owns(reader, Some(&self.stack)) {
            drop_private(&mut self.failure, &self.public_failure);
        }
    }
}

/// Redacts tasks, and the reasons why they wait, which are keyed by task ID.
fn redact_tasks(
    tasks: &mut [types::Task],
    waiting: &mut BTreeMap<String, String>,
    public_waiting: &mut BTreeMap<String, String>,
    reader: &Principal,
) {
    let mut own = BTreeSet::new();
    for task in tasks {
        let container = task.spec.as_mut().and_then(|spec| spec.container.as_mut());
        if owns(reader, container.as_ref().and_then(|spec| spec.labels.get(STACK_LABEL))) {
            own.insert(task.id.as_str());
            continue;
        }
        container.into_iter().for_each(hide_container_values);
        task.spec.iter_mut().filter_map(|spec| spec.group.as_mut()).for_each(hide_member_values);
        if let Some(status) = &mut task.status {
            drop_optional_private(&mut status.error, status.public_error.as_deref());
        }
    }

    let mut summaries = std::mem::take(public_waiting);
    for (task, reason) in waiting.iter_mut().filter(|(task, _)| !own.contains(task.as_str())) {
        if let Some(summary) = summaries.remove(task) {
            *reason = summary;
        }
    }
}

impl Redact for control::ListTasksResponse {
    fn redact(&mut self, reader: &Principal) {
        redact_tasks(&mut self.tasks, &mut self.waiting, &mut self.public_waiting, reader);
    }
}

impl Redact for control::StackState {
    fn redact(&mut self, reader: &Principal) {
        self.services.iter_mut().for_each(|service| service.redact(reader));
        redact_tasks(&mut self.tasks, &mut self.waiting, &mut self.public_waiting, reader);
    }
}

impl Redact for control::ClusterUpdate {
    fn redact(&mut self, reader: &Principal) {
        self.cluster.iter_mut().for_each(|cluster| cluster.redact(reader));
        self.nodes.iter_mut().for_each(|node| node.redact(reader));
        self.standbys.iter_mut().for_each(|standby| standby.redact(reader));
        self.repositories.iter_mut().for_each(|repository| repository.redact(reader));
        self.events.iter_mut().for_each(|event| event.redact(reader));
        self.services.iter_mut().for_each(|service| service.redact(reader));
        redact_tasks(&mut self.tasks, &mut self.waiting, &mut self.public_waiting, reader);
    }
}

impl Redact for api::backup::BackupRepository {
    fn redact(&mut self, reader: &Principal) {
        if !owns(reader, self.stack.as_ref()) {
            for failure in &mut self.failures {
                failure.error = explain::causes::of_backup(&failure.error).text.into();
            }
        }
    }
}

impl Redact for types::ProjectBackup {
    fn redact(&mut self, _: &Principal) {
        self.policy.iter_mut().for_each(hide_backup_commands);
    }
}

impl Redact for node::WaitContainerResponse {
    fn redact(&mut self, _: &Principal) {
        drop_optional_private(&mut self.error, self.public_error.as_deref());
    }
}

impl Redact for types::VolumeMove {
    /// The error may name files in the volume. Only the phase is public.
    fn redact(&mut self, _: &Principal) {
        drop_private(&mut self.error, "");
    }
}

impl Redact for types::StandbyReport {
    fn redact(&mut self, _: &Principal) {
        if !self.error.is_empty() {
            self.error = explain::causes::of_standby(&self.error).text.into();
        }
        if !self.obstacle.is_empty() {
            self.obstacle = "the standby node lacks an image, a bind source, a port or an intact copy".into();
        }
    }
}

impl Redact for types::MoveReport {
    fn redact(&mut self, _: &Principal) {
        drop_private(&mut self.error, "");
    }
}

impl Redact for types::AuditEvent {
    fn redact(&mut self, _: &Principal) {
        self.attributes.get_mut("error").into_iter().for_each(hide);
    }
}

impl Redact for image::ImagePull {
    /// The reason may quote a registry's response or a signed URL.
    fn redact(&mut self, _: &Principal) {
        drop_optional_private(&mut self.retry_reason, Some("retrying after an error"));
    }
}

impl Redact for types::ConfigSpec {
    /// A Compose file can fill a config from environment variables.
    fn redact(&mut self, reader: &Principal) {
        if !owns(reader, self.stack.as_ref().or(self.labels.get(STACK_LABEL))) {
            self.data = REDACTED.into();
        }
    }
}

impl Redact for types::RootCa {
    /// The managers already omit the keys and tokens.
    fn redact(&mut self, _: &Principal) {
        hide_userinfo(&mut self.signer);
        self.next.iter_mut().for_each(|next| hide_userinfo(&mut next.signer));
    }
}

impl Redact for node::Container {
    fn redact(&mut self, reader: &Principal) {
        // `self.labels` includes the labels of the image, which must not decide who may read the container.
        if self.task.is_some() && owns(reader, self.spec.as_ref().and_then(|spec| spec.labels.get(STACK_LABEL))) {
            return;
        }
        self.spec.iter_mut().for_each(hide_container_values);
        hide_command(&mut self.args);
        self.attach_config.iter_mut().for_each(|config| config.verbatim.clear());
        self.health_log.iter_mut().for_each(|result| hide(&mut result.output));
        drop_optional_private(&mut self.error, self.public_error.as_deref());
        hide_label_values(&mut self.labels);
    }
}

impl Redact for node::Volume {
    fn redact(&mut self, _: &Principal) {
        self.status_json.clear();
        self.options.values_mut().for_each(hide);
        hide_label_values(&mut self.labels);
    }
}

/// Removes the command from an action such as `exec_start: mysql -pPASSWORD`.
pub fn redact_action(action: &mut String) {
    if let Some(end) = action.find(':').filter(|_| action.starts_with("exec_")) {
        action.truncate(end);
    }
}

impl Redact for node::Event {
    fn redact(&mut self, _: &Principal) {
        redact_action(&mut self.action);
        hide_label_values(&mut self.attributes);
    }
}

impl Redact for node::Image {
    fn redact(&mut self, _: &Principal) {
        let mut image: Map<String, Value> = serde_json::from_str(&self.config_json).unwrap_or_default();
        image.retain(|key, _| PUBLIC_IMAGE_KEYS.contains(&key.as_str()));
        for (key, value) in image.get_mut("config").and_then(Value::as_object_mut).into_iter().flatten() {
            match key.to_ascii_lowercase().as_str() {
                "env" => value.as_array_mut().into_iter().flatten().for_each(hide_variable),
                // `commit` copies these from a container.
                "cmd" | "entrypoint" => hide_json_command(value, 0),
                "healthcheck" => {
                    let fields = value.as_object_mut().into_iter().flatten();
                    let tests = fields.filter(|(key, _)| key.eq_ignore_ascii_case("test"));
                    tests.for_each(|(_, test)| hide_json_command(test, 1));
                }
                "labels" => {
                    let labels = value.as_object_mut().into_iter().flatten();
                    labels.filter(|(key, _)| is_hidden_label(key)).for_each(|(_, text)| *text = REDACTED.into());
                }
                "onbuild" => *value = Value::Array(Vec::new()),
                _ => {}
            }
        }
        self.config_json = Value::Object(image).to_string();
    }
}

/// Hides a command in an image configuration, except for the first `kept` words, such as `CMD-SHELL`.
fn hide_json_command(command: &mut Value, kept: usize) {
    match command {
        Value::Array(words) if words.len() > kept => {
            words.truncate(kept);
            words.push(REDACTED.into());
        }
        Value::String(text) => hide(text),
        _ => {}
    }
}

fn hide_variable(variable: &mut Value) {
    let name = variable.as_str().and_then(|text| text.split('=').next()).unwrap_or_default();
    *variable = format!("{name}={REDACTED}").into();
}

impl Redact for image::HistoryResponse {
    /// The instructions contain the values of `ENV` and of build arguments. The comment of an import is its URL.
    fn redact(&mut self, _: &Principal) {
        for step in &mut self.steps {
            hide(&mut step.created_by);
            step.comment.clear();
        }
    }
}

impl Redact for image::ListBuildCacheResponse {
    /// The build cache belongs to no stack.
    fn redact(&mut self, reader: &Principal) {
        self.entries.retain(|_| reader.may_read(None));
        self.entries.iter_mut().for_each(|entry| hide(&mut entry.description));
    }
}

impl Redact for image::GetRegistriesResponse {
    fn redact(&mut self, _: &Principal) {
        self.mirrors.iter_mut().chain([&mut self.http_proxy, &mut self.https_proxy]).for_each(hide_userinfo);
    }
}
