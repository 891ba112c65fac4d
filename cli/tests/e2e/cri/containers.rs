//! The life, the log, the identity and the limits of a pod's container.

use std::fs;

use k8s_cri::v1 as wire;
use tonic::Code;

use super::kubelet::{Kubelet, container, security, set_pid_mode, sleeper};

#[test]
fn container_runs_once_and_reports_how_it_ended() {
    let kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    let ending = |id: &str| {
        let status = kubelet.wait_for_exit(id);
        (status.exit_code, status.reason)
    };

    let failed = kubelet.run(&pod, container("failed", "exit 3"));
    assert_eq!(ending(&failed), (3, "Error".into()));
    assert_eq!(kubelet.try_start(&failed).unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(kubelet.try_create(&pod, sleeper("failed")).unwrap_err().code(), Code::AlreadyExists);

    let typo =
        kubelet.try_create(&pod, wire::ContainerConfig { command: vec!["nope".into()], ..sleeper("typo") }).unwrap();
    assert!(kubelet.try_start(&typo).unwrap_err().message().contains("nope"));
    assert_eq!(ending(&typo), (128, "StartError".into()));

    let mut hungry = container("hungry", "exec dd if=/dev/zero of=/dev/null bs=100M count=1");
    let limit = wire::LinuxContainerResources { memory_limit_in_bytes: 16 << 20, ..Default::default() };
    hungry.linux.as_mut().unwrap().resources = Some(limit);
    assert_eq!(ending(&kubelet.run(&pod, hungry)), (137, "OOMKilled".into()));

    let polite = kubelet.run(&pod, container("polite", "trap 'exit 0' TERM; touch /ready; sleep 3000 & wait"));
    kubelet.exec(&polite, "until [ -e /ready ]; do sleep 0.1; done");
    kubelet
        .call(
            kubelet.runtime().stop_container(wire::StopContainerRequest { container_id: polite.clone(), timeout: 60 }),
        )
        .unwrap();
    assert_eq!(ending(&polite), (0, "Completed".into()));

    let running = kubelet.run(&pod, sleeper("running"));
    kubelet.stop_pod(&pod).unwrap();
    assert_eq!(kubelet.status(&running).exit_code, 137);
}

#[test]
fn invalid_container_is_refused_and_leaves_nothing() {
    let kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    let stranger = kubelet.run(&kubelet.run_pod("other"), sleeper("main"));
    let before = kubelet.remains();
    let refusal = |change: &dyn Fn(&mut wire::ContainerConfig)| {
        let mut config = sleeper("main");
        change(&mut config);
        kubelet.try_create(&pod, config).unwrap_err().code()
    };

    assert_eq!(refusal(&|config| config.image.as_mut().unwrap().image = "missing".into()), Code::NotFound);
    assert_eq!(refusal(&|config| config.log_path = "../escape".into()), Code::InvalidArgument);
    assert_eq!(refusal(&|config| security(config).privileged = true), Code::InvalidArgument);
    assert_eq!(refusal(&|config| security(config).run_as_group = Some(Default::default())), Code::InvalidArgument);
    assert_eq!(
        refusal(&|config| security(config).run_as_user = Some(wire::Int64Value { value: 1 << 32 })),
        Code::InvalidArgument
    );
    let join_stranger = |config: &mut wire::ContainerConfig| {
        set_pid_mode(config, wire::NamespaceMode::Target);
        security(config).namespace_options.as_mut().unwrap().target_id = stranger.clone();
    };
    assert_eq!(refusal(&join_stranger), Code::InvalidArgument);
    assert_eq!(kubelet.try_create("missing", sleeper("main")).unwrap_err().code(), Code::NotFound);

    assert_eq!(kubelet.remains(), before);
}

#[test]
fn log_has_the_kubelets_format_and_continues_after_rotation() {
    let kubelet = Kubelet::start();
    let script = "head -c 20000 /dev/zero | tr '\\0' x; echo; until [ -e /go ]; do sleep 0.1; done; echo late >&2";
    let id = kubelet.run(&kubelet.run_pod("shop"), container("main", script));
    let path = kubelet.status(&id).log_path;
    let records = |path: &str| {
        let text = fs::read_to_string(path).unwrap();
        Vec::from_iter(text.lines().map(|line| line.split_once("Z ").unwrap().1.to_owned()))
    };

    kubelet.node.wait_for("the long line is logged", || records(&path).len() == 2);
    let rotated = format!("{path}.1");
    sys::fs::rename(&path, &rotated).unwrap();
    let reopen = || {
        kubelet
            .call(kubelet.runtime().reopen_container_log(wire::ReopenContainerLogRequest { container_id: id.clone() }))
    };
    reopen().unwrap();
    // The container may exit before the command has.
    let _ = kubelet.try_exec(&id, "touch /go", 0);
    kubelet.wait_for_exit(&id);

    assert_eq!(
        records(&rotated),
        [format!("stdout P {}", "x".repeat(16384)), format!("stdout F {}", "x".repeat(3616))]
    );
    assert_eq!(records(&path), ["stderr F late"]);
    assert_eq!(reopen().unwrap_err().code(), Code::FailedPrecondition);
}

#[test]
fn variables_never_reach_the_disk() {
    let mut kubelet = Kubelet::start();
    let envs = vec![wire::KeyValue { key: "PASSWORD".into(), value: "swordfish".into() }];
    let id = kubelet.try_create(&kubelet.run_pod("shop"), wire::ContainerConfig { envs, ..sleeper("main") }).unwrap();

    kubelet.node.kill_daemon();
    kubelet.node.start_daemon();
    kubelet.try_start(&id).unwrap();
    assert_eq!(kubelet.exec(&id, "echo $PASSWORD"), "swordfish");

    let search =
        std::process::Command::new("grep").args(["-rla", "swordfish"]).arg(kubelet.node.data_dir()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&search.stdout), "");
}

