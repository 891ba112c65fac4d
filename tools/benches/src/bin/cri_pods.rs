//! Starts and removes pods through a CRI socket, with the calls of a kubelet.
//!
//! Usage: `cri_pods SOCKET start COUNT CGROUP LOG_DIRECTORY`, or `cri_pods SOCKET remove`. All pods are handled
//! concurrently. Prints the time as JSON.

use std::error::Error;
use std::path::Path;
use std::time::Instant;

use futures::future::try_join_all;
use k8s_cri::v1 as wire;
use k8s_cri::v1::runtime_service_client::RuntimeServiceClient;
use tonic::Status;
use tonic::transport::Channel;

type Client = RuntimeServiceClient<Channel>;

const IMAGE: &str = "docker.io/library/busybox:latest";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args = Vec::from_iter(std::env::args().skip(1));
    let args = Vec::from_iter(args.iter().map(String::as_str));
    let usage = "usage: cri_pods SOCKET start COUNT CGROUP LOG_DIRECTORY | cri_pods SOCKET remove";
    let (socket, command) = args.split_first().ok_or(usage)?;

    let mut client = Client::new(api::client::connect_unix(Path::new(socket)).await?);
    let existing = client.list_containers(wire::ListContainersRequest::default()).await?.into_inner().containers;

    let begin = Instant::now();
    match command {
        ["start", count, cgroup, logs] => {
            try_join_all((0..count.parse()?).map(|number| start(client.clone(), sandbox(number, cgroup, logs)))).await?
        }
        ["remove"] => try_join_all(existing.into_iter().map(|container| remove(client.clone(), container))).await?,
        _ => return Err(usage.into()),
    };

    println!("{}", serde_json::json!({"ms": begin.elapsed().as_secs_f64() * 1000.0}));
    Ok(())
}

fn sandbox(number: u32, cgroup: &str, logs: &str) -> wire::PodSandboxConfig {
    let name = format!("pod-{number}");
    let security = wire::LinuxSandboxSecurityContext { namespace_options: Some(namespaces()), ..Default::default() };

    wire::PodSandboxConfig {
        metadata: Some(wire::PodSandboxMetadata {
            name: name.clone(),
            uid: name.clone(),
            namespace: "bench".into(),
            attempt: 0,
        }),
        log_directory: format!("{logs}/{name}"),
        hostname: name,
        linux: Some(wire::LinuxPodSandboxConfig {
            cgroup_parent: cgroup.into(),
            security_context: Some(security),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Returns the namespaces of a pod with Kubernetes' defaults.
fn namespaces() -> wire::NamespaceOption {
    wire::NamespaceOption { pid: wire::NamespaceMode::Container.into(), ..Default::default() }
}

async fn start(mut client: Client, sandbox: wire::PodSandboxConfig) -> Result<(), Status> {
    let request = wire::RunPodSandboxRequest { config: Some(sandbox.clone()), ..Default::default() };
    let pod_sandbox_id = client.run_pod_sandbox(request).await?.into_inner().pod_sandbox_id;

    let security = wire::LinuxContainerSecurityContext { namespace_options: Some(namespaces()), ..Default::default() };
    let config = wire::ContainerConfig {
        metadata: Some(wire::ContainerMetadata { name: "main".into(), attempt: 0 }),
        image: Some(wire::ImageSpec { image: IMAGE.into(), ..Default::default() }),
        command: vec!["sleep".into(), "3000".into()],
        log_path: "main/0.log".into(),
        linux: Some(wire::LinuxContainerConfig { security_context: Some(security), ..Default::default() }),
        ..Default::default()
    };
    let request = wire::CreateContainerRequest { pod_sandbox_id, config: Some(config), sandbox_config: Some(sandbox) };
    let container_id = client.create_container(request).await?.into_inner().container_id;

    client.start_container(wire::StartContainerRequest { container_id }).await.map(drop)
}

async fn remove(mut client: Client, container: wire::Container) -> Result<(), Status> {
    let wire::Container { id, pod_sandbox_id, .. } = container;
    client.stop_container(wire::StopContainerRequest { container_id: id.clone(), timeout: 0 }).await?;
    client.stop_pod_sandbox(wire::StopPodSandboxRequest { pod_sandbox_id: pod_sandbox_id.clone() }).await?;

    client.remove_container(wire::RemoveContainerRequest { container_id: id }).await?;
    client.remove_pod_sandbox(wire::RemovePodSandboxRequest { pod_sandbox_id }).await.map(drop)
}
