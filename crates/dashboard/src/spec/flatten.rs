//! Flattens a spec into keys and values.
//!
//! Fields with a familiar notation are taken out of the spec and formatted one by one. All other fields are found by
//! serializing the rest, so a new field appears without a change here.

use std::collections::BTreeMap;
use std::mem::take;

use docker_types::convert::human::{binary_size, command_line};
use model::{
    ContainerSpec, FailureAction, FileTarget, HealthTest, Mount, MountSource, NetworkMode, NetworkSpec, PortSpec,
    Propagation, PublishMode, Recursive, Resources, RouteSpec, ServiceKind, ServiceMode, ServiceSpec, UpdateConfig,
};
use serde::Serialize;
use serde_json::{Value, json};

/// The Compose keys of the fields of a service that have another name in the model.
const SERVICE_KEYS: [(&str, &str); 7] = [
    ("balancing", "deploy.balancing"),
    ("endpoint_mode", "deploy.endpoint_mode"),
    ("min_available", "deploy.x-orca-min-available"),
    ("network", "network_mode"),
    ("placement", "deploy.placement"),
    ("schedule", "deploy.x-orca-schedule"),
    ("singleton", "x-orca-singleton"),
];

#[derive(PartialEq, Eq)]
pub(super) struct Entry {
    pub value: String,
    /// Set for the values that the daemon withholds from viewers.
    pub is_sensitive: bool,
}

#[derive(Default)]
pub(super) struct Settings(pub BTreeMap<String, Entry>);

pub(super) fn service(spec: &ServiceSpec) -> Settings {
    let mut settings = Settings::default();
    // These fields identify the service or repeat other fields.
    let mut rest = ServiceSpec {
        name: String::new(),
        stack: None,
        kind: ServiceKind::default(),
        verbatim: String::new(),
        ..spec.clone()
    };

    settings.container(take(&mut rest.container));
    settings.group(&take(&mut rest.group), spec.key());
    settings.mode(take(&mut rest.mode));
    settings.set_some("deploy.x-orca-autoscale", rest.autoscale.take());
    settings.set_some("deploy.x-orca-ordered", take(&mut rest.ordered).then_some(true));
    for rule in take(&mut rest.placement.anti_affinity) {
        settings.set("deploy.placement.x-orca-anti-affinity", rule);
    }
    settings.labels("deploy.labels", take(&mut rest.labels));
    settings.update("deploy.update_config", spec.update_config(), spec.stack.is_some());
    settings.update("deploy.rollback_config", rest.rollback.take(), false);
    take(&mut rest.ports).iter().for_each(|port| settings.set("ports", port_text(port)));
    take(&mut rest.endpoints).iter().for_each(|it| settings.set(model::ENDPOINTS_ATTRIBUTE, it));

    for mut route in take(&mut rest.routes) {
        let key = format!("x-orca-routes[{}{}]", take(&mut route.host), take(&mut route.path));
        settings.set_some(&format!("{key}.max_body_size"), route.max_body_size.take().map(binary_size));

        let mut options = take(&mut route.options);
        settings.set_some(&format!("{key}.request_buffer"), options.request_buffer.take().map(binary_size));
        settings.set_some(&format!("{key}.rate_limit"), options.rate_limit.take());
        settings.set_some(&format!("{key}.forward_auth"), options.forward_auth.take());
        settings.fields(&key, &options);
        settings.fields::<RouteSpec>(&key, &route);
    }

    for (volume, policy) in take(&mut rest.volume_policies) {
        for (attribute, values) in policy.sections() {
            for (key, value) in values {
                let is_sensitive = model::BackupPolicy::COMMAND_KEYS.contains(&key.as_str());
                settings.insert(format!("volumes.{volume}.{attribute}.{key}"), &value, is_sensitive);
            }
        }
    }

    if let NetworkMode::Networks(attachments) = &mut rest.network {
        for mut attachment in take(attachments) {
            let name = take(&mut attachment.network);
            settings.fields(&format!("networks[{name}]"), &attachment);
            settings.set("networks", name);
        }
    }

    settings.fields("", &rest);
    settings
}

