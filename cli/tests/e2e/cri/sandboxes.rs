//! What the containers of a pod share, and the pod's network.

use std::os::unix::fs::PermissionsExt;

use k8s_cri::v1 as wire;
use serde_json::json;
use tonic::Code;

use super::kubelet::{Kubelet, pod_namespaces, sleeper};
use crate::support::Node;

#[test]
fn cri_is_off_by_default_and_then_only_for_root() {
    let mut node = Node::start();
    assert!(!node.run_dir().join("cri.sock").exists());
    assert!(!node.data_dir().join("pods").exists());
    assert_eq!(node.in_host(&["ss", "-Htln"]), "");

    node.kill_daemon();
    let kubelet = Kubelet::start_with(node);
    assert_eq!(kubelet.socket().metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn containers_share_their_pod_and_nothing_with_another() {
    let kubelet = Kubelet::start();
    let mut config = kubelet.pod_config("shop");
    config.dns_config = Some(wire::DnsConfig { servers: vec!["10.96.0.10".into()], ..Default::default() });
    let sysctls = [("net.ipv4.conf.eth0.arp_ignore", "2"), ("kernel.shm_rmid_forced", "1")];
    config.linux.get_or_insert_default().sysctls = sysctls.map(|(name, value)| (name.into(), value.into())).into();

    let pod = kubelet.try_run_pod(config).unwrap();
    let web = kubelet.run_server(&pod);
    let sidecar = kubelet.run(&pod, sleeper("sidecar"));
    let stranger = kubelet.run(&kubelet.run_pod("other"), sleeper("main"));

    kubelet.exec(&web, "echo shared >/dev/shm/note");
    assert_eq!(kubelet.exec(&sidecar, "cat /dev/shm/note; wget -qO- localhost; hostname"), "shared\nhello\nshop");
    assert_eq!(kubelet.exec(&sidecar, "cat /etc/resolv.conf"), "nameserver 10.96.0.10");
    let values = "cd /proc/sys; cat net/ipv4/conf/eth0/arp_ignore kernel/shm_rmid_forced";
    assert_eq!(kubelet.exec(&sidecar, values), "2\n1");
    assert_eq!(kubelet.exec(&stranger, values), "0\n0");
    assert_eq!(kubelet.exec(&stranger, "ls /dev/shm"), "");

    for (kind, is_shared) in [("net", true), ("ipc", true), ("uts", true), ("pid", false), ("mnt", false)] {
        let namespace = |id: &str| kubelet.exec(id, &format!("readlink /proc/self/ns/{kind}"));
        assert_eq!(namespace(&web) == namespace(&sidecar), is_shared, "{kind}");
        assert_ne!(namespace(&web), namespace(&stranger), "{kind}");
    }
    assert_eq!(kubelet.exec(&stranger, &format!("wget -qO- {}", kubelet.address(&pod))), "hello");

    kubelet.pods().iter().for_each(|pod| kubelet.remove_pod(&pod.id));
    assert_eq!(kubelet.remains(), [""; 0]);
}

#[test]
fn pod_on_the_hosts_network_needs_no_plugin() {
    let kubelet = Kubelet::start();
    std::fs::remove_file(kubelet.network_file()).unwrap();

    let status = kubelet.call(kubelet.runtime().status(wire::StatusRequest::default())).unwrap().status.unwrap();
    let network = status.conditions.iter().find(|condition| condition.r#type == "NetworkReady").unwrap();
    assert!(!network.status);
    assert!(network.message.contains("no CNI configuration"), "{}", network.message);
    assert_eq!(kubelet.try_run_pod(kubelet.pod_config("shop")).unwrap_err().code(), Code::FailedPrecondition);

    let mut config = kubelet.pod_config("shop");
    pod_namespaces(&mut config).set_network(wire::NamespaceMode::Node);
    let pod = kubelet.try_run_pod(config).unwrap();
    kubelet.run_server(&pod);

    assert_eq!(kubelet.node.get("http://127.0.0.1").unwrap(), "hello\n");
    assert_eq!(kubelet.address(&pod), "");
}

#[test]
fn invalid_sandbox_is_refused_and_leaves_nothing() {
    let kubelet = Kubelet::start();
    let refusal = |change: &dyn Fn(&mut wire::PodSandboxConfig)| {
        let mut config = kubelet.pod_config("shop");
        change(&mut config);
        let code = kubelet.try_run_pod(config).unwrap_err().code();
        assert_eq!(kubelet.remains(), [""; 0]);
        assert_eq!(kubelet.pods(), []);
        code
    };

    assert_eq!(refusal(&|config| config.metadata = None), Code::InvalidArgument);
    assert_eq!(refusal(&|config| config.hostname = "x".repeat(65)), Code::InvalidArgument);
    assert_eq!(refusal(&|config| config.log_directory = "logs".into()), Code::InvalidArgument);
    for name in ["vm.no_such_setting", "net.//.vm.no_such_setting", "net.ipv4.no_such_setting"] {
        let code = refusal(&|config| config.linux.get_or_insert_default().sysctls = [(name.into(), "1".into())].into());
        assert_eq!(code, Code::InvalidArgument, "{name}");
    }
    assert_eq!(
        refusal(&|config| pod_namespaces(config).userns_options = Some(Default::default())),
        Code::Unimplemented
    );

    let request =
        wire::RunPodSandboxRequest { config: Some(kubelet.pod_config("shop")), runtime_handler: "kata".into() };
    assert_eq!(kubelet.call(kubelet.runtime().run_pod_sandbox(request)).unwrap_err().code(), Code::InvalidArgument);

    kubelet.install_plugin("broken", r#"[ $CNI_COMMAND = DEL ] || { echo '{"msg": "no luck"}'; exit 1; }"#);
    kubelet.set_plugins(&[kubelet.bridge(), json!({"type": "broken"})]);
    let error = kubelet.try_run_pod(kubelet.pod_config("shop")).unwrap_err();
    assert_eq!(error.message(), "CNI plugin broken failed in ADD: no luck");
    assert_eq!(kubelet.remains(), [""; 0]);

    kubelet.set_plugins(&[kubelet.bridge()]);
    kubelet.run_pod("shop");
    assert_eq!(kubelet.try_run_pod(kubelet.pod_config("shop")).unwrap_err().code(), Code::AlreadyExists);
}

#[test]
fn failed_disconnection_is_repeated_with_the_pods_own_configuration() {
    let kubelet = Kubelet::start();
    kubelet.install_plugin("moody", "[ ! -e angry ] && jq .prevResult");
    kubelet.set_plugins(&[kubelet.bridge(), json!({"type": "moody"})]);
    let pod = kubelet.run_pod("shop");
    std::fs::remove_file(kubelet.network_file()).unwrap();

    let angry = kubelet.node.file("angry", "");
    assert!(kubelet.stop_pod(&pod).unwrap_err().message().contains("moody failed in DEL"));
    assert_eq!(kubelet.pod_status(&pod).state(), wire::PodSandboxState::SandboxNotready);
    assert_eq!(kubelet.try_create(&pod, sleeper("main")).unwrap_err().code(), Code::FailedPrecondition);

    std::fs::remove_file(angry).unwrap();
    kubelet.remove_pod(&pod);
    assert_eq!(kubelet.remains(), [""; 0]);
    kubelet.stop_pod(&pod).unwrap();
}

#[test]
fn orcas_firewall_lets_the_traffic_of_pods_through() {
    // Without CRI, Orca's first network makes the host deny what it does not forward for Orca.
    let mut node = Node::prepare(&[]);
    node.in_host(&["sh", "-c", "echo 0 >/proc/sys/net/ipv4/ip_forward"]);
    node.start_daemon();
    node = node.with_busybox();
    node.ok(&["run", "-d", "busybox", "sleep", "3000"]);
    assert!(node.in_host(&["nft", "list", "chain", "ip", "filter", "FORWARD"]).contains("policy drop"));
    node.kill_daemon();

    // Pods on two bridges reach each other only through the host's forwarding.
    let kubelet = Kubelet::start_with(node);
    let server = kubelet.run_pod("server");
    kubelet.run_server(&server);
    let mut second = kubelet.bridge();
    second["bridge"] = "cni1".into();
    second["ipam"]["subnet"] = "10.244.1.0/24".into();
    kubelet.set_plugins(&[second]);
    let client = kubelet.run(&kubelet.run_pod("client"), sleeper("main"));

    kubelet.node.ok(&["network", "create", "another"]);
    kubelet.node.ok(&["run", "--rm", "--network", "another", "-p", "80", "busybox", "true"]);
    assert_eq!(kubelet.exec(&client, &format!("timeout 20 wget -qO- {}", kubelet.address(&server))), "hello");
}
