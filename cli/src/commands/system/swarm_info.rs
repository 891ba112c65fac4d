//! The Swarm section of `orca info`.

use serde_json::Value as Json;

/// Prints the Swarm section in human-readable form.
pub fn render_text(swarm: &Json, line: &mut impl FnMut(&str, String)) {
    let text = |key: &str| match &swarm[key] {
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    line(" Swarm: ", text("LocalNodeState"));
    if swarm["LocalNodeState"] == "inactive" {
        return;
    }
    if swarm["LocalNodeState"] == "locked" {
        line("  Unlock With: ", "orca swarm unlock".into());
    }

    line("  NodeID: ", text("NodeID"));
    if swarm["Error"] != "" {
        line("  Error: ", text("Error"));
    }

    line("  Is Manager: ", text("ControlAvailable"));
    if let Some(id) = swarm.pointer("/Cluster/ID").and_then(Json::as_str) {
        line("  ClusterID: ", id.to_owned());
        line("  Managers: ", text("Managers"));
        line("  Nodes: ", text("Nodes"));
    }

    line("  Node Address: ", text("NodeAddr"));
    line("  Manager Addresses:", String::new());
    for address in swarm["RemoteManagers"].as_array().into_iter().flatten() {
        line("   ", address["Addr"].as_str().unwrap_or_default().to_owned());
    }
}
