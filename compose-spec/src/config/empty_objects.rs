//! The objects that Docker Compose always prints in JSON, but prints in YAML only if they are not empty.
//!
//! Source: the fields of compose-go's types that are structs rather than pointers.

use crate::node::{Map, Node, Span};

/// Adds the objects that a project lacks.
pub fn add(project: &mut Node) {
    visit(project, |parent, key| {
        parent.entry(key.to_owned()).or_insert_with(|| Node::map(Span::default()));
    });
}

/// Removes the objects that are empty.
pub fn remove(project: &mut Node) {
    visit(project, |parent, key| {
        if parent.get(key).and_then(Node::as_map).is_some_and(Map::is_empty) {
            parent.shift_remove(key);
        }
    });
}

fn visit(project: &mut Node, change: fn(&mut Map, &str)) {
    for network in project.values_mut("networks").filter_map(Node::as_map_mut) {
        change(network, "ipam");
    }
    for deploy in project.values_mut("services").filter_map(|service| service.get_mut("deploy")?.as_map_mut()) {
        change(deploy, "resources");
        change(deploy, "placement");
    }
}
