use super::*;

#[test]
fn parses_docker_configs_with_nulls() {
    let text = br#"{"architecture":"amd64","os":"linux","created":"2024-01-02T03:04:05Z",
        "config":{"User":"","Env":null,"Cmd":["sh"],"Entrypoint":null,"Labels":null,"Volumes":{"/data":{}},
                  "ExposedPorts":{"80/tcp":{}},"Healthcheck":{"Test":["CMD-SHELL","true"],"Interval":5000000000},
                  "Shell":["/bin/bash","-c"],"ArgsEscaped":true},
        "rootfs":{"type":"layers","diff_ids":null},"history":null,"docker_version":"20.10"}"#;

    let config = ImageConfig::parse("config", text).unwrap();
    assert_eq!(config.config.cmd, Some(vec!["sh".to_owned()]));
    assert!(config.config.exposed_ports.contains_key("80/tcp"));
    assert_eq!(config.config.healthcheck.unwrap().interval, 5_000_000_000);
    assert_eq!(config.config.shell.unwrap(), ["/bin/bash", "-c"]);

    let no_run_config =
        br#"{"architecture":"amd64","os":"linux","config":null,"rootfs":{"type":"layers","diff_ids":[]}}"#;
    assert_eq!(ImageConfig::parse("config", no_run_config).unwrap().config, RunConfig::default());
}

/// The OCI image specification requires readers to ignore unknown properties.
#[test]
fn unknown_properties_are_skipped() {
    let descriptor = r#"{"mediaType":"application/vnd.oci.image.config.v1+json","size":2,"odd":[1],"urls":["https://x"],
        "data":"e30=","artifactType":"x","annotations":{"a":"b"},
        "digest":"sha256:44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a"}"#;
    let manifest = format!(
        r#"{{"schemaVersion":2,"config":{descriptor},"layers":[{descriptor}],"odd":{{}},"subject":{descriptor},"annotations":{{"a":"b"}}}}"#
    );
    let manifest = Manifest::parse("m", manifest.as_bytes()).unwrap();
    assert!(manifest.is_image());
    assert!(manifest.layers[0].size == 2);
    assert!(manifest.layers[0].annotation("a") == Some("b"));

    let index = format!(r#"{{"schemaVersion":2,"manifests":[{descriptor}],"odd":1,"artifactType":"x"}}"#);
    assert_eq!(Index::parse("i", index.as_bytes()).unwrap().manifests.len(), 1);
    let config = br#"{"architecture":"amd64","os":"linux","os.features":["x"],"variant":"v2","odd":1,
        "config":{"Odd":{"x":1},"Cmd":["sh"]},"rootfs":{"type":"layers","diff_ids":[],"odd":1},"history":[{"odd":1}]}"#;
    assert_eq!(ImageConfig::parse("c", config).unwrap().config.cmd, Some(vec!["sh".to_owned()]));
}

