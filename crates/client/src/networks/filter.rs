//! Filters a list of networks.

use api::network::Network;
use docker_types::convert::network_scope;
use docker_types::filters::{Filters, InvalidFilter};

/// The names of the networks that exist on every node.
pub const PREDEFINED: [&str; 3] = ["bridge", "host", "none"];

/// The filters of a network list.
#[derive(Debug)]
pub struct NetworkFilter {
    filters: Filters,
    dangling: Option<bool>,
}

impl NetworkFilter {
    /// The valid filter keys.
    pub const KEYS: &[&str] = &["dangling", "driver", "id", "label", "name", "scope", "type"];

    /// Validates the values of `filters`.
    pub fn new(filters: Filters) -> Result<Self, InvalidFilter> {
        filters.check_values("type", &["custom", "builtin"])?;
        Ok(Self { dangling: filters.bool_value("dangling")?, filters })
    }

    /// Returns whether the network satisfies every filter.
    pub fn matches(&self, network: &Network) -> bool {
        let Some(local) = &network.network else { return false };
        let filters = &self.filters;
        let builtin = network.stack.is_none() && PREDEFINED.contains(&local.name.as_str());
        let is_dangling = !builtin && network.endpoints.is_empty();
        filters.any("driver", |value| network.driver == value)
            && filters.matches("id", &local.id)
            && filters.matches("name", &local.name)
            && filters.any("scope", |value| value == network_scope(network))
            && filters.any("type", |value| (value == "builtin") == builtin)
            && self.dangling.is_none_or(|dangling| dangling == is_dangling)
            && filters.matches_labels(&local.labels)
    }
}

#[cfg(test)]
mod tests {
    use api::types::LocalNetwork;

    use super::*;

    #[test]
    fn filters_match_by_each_key() {
        let local = LocalNetwork {
            id: "abc".into(),
            name: "front".into(),
            labels: [("tier".to_owned(), "web".to_owned())].into(),
            ..LocalNetwork::default()
        };

        let network = Network { network: Some(local), driver: "bridge".into(), ..Network::default() };
        let matches = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            Filters::parse(&texts, NetworkFilter::KEYS)
                .and_then(NetworkFilter::new)
                .map(|filter| filter.matches(&network))
        };

        for yes in [
            &[][..],
            &["name=ron"],
            &["name=^front$"],
            &["label=tier"],
            &["label=tier=web", "driver=bridge"],
            &["id=x", "id=ab"],
            &["type=custom", "dangling=true"],
        ] {
            assert!(matches(yes).unwrap(), "{yes:?}");
        }

        for no in [
            &["name=back"][..],
            &["label=tier=db"],
            &["label=tier", "label=other"],
            &["type=builtin"],
            &["scope=swarm"],
        ] {
            assert!(!matches(no).unwrap(), "{no:?}");
        }

        for bad in ["colour=red", "type=odd", "dangling=perhaps"] {
            assert!(matches(&[bad]).is_err(), "{bad}");
        }
    }
}
