//! Kills of the daemon, and reboots.

use std::time::{Duration, Instant};

use k8s_cri::v1 as wire;
use serde_json::json;
use tonic::Status;

use super::kubelet::{Kubelet, Runtime, sleeper};

fn restart(kubelet: &mut Kubelet) {
    kubelet.node.kill_daemon();
    kubelet.node.start_daemon();
}

#[test]
fn pod_outlives_the_daemon() {
    let mut kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    let web = kubelet.run_server(&pod);
    let before = (kubelet.pod_status(&pod), kubelet.status(&web));
    let url = format!("http://{}", kubelet.address(&pod));

    kubelet.node.kill_daemon();
    assert_eq!(kubelet.node.get(&url).unwrap(), "hello\n");
    kubelet.node.start_daemon();

    assert_eq!((kubelet.pod_status(&pod), kubelet.status(&web)), before);
    assert_eq!(kubelet.exec(&kubelet.run(&pod, sleeper("late")), "wget -qO- localhost"), "hello");
    kubelet.remove_pod(&pod);
    assert_eq!(kubelet.remains(), [""; 0]);
}

#[test]
fn reboot_stops_a_pod_and_frees_its_address() {
    let mut kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    let main = kubelet.run(&pod, sleeper("main"));
    let allocation = kubelet.node.files().join("ipam/pods").join(kubelet.address(&pod));
    let pid = kubelet.node.ok(&["inspect", "-f", "{{.State.Pid}}", &main]);

    kubelet.node.kill_daemon();
    let run = kubelet.node.run_dir().display().to_string();
    let power_off = format!("kill -KILL {} && umount -l {run}/netns {run}/secrets", pid.trim());
    assert!(std::process::Command::new("sh").args(["-c", &power_off]).status().unwrap().success());
    kubelet.node.start_daemon();

    assert_eq!(kubelet.pod_status(&pod).state(), wire::PodSandboxState::SandboxNotready);
    kubelet.wait_for_exit(&main);
    kubelet.node.wait_for("the address is free", || !allocation.exists());
    kubelet.remove_pod(&pod);
    kubelet.node.wait_for("nothing is left", || kubelet.remains().is_empty());
}

#[test]
fn plugin_that_outlives_the_daemon_leaks_no_address() {
    let mut kubelet = Kubelet::start();
    let script = "input=$(cat)
        [ $CNI_COMMAND = DEL ] || { touch waiting; until [ -e go ]; do sleep 0.1; done; }
        echo \"$input\" | /usr/lib/cni/bridge >result; echo $CNI_COMMAND >>calls";
    kubelet.install_plugin("slow", script);
    let mut slow = kubelet.bridge();
    slow["type"] = json!("slow");
    kubelet.set_plugins(&[slow]);

    kubelet.tokio.spawn(life_cycle(kubelet.runtime(), kubelet.pod_config("shop")));
    kubelet.node.wait_for("the plugin runs", || kubelet.node.files().join("waiting").exists());
    restart(&mut kubelet);
    kubelet.node.file("go", "");

    kubelet.node.wait_for("the sandbox is removed", || kubelet.pods().is_empty());
    assert_eq!(std::fs::read_to_string(kubelet.node.files().join("calls")).unwrap(), "ADD\nDEL\n");
    assert_eq!(kubelet.remains(), [""; 0]);
}

async fn life_cycle(mut runtime: Runtime, pod: wire::PodSandboxConfig) -> Result<(), Status> {
    let request = wire::RunPodSandboxRequest { config: Some(pod), ..Default::default() };
    let pod = runtime.run_pod_sandbox(request).await?.into_inner().pod_sandbox_id;

    let request = wire::CreateContainerRequest {
        pod_sandbox_id: pod.clone(),
        config: Some(sleeper("main")),
        sandbox_config: None,
    };
    let container_id = runtime.create_container(request).await?.into_inner().container_id;
    runtime.start_container(wire::StartContainerRequest { container_id }).await?;

    runtime.stop_pod_sandbox(wire::StopPodSandboxRequest { pod_sandbox_id: pod.clone() }).await?;
    runtime.remove_pod_sandbox(wire::RemovePodSandboxRequest { pod_sandbox_id: pod }).await.map(drop)
}

/// The pods start at evenly spread times before the kill, so it meets them in different steps.
#[test]
fn kill_at_any_step_leaks_nothing() {
    const PODS: u32 = 8;
    let mut kubelet = Kubelet::start();
    let begin = Instant::now();
    kubelet.tokio.block_on(life_cycle(kubelet.runtime(), kubelet.pod_config("timed"))).unwrap();
    let cycle = begin.elapsed().min(Duration::from_secs(2));

    for round in 1..=4 {
        for number in 0..PODS {
            kubelet.tokio.spawn(life_cycle(kubelet.runtime(), kubelet.pod_config(&format!("pod-{number}"))));
            std::thread::sleep(cycle * round / PODS / 2);
        }
        restart(&mut kubelet);

        // The kubelet removes the pods that it no longer wants.
        kubelet.pods().iter().for_each(|pod| kubelet.remove_pod(&pod.id));
        kubelet.node.wait_for("nothing is left", || kubelet.remains().is_empty());
        assert_eq!(crate::leak_check::cgroups(&kubelet.node), [""; 0]);
    }
}
