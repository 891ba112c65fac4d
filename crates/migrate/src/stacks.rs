//! Converts the services of a swarm to stack files. Pure.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::document::{fields, items, name, select, text};
use crate::plan::Plan;

const NAMESPACE: &str = "com.docker.stack.namespace";
/// The stack for services that belong to none.
const DEFAULT_STACK: &str = "services";
/// The start of the tags for images that a service names by ID.
const TAG_PREFIX: &str = "orca-migrated:";
/// A placement constraint that every node meets.
const ANY_NODE: &str = "node.platform.os == linux";

/// The keys of a service that have the same value as a field of `ContainerSpec`.
const CONTAINER_KEYS: [(&str, &str); 16] = [
    ("image", "Image"),
    ("entrypoint", "Command"),
    ("command", "Args"),
    ("environment", "Env"),
    ("hostname", "Hostname"),
    ("working_dir", "Dir"),
    ("user", "User"),
    ("group_add", "Groups"),
    ("init", "Init"),
    ("tty", "TTY"),
    ("stdin_open", "OpenStdin"),
    ("read_only", "ReadOnly"),
    ("stop_signal", "StopSignal"),
    ("cap_add", "CapabilityAdd"),
    ("cap_drop", "CapabilityDrop"),
    ("oom_score_adj", "OomScoreAdj"),
];

/// The objects of a swarm.
#[derive(Default)]
pub struct Swarm {
    pub services: Value,
    pub configs: Value,
    /// The networks of the services, by ID.
    pub networks: BTreeMap<String, Value>,
}

/// Adds a file for each stack and config to `plan`, and lists what the user must supply.
pub fn add(plan: &mut Plan, swarm: &Swarm) {
    let mut stacks: BTreeMap<&str, Value> = BTreeMap::new();
    for spec in items(&swarm.services).map(|service| &service["Spec"]) {
        let stack = spec["Labels"][NAMESPACE].as_str().unwrap_or(DEFAULT_STACK);
        let document = stacks.entry(stack).or_insert_with(|| json!({ "services": {} }));
        add_service(document, stack, &with_tagged_image(plan, spec), swarm);

        let task = &spec["TaskTemplate"];
        let omitted = json!({
            "security options": task["ContainerSpec"]["Privileges"],
            "generic resources": task["Resources"]["Reservations"]["GenericResources"],
        });
        for (what, _) in fields(&tidy(&omitted)) {
            plan.notes.push(format!("The stack file lacks the {what} of service {}: add them.", name(spec)));
        }
    }

    let mut external = BTreeSet::new();
    for (stack, document) in &stacks {
        let file = file_name(stack, "yml");
        plan.row("Stack", stack, format!("write {file}; the services keep running in Docker"));
        match yaml_serde::to_string(&tidy(document)) {
            Ok(yaml) => drop(plan.files.insert(file, yaml.into_bytes())),
            Err(error) => plan.blockers.push(format!("Stack {stack} cannot be written as YAML: {error}.")),
        }

        for (secret, _) in fields(&document["secrets"]) {
            external.insert(("Secret", secret, format!("supply it: orca secret create {secret} FILE")));
        }
        for (network, _) in
            fields(&document["networks"]).filter(|(key, it)| it["external"] == true && !is_built_in(key))
        {
            external.insert(("Network", network, network_advice(network, &stacks, swarm)));
        }
    }
    external.into_iter().for_each(|(kind, name, action)| plan.row(kind, name, action));

    for spec in items(&swarm.configs).map(|config| &config["Spec"]) {
        match STANDARD.decode(text(&spec["Data"])) {
            Ok(content) => drop(plan.files.insert(file_name(name(spec), "config"), content)),
            Err(error) => plan.blockers.push(format!("Config {} cannot be read: {error}.", name(spec))),
        }
    }
}

/// Replaces an image ID, by which other nodes cannot fetch the image, with a tag that `plan` gives to the copy.
fn with_tagged_image(plan: &mut Plan, original: &Value) -> Value {
    let mut spec = original.clone();
    let id = text(&original["TaskTemplate"]["ContainerSpec"]["Image"]);
    let Some(digits) = id.strip_prefix("sha256:") else { return spec };

    let tag = format!("{TAG_PREFIX}{digits:.12}");
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!(tag);
    match plan.images.iter_mut().find(|it| it.id.starts_with(id)) {
        Some(image) => image.tags.push(tag),
        None => plan.notes.push(format!("Image {id} of service {} is not copied: load it as {tag}.", name(original))),
    }
    spec
}

