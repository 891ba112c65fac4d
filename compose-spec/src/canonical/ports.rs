//! Expands the short syntax of `ports`: `[[IP:]HOST[-RANGE]:]CONTAINER[-RANGE][/PROTOCOL]`.

use model::port::{Mapping, parse_mappings};

use crate::budget::{Budget, PUBLISHED_PORT_BYTES};
use crate::canonical::object;
use crate::error::Error;
use crate::key_path::KeyPath;
use crate::node::{Node, Value};

/// Expands every item of a `ports` list to long syntax.
pub fn canonicalize(node: &mut Node, path: &KeyPath, budget: &mut Budget) -> Result<(), Error> {
    let Some(items) = node.as_list_mut() else { return Ok(()) };
    let mut ports = Vec::with_capacity(items.len());
    for (index, item) in std::mem::take(items).into_iter().enumerate() {
        let text = match &item.value {
            Value::Map(_) => {
                ports.push(item);
                continue;
            }
            Value::Int(_) | Value::String(_) => item.scalar_text().unwrap_or_default(),
            _ => return Err(Error::wrong_type(&item, path.index(index), "a port")),
        };

        let mut parsed =
            parse_mappings(&text).map_err(|error| Error::invalid(item.span, path.index(index), error.to_string()))?;
        budget.charge_at(item.span, parsed.len() * PUBLISHED_PORT_BYTES)?;

        // Docker sorts the ports as strings.
        parsed.sort_by_cached_key(|port| port.target.to_string());
        ports.extend(parsed.into_iter().map(|port| long_syntax(port, &item)));
        model::check_port_count(ports.len())
            .map_err(|error| Error::invalid(item.span, path.index(index), error.to_string()))?;
    }

    *items = ports;
    Ok(())
}

fn long_syntax(port: Mapping<'_>, item: &Node) -> Node {
    let mut node = object(
        item.span,
        [
            ("mode", Value::String("ingress".into())),
            ("target", Value::Int(port.target.into())),
            ("protocol", Value::String(port.protocol.to_string())),
        ],
    );

    if let Some(map) = node.as_map_mut() {
        let published = port.host.map(|range| range.to_string()).unwrap_or_default();
        for (key, text) in [("host_ip", port.host_ip.to_owned()), ("published", published)] {
            if !text.is_empty() {
                map.insert(key.to_owned(), Node::string(text, item.span));
            }
        }
    }
    node
}
