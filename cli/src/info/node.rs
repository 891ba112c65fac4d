//! The `orca info` command.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use api::image::{GetRegistriesRequest, GetRegistriesResponse};
use api::node::{GetNodeRequest, GetNodeResponse};
use clap::Args;
use serde_json::{Value as Json, json};

use super::swarm;
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::Result;
use crate::output::{format, human};
use crate::service::inspect::generic_resources;

/// Arguments of `orca info`.
#[derive(Debug, Args)]
pub struct InfoArgs {
    /// Format output as json or with a Go template
    #[arg(short, long)]
    format: Option<String>,
}

/// Displays system-wide information.
pub async fn info(host: &DaemonTarget, args: InfoArgs) -> Result<()> {
    format::validate_template(args.format.as_deref())?;
    let mut client = Client::connect(host).await?;
    let node = client.node.get_node(GetNodeRequest {}).await?.into_inner();
    let mut object = describe(&node, &host.context);
    let settings = match client.images.get_registries(GetRegistriesRequest {}).await {
        // Daemons of earlier releases do not implement this RPC.
        Err(status) if status.code() == tonic::Code::Unimplemented => GetRegistriesResponse::default(),
        reply => reply?.into_inner(),
    };
    add_registries(&mut object, &settings);
    object["Swarm"] = swarm::describe(&mut client).await?;
    format::print_one(args.format.as_deref(), "system.dockerInfo", &object, || render_text(&object))
}

/// Builds Docker's `info` object, as far as its fields apply to Orca.
fn describe(node: &GetNodeResponse, context: &str) -> Json {
    let description = node.description.clone().unwrap_or_default();
    let paused = node.containers_paused;
    json!({
        "ID": node.id,
        "Containers": node.containers_total,
        "ContainersRunning": node.containers_running.saturating_sub(paused),
        "ContainersPaused": paused,
        "ContainersStopped": node.containers_total.saturating_sub(node.containers_running),
        "Images": node.images,
        "Driver": "overlay2",
        "DriverStatus": [],
        "Plugins": { "Volume": ["local"], "Network": ["bridge", "host", "ipvlan", "macvlan", "none"], "Authorization": null, "Log": ["journald", "json-file", "local", "none", "syslog"] },
        "MemoryLimit": true,
        "SwapLimit": true,
        "CpuCfsPeriod": true,
        "CpuCfsQuota": true,
        "CPUShares": true,
        "CPUSet": true,
        "PidsLimit": true,
        "IPv4Forwarding": true,
        "Debug": false,
        "NFd": node.open_files,
        "OomKillDisable": node.cgroup_version == "1",
        "NGoroutines": node.running_tasks,
        "SystemTime": clock::now().to_rfc3339(),
        "LoggingDriver": if node.logging_driver.is_empty() { "json-file" } else { &node.logging_driver },
        "CgroupDriver": "cgroupfs",
        "CgroupVersion": node.cgroup_version,
        "NEventsListener": 0,
        "KernelVersion": node.kernel_version,
        "OperatingSystem": node.operating_system,
        "OSVersion": "",
        "OSType": description.os,
        "Architecture": description.architecture,
        "IndexServerAddress": "https://index.docker.io/v1/",
        "RegistryConfig": {},
        "NCPU": description.nano_cpus / 1_000_000_000,
        "MemTotal": description.memory,
        "GenericResources": if description.generic.is_empty() { Json::Null } else { generic_resources(&description.generic) },
        "DockerRootDir": node.data_dir,
        "HttpProxy": "",
        "HttpsProxy": "",
        "NoProxy": "",
        "Name": description.hostname,
        "Labels": description.labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>(),
        "ExperimentalBuild": false,
        "ServerVersion": description.engine_version,
        "Runtimes": runtimes(&node.runtimes),
        "DefaultRuntime": "orca",
        "LiveRestoreEnabled": true,
        "Isolation": "",
        "InitBinary": "orca",
        "ContainerdCommit": { "ID": "" },
        "RuncCommit": { "ID": "" },
        "InitCommit": { "ID": "" },
        "SecurityOptions": node.security_options,
        "FirewallBackend": { "Driver": "nftables" },
        "CDISpecDirs": node.cdi_dirs,
        "Warnings": null,
        "ClientInfo": { "Debug": false, "Version": env!("CARGO_PKG_VERSION"), "Context": context, "Plugins": [], "Warnings": null },
    })
}

/// Adds the daemon's registry and proxy settings to the `info` object.
fn add_registries(object: &mut Json, settings: &GetRegistriesResponse) {
    let index = |name: &str, mirrors: &[String], secure: bool, official: bool| json!({ "Name": name, "Mirrors": mirrors, "Secure": secure, "Official": official });
    let mut indexes = serde_json::Map::new();
    indexes.insert("docker.io".into(), index("docker.io", &settings.mirrors, true, true));
    let (networks, hosts): (Vec<&String>, Vec<&String>) = settings.insecure.iter().partition(|text| text.contains('/'));
    indexes.extend(hosts.into_iter().map(|host| (host.clone(), index(host, &[], false, false))));
    let own = ["::1/128", "127.0.0.0/8"].into_iter();
    let networks: Vec<&str> = own.chain(networks.into_iter().map(String::as_str)).collect();
    object["RegistryConfig"] =
        json!({ "IndexConfigs": indexes, "InsecureRegistryCIDRs": networks, "Mirrors": settings.mirrors });
    object["HttpProxy"] = settings.http_proxy.clone().into();
    object["HttpsProxy"] = settings.https_proxy.clone().into();
    object["NoProxy"] = settings.no_proxy.clone().into();
}

