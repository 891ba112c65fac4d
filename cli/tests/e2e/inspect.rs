//! Tests that `inspect` and `info` show the requested configuration, and that `inspect` finds every kind of object by
//! name.

use crate::support::Node;

#[test]
fn inspect_shows_config_and_finds_all_object_types() {
    let node = Node::start_with(&["--label", "zone=a", "--node-generic-resource", "gpu=2"]).with_busybox();
    check_requested_config(&node);
    check_lookup_by_name(&node);
}

fn check_requested_config(node: &Node) {
    node.ok(&["run", "-d", "--name", "db", "-v", "/kept", "busybox", "sleep", "1000"]);
    let bind = format!("type=bind,source={},target=/bound,readonly", node.files().display());
    let flags =
        ["--expose", "80", "-P", "--link", "db:store", "--volumes-from", "db:ro", "-v", "/own", "--mount", &bind];
    node.ok(&[&["run", "-d", "--name", "web"], &flags[..], &["busybox", "sleep", "1000"]].concat());

    let get = |template: &str| node.ok(&["inspect", "-f", template, "web"]).trim_end().to_owned();
    node.ok(&["rename", "db", "data"]);
    assert_eq!(
        get(
            "{{.HostConfig.PublishAllPorts}} {{.HostConfig.VolumesFrom}} {{.HostConfig.Links}} {{json .Config.Volumes}}"
        ),
        r#"true [db:ro] [/data:/web/store] {"/own":{}}"#
    );

    let mount = "{{range .HostConfig.Mounts}}{{.Type}} {{.Source}} {{.Target}} {{.ReadOnly}}{{end}}";
    assert_eq!(get(mount), format!("bind {} /bound true", node.files().display()));
    assert_eq!(get("{{json .ExecIDs}}"), "null");
    node.ok(&["exec", "-d", "web", "sleep", "1000"]);
    assert_eq!(get("{{len .ExecIDs}}"), "1");

    for field in ["LowerDir", "MergedDir"] {
        let dir = get(&format!("{{{{.GraphDriver.Data.{field}}}}}"));
        assert!(node.in_host(&["ls", &dir]).contains("etc"), "{field} is {dir}");
    }

    assert_eq!(
        node.ok(&["info", "-f", "{{.Labels}} {{json .GenericResources}} {{.CDISpecDirs}}"]).trim_end(),
        r#"[zone=a] [{"DiscreteResourceSpec":{"Kind":"gpu","Value":2}}] [/etc/cdi /var/run/cdi]"#
    );
}

fn check_lookup_by_name(node: &Node) {
    let service = ["service", "create", "-q", "--name", "shop", "--network", "none", "--stop-grace-period", "0s"];
    node.ok(&[&service[..], &["busybox", "sleep", "600"]].concat());
    node.ok(&["secret", "create", "key", node.file("key", "k").to_str().unwrap()]);
    node.ok(&["config", "create", "conf", node.file("conf", "c").to_str().unwrap()]);
    assert_eq!(node.ok(&["inspect", "-f", "{{.Spec.Name}}", "shop", "key", "conf"]), "shop\nkey\nconf\n");

    let task = node.ok(&["service", "ps", "-q", "shop"]);
    let shown = node.ok(&["inspect", "-f", "{{.ID}} {{.Status.State}}", &task[..12]]);
    assert_eq!(shown, format!("{} running\n", task.trim()));
    let container = node.ok(&["inspect", "--type", "container", "-f", "{{.Name}}", &task[..12]]);
    assert!(container.starts_with("/shop"), "{container}");

    for (kind, name, expected) in [
        ("service", "web", "No such service: web"),
        ("node", "self", "not part of a cluster"),
        ("plugin", "web", "Orca does not support managed plugins"),
    ] {
        let error = node.fails(1, &["inspect", "--type", kind, name]);
        assert!(error.contains(expected), "{error}");
    }
}
