//! The configuration of a CNI network, and the documents that its plugins read and write.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::pods::error::{Error, Result};

/// The name of a pod's network interface.
pub(super) const INTERFACE: &str = "eth0";

/// Where the node's network plugins are installed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CniDirs {
    /// The directory whose first configuration file, by name, describes the network of pods.
    pub config: PathBuf,
    /// The directories to search for the plugins.
    pub plugins: Vec<PathBuf>,
}

impl CniDirs {
    /// Checks that a pod can get a network. Blocks.
    ///
    /// # Errors
    /// Fails if there is no valid configuration, or one of its plugins is missing.
    pub fn check(&self) -> Result<()> {
        Network::load(self).map(drop)
    }
}

/// A chain of plugins. A sandbox stores it, so that it is disconnected in the way in which it was connected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    name: String,
    version: String,
    pub(super) plugins: Vec<Plugin>,
    pub(super) directories: Vec<PathBuf>,
}

/// One element of the chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Plugin {
    #[serde(rename = "type")]
    pub program: String,
    #[serde(flatten)]
    settings: Map<String, Value>,
}

/// The fields that a list of plugins shares with the configuration of a single one.
#[derive(Deserialize)]
struct Document {
    name: String,
    #[serde(rename = "cniVersion", default)]
    version: String,
    plugins: Option<Vec<Plugin>>,
}

impl Network {
    /// Reads the current configuration. A network's installer may write it at any time. Blocks.
    pub fn load(dirs: &CniDirs) -> Result<Self> {
        let is_config =
            |path: &PathBuf| path.extension().is_some_and(|it| it == "conflist" || it == "conf" || it == "json");
        let entries = std::fs::read_dir(&dirs.config).into_iter().flatten().flatten();
        let first = entries.map(|entry| entry.path()).filter(is_config).min();
        let path = first.ok_or_else(|| Error::NoNetwork(dirs.config.clone()))?;

        let text = std::fs::read_to_string(&path).map_err(crate::Error::io("read", &path))?;
        let network =
            Self::parse(&text, dirs.plugins.clone()).map_err(|reason| Error::NetworkConfig { path, reason })?;
        network.plugins.iter().try_for_each(|plugin| network.program(plugin).map(drop))?;
        Ok(network)
    }

    fn parse(text: &str, directories: Vec<PathBuf>) -> std::result::Result<Self, String> {
        let text = text.trim_start_matches('\u{feff}');
        let Document { name, version, plugins } = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let plugins = match plugins {
            Some(plugins) => plugins,
            None => vec![serde_json::from_str(text).map_err(|error| error.to_string())?],
        };

        if plugins.is_empty() {
            return Err("it lists no plugins".into());
        }
        if let Some(plugin) = plugins.iter().find(|plugin| plugin.program.contains('/')) {
            return Err(format!("the type {:?} must be a file name, not a path", plugin.program));
        }
        Ok(Self { name, version, plugins, directories })
    }

    /// Returns the executable of a plugin.
    pub(super) fn program(&self, plugin: &Plugin) -> Result<PathBuf> {
        let found = self.directories.iter().map(|dir| dir.join(&plugin.program)).find(|path| path.is_file());
        found.ok_or_else(|| {
            let directories = Vec::from_iter(self.directories.iter().map(|dir| Path::display(dir).to_string()));
            Error::NoPlugin { name: plugin.program.clone(), directories: directories.join(" or ") }
        })
    }

    /// Returns the standard input of a plugin. It gets only those of the `capabilities` that it declares.
    pub(super) fn input(&self, plugin: &Plugin, capabilities: &Map<String, Value>, previous: Option<&Value>) -> Value {
        let mut input = plugin.settings.clone();
        input.insert("type".into(), plugin.program.clone().into());
        input.insert("name".into(), self.name.clone().into());
        input.insert("cniVersion".into(), self.version.clone().into());

        let declared = plugin.settings.get("capabilities").unwrap_or(&Value::Null);
        let mut wanted = capabilities.clone();
        wanted.retain(|name, _| declared[name] == true);
        if !wanted.is_empty() {
            input.insert("runtimeConfig".into(), wanted.into());
        }

        if let Some(previous) = previous {
            input.insert("prevResult".into(), previous.clone());
        }
        input.into()
    }
}