#[test]
fn groups_of_the_image_apply_unless_the_policy_is_strict() {
    let kubelet = Kubelet::start();
    let script = "echo app:x:1234:1234::/:/bin/sh >>/etc/passwd; echo disk:x:6:app >>/etc/group";
    kubelet.node.ok(&["run", "--name", "edit", "busybox", "sh", "-c", script]);
    kubelet.node.ok(&["commit", "edit", "busybox"]);
    let pod = kubelet.run_pod("shop");

    let groups = |policy: wire::SupplementalGroupsPolicy| {
        let mut config = sleeper(policy.as_str_name());
        security(&mut config).run_as_user = Some(wire::Int64Value { value: 1234 });
        security(&mut config).run_as_group = Some(wire::Int64Value { value: 50 });
        security(&mut config).supplemental_groups = vec![70];
        security(&mut config).set_supplemental_groups_policy(policy);

        let id = kubelet.run(&pod, config);
        (kubelet.exec(&id, "id -G"), kubelet.status(&id).user.unwrap().linux.unwrap().supplemental_groups)
    };
    assert_eq!(groups(wire::SupplementalGroupsPolicy::Merge), ("50 6 70".into(), vec![6, 50, 70]));
    assert_eq!(groups(wire::SupplementalGroupsPolicy::Strict), ("50 70".into(), vec![50, 70]));
}

#[test]
fn shared_pid_namespace_outlasts_its_containers() {
    let kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    let sharer = |name: &str| {
        let mut config = sleeper(name);
        set_pid_mode(&mut config, wire::NamespaceMode::Pod);
        kubelet.run(&pod, config)
    };

    let first = sharer("first");
    let second = sharer("second");
    kubelet.exec(&second, "until [ $(pidof sleep | wc -w) = 2 ]; do usleep 100000; done");
    kubelet.call(kubelet.runtime().remove_container(wire::RemoveContainerRequest { container_id: first })).unwrap();
    assert_eq!(kubelet.exec(&second, "pidof sleep | wc -w"), "1");

    let listed = kubelet.call(kubelet.runtime().list_containers(wire::ListContainersRequest::default())).unwrap();
    assert_eq!(Vec::from_iter(listed.containers.into_iter().map(|container| container.id)), [second]);
    kubelet.remove_pod(&pod);
    assert_eq!(kubelet.remains(), [""; 0]);
}

