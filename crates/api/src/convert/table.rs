//! Conversions for the shared tables of the assignments.

use super::assignment::peer;
use super::{from_wire_list, parse_field, parse_list, required, strings};
use crate::dispatcher::TableRows;
use crate::dispatcher::table_update::Table as WireId;
use crate::tables::{Content, TableId};
use crate::{Error, types};

impl From<TableId> for WireId {
    fn from(id: TableId) -> Self {
        match id {
            TableId::Peers(shard) => Self::Peers(shard),
            TableId::Prefixes(network) => Self::Prefixes(network.to_string()),
            TableId::Endpoint(service) => Self::Endpoint(service.to_string()),
        }
    }
}

impl TryFrom<WireId> for TableId {
    type Error = Error;

    fn try_from(id: WireId) -> Result<Self, Error> {
        Ok(match id {
            WireId::Peers(shard) => Self::Peers(shard),
            WireId::Prefixes(network) => Self::Prefixes(parse_field("table.prefixes", network)?),
            WireId::Endpoint(service) => Self::Endpoint(parse_field("table.endpoint", service)?),
        })
    }
}

impl From<&Content> for TableRows {
    fn from(content: &Content) -> Self {
        let mut rows = Self::default();
        match content {
            Content::Peers(_, peers) => {
                for (node, mesh) in peers {
                    rows.peers.push(types::Peer { node: node.to_string(), mesh: Some((*mesh).into()) });
                }
            }
            Content::Prefixes(_, prefixes) => {
                for (node, blocks) in prefixes {
                    rows.prefixes.insert(node.to_string(), types::SubnetList { subnets: strings(blocks) });
                }
            }
            Content::Endpoint(endpoint) => {
                let mut endpoint = types::ServiceEndpoint::from(model::ServiceEndpoint::clone(endpoint));
                rows.backends = std::mem::take(&mut endpoint.backends);
                rows.endpoint = Some(types::ServiceEndpoint { version: 0, ..endpoint });
            }
        }
        rows
    }
}

impl Content {
    /// Converts the rows of the table `id`. `version` applies to an endpoint.
    pub(crate) fn from_rows(id: TableId, rows: TableRows, version: u64) -> Result<Self, Error> {
        let TableRows { peers, prefixes, endpoint, backends } = rows;
        let blocks = |(node, list): (String, types::SubnetList)| {
            Ok((parse_field("table.prefixes", node)?, parse_list("table.prefixes", list.subnets)?))
        };
        Ok(match id {
            TableId::Peers(shard) => Self::Peers(shard, peers.into_iter().map(peer).collect::<Result<_, _>>()?),
            TableId::Prefixes(network) => {
                Self::Prefixes(network, prefixes.into_iter().map(blocks).collect::<Result<_, Error>>()?)
            }
            TableId::Endpoint(_) => {
                let endpoint: model::ServiceEndpoint = required(endpoint, "table.endpoint")?;
                let backends = from_wire_list(backends)?;
                Self::Endpoint(Box::new(model::ServiceEndpoint { backends, version, ..endpoint }))
            }
        })
    }
}