/// Returns how the user gets a network that a stack file declares as external.
fn network_advice(title: &str, stacks: &BTreeMap<&str, Value>, swarm: &Swarm) -> String {
    if let Some((owner, _)) = stacks.iter().find(|(_, it)| it["networks"][title]["name"].is_string()) {
        return format!("deploy stack {owner} first, which creates it");
    }

    let mut flags = Vec::new();
    if let Some(network) = swarm.networks.values().find(|it| name(it) == title) {
        flags.push(format!("-d {}", text(&network["Driver"])));
        flags.extend(chosen_pools(network).iter().map(|it| format!("--subnet {}", text(&it["subnet"]))));
        flags.extend((network["Internal"] == true).then(|| "--internal".to_owned()));
        flags.extend((network["Attachable"] == true).then(|| "--attachable".to_owned()));
    }
    format!("create it first: orca network create {options} {title}", options = flags.join(" "))
}

/// Returns the address pools that do not look like Swarm's own choices, which count up from 10.0.0.0/24.
fn chosen_pools(network: &Value) -> Vec<Value> {
    let is_automatic = |subnet: &str| subnet.starts_with("10.0.") && subnet.ends_with("/24");
    items(&network["IPAM"]["Config"])
        .filter(|it| !is_automatic(text(&it["Subnet"])) || !text(&it["IPRange"]).is_empty())
        .map(|it| json!({ "subnet": it["Subnet"], "ip_range": it["IPRange"] }))
        .collect()
}

/// Returns a name that cannot leave its directory. The name of a stack is only a label, which can have any value.
fn file_name(object: &str, extension: &str) -> String {
    format!("{}.{extension}", object.replace('/', "%2F"))
}

fn is_built_in(network: &str) -> bool {
    matches!(network, "host" | "bridge")
}

/// Adds a service, and the objects that it uses, to the stack file `document`.
fn add_service(document: &mut Value, stack: &str, spec: &Value, swarm: &Swarm) {
    let container = &spec["TaskTemplate"]["ContainerSpec"];
    let mut service = service(spec);

    for attachment in items(&spec["TaskTemplate"]["Networks"]) {
        let Some(network) = swarm.networks.get(text(&attachment["Target"])) else { continue };
        let settings = json!({ "aliases": attachment["Aliases"], "driver_opts": attachment["DriverOpts"] });
        service["networks"][name(network)] = if is_built_in(name(network)) { json!({}) } else { settings };

        let definition = network_definition(network, stack);
        if definition["driver"] == "bridge" {
            keep_bridge_on_each_node(&mut service["deploy"]);
        }
        document["networks"][name(network)] = definition;
    }

    for mount in items(&container["Mounts"]).filter(|it| it["Type"] == "volume" && it["Source"].is_string()) {
        let driver = &mount["VolumeOptions"]["DriverConfig"];
        // A name can be a template, which is not a valid key.
        document["volumes"][volume_key(mount)] =
            json!({ "name": mount["Source"], "driver": driver["Name"], "driver_opts": driver["Options"] });
    }
    for secret in items(&container["Secrets"]) {
        document["secrets"][text(&secret["SecretName"])] = json!({ "external": true });
    }
    for config in items(&container["Configs"]).map(|it| text(&it["ConfigName"])) {
        let stored = items(&swarm.configs).map(|it| &it["Spec"]).find(|it| name(it) == config);
        let driver = stored.map(|it| &it["Templating"]["Name"]);
        document["configs"][config] = json!({ "file": file_name(config, "config"), "template_driver": driver });
    }

    let prefix = format!("{stack}_");
    document["services"][name(spec).strip_prefix(&prefix).unwrap_or(name(spec))] = service;
}

/// Gives a service a constraint that restricts nothing, unless it is global or has one. In Swarm, each node has a
/// separate bridge. A stack file says that by placing each service on the network.
fn keep_bridge_on_each_node(deploy: &mut Value) {
    if !text(&deploy["mode"]).starts_with("global") && deploy["placement"]["constraints"][0].is_null() {
        deploy["placement"]["constraints"] = json!([ANY_NODE]);
    }
}

fn volume_key(mount: &Value) -> String {
    text(&mount["Source"]).replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "_")
}

