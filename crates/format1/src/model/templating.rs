//! Expands templates such as `{{.Task.Name}}` in a task's container spec, as `docker service create` does. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::template::{Budget, Template, Value};

/// The maximum total size in bytes of the labels that are inserted into one spec. Further placeholders stay unchanged.
const INSERTED_LABELS_MAX: usize = 1 << 20;

const TASK_IP: &str = "{{.Task.IP}}";
const NODE_IP: &str = "{{.Node.IP}}";

/// Returns whether each slot expands `template` differently.
pub fn depends_on_slot(template: &str) -> bool {
    template.contains(".Task.Slot") || template.contains(".Task.Index")
}

impl crate::model::TaskId {
    /// Returns the first 12 characters, which are the value of `{{.Task.ShortID}}`.
    pub fn short(&self) -> String {
        self.to_string().chars().take(12).collect()
    }
}

/// The values of the template placeholders for one task.
#[derive(Clone, Default, PartialEq, Eq)]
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

    /// Returns the value of `{{.Task.Index}}`: the slot counted from 0, or the node ID in a global service.
    fn task_index(&self) -> String {
        self.task_slot.parse::<u32>().map_or_else(|_| self.task_slot.clone(), |slot| slot.saturating_sub(1).to_string())
    }

    /// Returns the value of `{{.Task.ShortID}}`, or that placeholder if the task is not known yet.
    fn task_short_id(&self) -> String {
        self.task_id.parse::<crate::model::TaskId>().map_or_else(|_| "{{.Task.ShortID}}".into(), |id| id.short())
    }

    /// Replaces the known placeholders in `text`. Other text in braces is left unchanged, because applications may use
    /// their own templates.
    pub fn expand(&self, text: &str) -> String {
        self.expand_within(text, &mut Budget::new(INSERTED_LABELS_MAX))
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

    /// Evaluates a Go template action on the service's labels.
    fn expand_labels(&self, action: &str, budget: &mut Budget) -> Option<String> {
        if budget.is_exceeded() {
            return None;
        }

        let template = Template::parse(&format!("{{{{{action}}}}}")).ok()?;
        let data = Value::of_service_labels(&self.service_labels);
        template.execute_within(&data, budget).ok()
    }
}
