//! What a client writes, it reads back. These objects are completed by the node or the managers.

use std::collections::BTreeMap;

use proptest::collection::btree_map;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};

use super::http::Api;
use crate::support::Node;
use crate::users::{LISTEN, create, curl, run};

fn start_manager() -> Node {
    let node = Node::start_with(&LISTEN).with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    node
}

fn labels() -> impl Strategy<Value = BTreeMap<String, String>> {
    btree_map("x[a-zA-Z.]{0,8}", "[ -~]{0,8}", 1..3)
}

fn network(number: u8) -> impl Strategy<Value = Value> {
    let optional = vec![
        ("Gateway", json!(format!("10.71.{number}.254"))),
        ("IPRange", json!(format!("10.71.{number}.0/25"))),
        ("AuxiliaryAddresses", json!({"printer": format!("10.71.{number}.9")})),
    ];
    let kinds = select(vec![("bridge", "local"), ("overlay", "swarm"), ("bridge", "swarm")]);
    let parts = (kinds, subsequence(optional, 0..=3), labels(), labels(), any::<(bool, bool)>());

    parts.prop_map(move |((driver, scope), fields, labels, options, (internal, attachable))| {
        let mut pool = BTreeMap::from_iter(fields);
        pool.insert("Subnet", json!(format!("10.71.{number}.0/24")));
        json!({
            "Name": format!("net{number}"), "Driver": driver, "Scope": scope, "Labels": labels, "Options": options,
            "Internal": internal, "Attachable": attachable,
            "IPAM": {"Driver": "default", "Options": options, "Config": [pool]},
        })
    })
}

fn volume(number: u8) -> impl Strategy<Value = Value> {
    let options = select(vec![
        Value::Null,
        json!({"type": "tmpfs", "device": "tmpfs", "o": "uid=1,size=1024k"}),
        json!({"type": "none", "device": "/usr/", "o": "ro,bind"}),
    ]);
    (labels(), options).prop_map(move |(labels, options)| {
        json!({"Name": format!("data{number}"), "Driver": "local", "Labels": labels, "DriverOpts": options})
    })
}

#[track_caller]
fn assert_same_fields(shown: &Value, written: &Value) {
    for (key, value) in written.as_object().unwrap() {
        assert_eq!(&shown[key], value, "{key} of {written}");
    }
}

#[test]
fn networks_and_volumes_read_back() {
    let node = start_manager();
    let api = Api::of(&node);
    let mut runner = TestRunner::deterministic();

    for number in 0..16 {
        let written = network(number).new_tree(&mut runner).unwrap().current();
        api.call_json("POST /networks/create", &written).json(201);
        let inspect = || api.call(&format!("GET /networks/net{number}")).json(200);
        node.wait_for("the subnet is allocated", || inspect()["IPAM"]["Config"][0].is_object());

        // A node that is on a swarm network also shows the gateway that it has chosen.
        let mut shown = inspect();
        if written["Scope"] == "swarm" && written["IPAM"]["Config"][0]["Gateway"].is_null() {
            shown["IPAM"]["Config"][0].as_object_mut().unwrap().remove("Gateway");
        }
        assert_same_fields(&shown, &written);

        let written = volume(number).new_tree(&mut runner).unwrap().current();
        api.call_json("POST /volumes/create", &written).json(201);
        let mut shown = api.call(&format!("GET /volumes/data{number}")).json(200);
        shown["DriverOpts"] = shown["Options"].take();
        assert_same_fields(&shown, &written);
    }
}

#[test]
fn deployer_reads_back_its_objects_and_stays_confined() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let get = |path: &str| serde_json::from_str::<Value>(&run(curl(&node, &ci, path, &[])).unwrap()).unwrap();
    let post = |path: &str, body: &Value| {
        run(curl(&node, &ci, path, &["-H", "Content-Type: application/json", "-d", &body.to_string()]))
    };
    let labels = json!({"com.docker.stack.namespace": "shop"});

    let network = json!({"Name": "shop_a", "Labels": labels, "Driver": "overlay", "Options": {"encrypted": ""}});
    post("/networks/create", &network).unwrap();
    assert_same_fields(&get("/networks/shop_a"), &network);

    let file = json!({"Name": "shop_a", "Labels": labels, "Data": "eA=="});
    post("/configs/create", &file).unwrap();
    post("/secrets/create", &file).unwrap();
    assert_eq!(get("/configs/shop_a")["Spec"], file);
    assert_eq!(get("/secrets/shop_a")["Spec"], json!({"Name": "shop_a", "Labels": labels}));

    let container = json!({"Image": "busybox", "Isolation": "default", "Env": ["B=1", "A=2"]});
    let mut service = json!({
        "Name": "shop_a", "Labels": labels, "Mode": {"Replicated": {"Replicas": 0}},
        "TaskTemplate": {"ContainerSpec": container, "ForceUpdate": 0, "Runtime": "container"},
    });
    post("/services/create", &service).unwrap();
    assert_eq!(get("/services/shop_a")["Spec"], service);

    service["Labels"]["tier"] = "web".into();
    node.wait_for("the update is accepted", || {
        let version = get("/services/shop_a")["Version"]["Index"].take();
        post(&format!("/services/shop_a/update?version={version}"), &service).is_ok()
    });
    assert_eq!(get("/services/shop_a")["Spec"], service);
    assert_eq!(Api::of(&node).call("GET /services/shop_a").json(200)["Spec"]["Labels"]["io.orca.confined"], "shop");
}