fn network_definition(network: &Value, stack: &str) -> Value {
    if network["Labels"][NAMESPACE] != stack {
        return json!({ "external": true });
    }
    json!({
        "name": name(network),
        "driver": network["Driver"],
        "driver_opts": select(&network["Options"], |key| !key.ends_with("vxlanid_list")),
        "attachable": network["Attachable"],
        "internal": network["Internal"],
        "enable_ipv6": network["EnableIPv6"],
        "ipam": { "config": chosen_pools(network) },
        "labels": labels(network),
    })
}

fn service(spec: &Value) -> Value {
    let task = &spec["TaskTemplate"];
    let container = &task["ContainerSpec"];
    let mut service = json!({});
    for (key, field) in CONTAINER_KEYS {
        service[key] = container[field].clone();
    }
    for (key, field) in [("dns", "Nameservers"), ("dns_search", "Search"), ("dns_opt", "Options")] {
        service[key] = container["DNSConfig"][field].clone();
    }
    for limit in items(&container["Ulimits"]) {
        service["ulimits"][name(limit)] = json!({ "soft": limit["Soft"], "hard": limit["Hard"] });
    }

    service["labels"] = labels(container);
    service["sysctls"] = container["Sysctls"].clone();
    service["extra_hosts"] = items(&container["Hosts"]).map(text).flat_map(extra_hosts).collect();
    service["stop_grace_period"] = duration(&container["StopGracePeriod"]);
    service["healthcheck"] = healthcheck(&container["Healthcheck"]);
    service["logging"] = json!({ "driver": task["LogDriver"]["Name"], "options": task["LogDriver"]["Options"] });
    service["ports"] = items(&spec["EndpointSpec"]["Ports"]).map(port).collect();
    service["volumes"] = items(&container["Mounts"]).map(mount).collect();
    service["secrets"] = items(&container["Secrets"]).map(|it| grant(it, "SecretName")).collect();
    service["configs"] = items(&container["Configs"]).map(|it| grant(it, "ConfigName")).collect();
    service["deploy"] = deploy(spec);
    service
}

fn deploy(spec: &Value) -> Value {
    let (mode, replicas) = match fields(&spec["Mode"]).next().map(|(mode, settings)| (mode.as_str(), settings)) {
        Some(("Global", _)) => ("global", None),
        Some(("GlobalJob", _)) => ("global-job", None),
        Some(("ReplicatedJob", job)) => ("replicated-job", job["TotalCompletions"].as_u64()),
        _ => ("replicated", spec["Mode"]["Replicated"]["Replicas"].as_u64()),
    };

    let task = &spec["TaskTemplate"];
    let restart = &task["RestartPolicy"];
    let placement = &task["Placement"];
    let preferences: Value =
        items(&placement["Preferences"]).map(|it| json!({ "spread": it["Spread"]["SpreadDescriptor"] })).collect();
    json!({
        "mode": mode,
        "replicas": replicas,
        "labels": labels(spec),
        "endpoint_mode": spec["EndpointSpec"]["Mode"],
        "update_config": rollout(&spec["UpdateConfig"]),
        "rollback_config": rollout(&spec["RollbackConfig"]),
        "resources": {
            "limits": resources(&task["Resources"]["Limits"]),
            "reservations": resources(&task["Resources"]["Reservations"]),
        },
        "restart_policy": {
            "condition": restart["Condition"],
            "delay": duration(&restart["Delay"]),
            "max_attempts": restart["MaxAttempts"].as_u64().filter(|attempts| *attempts > 0),
            "window": duration(&restart["Window"]),
        },
        "placement": {
            "constraints": placement["Constraints"],
            "preferences": preferences,
            "max_replicas_per_node": replicas_per_node(spec),
        },
    })
}

/// Returns the service's limit per node. In Swarm, the replicas on each node have their own copy of a local volume. A
/// stack file says that with a limit, so several replicas on such a volume get one that restricts nothing.
fn replicas_per_node(spec: &Value) -> Option<u64> {
    let task = &spec["TaskTemplate"];
    let is_copied = |mount: &Value| {
        let driver = &mount["VolumeOptions"]["DriverConfig"];
        let source = text(&mount["Source"]);
        mount["Type"] == "volume"
            && mount["ReadOnly"] != true
            && !source.is_empty()
            && !model::is_per_replica(source)
            && matches!(text(&driver["Name"]), "" | model::LOCAL_DRIVER)
            && !model::is_network_file_system(text(&driver["Options"]["type"]))
    };

    let has_copies =
        spec["Labels"][model::SHARED_VOLUME_LABEL] != "true" && items(&task["ContainerSpec"]["Mounts"]).any(is_copied);
    let replicas = spec["Mode"]["Replicated"]["Replicas"].as_u64().filter(|count| *count > 1 && has_copies);
    task["Placement"]["MaxReplicas"].as_u64().filter(|limit| *limit > 0).or(replicas)
}