/// Returns the `Runtimes` object: the configured runtimes and the built-in runtime, by name.
fn runtimes(programs: &BTreeMap<String, String>) -> Json {
    let all = programs.iter().map(|(name, path)| (name.as_str(), path.as_str())).chain([("orca", "orca")]);
    all.collect::<BTreeMap<_, _>>().into_iter().map(|(name, path)| (name.to_owned(), json!({ "path": path }))).collect()
}

/// Prints a security option such as `name=seccomp,profile=builtin` in Docker's layout.
fn security_option(line: &mut impl FnMut(&str, String), option: &str) {
    for (key, value) in option.split(',').filter_map(|part| part.split_once('=')) {
        match key {
            "name" => line("  ", value.to_owned()),
            "profile" => line("   Profile: ", value.to_owned()),
            other => line(&format!("   {other}: "), value.to_owned()),
        }
    }
}

/// Prints a heading and one line per item, or nothing if the list is empty.
fn list_section(line: &mut impl FnMut(&str, String), label: &str, list: &Json) {
    let texts = texts(list);
    if !texts.is_empty() {
        line(&format!(" {label}:"), String::new());
        texts.into_iter().for_each(|text| line("  ", text));
    }
}

fn texts(list: &Json) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Json::as_str).map(str::to_owned).collect()
}

fn space_separated(list: &Json) -> String {
    texts(list).join(" ")
}

/// Returns the insecure registries: host names first, then CIDR ranges.
fn insecure(config: &Json) -> Vec<String> {
    let indexes = config["IndexConfigs"].as_object();
    let hosts = indexes.into_iter().flatten().filter(|(_, index)| index["Secure"] == false);
    hosts.map(|(host, _)| host.clone()).chain(texts(&config["InsecureRegistryCIDRs"])).collect()
}

fn render_text(object: &Json) -> String {
    let get = |path: &str| match object.pointer(path) {
        Some(Json::String(text)) => text.clone(),
        Some(other) => other.to_string(),
        None => String::new(),
    };
    let memory = human::binary_size(object["MemTotal"].as_u64().unwrap_or(0));
    let mut text = String::new();
    let mut line = |label: &str, value: String| {
        let _ = writeln!(text, "{label}{value}");
    };
    line("Client: Orca", String::new());
    line(" Version:    ", get("/ClientInfo/Version"));
    line(" Context:    ", get("/ClientInfo/Context"));
    line(" Debug Mode: ", get("/ClientInfo/Debug"));
    line("", String::new());
    line("Server:", String::new());
    line(" Containers: ", get("/Containers"));
    line("  Running: ", get("/ContainersRunning"));
    line("  Paused: ", get("/ContainersPaused"));
    line("  Stopped: ", get("/ContainersStopped"));
    line(" Images: ", get("/Images"));
    line(" Server Version: ", get("/ServerVersion"));
    line(" Storage Driver: ", get("/Driver"));
    line(" Logging Driver: ", get("/LoggingDriver"));
    line(" Cgroup Driver: ", get("/CgroupDriver"));
    line(" Cgroup Version: ", get("/CgroupVersion"));
    line(" Plugins:", String::new());
    for kind in ["Volume", "Network", "Log"] {
        line(&format!("  {kind}: "), space_separated(&object["Plugins"][kind]));
    }
    list_section(&mut line, "CDI spec directories", &object["CDISpecDirs"]);
    swarm::render_text(&object["Swarm"], &mut line);
    line(
        " Runtimes: ",
        object["Runtimes"].as_object().into_iter().flat_map(|all| all.keys()).cloned().collect::<Vec<_>>().join(" "),
    );
    line(" Default Runtime: ", get("/DefaultRuntime"));
    line(" Init Binary: ", get("/InitBinary"));
    line(" Security Options:", String::new());
    for option in object["SecurityOptions"].as_array().into_iter().flatten().filter_map(Json::as_str) {
        security_option(&mut line, option);
    }
    line(" Kernel Version: ", get("/KernelVersion"));
    line(" Operating System: ", get("/OperatingSystem"));
    line(" OSType: ", get("/OSType"));
    line(" Architecture: ", get("/Architecture"));
    line(" CPUs: ", get("/NCPU"));
    line(" Total Memory: ", memory);
    line(" Name: ", get("/Name"));
    line(" ID: ", get("/ID"));
    line(" Docker Root Dir: ", get("/DockerRootDir"));
    line(" Debug Mode: ", get("/Debug"));
    for (label, key) in
        [(" HTTP Proxy: ", "/HttpProxy"), (" HTTPS Proxy: ", "/HttpsProxy"), (" No Proxy: ", "/NoProxy")]
    {
        if !get(key).is_empty() {
            line(label, get(key));
        }
    }
    list_section(&mut line, "Labels", &object["Labels"]);
    line(" Experimental: ", get("/ExperimentalBuild"));
    line(" Insecure Registries:", String::new());
    for registry in insecure(&object["RegistryConfig"]) {
        line("  ", registry);
    }
    list_section(&mut line, "Registry Mirrors", &object["RegistryConfig"]["Mirrors"]);
    line(" Live Restore Enabled: ", get("/LiveRestoreEnabled"));
    text
}