/// Returns the addresses that a plugin's result gives to the pod's interface, with those of IPv4 first.
pub fn addresses(result: &Value) -> Vec<IpAddr> {
    let is_own = |entry: &&Value| {
        let index = entry["interface"].as_u64().and_then(|index| usize::try_from(index).ok());
        index.and_then(|index| result["interfaces"].get(index)).is_none_or(|interface| interface["name"] == INTERFACE)
    };
    let listed = result["ips"].as_array().into_iter().flatten().filter(is_own).map(|entry| &entry["address"]);
    // Before version 0.3, a result has one field for each family.
    let single = [&result["ip4"]["ip"], &result["ip6"]["ip"]];

    let parse = |prefix: &Value| prefix.as_str()?.split('/').next()?.parse::<IpAddr>().ok();
    let mut addresses = Vec::from_iter(listed.chain(single).filter_map(parse));
    addresses.sort_by_key(IpAddr::is_ipv6);
    addresses
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn single_plugin_is_a_chain_of_one_however_it_was_saved() {
        let text = "{\n\"cniVersion\": \"1.0.0\",\n\"name\": \"pods\",\n\"type\": \"bridge\"\n}\n";
        let network = Network::parse(text, Vec::new()).unwrap();
        assert_eq!(network.plugins.len(), 1);
        assert_eq!(network.plugins[0].program, "bridge");

        let windows = format!("\u{feff}{}", text.replace('\n', " \r\n"));
        assert_eq!(Network::parse(&windows, Vec::new()).unwrap(), network);
    }

    #[test]
    fn unusable_configurations_name_their_fault() {
        let error = |document: Value| Network::parse(&document.to_string(), Vec::new()).unwrap_err();

        assert!(error(json!({"name": "a", "plugins": []})).contains("no plugins"));
        assert!(error(json!({"name": "a"})).contains("`type`"));
        assert!(error(json!({"name": "a", "type": "../../bin/sh"})).contains("not a path"));
    }

    #[test]
    fn plugin_gets_only_the_capabilities_that_it_declares() {
        let portmap = json!({"type": "portmap", "capabilities": {"portMappings": true, "dns": false}});
        let list = json!({"name": "pods", "cniVersion": "1.0.0", "plugins": [{"type": "bridge"}, portmap]});
        let network = Network::parse(&list.to_string(), Vec::new()).unwrap();
        let offered = json!({"portMappings": [1], "dns": {}});
        let input =
            |index: usize, previous| network.input(&network.plugins[index], offered.as_object().unwrap(), previous);

        assert_eq!(input(0, None), json!({"type": "bridge", "name": "pods", "cniVersion": "1.0.0"}));
        assert_eq!(input(1, Some(&offered))["runtimeConfig"], json!({"portMappings": [1]}));
        assert_eq!(input(1, Some(&offered))["prevResult"], offered);
    }

    #[test]
    fn addresses_are_those_of_the_pods_interface() {
        let texts = |result: Value| Vec::from_iter(addresses(&result).iter().map(ToString::to_string));
        let ips = json!([
            {"interface": 1, "address": "fd00::2/64"},
            {"interface": 0, "address": "10.0.0.1/24"},
            {"address": "10.0.0.2/24"},
        ]);

        assert_eq!(
            texts(json!({"interfaces": [{"name": "cni0"}, {"name": "eth0"}], "ips": ips})),
            ["10.0.0.2", "fd00::2"]
        );
        assert_eq!(texts(json!({"ip4": {"ip": "10.0.0.3/24"}})), ["10.0.0.3"]);
        assert!(texts(json!([])).is_empty());
    }
}