fn rollout(config: &Value) -> Value {
    json!({
        "parallelism": config["Parallelism"],
        "delay": duration(&config["Delay"]),
        "failure_action": config["FailureAction"],
        "monitor": duration(&config["Monitor"]),
        "max_failure_ratio": config["MaxFailureRatio"],
        "order": config["Order"],
    })
}

fn resources(amounts: &Value) -> Value {
    let cpus = amounts["NanoCPUs"].as_f64().map(|nanos| (nanos / 1e9).to_string());
    let memory = amounts["MemoryBytes"].as_u64().map(|bytes| bytes.to_string());
    json!({ "cpus": cpus, "memory": memory, "pids": amounts["Pids"] })
}

fn healthcheck(check: &Value) -> Value {
    json!({
        "test": check["Test"],
        "interval": duration(&check["Interval"]),
        "timeout": duration(&check["Timeout"]),
        "start_period": duration(&check["StartPeriod"]),
        "start_interval": duration(&check["StartInterval"]),
        "retries": check["Retries"],
    })
}

fn port(port: &Value) -> Value {
    json!({
        "target": port["TargetPort"],
        "published": port["PublishedPort"],
        "protocol": port["Protocol"],
        "mode": port["PublishMode"],
    })
}

fn mount(mount: &Value) -> Value {
    let source = if mount["Type"] == "volume" { json!(volume_key(mount)) } else { mount["Source"].clone() };
    json!({
        "type": mount["Type"],
        "source": source,
        "target": mount["Target"],
        "read_only": mount["ReadOnly"],
        "bind": { "propagation": mount["BindOptions"]["Propagation"] },
        "volume": { "nocopy": mount["VolumeOptions"]["NoCopy"], "subpath": mount["VolumeOptions"]["Subpath"] },
        "tmpfs": { "size": mount["TmpfsOptions"]["SizeBytes"], "mode": mount["TmpfsOptions"]["Mode"] },
    })
}

/// Converts a reference to a secret or config, whose name is in the field `source`.
fn grant(reference: &Value, source: &str) -> Value {
    let file = &reference["File"];
    json!({ "source": reference[source], "target": file["Name"], "uid": file["UID"], "gid": file["GID"], "mode": file["Mode"] })
}

/// Converts a line in the format of hosts(5).
fn extra_hosts(line: &str) -> Vec<String> {
    let mut words = line.split_whitespace();
    let address = words.next().unwrap_or_default();
    words.map(|host| format!("{host}:{address}")).collect()
}

fn labels(object: &Value) -> Value {
    let own = fields(&object["Labels"]).filter(|(key, _)| !key.starts_with("com.docker.stack."));
    own.map(|(key, value)| format!("{key}={}", text(value))).collect()
}

fn duration(nanos: &Value) -> Value {
    json!(nanos.as_f64().map(|nanos| format!("{}s", nanos / 1e9)))
}