pub(super) fn network(spec: &NetworkSpec) -> Settings {
    let mut settings = Settings::default();
    let mut rest = NetworkSpec { name: String::new(), stack: None, ..spec.clone() };
    settings.labels("labels", take(&mut rest.labels));
    settings.fields("", &rest);
    settings
}

impl Settings {
    /// Adds a value. The values of a repeated key become separate lines.
    fn insert(&mut self, key: String, value: &str, is_sensitive: bool) {
        let entry = self.0.entry(key).and_modify(|entry| entry.value.push('\n'));
        let entry = entry.or_insert(Entry { value: String::new(), is_sensitive });
        entry.value.push_str(value);
        entry.is_sensitive |= is_sensitive;
    }

    fn set(&mut self, key: &str, value: impl ToString) {
        self.insert(key.to_owned(), &value.to_string(), false);
    }

    fn set_some(&mut self, key: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.set(key, value);
        }
    }

    fn sensitive(&mut self, key: &str, values: BTreeMap<String, String>) {
        values.into_iter().for_each(|(name, value)| self.insert(format!("{key}.{name}"), &value, true));
    }

    /// Adds labels, except for the generated ones, which only repeat other settings.
    fn labels(&mut self, key: &str, mut labels: BTreeMap<String, String>) {
        labels.retain(|name, _| {
            ![model::compose_label::PREFIX, "com.docker.stack."].iter().any(|it| name.starts_with(it))
        });
        labels.into_iter().for_each(|(name, value)| self.set(&format!("{key}.{name}"), value));
    }

    /// Adds the fields of `value` that differ from their defaults.
    fn fields<T: Serialize + Default>(&mut self, key: &str, value: &T) {
        self.walk(key, &to_json(value), &to_json(&T::default()));
    }

    fn walk(&mut self, key: &str, value: &Value, default: &Value) {
        if let Some(duration) = duration_text(value).filter(|_| value != default) {
            return self.set(key, duration);
        }

        match value {
            _ if value == default => {}
            Value::Object(fields) => {
                fields.iter().for_each(|(name, value)| self.walk(&child_key(key, name), value, &default[name]));
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    let key = if item.is_object() { format!("{key}[{index}]") } else { key.to_owned() };
                    self.walk(&key, item, &Value::Null);
                }
            }
            Value::String(text) => self.set(key, text),
            other => self.set(key, other),
        }
    }

    /// Adds each member like the main container, so that its sensitive values are hidden too.
    fn group(&mut self, group: &model::TaskGroup, main: &str) {
        if group.is_empty() {
            return;
        }

        let step = |name: &str, is_awaited: bool| [name, if is_awaited { " (until healthy)" } else { "" }].concat();
        let mut order = Vec::from_iter(group.members().map(|member| step(&member.name, member.is_health_awaited)));
        order.insert(group.before.len(), step(main, group.awaits_main_health));
        self.set("members.start_order", order.join(", "));
        self.set_some("x-orca-stop-together", group.stops_together.then_some(true));

        for member in group.members() {
            let mut own = Self::default();
            own.container(member.container.clone());
            own.set("role", member.role.as_str());
            own.0.remove("deploy.restart_policy.condition");
            self.0.extend(own.0.into_iter().map(|(key, entry)| (format!("members[{}].{key}", member.name), entry)));
        }
    }

    fn mode(&mut self, mode: ServiceMode) {
        self.set("deploy.mode", mode.as_str());
        self.set_some("deploy.replicas", mode.slots());
        if let ServiceMode::ReplicatedJob { max_concurrent, .. } = mode {
            self.set("deploy.x-orca-max-concurrent", max_concurrent);
        }
    }

    fn update(&mut self, key: &str, config: Option<UpdateConfig>, is_stack_update: bool) {
        let Some(mut config) = config else { return };
        let ratio = take(&mut config.max_failure_ratio);
        self.set_some(&format!("{key}.max_failure_ratio"), (ratio > 0).then(|| f64::from(ratio) / 1e6));
        self.set_some(&format!("{key}.x-orca-tolerate-restarts"), take(&mut config.tolerate_restarts).then_some(true));

        // A stack file has no word for its default, which differs from a declared `pause`.
        let action = take(&mut config.failure_action);
        let is_default = action == FailureAction::Auto || action == FailureAction::Pause && !is_stack_update;
        self.set_some(&format!("{key}.failure_action"), (!is_default).then_some(action));

        if let Some(canary) = config.canary.take() {
            let percent = |millionths: u32| Value::from(format!("{}%", f64::from(millionths) / 1e4));
            let mut fields = to_json(&canary);
            fields["steps"] = Value::from(canary.steps.map(|steps| steps.to_string()));
            fields["preview"] = Value::from(canary.preview.map(|value| value.to_string()));
            fields["max_error_rate"] = percent(canary.max_error_rate);
            fields["max_latency_increase"] = percent(canary.max_latency_increase);
            self.walk(&format!("{key}.x-orca-canary"), &fields, &Value::Null);
        }
        self.fields(key, &config);
    }

    fn container(&mut self, mut rest: ContainerSpec) {
        self.set_some("entrypoint", rest.entrypoint.take().as_deref().map(command_line));
        self.set_some("command", rest.command.take().as_deref().map(command_line));
        self.set_some("shm_size", rest.shm_size.take().map(binary_size));
        self.set_some("healthcheck.test", rest.healthcheck.as_mut().and_then(|it| it.test.take()).map(test_text));
        for (kind, probe) in take(&mut rest.probes) {
            let key = format!("{}.{kind}", model::PROBES_ATTRIBUTE);
            self.set(&key, &probe);
            if let model::ProbeTest::Http(http) = probe.test {
                self.sensitive(&format!("{key}.http.headers"), http.headers);
            }
        }

        // Stacks and projects have different defaults, so the condition is always listed.
        self.walk("deploy.restart_policy.condition", &to_json(&take(&mut rest.restart.condition)), &Value::Null);
        self.sensitive("environment", take(&mut rest.env));
        self.sensitive("logging.options", take(&mut rest.log.options));
        self.labels("labels", take(&mut rest.labels));
        self.resources(&mut rest.resources);
        take(&mut rest.mounts).into_iter().for_each(|mount| self.mount(mount));
        for secret in take(&mut rest.secrets) {
            self.file("secrets", &secret.secret, secret.id, &secret.file);
        }

        for config in take(&mut rest.configs) {
            self.file("configs", &config.config, config.id, &config.file);
        }

        for (name, hooks) in [("post_start", take(&mut rest.post_start)), ("pre_stop", take(&mut rest.pre_stop))] {
            for (index, hook) in hooks.into_iter().enumerate() {
                self.hook(&format!("{name}[{index}]"), hook);
            }
        }

        self.fields("", &rest);
    }

    fn hook(&mut self, path: &str, mut hook: model::Hook) {
        let key = format!("{path}.{}", hook.builtin.as_ref().map_or("command", model::BuiltinHook::attribute));
        match hook.builtin.take() {
            None => self.set(&key, command_line(&take(&mut hook.command))),
            Some(model::BuiltinHook::Sleep(time)) => self.set(&key, model::duration::format_duration(time)),
            Some(model::BuiltinHook::Http(mut http)) => {
                self.sensitive(&format!("{key}.headers"), take(&mut http.headers));
                self.set(&key, model::ProbeTest::Http(http));
            }
        }
        self.sensitive(&format!("{path}.environment"), take(&mut hook.env));
        self.fields(path, &hook);
    }

    fn resources(&mut self, Resources { limits, reservations }: &mut Resources) {
        let non_zero = |amount: &mut u64| Some(take(amount)).filter(|amount| *amount > 0);
        for (kind, nano_cpus, memory) in [
            ("limits", limits.nano_cpus.take(), limits.memory.take()),
            ("reservations", non_zero(&mut reservations.nano_cpus), non_zero(&mut reservations.memory)),
        ] {
            self.set_some(&format!("deploy.resources.{kind}.cpus"), nano_cpus.map(|nano| nano as f64 / 1e9));
            self.set_some(&format!("deploy.resources.{kind}.memory"), memory.map(binary_size));
        }
    }

    fn mount(&mut self, Mount { target, read_only, mut source }: Mount) {
        let key = format!("volumes[{target}]");
        let origin = match &mut source {
            MountSource::Volume { name, spec, .. } => {
                self.sensitive(&format!("{key}.driver_opts"), take(&mut spec.driver_opts));
                self.labels(&format!("{key}.labels"), take(&mut spec.labels));
                self.fields(&key, &take(spec));
                name.take().map_or_else(|| "anonymous volume".to_owned(), |name| format!("volume {name}"))
            }
            MountSource::Bind { path, .. } => format!("host path {}", take(path)),
            MountSource::Tmpfs { size, mode, .. } => {
                self.set_some(&format!("{key}.size"), size.take().map(binary_size));
                self.set_some(&format!("{key}.mode"), mode.take().map(|mode| format!("{mode:04o}")));
                "tmpfs".to_owned()
            }
            MountSource::Scratch { name, size, .. } => {
                self.set_some(&format!("{key}.size"), size.take().map(binary_size));
                format!("scratch volume {}", take(name))
            }
            MountSource::Image { image, .. } => format!("image {}", take(image)),
            MountSource::VolumesOf { container } => format!("volumes of {}", take(container)),
        };

        self.set(&key, format!("{origin}{}", if read_only { ", read-only" } else { "" }));
        let defaults = json!({
            "path": "", "image": "", "container": "", "no_copy": false, "create": false, "long_syntax": false,
            "spec": model::VolumeSpec::default(), "propagation": Propagation::default(),
            "recursive": Recursive::default(), "memory": false,
            "name": matches!(source, MountSource::Scratch { .. }).then_some(""),
        });

        for options in to_json(&source).as_object().into_iter().flat_map(|variant| variant.values()) {
            self.walk(&key, options, &defaults);
        }
    }

    /// Adds a secret or config. Its ID is the only sign that the content changed under the same name.
    fn file(&mut self, kind: &str, name: &str, id: Option<impl ToString>, file: &FileTarget) {
        let FileTarget { path, uid, gid, mode } = file;
        let is_variable = path.starts_with(model::variables::TARGET_PREFIX);
        let value = if is_variable { name.to_owned() } else { format!("{name}, owner {uid}:{gid}, mode {mode:04o}") };
        self.set(&format!("{kind}[{path}]"), value);
        self.set_some(&format!("{kind}[{path}].content"), id.map(|id| format!("version {}", id.to_string())));
    }
}

