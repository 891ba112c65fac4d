//! Checks what single attributes, merged files and env files become in the output of `config --format json`.

use compose_spec::{LoadOptions, load};
use serde_json::{Value, json};

use crate::config::{files, options};

/// Loads `texts` and returns the project or its errors. The `.yaml` files in the top directory are merged in order.
fn try_project(texts: &[(&str, &str)], change: impl FnOnce(&mut LoadOptions)) -> Result<Value, String> {
    let mut options = options(change);
    let names = texts.iter().map(|(name, _)| *name);
    options.files = names.filter(|name| name.ends_with(".yaml") && !name.contains('/')).map(Into::into).collect();

    let loaded = load(&options, &files(texts)).map_err(|errors| errors.to_string())?;
    Ok(loaded.project.config_json())
}

/// Loads `texts` without checking references, so that a service needs no image and no declared resources.
fn project(texts: &[(&str, &str)]) -> Value {
    let lenient = |options: &mut LoadOptions| {
        options.no_consistency = true;
        options.keep_unused = true;
        options.env = [("ZONE".into(), "north".into()), ("BLANK".into(), String::new())].into();
    };
    try_project(texts, lenient).unwrap_or_else(|errors| panic!("{texts:?}: {errors}"))
}

/// Returns a Compose file whose only service, `till`, has `attributes`.
fn till(attributes: &str) -> String {
    format!("services: {{till: {{{attributes}}}}}")
}

/// Returns the loaded value of a service's attribute, or null if it is omitted.
fn attribute(key: &str, value: &str) -> Value {
    project(&[("compose.yaml", &till(&format!("{key}: {value}")))])["services"]["till"][key].take()
}

/// Like [`attribute`], for an attribute that two files set.
fn merged(key: &str, earlier: &str, later: &str) -> Value {
    let earlier = till(&format!("{key}: {earlier}"));
    let later = till(&format!("{key}: {later}"));
    project(&[("one.yaml", &earlier), ("two.yaml", &later)])["services"]["till"][key].take()
}

#[test]
fn attributes_in_canonical_form_stay_as_they_are() {
    let rollout = json!({
        "parallelism": 0, "delay": "45s", "failure_action": "pause", "monitor": "2m30s", "max_failure_ratio": 0.25,
        "order": "stop-first",
    });
    let service = json!({
        "attach": false,
        "build": {
            "context": "/src/till", "dockerfile": "till.df", "target": "slim", "network": "none",
            "isolation": "default", "cache_from": ["till:cache"], "tags": ["till:7", "till:stable"],
            "platforms": ["linux/riscv64"], "labels": {"team": "sales"}, "ssh": ["default"], "sbom": "generator=scan",
        },
        "cgroup": "host",
        "command": ["serve"],
        "credential_spec": {"file": "account.json"},
        "depends_on": {"ledger": {"condition": "service_completed_successfully", "restart": true, "required": false}},
        "deploy": {
            "update_config": rollout, "rollback_config": rollout, "resources": {"limits": {"pids": 64}},
            "placement": {
                "constraints": ["node.role==worker"], "preferences": [{"spread": "node.labels.rack"}],
                "max_replicas_per_node": 2,
            },
        },
        "entrypoint": [],
        "init": false,
        "isolation": "hyperv",
        "logging": {"driver": "gelf", "options": {"tag": "till"}},
        "mac_address": "0a:00:00:00:00:07",
        "models": {"clerk": {"endpoint_var": "CLERK_AT", "model_var": "CLERK"}},
        "networks": {"floor": {"gw_priority": 3, "driver_opts": {"speed": "low"}}},
        "pids_limit": 64,
        "pull_policy": "never",
        "security_opt": ["label=disable", "no-new-privileges"],
        "stdin_open": true,
        "stop_signal": "SIGQUIT",
        "storage_opt": {"size": "3G"},
        "tty": true,
        "use_api_socket": true,
        "volumes": [
            {"type": "image", "source": "fonts:2", "target": "/fonts", "image": {"subpath": "serif"}},
            {"type": "npipe", "source": r"\\.\pipe\printer", "target": r"\\.\pipe\receipts"},
            {"type": "bind", "source": "/srv/prices", "target": "/prices", "bind": {"selinux": "Z"}},
        ],
    });

    let text = json!({"services": {"till": service}}).to_string();
    assert_eq!(project(&[("compose.yaml", &text)])["services"]["till"], service);
}