#[test]
fn limits_change_in_place_and_usage_is_reported() {
    let kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    let id = kubelet.run_server(&pod);
    let update = |memory_limit_in_bytes| {
        let linux = Some(wire::LinuxContainerResources { memory_limit_in_bytes, ..Default::default() });
        let request = wire::UpdateContainerResourcesRequest { container_id: id.clone(), linux, ..Default::default() };
        kubelet.call(kubelet.runtime().update_container_resources(request))
    };

    update(64 << 20).unwrap();
    update(128 << 20).unwrap();
    assert_eq!(update(1).unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(kubelet.status(&id).resources.unwrap().linux.unwrap().memory_limit_in_bytes, 128 << 20);

    kubelet.node.get(&format!("http://{}", kubelet.address(&pod))).unwrap();
    let request = wire::PodSandboxStatsRequest { pod_sandbox_id: pod };
    let stats = kubelet.call(kubelet.runtime().pod_sandbox_stats(request)).unwrap().stats.unwrap().linux.unwrap();
    let memory = stats.containers[0].memory.unwrap();
    assert_eq!(memory.working_set_bytes.unwrap().value + memory.available_bytes.unwrap().value, 128 << 20);
    assert_ne!(memory.rss_bytes.unwrap().value, 0);
    assert_ne!(stats.cpu.unwrap().usage_core_nano_seconds.unwrap().value, 0);
    assert_ne!(stats.network.unwrap().default_interface.unwrap().rx_bytes.unwrap().value, 0);
}

#[test]
fn pod_without_a_default_interface_reports_no_network() {
    let kubelet = Kubelet::start();
    let request = wire::PodSandboxStatsRequest { pod_sandbox_id: kubelet.run_pod("empty") };

    let stats = kubelet.call(kubelet.runtime().pod_sandbox_stats(request)).unwrap().stats.unwrap();
    assert_eq!(stats.linux.unwrap().network, None);
}

#[test]
fn metrics_have_the_names_and_labels_of_cadvisor() {
    let kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    kubelet.run(&pod, sleeper("main"));

    let request = wire::ListMetricDescriptorsRequest {};
    let descriptors = kubelet.call(kubelet.runtime().list_metric_descriptors(request)).unwrap().descriptors;
    let request = wire::ListPodSandboxMetricsRequest {};
    let pod = kubelet.call(kubelet.runtime().list_pod_sandbox_metrics(request)).unwrap().pod_metrics.remove(0);

    let has = |metrics: &[wire::Metric], name: &str, label: (&str, &str)| {
        let keys = &descriptors.iter().find(|descriptor| descriptor.name == name).unwrap().label_keys;
        metrics.iter().filter(|metric| metric.name == name).any(|metric| {
            assert_eq!(metric.label_values.len(), keys.len());
            keys.iter().zip(&metric.label_values).any(|(key, value)| (key.as_str(), value.as_str()) == label)
        })
    };
    assert!(has(&pod.container_metrics[0].metrics, "container_memory_working_set_bytes", ("container", "main")));
    assert!(has(&pod.container_metrics[0].metrics, "container_cpu_usage_seconds_total", ("pod", "shop")));
    assert!(has(&pod.metrics, "container_network_receive_bytes_total", ("interface", "eth0")));
}

#[test]
fn background_process_of_a_hook_survives_its_output() {
    let kubelet = Kubelet::start();
    let id = kubelet.run(&kubelet.run_pod("shop"), sleeper("main"));

    // It writes more than a pipe holds, after the hook has returned.
    kubelet.exec(&id, "mkfifo /go; (cat /go; seq 100000 && seq 100000 >&2 && touch /done) &");
    kubelet.exec(&id, "echo >/go");
    kubelet.node.wait_for("the process has finished", || kubelet.exec(&id, "ls /done 2>&1 || true") == "/done");
}

#[test]
fn command_that_times_out_is_killed_with_its_children() {
    let kubelet = Kubelet::start();
    let id = kubelet.run(&kubelet.run_pod("shop"), sleeper("main"));

    assert_eq!(kubelet.try_exec(&id, "tail -f /dev/null & wait", 1).unwrap_err().code(), Code::DeadlineExceeded);
    kubelet.node.wait_for("its child is gone", || {
        kubelet.exec(&id, "ps -o stat,comm | grep -v ^Z | grep -c tail || true") == "0"
    });

    let response = kubelet.try_exec(&id, "echo out; echo err >&2; exit 4", 60).unwrap();
    assert_eq!(response, wire::ExecSyncResponse { stdout: b"out\n".into(), stderr: b"err\n".into(), exit_code: 4 });
}
