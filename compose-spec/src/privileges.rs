//! Lists the access that a project requests beyond isolated containers: host privileges, local files and existing
//! resources.

use std::path::{Path, PathBuf};

use crate::node::{Map, Node};
use crate::project::Project;
use crate::service::Service;

/// Access to the host or to the user's data that a project requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Privilege {
    /// The service or resource that requests the access, such as `service web` or `secret key`.
    pub owner: String,
    /// The attribute and its value. Contains unescaped text from the Compose file.
    pub description: String,
    /// The local file or directory to read, if the privilege is read access only. Reading a file that was fetched with
    /// the project is harmless.
    pub read_path: Option<PathBuf>,
}

/// Lists the privileges of all services and resources. Includes disabled services, because builds can depend on them.
pub fn privileges(project: &Project) -> Vec<Privilege> {
    let mut collector = PrivilegeCollector { directory: &project.directory, owner: String::new(), found: Vec::new() };
    for service in project.all_services() {
        collector.owner = format!("service {}", service.name);
        collector.isolation(service);
        collector.shared_namespaces(project, service);
        collector.mounts(service);
        collector.commands(service);

        if let Some(build) = service.node.get("build") {
            collector.build(build);
            // The built image replaces any local image of that name, which the user may later run with any privileges.
            text(service.node, "image")
                .into_iter()
                .for_each(|image| collector.add(format!("builds and tags: {image}")));
        }
    }

    let sections: [(&str, &Map); 4] = [
        ("volume", &project.volumes),
        ("network", &project.networks),
        ("secret", &project.secrets),
        ("config", &project.configs),
    ];

    for (kind, resources) in sections {
        for (key, resource) in resources {
            collector.owner = format!("{kind} {key}");
            collector.resource(resource, &format!("{}_{key}", project.name));
        }
    }
    collector.found
}

fn text<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.get(key).and_then(Node::as_str).filter(|text| !text.is_empty())
}

/// Returns whether a flag has any value other than null or false, so that unexpected forms are also reported.
fn is_enabled(node: &Node, key: &str) -> bool {
    node.get(key).is_some_and(|value| !value.is_null() && value.as_bool() != Some(false))
}

struct PrivilegeCollector<'a> {
    directory: &'a Path,
    owner: String,
    found: Vec<Privilege>,
}