#[test]
fn short_forms_expand_and_defaults_are_added() {
    let started = json!({"condition": "service_started", "required": true});
    for (key, value, expected) in [
        ("command", r#"'report --title "Day end"'"#, json!(["report", "--title", "Day end"])),
        ("post_start", "[{command: warm up}]", json!([{"command": ["warm", "up"]}])),
        ("depends_on", "[ledger]", json!({"ledger": started})),
        ("dns_search", "shop.test", json!(["shop.test"])),
        ("tmpfs", "/spool", json!(["/spool"])),
        ("expose", "[7000, 7100-7105]", json!(["7000", "7100-7105"])),
        ("environment", "{OPEN: true, LANES: 4, ZONE: }", json!({"OPEN": "true", "LANES": "4", "ZONE": "north"})),
        ("labels", "{floor: 2, note: , $ZONE: kept}", json!({"floor": "2", "note": "", "$ZONE": "kept"})),
        ("extra_hosts", "['scale:fd00::9', 'safe=10.1.1.1']", json!(["safe=10.1.1.1", "scale=fd00::9"])),
        ("models", "[clerk]", json!({"clerk": null})),
        ("networks", "[floor, office]", json!({"floor": null, "office": null})),
        ("secrets", "[pin]", json!([{"source": "pin", "target": "/run/secrets/pin"}])),
        ("configs", "[{source: tax, uid: '7', mode: 256}]", json!([{"source": "tax", "uid": "7", "mode": "0400"}])),
        ("gpus", "all", json!([{"count": -1}])),
        (
            "gpus",
            "[{driver: amd}, {device_ids: [left]}]",
            json!([{"driver": "amd", "count": -1}, {"device_ids": ["left"]}]),
        ),
        ("gpus", "[{count: '3', options: {slice: 5}}]", json!([{"count": 3, "options": {"slice": "5"}}])),
        ("provider", "{type: bank, options: {limit: 9}}", json!({"type": "bank", "options": {"limit": ["9"]}})),
        ("ports", "[]", Value::Null),
        ("tty", "false", Value::Null),
        ("x-note", "unprinted", Value::Null),
    ] {
        assert_eq!(attribute(key, value), expected, "{key}: {value}");
    }

    let deploy = attribute("deploy", "{resources: {reservations: {devices: [{capabilities: [tpu]}]}}}");
    assert_eq!(deploy["resources"]["reservations"]["devices"], json!([{"capabilities": ["tpu"], "count": -1}]));

    let develop = attribute("develop", "{watch: [{path: tax, action: sync+exec, target: /t, exec: {command: a b}}]}");
    assert_eq!(develop["watch"][0]["path"], "/shop/tax");
    assert_eq!(develop["watch"][0]["exec"], json!({"command": ["a", "b"]}));
}

#[test]
fn build_gets_a_context_and_a_dockerfile() {
    assert_eq!(attribute("build", "till"), json!({"context": "/shop/till", "dockerfile": "Dockerfile"}));
    assert_eq!(
        attribute("build", "{dockerfile_inline: FROM scratch}"),
        json!({"context": "/shop", "dockerfile_inline": "FROM scratch"})
    );

    for (key, value, expected) in [
        ("provenance", "false", json!("false")),
        ("no_cache_filter", "assets", json!(["assets"])),
        ("shm_size", "3m", json!("3145728")),
        ("secrets", "[pin]", json!([{"source": "pin"}])),
        ("args", "[ZONE, ABSENT, NONE=]", json!({"ZONE": "north", "NONE": ""})),
        (
            "additional_contexts",
            "[art=art, 'os=docker-image://os']",
            json!({"art": "/shop/art", "os": "docker-image://os"}),
        ),
    ] {
        assert_eq!(attribute("build", &format!("{{{key}: {value}}}"))[key], expected, "{key}: {value}");
    }
}

#[test]
fn ports_expand_to_one_entry_for_each_target() {
    fn port(published: &str, target: u16, protocol: &str) -> Value {
        json!({"mode": "ingress", "published": published, "target": target, "protocol": protocol})
    }

    for (value, expected) in [
        ("7000", json!([{"mode": "ingress", "target": 7000, "protocol": "tcp"}])),
        ("'514:1514', '514:1514/udp'", json!([port("514", 1514, "tcp"), port("514", 1514, "udp")])),
        ("'6000-6001:7000-7001/udp'", json!([port("6000", 7000, "udp"), port("6001", 7001, "udp")])),
        ("'6000-6009:7000'", json!([port("6000-6009", 7000, "tcp")])),
        ("'6000-6000:7000'", json!([port("6000", 7000, "tcp")])),
        ("{target: 7000, published: 6000}", json!([port("6000", 7000, "tcp")])),
        ("{target: 7000, mode: host}", json!([{"mode": "host", "target": 7000, "protocol": "tcp"}])),
    ] {
        assert_eq!(attribute("ports", &format!("[{value}]")), expected, "{value}");
    }

    assert_eq!(attribute("ports", "['127.0.0.7:6000:7000']")[0]["host_ip"], "127.0.0.7");
}

#[test]
fn mounts_expand_by_the_form_of_their_source() {
    let bind = |source: &str, target: &str| json!({"type": "bind", "source": source, "target": target, "bind": {}});
    let anonymous = |target: &str| json!({"type": "volume", "target": target, "volume": {}});

    for (value, expected) in [
        ("./prices:/prices:rw", bind("/shop/prices", "/prices")),
        ("/srv:/in/${ABSENT:-{a}}/$ZONE", bind("/srv", "/in/{a}/north")),
        ("/srv:/in/$ABSENT/tray", bind("/srv", "/in/tray")),
        (r"../prices:e:\prices", bind("/prices", r"e:\prices")),
        (r"E:\prices:F:\prices", bind(r"E:\prices", r"F:\prices")),
        (r"E:\spool", anonymous(r"E:\spool")),
        ("spool", anonymous("spool")),
        ("..", anonymous("..")),
        ("sales:/s:nocopy", json!({"type": "volume", "source": "sales", "target": "/s", "volume": {"nocopy": true}})),
        ("sales:E::RO", json!({"type": "volume", "source": "sales", "target": "E:", "volume": {}})),
    ] {
        assert_eq!(attribute("volumes", &format!("['{value}']")), json!([expected]), "{value}");
    }

    assert_eq!(attribute("volumes", "[{type: tmpfs, target: /t, tmpfs: {size: 0}}]")[0]["tmpfs"], json!({}));
}

#[test]
fn references_to_services_imply_dependencies() {
    let loaded = project(&[("compose.yaml", &till("links: [ledger], volumes_from: ['stock:ro', 'container:old']"))]);
    let expected = json!({
        "ledger": {"condition": "service_started", "restart": true, "required": true},
        "stock": {"condition": "service_started", "required": true},
    });
    assert_eq!(loaded["services"]["till"]["depends_on"], expected);
}

#[test]
fn default_network_exists_only_if_a_service_joins_it() {
    let networks = |attributes: &str| project(&[("compose.yaml", &till(attributes))])["networks"].take();

    assert_eq!(networks("image: till"), json!({"default": {"name": "shop_default", "ipam": {}}}));
    for attributes in ["network_mode: 'container:old'", "provider: {type: bank}", "networks: [floor]"] {
        assert_eq!(networks(attributes), Value::Null, "{attributes}");
    }
}

#[test]
fn resources_get_names_and_absolute_paths() {
    let text = "
version: '3.9'
x-owner: {team: [sales]}
networks:
  floor: {attachable: true, driver_opts: {mtu: 1400}}
  office: {name: back-office}
volumes:
  sales:
  scans: {driver: local, driver_opts: {o: bind, device: scans}}
  archive: {driver_opts: {type: nfs, device: ':/archive'}}
secrets:
  pin: {file: pin.txt}
  licence: {external: {name: licence-2}}
configs:
  tax: {external: true}
  rates: {external: true, name: 'rates-$ZONE'}
models:
  clerk: {model: small, context_size: 512, runtime_flags: [--fast]}
";
    let loaded = project(&[("compose.yaml", text)]);

    for (pointer, expected) in [
        ("/x-owner", json!({"team": ["sales"]})),
        (
            "/networks/floor",
            json!({"name": "shop_floor", "attachable": true, "driver_opts": {"mtu": "1400"}, "ipam": {}}),
        ),
        ("/networks/office/name", json!("back-office")),
        ("/volumes/sales", json!({"name": "shop_sales"})),
        ("/volumes/scans/driver_opts/device", json!("/shop/scans")),
        ("/volumes/archive/driver_opts/device", json!(":/archive")),
        ("/secrets/pin", json!({"name": "shop_pin", "file": "/shop/pin.txt"})),
        ("/secrets/licence", json!({"name": "licence-2", "external": true})),
        ("/configs/tax", json!({"name": "tax", "external": true})),
        ("/configs/rates/name", json!("rates-north")),
    ] {
        assert_eq!(loaded.pointer(pointer), Some(&expected), "{pointer}");
    }
    assert_eq!(loaded.get("version"), None);
    assert_eq!(loaded.get("models"), None, "Docker Compose prints models only in YAML");
}

#[test]
fn only_the_resources_of_selected_services_remain() {
    let text = "
services:
  till: {image: till, networks: [floor], volumes: ['sales:/sales']}
  audit: {image: audit, networks: [office], configs: [tax], profiles: [yearly, monthly]}
networks: {floor: , office: }
volumes: {sales: , spare: }
configs: {tax: {environment: TAX}}
";
    let names = |change: fn(&mut LoadOptions)| {
        let loaded = try_project(&[("compose.yaml", text)], change).unwrap();
        let sections = ["services", "networks", "volumes", "configs"].map(|section| loaded[section].as_object());
        sections.into_iter().flatten().flat_map(|section| section.keys().cloned()).collect::<Vec<_>>().join(" ")
    };

    assert_eq!(names(|_| {}), "till floor sales");
    assert_eq!(names(|options| options.profiles = vec!["monthly".into()]), "audit till floor office sales tax");
    assert_eq!(names(|options| options.services = vec!["audit".into()]), "audit office tax");
}

#[test]
fn final_project_name_is_a_variable_in_every_file() {
    let texts =
        [("one.yaml", "name: kiosk\nservices: {till: {image: $COMPOSE_PROJECT_NAME}}"), ("two.yaml", "name: mall")];
    let image = |name: Option<&str>| {
        let mut loaded = try_project(&texts, |options| options.project_name = name.map(Into::into)).unwrap();
        loaded["services"]["till"]["image"].take()
    };

    assert_eq!(image(None), "mall");
    assert_eq!(image(Some("market")), "market");
}

#[test]
fn variables_distinguish_unset_from_empty() {
    for (text, expected) in [
        ("${ZONE?needed}/${BLANK?needed}", "north/"),
        ("${BLANK+in $ZONE}", "in north"),
        ("${ABSENT:-${BLANK-unused}}", ""),
        ("${ABSENT-why?not}", "why?not"),
        (r#"${ABSENT-{"lane":4}}"#, r#"{"lane":4}"#),
        (r#"${ZONE-{"lane":4}}"#, "north"),
        (":-${BLANK-unused}+", ":-+"),
    ] {
        assert_eq!(attribute("labels", &format!("{{text: '{text}'}}"))["text"], expected, "{text}");
    }
}

#[test]
fn env_file_and_dotenv_share_one_syntax() {
    for (line, name, expected) in [
        ("exported=yes", "exported", "yes"),
        ("export_dir = out", "export_dir", "out"),
        ("export SIGN=\"now open\"", "SIGN", "now open"),
        ("COLOUR=\"dark #1\" # of the logo", "COLOUR", "dark #1"),
        ("NOTE=  ", "NOTE", ""),
        (r"SHARE=pos\new", "SHARE", r"pos\new"),
        (r#"BEEP="\a\\n\q\x41""#, "BEEP", "\u{7}\\n\\q\\x41"),
        ("24=hours\nSIGN=open", "SIGN", "open"),
        ("=nameless\nSIGN=open", "SIGN", "open"),
        ("LANE=${LANE:-4}\nSIGN=$ZONE-$LANE$ABSENT", "SIGN", "north-4"),
    ] {
        let from_env_file = project(&[("compose.yaml", &till("env_file: till.env")), ("till.env", line)]);
        assert_eq!(from_env_file["services"]["till"]["environment"][name], expected, "{line}");

        let from_dotenv = project(&[("compose.yaml", &till(&format!("environment: [{name}]"))), (".env", line)]);
        assert_eq!(from_dotenv["services"]["till"]["environment"][name], expected, "{line}");
    }
}

#[test]
fn env_and_label_files_are_read_in_order() {
    let earlier = till("env_file: a.env, label_file: a.env");
    let later = till("env_file: [{path: gone.env, required: false}, {path: b.env, format: raw}], label_file: [b.env]");
    let loaded = project(&[
        ("one.yaml", &earlier),
        ("two.yaml", &later),
        ("a.env", "# Defaults\nshop.lane=1\nsign=closed\nABSENT\n"),
        ("b.env", "sign='open'\n"),
    ]);

    let service = &loaded["services"]["till"];
    assert_eq!(service["environment"], json!({"shop.lane": "1", "sign": "'open'"}));
    assert_eq!(service["labels"], json!({"shop.lane": "1", "sign": "open"}));
    assert_eq!(service["label_file"], json!(["/shop/a.env", "/shop/b.env"]));
    assert_eq!(service.get("env_file"), None);
}

#[test]
fn later_file_merges_each_attribute_by_its_rule() {
    for key in ["annotations", "labels", "sysctls"] {
        let found = merged(key, "{kept: a, changed: 1}", "[changed=2, empty=, bare]");
        assert_eq!(found, json!({"kept": "a", "changed": "2", "empty": "", "bare": ""}), "{key}");
    }

    for (key, earlier, later, expected) in [
        ("command", "[open]", "[close]", json!(["close"])),
        ("tmpfs", "/spool", "/cache", json!(["/spool", "/cache"])),
        ("tmpfs", "[/spool, /cache]", "/spool", json!(["/spool", "/cache"])),
        ("extra_hosts", "[safe=10.1.1.1]", "{safe: [10.1.1.2, 10.1.1.1]}", json!(["safe=10.1.1.1", "safe=10.1.1.2"])),
        ("logging", "{driver: gelf, options: {tag: a}}", "{driver: none}", json!({"driver": "none"})),
        ("logging", "{driver: gelf}", "{options: {tag: a}}", json!({"driver": "gelf", "options": {"tag": "a"}})),
        ("networks", "[floor, lan]", "{lan: {aliases: [pos]}}", json!({"floor": null, "lan": {"aliases": ["pos"]}})),
        ("models", "[clerk]", "{guard: {model_var: G}}", json!({"clerk": null, "guard": {"model_var": "G"}})),
        (
            "secrets",
            "[pin]",
            "[{source: new, target: /run/secrets/pin}]",
            json!([{"source": "new", "target": "/run/secrets/pin"}]),
        ),
    ] {
        assert_eq!(merged(key, earlier, later), expected, "{key}: {earlier} and {later}");
    }

    let devices = merged("devices", "[/dev/lp0, /dev/lp1]", "['/dev/null:/dev/lp0:w']");
    let expected = json!([
        {"source": "/dev/null", "target": "/dev/lp0", "permissions": "w"},
        {"source": "/dev/lp1", "target": "/dev/lp1", "permissions": "rwm"},
    ]);
    assert_eq!(devices, expected);

    let deploy = merged("deploy", "{labels: [floor=1, team=sales]}", "{labels: {floor: 2}}");
    assert_eq!(deploy["labels"], json!({"floor": "2", "team": "sales"}));
}

#[test]
fn later_file_merges_the_settings_of_a_build() {
    let build = merged(
        "build",
        "{context: till, args: {LANES: 1}, labels: [floor=1], additional_contexts: [art=/art]}",
        "{args: [LANES=2, NOTE=], labels: {floor: 2}, additional_contexts: {docs: 'https://git.test/docs.git'}}",
    );
    let expected = json!({
        "context": "/shop/till", "dockerfile": "Dockerfile", "args": {"LANES": "2", "NOTE": ""},
        "labels": {"floor": "2"}, "additional_contexts": {"art": "/art", "docs": "https://git.test/docs.git"},
    });
    assert_eq!(build, expected);
}

#[test]
fn later_file_merges_pools_by_subnet_and_adds_profiles_once() {
    let earlier = "
services: {till: {image: till, networks: [floor], profiles: [day, night]}}
networks: {floor: {labels: {wing: east}, ipam: {config: [{subnet: 10.7.0.0/24, aux_addresses: {safe: 10.7.0.5}}]}}}
";
    let later = "
services: {till: {profiles: [night, holiday]}}
networks:
  floor: {labels: [level=2], ipam: {config: [{subnet: 10.7.0.0/24, gateway: 10.7.0.9}, {subnet: 10.8.0.0/24}]}}
";
    let by_day = |options: &mut LoadOptions| options.profiles = vec!["day".into()];
    let loaded = try_project(&[("one.yaml", earlier), ("two.yaml", later)], by_day).unwrap();

    let pools = json!([
        {"subnet": "10.7.0.0/24", "gateway": "10.7.0.9", "aux_addresses": {"safe": "10.7.0.5"}},
        {"subnet": "10.8.0.0/24"},
    ]);
    assert_eq!(loaded["networks"]["floor"]["ipam"]["config"], pools);
    assert_eq!(loaded["networks"]["floor"]["labels"], json!({"wing": "east", "level": "2"}));
    assert_eq!(loaded["services"]["till"]["profiles"], json!(["day", "night", "holiday"]));
}

#[test]
fn reset_and_override_apply_wherever_their_anchor_is_used() {
    let earlier = "
services:
  till: &lane {expose: [7000], dns: [10.1.1.1], build: till, environment: {SIGN: open, LANE: 1}}
  kiosk: *lane
";
    let later = "
x-closed: &closed
  expose: !reset []
x-dns: &dns !override [10.2.2.2]
services:
  till:
    <<: *closed
    dns: *dns
    build: !reset
    environment:
      SIGN: !reset
  kiosk: {<<: *closed, dns: *dns}
";
    let loaded = project(&[("one.yaml", earlier), ("two.yaml", later)]);

    let services = &loaded["services"];
    for name in ["till", "kiosk"] {
        assert_eq!(services[name].get("expose"), None, "{name}");
        assert_eq!(services[name]["dns"], json!(["10.2.2.2"]), "{name}");
    }
    assert_eq!(services["till"].get("build"), None);
    assert_eq!(services["till"]["environment"], json!({"LANE": "1"}));
    assert_eq!(services["kiosk"]["build"]["context"], "/shop/till");
}

#[test]
fn only_a_stated_context_is_relative_to_the_extended_file() {
    let context = |base: &str| {
        let main = till("extends: {file: lanes/base.yaml, service: till}");
        let mut loaded = project(&[("compose.yaml", &main), ("lanes/base.yaml", &till(base))]);
        loaded["services"]["till"]["build"]["context"].take()
    };

    assert_eq!(context("build: src"), "/shop/lanes/src");
    assert_eq!(context("build: {network: none}"), "/shop");
}

#[test]
fn invalid_projects_are_rejected_for_their_own_reason() {
    let with = |attributes: &str| till(&format!("image: till, {attributes}"));
    let device = |request: &str| {
        with(&format!("deploy: {{resources: {{reservations: {{devices: [{{capabilities: [tpu], {request}}}]}}}}}}"))
    };

    for (text, reason) in [
        ("just words".to_owned(), "mapping"),
        (till("tty: true"), "neither an image nor a build context"),
        (till("image: $ABSENT"), "neither an image nor a build context"),
        (till("image: [till]"), "services.till.image must be a string"),
        (till("image: '${BLANK:?name the image}'"), "BLANK is missing a value: name the image"),
        (with("Ports: []"), "'Ports' not allowed"),
        (with("build: {arch: arm}"), "'arch' not allowed"),
        (with("build: {ssh: }"), "services.till.build.ssh must be"),
        (with("environment: {LANES: [4]}"), "services.till.environment.LANES must be"),
        (with("ports: ['65536']"), "65536"),
        (with("secrets: [pin]"), "undefined secret \"pin\""),
        (device("count: several"), "'all' or a number"),
        (device("count: 1, device_ids: [left]"), "attributes are exclusive"),
        ("volumes: {sales: {external: true, driver: local}}".to_owned(), "conflicting parameters"),
        ("networks: {floor: {name: east, external: {name: west}}}".to_owned(), "name and external.name conflict"),
        ("secrets: {pin: {driver: safe}}".to_owned(), "must declare either `file` or `environment`"),
    ] {
        let blank = |options: &mut LoadOptions| options.env = [("BLANK".into(), String::new())].into();
        let errors = try_project(&[("compose.yaml", &text)], blank).expect_err(&text);
        assert!(errors.contains(reason), "{text}: {errors}");
    }
}
