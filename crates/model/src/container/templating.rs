//! Expands templates such as `{{.Task.Name}}` in a task's container spec, as `docker service create` does. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::json;
use template::{Budget, FunctionMode, MissingField, Template, Value};

use crate::confinement::CONFINED_LABEL;
use crate::{ContainerSpec, MountSource};

/// The maximum total size in bytes of the labels that are inserted into one spec. Further placeholders stay unchanged.
const INSERTED_LABELS_MAX: usize = 1 << 20;

/// The action that stands for two opening braces.
const LITERAL_BRACES: &str = r#"{{"{{"}}"#;
const TASK_IP: &str = "{{.Task.IP}}";
const NODE_IP: &str = "{{.Node.IP}}";
/// Each placeholder of an address, with the text that stands for it literally.
const ADDRESSES: [(&str, &str); 2] = [(TASK_IP, r#"{{"{{"}}.Task.IP}}"#), (NODE_IP, r#"{{"{{"}}.Node.IP}}"#)];

/// Returns whether each slot expands `template` differently.
pub fn depends_on_slot(template: &str) -> bool {
    template.contains(".Task.Slot") || template.contains(".Task.Index")
}

impl crate::TaskId {
    /// Returns the first 12 characters, which are the value of `{{.Task.ShortID}}`.
    pub fn short(&self) -> String {
        self.to_string().chars().take(12).collect()
    }
}

impl ContainerSpec {
    /// Returns whether [`expand_addresses`](Self::expand_addresses) would change anything.
    pub fn has_address_templates(&self) -> bool {
        let has = |part: &str| self.env.values().any(|text| text.contains(part));
        ADDRESSES.into_iter().any(|(placeholder, escaped)| has(placeholder) || has(escaped))
    }

    /// Replaces `{{.Task.IP}}` and `{{.Node.IP}}` in the environment. [`TemplateContext::expand_spec`] leaves them,
    /// because the addresses may differ at each start.
    pub fn expand_addresses(&mut self, task: IpAddr, node: IpAddr) {
        for text in self.env.values_mut() {
            for ((placeholder, escaped), address) in ADDRESSES.into_iter().zip([task, node]) {
                *text = text.replace(placeholder, &address.to_string()).replace(escaped, placeholder);
            }
        }
    }
}

/// The values of the template placeholders for one task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TemplateContext {
    /// The value of `{{.Node.ID}}`.
    pub node_id: String,
    /// The value of `{{.Node.Hostname}}`.
    pub node_hostname: String,
    /// The value of `{{.Node.Platform.Architecture}}`.
    pub node_architecture: String,
    /// The value of `{{.Service.ID}}`.
    pub service_id: String,
    /// The value of `{{.Service.Name}}`.
    pub service_name: String,
    /// The value of `{{.Service.Labels}}`, also used by `{{index .Service.Labels "tier"}}`.
    pub service_labels: BTreeMap<String, String>,
    /// The value of `{{.Task.ID}}`.
    pub task_id: String,
    /// The value of `{{.Task.Name}}`.
    pub task_name: String,
    /// The value of `{{.Task.Slot}}`. As in Swarm, this is the node ID for a task of a global service.
    pub task_slot: String,
}

impl TemplateContext {
    /// The maximum total size in bytes of a container's rendered secrets, and of its rendered configs.
    pub const RENDERED_MAX: usize = 4 << 20;

    /// Returns the labels with which Docker identifies the container of a swarm task.
    pub fn swarm_labels(&self) -> [(String, String); 6] {
        let labels = [
            ("node.id", self.node_id.as_str()),
            ("service.id", &self.service_id),
            ("service.name", &self.service_name),
            ("task", ""),
            ("task.id", &self.task_id),
            ("task.name", &self.task_name),
        ];
        labels.map(|(key, value)| (format!("com.docker.swarm.{key}"), value.to_owned()))
    }

    /// Returns the fields that a Go template can read.
    pub fn data(&self) -> Value {
        Value::from(&self.fields())
    }

    /// Returns the value of `{{.Task.Index}}`: the slot counted from 0, or the node ID in a global service.
    fn task_index(&self) -> String {
        self.task_slot.parse::<u32>().map_or_else(|_| self.task_slot.clone(), |slot| slot.saturating_sub(1).to_string())
    }

    /// Returns the value of `{{.Task.ShortID}}`, or that placeholder if the task is not known yet.
    fn task_short_id(&self) -> String {
        self.task_id.parse::<crate::TaskId>().map_or_else(|_| "{{.Task.ShortID}}".into(), |id| id.short())
    }

    fn fields(&self) -> serde_json::Value {
        let Self {
            node_id,
            node_hostname,
            node_architecture,
            service_id,
            service_name,
            service_labels,
            task_id,
            task_name,
            task_slot,
        } = self;

        let platform = json!({ "Architecture": node_architecture, "OS": "linux" });
        json!({
            "Service": { "ID": service_id, "Name": service_name, "Labels": service_labels },
            "Node": { "ID": node_id, "Hostname": node_hostname, "Platform": platform },
            "Task": {
                "ID": task_id, "ShortID": self.task_short_id(), "Name": task_name,
                "Slot": task_slot, "Index": self.task_index(),
            },
        })
    }

    /// Expands templates in the fields that support them: environment variables, the hostname and mounts.
    pub fn expand_spec(&self, container: &mut ContainerSpec) {
        let mut budget = Budget::new(INSERTED_LABELS_MAX);
        // The managers can bound the cost of a deployer's placeholders, but not that of loops and functions.
        let is_trusted = !container.labels.contains_key(CONFINED_LABEL);
        for text in container.env.values_mut().filter(|text| text.contains("{{")) {
            // These must still be escaped when the addresses are inserted.
            for (_, escaped) in ADDRESSES {
                *text = text.replace(escaped, &escaped.replace("{{", LITERAL_BRACES));
            }

            let replaced = self.expand_and_unescape(text, &mut budget);
            let is_incomplete = is_trusted && replaced.contains("{{");
            *text = if is_incomplete { self.evaluate(text, &mut budget).unwrap_or(replaced) } else { replaced };
        }

        let mut fill = |text: &mut String| {
            if text.contains("{{") {
                *text = self.expand_and_unescape(text, &mut budget);
            }
        };

        container.hostname.iter_mut().for_each(&mut fill);
        for mount in &mut container.mounts {
            fill(&mut mount.target);
            match &mut mount.source {
                MountSource::Volume { name, spec, .. } => {
                    name.iter_mut()
                        .chain(spec.labels.values_mut())
                        .chain(spec.driver_opts.values_mut())
                        .for_each(&mut fill);
                }
                MountSource::Bind { path, .. } => fill(path),
                MountSource::Tmpfs { .. }
                | MountSource::Scratch { .. }
                | MountSource::Image { .. }
                | MountSource::VolumesOf { .. } => {}
            }
        }
    }

    /// Replaces the known placeholders in `text`. Other text in braces is left unchanged, because applications may use
    /// their own templates.
    pub fn expand(&self, text: &str) -> String {
        self.expand_within(text, &mut Budget::new(INSERTED_LABELS_MAX))
    }

    fn expand_and_unescape(&self, text: &str, budget: &mut Budget) -> String {
        Vec::from_iter(text.split(LITERAL_BRACES).map(|part| self.expand_within(part, budget))).join("{{")
    }

    fn expand_within(&self, text: &str, budget: &mut Budget) -> String {
        let mut expanded = String::with_capacity(text.len());
        for part in text.split_inclusive("}}") {
            let action = part.strip_suffix("}}").and_then(|part| part.rsplit_once("{{"));
            match action.and_then(|(before, name)| Some((before, self.value(name.trim(), budget)?))) {
                Some((before, value)) => expanded.extend([before, &*value]),
                None => expanded.push_str(part),
            }
        }
        expanded
    }

    fn value(&self, name: &str, budget: &mut Budget) -> Option<Cow<'_, str>> {
        let text: &str = match name {
            // Orca runs on no other operating system.
            ".Node.Platform.OS" => "linux",
            ".Node.Platform.Architecture" => &self.node_architecture,
            ".Node.ID" => &self.node_id,
            ".Node.Hostname" => &self.node_hostname,
            ".Service.ID" => &self.service_id,
            ".Service.Name" => &self.service_name,
            ".Task.ID" => &self.task_id,
            ".Task.Name" => &self.task_name,
            ".Task.Slot" => &self.task_slot,
            ".Task.Index" => return Some(self.task_index().into()),
            ".Task.ShortID" => return Some(self.task_short_id().into()),
            ".Task.IP" => TASK_IP,
            ".Node.IP" => NODE_IP,
            _ if name.contains(".Service.Labels") => return self.expand_labels(name, budget).map(Cow::Owned),
            _ => return None,
        };
        Some(Cow::Borrowed(text))
    }

    /// Evaluates `text` as a Go template. Returns `None` if Swarm would reject it.
    fn evaluate(&self, text: &str, budget: &mut Budget) -> Option<String> {
        if budget.is_exceeded() {
            return None;
        }

        let mut fields = self.fields();
        fields["Task"]["IP"] = TASK_IP.into();
        fields["Node"]["IP"] = NODE_IP.into();
        let data = Value::from(&fields);
        Template::parse(text).ok()?.execute_within(&data, MissingField::Key, FunctionMode::Swarm, budget).ok()
    }

    /// Evaluates a Go template action on the service's labels.
    fn expand_labels(&self, action: &str, budget: &mut Budget) -> Option<String> {
        if budget.is_exceeded() {
            return None;
        }

        let template = Template::parse(&format!("{{{{{action}}}}}")).ok()?;
        let data = Value::from(&json!({ "Service": { "Labels": self.service_labels } }));
        template.execute_within(&data, MissingField::Key, FunctionMode::Standard, budget).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Mount, VolumeSpec};
    use proptest::prelude::*;

    #[test]
    fn inserted_labels_are_limited_across_a_spec() {
        let labels = [("a".to_owned(), "x".repeat(INSERTED_LABELS_MAX / 4))];
        let names = TemplateContext { service_labels: labels.into(), ..TemplateContext::default() };
        let env = (0..100).map(|number| (format!("V{number}"), "{{.Service.Labels.a}}".to_owned()));
        let mut container = ContainerSpec { env: env.collect(), ..ContainerSpec::default() };

        names.expand_spec(&mut container);
        assert_eq!(container.env.values().filter(|value| value.starts_with('x')).count(), 4);
    }

    #[test]
    fn known_templates_are_replaced() {
        let names = TemplateContext {
            node_architecture: "aarch64".into(),
            task_name: "web-1".into(),
            task_slot: "1".into(),
            ..TemplateContext::default()
        };
        assert_eq!(names.expand("a {{.Task.Name}} b {{ .Task.Slot }}"), "a web-1 b 1");
        assert_eq!(names.expand("{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}"), "linux/aarch64");
        assert_eq!(names.expand("{{ $labels.x }} {{{.Task.Slot}}} {{"), "{{ $labels.x }} {1} {{");
    }

    #[test]
    fn index_short_id_addresses_and_literals_expand_for_everyone() {
        let id = crate::TaskId::from_random(7);
        let names = TemplateContext { task_id: id.to_string(), task_slot: "3".into(), ..TemplateContext::default() };
        let text = r#"{{.Task.Index}} {{.Task.ShortID}} {{ .Task.IP }} {{.Node.IP}} {{"{{"}}.Task.Slot}}"#;

        for is_confined in [false, true] {
            let mut container = ContainerSpec { env: [("A".into(), text.into())].into(), ..ContainerSpec::default() };
            container.labels.extend(is_confined.then(|| (CONFINED_LABEL.to_owned(), "shop".to_owned())));

            container.env.insert("B".into(), r#"{{"{{"}}.Task.IP}} {{"{{"}}.Node.IP}}"#.into());
            names.expand_spec(&mut container);
            container.expand_addresses([10, 0, 0, 2].into(), [192, 0, 2, 1].into());
            assert_eq!(container.env["B"], "{{.Task.IP}} {{.Node.IP}}");
            assert_eq!(container.env["A"], format!("2 {} 10.0.0.2 192.0.2.1 {{{{.Task.Slot}}}}", id.short()));
        }
    }

    #[test]
    fn labels_expand_as_in_go_templates() {
        let labels = [("tier", "front"), ("com.example.team", "a")].map(|(key, value)| (key.into(), value.into()));
        let names = TemplateContext { service_labels: labels.into(), ..TemplateContext::default() };
        for (text, expected) in [
            ("{{.Service.Labels}}", "map[com.example.team:a tier:front]"),
            ("{{ .Service.Labels.tier }}-1", "front-1"),
            (r#"{{index .Service.Labels "com.example.team"}}"#, "a"),
            ("{{.Service.Labels | nothing}}", "{{.Service.Labels | nothing}}"),
        ] {
            assert_eq!(names.expand(text), expected);
        }
    }

    #[test]
    fn environment_values_are_go_templates_unless_confined() {
        let expand = |text: &str, is_confined: bool| {
            let mut container = ContainerSpec { env: [("A".into(), text.into())].into(), ..ContainerSpec::default() };
            container.labels.extend(is_confined.then(|| (CONFINED_LABEL.to_owned(), "shop".to_owned())));
            TemplateContext { task_slot: "1".into(), ..TemplateContext::default() }.expand_spec(&mut container);
            container.env["A"].clone()
        };

        for (text, expected) in [
            (r#"{{if eq .Task.Slot "1"}}first{{end}}"#, "first"),
            (r#"{{join "-" "web" .Task.Slot}}"#, "web-1"),
            ("{{`{{.Own}}`}}", "{{.Own}}"),
            ("{{.Own}}", "{{.Own}}"),
            ("{{json .}}", "{{json .}}"),
        ] {
            assert_eq!(expand(text, false), expected);
            assert_eq!(expand(text, true), text);
        }
    }

    #[test]
    fn env_hostname_and_mounts_are_expanded() {
        let names = TemplateContext { task_slot: "2".into(), ..TemplateContext::default() };
        let text = |text: &str| text.to_owned();
        let mount = |source| Mount { target: text("/{{.Task.Slot}}"), read_only: false, source };
        let spec = VolumeSpec { labels: [(text("slot"), text("{{.Task.Slot}}"))].into(), ..VolumeSpec::default() };
        let volume =
            MountSource::Volume { name: Some(text("data-{{.Task.Slot}}")), no_copy: false, subpath: None, spec };
        let mut container = ContainerSpec {
            image: text("{{.Task.Slot}}"),
            hostname: Some(text("web-{{.Task.Slot}}")),
            env: [(text("SLOT"), text("{{.Task.Slot}}"))].into(),
            mounts: vec![mount(volume)],
            ..ContainerSpec::default()
        };

        names.expand_spec(&mut container);
        assert_eq!((container.hostname.as_deref(), container.env["SLOT"].as_str()), (Some("web-2"), "2"));
        assert_eq!(container.mounts[0].target, "/2");
        let MountSource::Volume { name, spec, .. } = &container.mounts[0].source else { panic!("expected a volume") };
        assert_eq!((name.as_deref(), spec.labels["slot"].as_str()), (Some("data-2"), "2"));
        assert_eq!(container.image, "{{.Task.Slot}}", "the image is not templated, as in Docker");
    }

    proptest! {
        #[test]
        fn text_without_templates_is_unchanged(text in "[^{]*\\{?[^{]*") {
            prop_assert_eq!(TemplateContext::default().expand(&text), text);
        }

        #[test]
        fn expand_never_panics(text: String) {
            TemplateContext::default().expand(&text);
        }
    }
}