impl PrivilegeCollector<'_> {
    fn add(&mut self, description: impl Into<String>) {
        self.found.push(Privilege { owner: self.owner.clone(), description: description.into(), read_path: None });
    }

    fn read(&mut self, description: &str, path: impl AsRef<Path>) {
        let read_path = Some(self.directory.join(path));
        self.found.push(Privilege { owner: self.owner.clone(), description: description.to_owned(), read_path });
    }

    /// The node expands templates, and recognizes the API socket without resolving the symlinks before a `..`. Such a
    /// source is a privilege even if it names a fetched file here.
    fn read_only_bind(&mut self, source: &str) {
        match source.contains("{{") || source.split('/').any(|part| part == "..") {
            true => self.add(format!("bind mount: {source}")),
            false => self.read("read-only bind mount", source),
        }
    }

    fn isolation(&mut self, service: Service) {
        for key in ["privileged", "use_api_socket", "gpus"].into_iter().filter(|key| is_enabled(service.node, key)) {
            self.add(key);
        }

        for key in ["network_mode", "pid", "ipc", "uts", "userns_mode", "cgroup"] {
            if let Some(mode) = service.text(key).filter(|mode| *mode == "host" || mode.starts_with("container:")) {
                self.add(format!("{key}: {mode}"));
            }
        }

        for key in ["cgroup_parent", "runtime", "x-orca-api-role"] {
            text(service.node, key).into_iter().for_each(|value| self.add(format!("{key}: {value}")));
        }

        // `extra_hosts` gives a container access to the host's ports and to cloud metadata addresses.
        for key in ["cap_add", "device_cgroup_rules", "security_opt", "external_links", "extra_hosts"] {
            let is_harmless = |value: &str| key == "security_opt" && value.starts_with("no-new-privileges");
            service
                .texts(key)
                .filter(|value| !is_harmless(value))
                .for_each(|value| self.add(format!("{key}: {value}")));
        }

        for device in service.list(&["devices"]) {
            self.add(format!("devices: {}", text(device, "source").or(device.as_str()).unwrap_or_default()));
        }

        if !service.list(&["deploy", "resources", "reservations", "devices"]).is_empty() {
            self.add("deploy.resources.reservations.devices");
        }

        // Other logging drivers connect from the host and read TLS keys there.
        let driver = service.node.get("logging").and_then(|logging| text(logging, "driver"));
        if let Some(driver) = driver.filter(|driver| !["json-file", "local", "none"].contains(driver)) {
            self.add(format!("logging driver: {driver}"));
        }
    }

    /// Reports `pid` and `ipc` modes of the form `service:NAME`. The target is looked up by container name. The Compose
    /// file chooses that name, so it can refer to any container.
    fn shared_namespaces(&mut self, project: &Project, service: Service) {
        for key in ["pid", "ipc"] {
            if let Some(name) = service.text(key).and_then(|mode| mode.strip_prefix("service:")) {
                self.add(format!("{key}: container:{}", project.first_container_name(name)));
            }
        }
    }

    fn mounts(&mut self, service: Service) {
        for mount in service.list(&["volumes"]).iter().filter(|mount| text(mount, "type") == Some("bind")) {
            let source = text(mount, "source").unwrap_or_default();
            // A writable bind mount is a privilege even inside the project directory, because a container can create a
            // symlink there that a later mount follows.
            match mount.get("read_only").and_then(Node::as_bool) == Some(true) {
                true => self.read_only_bind(source),
                false => self.add(format!("bind mount: {source}")),
            }
        }

        for container in service.texts("volumes_from").filter(|name| name.starts_with("container:")) {
            self.add(format!("volumes_from: {container}"));
        }

        for rule in service.list(&[service.develop_key(), "watch"]) {
            self.read("watch", text(rule, "path").unwrap_or_default());
        }
    }

    fn commands(&mut self, service: Service) {
        if let Some(provider) = service.node.get("provider") {
            self.add(format!("provider: runs {} on this machine", text(provider, "type").unwrap_or_default()));
        }
        if is_enabled(service.node, "models") {
            self.add("models: runs the model runner on this machine");
        }

        let hooks = ["pre_start", "post_start", "pre_stop"].into_iter();
        let hooks = hooks.flat_map(|key| service.list(&[key]).iter().map(move |hook| (key, hook)));
        let watched = service
            .list(&[service.develop_key(), "watch"])
            .iter()
            .filter_map(|rule| Some(("watch", rule.get("exec")?)));
        for (key, _) in hooks.chain(watched).filter(|(_, hook)| is_enabled(hook, "privileged")) {
            self.add(format!("privileged {key} command"));
        }
    }

    fn build(&mut self, build: &Node) {
        let context = text(build, "context").unwrap_or(".");
        let others = build.entries("additional_contexts").filter_map(|(_, context)| context.as_str());
        let others = others.filter(|other| !other.starts_with("service:") && !other.starts_with("docker-image://"));
        for context in std::iter::once(context).chain(others) {
            if context.starts_with('/') || context == "." {
                self.read("build context", context);
            } else {
                // A remote repository is fetched with the user's credentials.
                self.add(format!("build context: {context}"));
            }
        }

        if build.get("dockerfile_inline").is_none() {
            let dockerfile = text(build, "dockerfile").unwrap_or("Dockerfile");
            if context.starts_with('/') || dockerfile.starts_with('/') {
                self.read("Dockerfile", Path::new(context).join(dockerfile));
            }
        }

        if is_enabled(build, "privileged") {
            self.add("build.privileged");
        }
        if text(build, "network") == Some("host") {
            self.add("build.network: host");
        }

        for key in ["ssh", "extra_hosts", "entitlements", "cache_from", "cache_to", "tags"] {
            let values = build.items(key).iter().filter_map(Node::as_str);
            // A cache source that is a plain image name is only pulled, so it needs no privilege.
            let values = values.filter(|value| key != "cache_from" || value.contains('='));
            values.for_each(|value| self.add(format!("build.{key}: {value}")));
        }
    }

    fn resource(&mut self, resource: &Node, default_name: &str) {
        let name = text(resource, "name").unwrap_or(default_name);
        if is_enabled(resource, "external") || name != default_name {
            self.add(format!("uses {name}, which may exist outside the project"));
        }

        if let Some(driver) = text(resource, "driver").filter(|driver| !["local", "bridge", "overlay"].contains(driver))
        {
            self.add(format!("driver: {driver}"));
        }

        for (key, value) in resource.entries("driver_opts") {
            // Mount options can contain a password.
            let value = if key == "o" { "(not shown)".to_owned() } else { value.scalar_text().unwrap_or_default() };
            self.add(format!("driver_opts.{key}: {value}"));
        }

        // The host routes the subnet to the project's containers, even if those addresses previously led to other
        // machines.
        let ranges = resource.get("ipam").map(|ipam| ipam.items("config")).unwrap_or_default();
        ranges
            .iter()
            .filter_map(|range| text(range, "subnet"))
            .for_each(|subnet| self.add(format!("subnet: {subnet}")));

        // Under `up` this is a bind mount, which also gives access to a directory or a socket.
        text(resource, "file").into_iter().for_each(|file| self.read_only_bind(file));
    }
}