fn to_json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}

fn child_key(parent: &str, name: &str) -> String {
    match parent {
        "" => {
            let service_key = SERVICE_KEYS.iter().find(|(field, _)| *field == name).map(|(_, key)| *key);
            service_key.or_else(|| ContainerSpec::compose_key(name)).unwrap_or(name).to_owned()
        }
        _ if name == "progress_deadline" => format!("{parent}.x-orca-progress-deadline"),
        _ => format!("{parent}.{name}"),
    }
}

/// Formats a serialized `Duration`, and returns `None` for any other value.
fn duration_text(value: &Value) -> Option<String> {
    let seconds = value["secs"].as_i64()?;
    let nanos = value["nanos"].as_i64()?;
    Some(model::duration::format(seconds.saturating_mul(1_000_000_000).saturating_add(nanos)))
}

fn test_text(test: HealthTest) -> String {
    match test {
        HealthTest::Disabled => "NONE".to_owned(),
        HealthTest::Exec(words) => format!("CMD {}", command_line(&words)),
        HealthTest::Shell(command) => format!("CMD-SHELL {command}"),
    }
}

/// Formats a port in Compose's short syntax, followed by the options that this syntax lacks.
fn port_text(PortSpec { host_ip, published, target, protocol, mode, choose_from, name, snat }: &PortSpec) -> String {
    let range = choose_from.map(|range| format!("{}-{}:", range.first, range.last));
    let published = published.map(|port| format!("{port}:")).or(range).unwrap_or_default();
    let parts = [
        Some(format!("{published}{target}/{protocol}")),
        host_ip.map(|ip| format!("on {ip}")),
        (*mode == PublishMode::Host).then(|| "host mode".to_owned()),
        snat.then(|| "SNAT".to_owned()),
        name.as_ref().map(|name| format!("named {name}")),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}
