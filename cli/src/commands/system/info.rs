//! The `orca info` command.

use std::fmt::Write as _;

use api::image::GetRegistriesRequest;
use api::node::GetNodeRequest;
use clap::Args;
use client::system::swarm_info;
use docker_types::convert;
use docker_types::types::{ClientInfo, ClientPlugin};
use serde_json::{Value as Json, json};

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::commands::buildx::BUILDX_VERSION;
use crate::error::Result;
use crate::output::{format, human};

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
    let now = clock::now();
    let settings = client.images.get_registries(GetRegistriesRequest {}).await?.into_inner();
    let mut info = convert::system_info(&node, &settings, swarm_info(&mut client).await?, now);
    let version = docker_types::ENGINE_VERSION.into();
    info.client_info =
        Some(ClientInfo { version, plugins: plugins(), context: host.context.clone(), ..ClientInfo::default() });
    let object = json!(info);
    format::print_one(args.format.as_deref(), "system.dockerInfo", &object, || render_text(&object))?;

    if args.format.is_none() {
        for warning in info.warnings.iter().flatten() {
            eprintln!("{warning}");
        }
    }
    Ok(())
}

/// Lists the built-in commands that are plugins in Docker. Ansible looks for them before it runs them.
fn plugins() -> Vec<ClientPlugin> {
    vec![
        ClientPlugin { name: "buildx".into(), version: BUILDX_VERSION.into() },
        ClientPlugin { name: "compose".into(), version: format!("v{}", model::compose_label::IMPLEMENTED_VERSION) },
    ]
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
    line("Client: Orca ", env!("CARGO_PKG_VERSION").into());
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
    render_swarm(&object["Swarm"], &mut line);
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

/// Prints the Swarm section in human-readable form.
fn render_swarm(swarm: &Json, line: &mut impl FnMut(&str, String)) {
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