/// Removes each required field in turn.
#[test]
fn missing_required_fields_are_rejected() {
    let complete = serde_json::json!({"schemaVersion": 2, "layers": [], "config": {"size": 2,
        "mediaType": "application/vnd.oci.image.config.v1+json",
        "digest": "sha256:44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a"}});
    let parses = |document: &serde_json::Value| Manifest::parse("m", document.to_string().as_bytes()).is_ok();
    assert!(parses(&complete));

    for (parent, key) in
        [("", "schemaVersion"), ("", "config"), ("/config", "mediaType"), ("/config", "digest"), ("/config", "size")]
    {
        let mut part = complete.clone();
        part.pointer_mut(parent).unwrap().as_object_mut().unwrap().remove(key);
        assert!(!parses(&part), "without {parent}/{key}");
    }

    for (pointer, value) in [("/config/digest", "sha256:44"), ("/config/digest", "odd"), ("/config/size", "2")] {
        let mut odd = complete.clone();
        *odd.pointer_mut(pointer).unwrap() = value.into();
        assert!(!parses(&odd), "{pointer} {value}");
    }

    assert!(Index::parse("i", br#"{"schemaVersion":2}"#).is_err());
    assert!(Index::parse("i", br#"{"manifests":[]}"#).is_err());
}

#[test]
fn unsupported_schema_and_rootfs_type_are_rejected() {
    assert!(Manifest::parse("m", br#"{"schemaVersion":1}"#).unwrap_err().to_string().contains("invalid m"));
    let windows = br#"{"rootfs":{"type":"layers+base","diff_ids":[]}}"#;
    assert!(ImageConfig::parse("c", windows).unwrap_err().to_string().contains("layers+base"));
}

#[test]
fn platform_matching_compares_os_architecture_and_variant() {
    let p = |text: &str| text.parse::<Platform>().unwrap();
    assert!(p("linux/arm64").can_run(&p("linux/arm64/v8")));
    assert!(p("linux/x86_64").can_run(&p("linux/amd64")));
    assert!(!p("linux/amd64").can_run(&p("linux/amd64/v3")));
    assert!(!p("linux/amd64").can_run(&p("linux/arm64")));
    assert!(!p("linux/amd64").can_run(&p("windows/amd64")));
    for bad in ["", "moon", "linux/", "/amd64", "linux/amd64/v1/x", "li nux/amd64"] {
        assert!(bad.parse::<Platform>().is_err(), "{bad}");
    }
}

#[test]
fn platforms_are_parsed_as_in_containerd() {
    let host = Platform::host().to_string();
    for (text, expected) in [
        ("linux", host.as_str()),
        ("amd64", "linux/amd64"),
        ("Linux/X86_64/v1", "linux/amd64"),
        ("aarch64", "linux/arm64"),
        ("linux/arm64/8", "linux/arm64/v8"),
        ("armhf", "linux/arm"),
        ("linux/armel", "linux/arm/v6"),
        ("linux/arm/7", "linux/arm/v7"),
        ("macOS/i386", "darwin/386"),
        ("wasi/other", "wasi/other"),
    ] {
        assert_eq!(text.parse::<Platform>().unwrap().to_string(), expected, "{text}");
    }
}

#[test]
fn index_yields_the_best_platform() {
    for (wanted, listed, expected) in [
        ("amd64", "386 linux/amd64/v2 windows/amd64 amd64", Some(3)),
        ("amd64", "unknown/unknown arm64 386", Some(2)),
        ("amd64", "386 linux/amd64/v3 linux/amd64/v2", Some(2)),
        ("linux/amd64/v3", "amd64 linux/amd64/v4 linux/amd64/v2", Some(2)),
        ("arm", "linux/arm/v5 linux/arm/v7", Some(1)),
        ("linux/arm/v7", "linux/arm/v5 linux/arm/v6 arm64", Some(1)),
        ("arm64", "linux/arm/v7 linux/arm64/v8", Some(1)),
        ("arm64", "linux/arm/v6 linux/arm/v7", Some(1)),
        ("linux/arm/v6", "linux/arm/v7", None),
        ("386", "amd64", None),
    ] {
        let describe = |(position, text): (u64, &str)| Descriptor {
            platform: Some(text.parse().unwrap()),
            ..Descriptor::new(MEDIA_MANIFEST, Digest::sha256(b"x"), position)
        };
        let index = Index { schema_version: 2, manifests: (0..).zip(listed.split(' ')).map(describe).collect() };
        let picked = index.pick("x", &wanted.parse().unwrap()).ok().map(|found| found.size);
        assert_eq!(picked, expected, "{wanted} in {listed}");
    }
}

#[test]
fn configs_are_read_as_in_go() {
    for (given, expected) in [
        (r#"{"cmd":["a"],"WORKINGDIR":"/"}"#, r#"{"Cmd":["a"],"WorkingDir":"/"}"#),
        (r#"{"User":"a","User":"b"}"#, r#"{"User":"b"}"#),
        (r#"{"Entrypoint":"a b","Cmd":"c"}"#, r#"{"Entrypoint":["a b"],"Cmd":["c"]}"#),
        (r#"{"Volumes":{"/v":null},"Labels":{"a":null}}"#, r#"{"Volumes":{"/v":{}},"Labels":{"a":""}}"#),
        (r#"{"Healthcheck":{"Test":null,"Retries":null}}"#, r#"{"Healthcheck":{}}"#),
    ] {
        let text = format!(r#"{{"OS":null,"RootFS":{{}},"Config":{given}}}"#);
        let config = ImageConfig::parse("config", text.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&config.config).unwrap(), expected);
    }
}

#[test]
fn manifest_may_have_null_layers_and_an_old_config_type() {
    let config = Descriptor::new("application/octet-stream", Digest::sha256(b"x"), 1);
    let text = serde_json::json!({"schemaVersion": 2, "config": config, "layers": null}).to_string();
    assert!(Manifest::parse("x", text.as_bytes()).unwrap().is_image());
}

#[test]
fn set_env_replaces_existing_variable_in_place() {
    let mut config = RunConfig::default();
    config.set_env("A", "1");
    config.set_env("AB", "2");
    config.set_env("A", "3=3");
    assert_eq!(config.env, ["A=3=3", "AB=2"]);
    assert_eq!(config.env_value("A"), Some("3=3"));
    assert_eq!(config.env_value("B"), None);
}

/// Regression test for CVE-2021-41190.
#[test]
fn document_that_is_both_manifest_and_index_is_rejected() {
    use serde_json::json;

    let blob = Descriptor::new(MEDIA_MANIFEST, Digest::sha256(b"x"), 1);
    let parse = |document: serde_json::Value| {
        let bytes = document.to_string().into_bytes();
        [Manifest::parse("x", &bytes).map(drop), Index::parse("x", &bytes).map(drop)]
            .map(|result| result.map_err(|error| error.to_string().contains("ambiguous")))
    };
    let both = json!({"schemaVersion": 2, "config": blob, "layers": [blob], "manifests": [blob]});
    assert_eq!(parse(both), [Err(true), Err(true)]);
    let other_case = json!({"schemaVersion": 2, "config": blob, "LAYERS": [blob], "Manifests": [blob]});
    assert_eq!(parse(other_case), [Err(true), Err(true)]);
    let mislabeled = json!({"schemaVersion": 2, "mediaType": MEDIA_INDEX, "config": blob, "layers": [blob]});
    assert_eq!(parse(mislabeled)[0], Err(true));
    assert_eq!(parse(json!({"schemaVersion": 2, "mediaType": MEDIA_MANIFEST, "manifests": [blob]}))[1], Err(true));
    assert_eq!(parse(json!({"schemaVersion": 2, "config": blob, "layers": [blob]}))[0], Ok(()));
    assert_eq!(parse(json!({"schemaVersion": 2, "manifests": [blob]}))[1], Ok(()));
}

/// Regression test for moby CVE-2021-21285.
#[test]
fn manifest_with_too_many_layers_or_a_malformed_digest_is_rejected() {
    let blob = Descriptor::new(MEDIA_LAYER, Digest::sha256(b"x"), 1);
    let text = |layers| serde_json::to_string(&Manifest::new(blob.clone(), vec![blob.clone(); layers])).unwrap();
    Manifest::parse("x", text(LAYER_LIMIT).as_bytes()).unwrap();
    let error = |text: String| Manifest::parse("x", text.as_bytes()).unwrap_err().to_string();
    assert!(error(text(LAYER_LIMIT + 1)).contains("501 layers"));
    assert!(error(text(1).replace(&blob.digest.hex(), "../../etc/passwd")).contains("invalid digest"));
}
