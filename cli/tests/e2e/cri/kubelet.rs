//! A stand-in for the kubelet.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use k8s_cri::v1 as wire;
use k8s_cri::v1::image_service_client::ImageServiceClient;
use k8s_cri::v1::runtime_service_client::RuntimeServiceClient;
use serde_json::{Value, json};
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::support::Node;

pub type Runtime = RuntimeServiceClient<Channel>;

/// A node with CRI, busybox and a bridge network.
pub struct Kubelet {
    pub node: Node,
    pub tokio: tokio::runtime::Runtime,
}

impl Kubelet {
    pub fn start() -> Self {
        Self::start_with(Node::prepare(&[]))
    }

    /// Turns CRI on for a node whose daemon does not run.
    pub fn start_with(mut node: Node) -> Self {
        let dir = node.files().join("cni");
        std::fs::create_dir_all(&dir).unwrap();
        let dir = dir.to_str().unwrap();
        node.add_args(&["--cri", "--cni-conf-dir", dir, "--cni-bin-dir", dir, "--cni-bin-dir", "/usr/lib/cni"]);
        node.start_daemon();

        let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let kubelet = Self { node: node.with_busybox(), tokio };
        kubelet.set_plugins(&[kubelet.bridge()]);
        kubelet
    }

    pub fn bridge(&self) -> Value {
        let ipam = json!({"type": "host-local", "subnet": "10.244.0.0/24", "dataDir": self.node.files().join("ipam")});
        json!({"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "ipam": ipam})
    }

    pub fn network_file(&self) -> PathBuf {
        self.node.files().join("cni/pods.conflist")
    }

    pub fn set_plugins(&self, plugins: &[Value]) {
        let list = json!({"cniVersion": "1.0.0", "name": "pods", "plugins": plugins});
        std::fs::write(self.network_file(), list.to_string()).unwrap();
    }

    /// Installs a shell script as the plugin `name`. It runs in the node's directory of files.
    pub fn install_plugin(&self, name: &str, script: &str) {
        let path = self.node.files().join("cni").join(name);
        std::fs::write(&path, format!("#!/bin/sh\ncd {}\n{script}\n", self.node.files().display())).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Returns what exists of pods: their records, allocated addresses, interfaces, mounts and containers.
    pub fn remains(&self) -> Vec<String> {
        let names = |dir: PathBuf| {
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
            Vec::from_iter(entries.map(|entry| entry.path().display().to_string()))
        };
        let (data, run) = (self.node.data_dir(), self.node.run_dir());

        let mut found =
            [data.join("pods"), data.join("containers"), run.join("netns"), run.join("secrets")].map(names).concat();
        found.retain(|path| Path::new(path).file_name().unwrap().len() >= 64);
        found.extend(names(self.node.files().join("ipam/pods")).into_iter().filter(|path| path.contains("/10.244.")));
        found.extend(self.node.in_host(&["ip", "-o", "link", "show", "type", "veth"]).lines().map(String::from));
        found
    }

    pub fn socket(&self) -> PathBuf {
        self.node.run_dir().join("cri.sock")
    }

    fn channel(&self) -> Channel {
        self.tokio.block_on(api::client::connect_unix(&self.socket())).unwrap()
    }

    pub fn runtime(&self) -> Runtime {
        Runtime::new(self.channel())
    }

    pub fn images(&self) -> ImageServiceClient<Channel> {
        ImageServiceClient::new(self.channel())
    }

    pub fn call<T>(&self, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
        self.tokio.block_on(call).map(Response::into_inner)
    }

    pub fn pod_config(&self, name: &str) -> wire::PodSandboxConfig {
        wire::PodSandboxConfig {
            metadata: Some(wire::PodSandboxMetadata {
                name: name.into(),
                uid: "1".into(),
                namespace: "test".into(),
                attempt: 0,
            }),
            hostname: name.into(),
            log_directory: self.node.files().join("logs").join(name).display().to_string(),
            ..Default::default()
        }
    }

    pub fn try_run_pod(&self, config: wire::PodSandboxConfig) -> Result<String, Status> {
        let request = wire::RunPodSandboxRequest { config: Some(config), ..Default::default() };
        self.call(self.runtime().run_pod_sandbox(request)).map(|response| response.pod_sandbox_id)
    }

    pub fn run_pod(&self, name: &str) -> String {
        self.try_run_pod(self.pod_config(name)).unwrap()
    }

    pub fn pods(&self) -> Vec<wire::PodSandbox> {
        self.call(self.runtime().list_pod_sandbox(wire::ListPodSandboxRequest::default())).unwrap().items
    }

    pub fn pod_status(&self, id: &str) -> wire::PodSandboxStatus {
        let request = wire::PodSandboxStatusRequest { pod_sandbox_id: id.into(), verbose: false };
        self.call(self.runtime().pod_sandbox_status(request)).unwrap().status.unwrap()
    }

    pub fn address(&self, pod: &str) -> String {
        self.pod_status(pod).network.unwrap().ip
    }

    pub fn stop_pod(&self, id: &str) -> Result<(), Status> {
        self.call(self.runtime().stop_pod_sandbox(wire::StopPodSandboxRequest { pod_sandbox_id: id.into() })).map(drop)
    }

    pub fn remove_pod(&self, id: &str) {
        self.call(self.runtime().remove_pod_sandbox(wire::RemovePodSandboxRequest { pod_sandbox_id: id.into() }))
            .unwrap();
    }

    pub fn try_create(&self, pod: &str, config: wire::ContainerConfig) -> Result<String, Status> {
        let request =
            wire::CreateContainerRequest { pod_sandbox_id: pod.into(), config: Some(config), sandbox_config: None };
        self.call(self.runtime().create_container(request)).map(|response| response.container_id)
    }

    pub fn try_start(&self, id: &str) -> Result<(), Status> {
        self.call(self.runtime().start_container(wire::StartContainerRequest { container_id: id.into() })).map(drop)
    }

    /// Creates and starts a container.
    pub fn run(&self, pod: &str, config: wire::ContainerConfig) -> String {
        let id = self.try_create(pod, config).unwrap();
        self.try_start(&id).unwrap();
        id
    }

    pub fn status(&self, id: &str) -> wire::ContainerStatus {
        let request = wire::ContainerStatusRequest { container_id: id.into(), verbose: false };
        self.call(self.runtime().container_status(request)).unwrap().status.unwrap()
    }

    pub fn wait_for_exit(&self, id: &str) -> wire::ContainerStatus {
        self.node
            .wait_for("the container has exited", || self.status(id).state() == wire::ContainerState::ContainerExited);
        self.status(id)
    }

    pub fn try_exec(&self, id: &str, script: &str, timeout: i64) -> Result<wire::ExecSyncResponse, Status> {
        self.call(self.runtime().exec_sync(wire::ExecSyncRequest {
            container_id: id.into(),
            cmd: shell(script),
            timeout,
        }))
    }

    /// Runs a script that must succeed, and returns its trimmed output.
    pub fn exec(&self, id: &str, script: &str) -> String {
        let response = self.try_exec(id, script, 0).unwrap();
        assert_eq!(response.exit_code, 0, "{script}: {}", String::from_utf8_lossy(&response.stderr));
        String::from_utf8(response.stdout).unwrap().trim().into()
    }

    /// Starts a container that serves `hello` on port 80 of the pod, and waits for that.
    pub fn run_server(&self, pod: &str) -> String {
        let id = self.run(pod, container("web", "echo hello >/tmp/index.html; exec httpd -f -h /tmp"));
        self.node
            .wait_for("the server responds", || self.try_exec(&id, "wget -qO- localhost", 0).unwrap().exit_code == 0);
        id
    }
}

pub fn shell(script: &str) -> Vec<String> {
    ["sh", "-c", script].map(String::from).into()
}

/// Returns a container with Kubernetes' default namespaces.
pub fn container(name: &str, script: &str) -> wire::ContainerConfig {
    let mut config = wire::ContainerConfig {
        metadata: Some(wire::ContainerMetadata { name: name.into(), attempt: 0 }),
        image: Some(wire::ImageSpec { image: "busybox".into(), ..Default::default() }),
        command: shell(script),
        log_path: format!("{name}/0.log"),
        ..Default::default()
    };
    set_pid_mode(&mut config, wire::NamespaceMode::Container);
    config
}

pub fn sleeper(name: &str) -> wire::ContainerConfig {
    container(name, "exec sleep 3000")
}

pub fn security(config: &mut wire::ContainerConfig) -> &mut wire::LinuxContainerSecurityContext {
    config.linux.get_or_insert_default().security_context.get_or_insert_default()
}

pub fn set_pid_mode(config: &mut wire::ContainerConfig, mode: wire::NamespaceMode) {
    security(config).namespace_options.get_or_insert_default().set_pid(mode);
}

pub fn pod_namespaces(config: &mut wire::PodSandboxConfig) -> &mut wire::NamespaceOption {
    config
        .linux
        .get_or_insert_default()
        .security_context
        .get_or_insert_default()
        .namespace_options
        .get_or_insert_default()
}