/// Drops the fields that are not set, and protects strings from interpolation.
fn tidy(value: &Value) -> Value {
    match value {
        Value::String(string) => json!(string.replace('$', "$$")),
        Value::Array(list) => list.iter().map(tidy).collect(),
        Value::Object(object) => {
            let unset = [Value::Null, json!(false), json!(""), json!([]), json!({})];
            let tidied = object.iter().map(|(key, field)| match key.as_str() {
                // Here, a key has a meaning even without a value.
                "networks" | "driver_opts" => {
                    (key.clone(), Value::Object(fields(field).map(|(key, it)| (key.clone(), tidy(it))).collect()))
                }
                _ => (key.clone(), tidy(field)),
            });
            Value::Object(tidied.filter(|(_, field)| !unset.contains(field)).collect())
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::ImageMove;

    #[test]
    fn shared_network_and_image_id_can_be_deployed() {
        let task = json!({ "ContainerSpec": { "Image": "sha256:abc" }, "Networks": [{ "Target": "1" }] });
        let owner = json!({ "Name": "shop_web", "Labels": { NAMESPACE: "shop" }, "TaskTemplate": task });
        let ipam = json!({ "Config": [{ "Subnet": "10.55.0.0/24" }, { "Subnet": "10.0.1.0/24" }] });
        let network = json!({ "Name": "back", "Labels": { NAMESPACE: "shop" }, "IPAM": ipam });
        let services = json!([{ "Spec": owner }, { "Spec": { "Name": "guest", "TaskTemplate": task } }]);

        let mut plan = Plan::default();
        plan.images.push(ImageMove { id: "sha256:abc".into(), title: String::new(), tags: Vec::new(), copy: None });
        add(&mut plan, &Swarm { services, networks: [("1".to_owned(), network)].into(), ..Swarm::default() });
        let file: Value = yaml_serde::from_slice(&plan.files["shop.yml"]).unwrap();

        assert_eq!(file["services"]["web"]["image"], plan.images[0].tags[0]);
        assert_eq!(file["networks"]["back"]["ipam"]["config"], json!([{ "subnet": "10.55.0.0/24" }]));
        assert!(plan.rows.iter().any(|[_, name, action]| name == "back" && action.contains("stack shop first")));
    }

    #[test]
    fn replicas_keep_a_copy_of_their_volume_on_each_node() {
        let limit = |replicas: u64, max: u64, mount: Value| {
            let task = json!({ "ContainerSpec": { "Mounts": [mount] }, "Placement": { "MaxReplicas": max } });
            let spec = json!({ "Mode": { "Replicated": { "Replicas": replicas } }, "TaskTemplate": task });
            deploy(&spec)["placement"]["max_replicas_per_node"].as_u64()
        };
        let volume = |source: &str| json!({ "Type": "volume", "Source": source });

        assert_eq!(limit(3, 0, volume("data")), Some(3));
        assert_eq!(limit(3, 1, volume("data")), Some(1));
        assert_eq!(limit(1, 0, volume("data")), None);
        assert_eq!(limit(3, 0, volume("data-{{.Task.Slot}}")), None);
        assert_eq!(limit(3, 0, json!({ "Type": "volume", "Source": "data", "ReadOnly": true })), None);
    }

    #[test]
    fn services_keep_a_bridge_on_each_node() {
        let constraints = |driver: &str, mode: &str, own: Value| {
            let network = json!({ "Name": "back", "Driver": driver, "Labels": { NAMESPACE: "shop" } });
            let swarm = Swarm { networks: [("1".to_owned(), network)].into(), ..Swarm::default() };
            let task = json!({ "Networks": [{ "Target": "1" }], "Placement": { "Constraints": own } });
            let spec = json!({ "Name": "shop_web", "Mode": { mode: {} }, "TaskTemplate": task });

            let mut document = json!({});
            add_service(&mut document, "shop", &spec, &swarm);
            document["services"]["web"]["deploy"]["placement"]["constraints"].clone()
        };

        assert_eq!(constraints("bridge", "Replicated", Value::Null), json!([ANY_NODE]));
        assert_eq!(constraints("bridge", "Replicated", json!(["node.id == a"])), json!(["node.id == a"]));
        assert_eq!(constraints("bridge", "Global", Value::Null), Value::Null);
        assert_eq!(constraints("overlay", "Replicated", Value::Null), Value::Null);
    }

    #[test]
    fn stack_file_has_configs_and_lists_secrets() {
        let container = json!({
            "Image": "web",
            "Env": ["PRICE=$5"],
            "Secrets": [{ "SecretName": "token" }],
            "Configs": [{ "ConfigName": "site" }],
        });
        let spec = json!({
            "Name": "shop_web",
            "Labels": { NAMESPACE: "shop" },
            "Mode": { "Replicated": { "Replicas": 0 } },
            "TaskTemplate": { "ContainerSpec": container, "Networks": [{ "Target": "1" }] },
        });
        let swarm = Swarm {
            services: json!([{ "Spec": spec }]),
            configs: json!([{ "Spec": { "Name": "site", "Data": "eQo=" } }]),
            networks: [("1".to_owned(), json!({ "Name": "shared" }))].into(),
        };

        let mut plan = Plan::default();
        add(&mut plan, &swarm);
        let file: Value = yaml_serde::from_slice(&plan.files["shop.yml"]).unwrap();

        let expected = json!({
            "image": "web",
            "environment": ["PRICE=$$5"],
            "secrets": [{ "source": "token" }],
            "configs": [{ "source": "site" }],
            "deploy": { "mode": "replicated", "replicas": 0 },
            "networks": { "shared": {} },
        });
        assert_eq!(file["services"]["web"], expected);
        assert_eq!(plan.files[text(&file["configs"]["site"]["file"])], b"y\n");
        assert!(plan.rows.iter().any(|[kind, name, _]| kind == "Secret" && name == "token"));
    }
}
