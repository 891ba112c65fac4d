use std::io::Read;

use oci::manifest::{MEDIA_INDEX, MEDIA_LAYER_GZIP, Platform, RootFs, RunConfig};

use super::*;
use crate::builtin::import_static_binary;
use crate::catalog::{ImageUser, ImageUsers, Origin, PruneOptions};

const NOW: i64 = 1_700_000_000;

fn tar_of(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        builder.append_data(&mut header, path, *content).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    flate2::read::GzEncoder::new(bytes, flate2::Compression::fast()).read_to_end(&mut out).unwrap();
    out
}

fn open() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    (dir, store)
}

fn options(name: &str, labels: &[(&str, &str)]) -> ImportOptions {
    ImportOptions {
        name: Some(name.parse().unwrap()),
        config: RunConfig {
            cmd: Some(vec!["/hello".to_owned()]),
            labels: labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            ..RunConfig::default()
        },
        source: "-".to_owned(),
        now: NOW,
        ..ImportOptions::default()
    }
}

fn host() -> Platform {
    Platform::host()
}

fn is_empty(store: &Store) -> bool {
    let staging = fs::read_dir(store.root.join("staging")).unwrap().count();
    store.content.list().unwrap().is_empty() && store.list().unwrap().is_empty() && staging == 0
}

/// Builds the gzip layer, config and manifest blobs of a single-layer image for `architecture`.
fn image_blobs(architecture: &str) -> (Vec<Vec<u8>>, Descriptor) {
    let layer = tar_of(&[("hello", architecture.as_bytes())]);
    let config = ImageConfig {
        architecture: architecture.to_owned(),
        os: "linux".to_owned(),
        rootfs: RootFs { diff_ids: vec![Digest::sha256(&layer)], ..RootFs::default() },
        ..ImageConfig::default()
    };

    let layer = gzip(&layer);
    let config = serde_json::to_vec(&config).unwrap();
    let descriptor = |media: &str, bytes: &[u8]| Descriptor::new(media, Digest::sha256(bytes), bytes.len() as u64);
    let manifest = Manifest::new(descriptor(MEDIA_CONFIG, &config), vec![descriptor(MEDIA_LAYER_GZIP, &layer)]);
    let manifest = serde_json::to_vec(&manifest).unwrap();
    let mut top = descriptor(MEDIA_MANIFEST, &manifest);
    top.platform = Some(format!("linux/{architecture}").parse().unwrap());
    (vec![layer, config, manifest], top)
}

fn layout(name: &str, architectures: &[&str]) -> Vec<(String, Vec<u8>)> {
    let mut blobs = Vec::new();
    let mut nested = Vec::new();
    for architecture in architectures {
        let (image, descriptor) = image_blobs(architecture);
        blobs.extend(image);
        nested.push(descriptor);
    }

    let nested = serde_json::to_vec(&serde_json::json!({"schemaVersion": 2, "manifests": nested})).unwrap();
    let index = serde_json::json!({"schemaVersion": 2, "manifests": [{
        "mediaType": MEDIA_INDEX, "digest": Digest::sha256(&nested), "size": nested.len(),
        "annotations": {"io.containerd.image.name": name},
    }]});
    blobs.push(nested);

    let mut files: Vec<(String, Vec<u8>)> =
        blobs.into_iter().map(|blob| (format!("blobs/sha256/{}", Digest::sha256(&blob).hex()), blob)).collect();
    files.push(("index.json".to_owned(), serde_json::to_vec(&index).unwrap()));
    files.push(("oci-layout".to_owned(), br#"{"imageLayoutVersion":"1.0.0"}"#.to_vec()));
    files
}

fn packed(files: &[(String, Vec<u8>)]) -> Vec<u8> {
    let files: Vec<(&str, &[u8])> = files.iter().map(|(name, bytes)| (name.as_str(), bytes.as_slice())).collect();
    tar_of(&files)
}

#[test]
fn imported_image_can_be_listed_unpacked_and_removed() {
    let (dir, store) = open();
    let tar = tar_of(&[("etc/passwd", b"root:x:0:0::/root:"), ("hello", b"world")]);
    for (name, bytes) in [("a", tar.clone()), ("b", gzip(&tar)), ("c", zstd::encode_all(&tar[..], 1).unwrap())] {
        store.import(&bytes[..], &options(name, &[("n", name)])).unwrap();
    }
    let summary = store.summary("b").unwrap();
    assert_eq!(summary.repo_tags, ["b:latest"]);
    assert_eq!(summary.outline.created, "2023-11-14T22:13:20Z");
    assert_eq!(summary.size, tar.len() as u64);
    assert_eq!(summary.outline.diff_ids, [Digest::sha256(&tar)]);

    let config = store.get("b").unwrap().config;
    assert_eq!(config.config.cmd, Some(vec!["/hello".to_owned()]));
    assert_eq!(config.history[0].comment.as_deref(), Some("Imported from -"));

    let image = store.get("a").unwrap();
    let lower = store.prepare(&image, &Unpacker::InProcess).unwrap();
    assert_eq!(lower, store.lower_dirs(&image));
    assert_eq!(store.merged_root(&image).read_file("/hello", 10).unwrap(), b"world");
    // The same layer in three different compressions yields one snapshot.
    assert_eq!(store.prepare(&store.get("c").unwrap(), &Unpacker::InProcess).unwrap(), lower);

    drop(store);
    let store = Store::open(dir.path()).unwrap();
    assert_eq!(store.list().unwrap().len(), 3);
    assert_eq!(store.collect_garbage(&BTreeSet::new()).unwrap(), GcStats::default());
    for name in ["a", "b", "c"] {
        store.remove(name, false, ImageUsers::new).unwrap();
    }
    assert!(is_empty(&store));
    assert!(!lower[0].exists());
}

#[test]
fn failed_import_leaves_store_empty() {
    let (_dir, store) = open();
    let tar = tar_of(&[("hello", &[7; 5000])]);
    for bytes in [&b"not a tar, and long enough to be looked at"[..], &tar[..3000], &gzip(&tar)[..40]] {
        assert!(store.import(bytes, &options("bad", &[])).is_err());
    }
    assert!(is_empty(&store));
}

#[test]
fn load_selects_host_platform_from_oci_layout() {
    let (_dir, store) = open();
    let host_architecture = host().architecture;
    let archive = packed(&layout("docker.io/library/app:1", &["riscv64", "386", &host_architecture]));
    let loaded = store.load(&gzip(&archive)[..], None, &Unpacker::InProcess, NOW).unwrap();
    assert_eq!(loaded[0].names, ["app:1"]);

    let image = store.get("app:1").unwrap();
    store.prepare(&image, &Unpacker::InProcess).unwrap();
    assert_eq!(store.merged_root(&image).read_file("hello", 99).unwrap(), host_architecture.as_bytes());
    let mut compressed = Vec::new();
    bzip2::read::BzEncoder::new(&archive[..], bzip2::Compression::fast()).read_to_end(&mut compressed).unwrap();
    assert_eq!(store.load(&compressed[..], None, &Unpacker::InProcess, NOW).unwrap(), loaded);

    // Only the blobs of the selected image are stored.
    assert_eq!(store.content.list().unwrap().len(), 3);
}

/// Checks requirements of the OCI image specification: unknown media types in an index are not an error, a layout needs
/// a valid `oci-layout` file, and descriptors must match their blobs.
#[test]
fn load_enforces_oci_layout_requirements() {
    let change = |name: &str, change: &dyn Fn(&mut serde_json::Value)| {
        let mut files = layout("app:1", &[&host().architecture]);
        let file = files.iter_mut().find(|(other, _)| other == name).unwrap();
        let mut document = serde_json::from_slice(&file.1).unwrap();
        change(&mut document);
        file.1 = serde_json::to_vec(&document).unwrap();
        let (_dir, store) = open();
        let loaded =
            store.load(&packed(&files)[..], None, &Unpacker::InProcess, NOW).map_err(|error| error.to_string());
        assert!(loaded.is_ok() || is_empty(&store), "a rejected archive must leave the store empty");
        loaded
    };

    let of_index = |with: &dyn Fn(&mut serde_json::Value)| change("index.json", with);
    assert!(of_index(&|_| {}).is_ok());
    let unknown = |index: &mut serde_json::Value| {
        let digest = Digest::sha256(b"{}");
        let entry = serde_json::json!({"mediaType": "application/vnd.example+json", "digest": digest, "size": 2});
        index["manifests"].as_array_mut().unwrap().insert(0, entry);
    };
    assert_eq!(of_index(&unknown).unwrap().len(), 1);
    assert!(of_index(&|index| index["manifests"][0]["size"] = 5.into()).is_err(), "a wrong size must be rejected");
    assert!(of_index(&|index| index["manifests"][0]["digest"] = Digest::sha256(b"x").to_string().into()).is_err());
    assert!(of_index(&|index| index["schemaVersion"] = 1.into()).is_err());

    let of_marker = |value: serde_json::Value| change("oci-layout", &move |marker| *marker = value.clone());
    assert!(of_marker(serde_json::json!({"imageLayoutVersion": "2.0.0"})).unwrap_err().contains("2.0.0"));
    assert!(of_marker(serde_json::json!({})).is_err());
}

#[test]
fn missing_platform_error_lists_available_platforms() {
    let (_dir, store) = open();
    let archive = packed(&layout("app:1", &["riscv64", "s390x"]));
    let message = store.load(&archive[..], Some(&host()), &Unpacker::InProcess, NOW).unwrap_err().to_string();
    assert!(message.contains("linux/riscv64, linux/s390x"), "{message}");
    assert!(is_empty(&store));

    store.load(&archive[..], None, &Unpacker::InProcess, NOW).unwrap();
    assert_eq!(store.get("app:1").unwrap().config.architecture, "riscv64");
}

#[test]
fn loads_docker_archive_with_symlinked_layer() {
    let (_dir, store) = open();
    let layer = tar_of(&[("hello", b"docker")]);
    let config = ImageConfig {
        architecture: host().architecture,
        os: "linux".to_owned(),
        config: RunConfig { env: vec!["A=1".to_owned()], ..RunConfig::default() },
        rootfs: RootFs { diff_ids: vec![Digest::sha256(&layer); 2], ..RootFs::default() },
        ..ImageConfig::default()
    };

    let config = serde_json::to_vec(&config).unwrap();
    let config_name = format!("{}.json", Digest::sha256(&config).hex());
    let manifest = serde_json::json!([{"Config": config_name, "RepoTags": ["old:1", "old:2"], "Layers": ["a/layer.tar", "b/layer.tar"]}]);
    let mut builder = tar::Builder::new(tar_of(&[
        (&config_name, &config),
        ("manifest.json", &serde_json::to_vec(&manifest).unwrap()),
        ("a/layer.tar", &layer),
    ]));

    let end = builder.get_ref().len() - 1024;
    builder.get_mut().truncate(end);
    let mut link = tar::Header::new_gnu();
    link.set_entry_type(tar::EntryType::Symlink);
    link.set_size(0);
    builder.append_link(&mut link, "b/layer.tar", "../a/layer.tar").unwrap();

    let loaded = store.load(&builder.into_inner().unwrap()[..], None, &Unpacker::InProcess, NOW).unwrap();
    assert_eq!(
        loaded,
        [LoadedImage { id: Digest::sha256(&config), names: vec!["old:1".to_owned(), "old:2".to_owned()] }]
    );
    assert_eq!(store.prepare(&store.get("old:2").unwrap(), &Unpacker::InProcess).unwrap().len(), 2);
}

#[test]
fn corrupt_archives_load_nothing() {
    let (_dir, store) = open();
    let architecture = host().architecture;
    let whole = layout("app:1", &[&architecture]);
    let archive = packed(&whole);
    for length in [0, 300, 700, archive.len() / 2] {
        assert!(store.load(&archive[..length], None, &Unpacker::InProcess, NOW).is_err(), "{length}");
    }

    for damaged in 0..4 {
        let mut files = whole.clone();
        files[damaged].1[5] ^= 1;
        let message = store.load(&packed(&files)[..], None, &Unpacker::InProcess, NOW).unwrap_err().to_string();
        assert!(message.contains("digest mismatch"), "{message}");
        files.remove(damaged);
        assert!(store.load(&packed(&files)[..], None, &Unpacker::InProcess, NOW).is_err());
    }
    assert!(is_empty(&store));
}

#[test]
fn builtin_image_is_rebuilt_only_when_marker_changes() {
    let (_dir, store) = open();
    let name: Reference = "orca/demo".parse().unwrap();
    let name = name.with_default_tag();
    let import =
        |binary: &[u8], marker: &str| import_static_binary(&store, &name, binary, 6, RunConfig::default(), marker, NOW);
    let id = import(b"binary", "1").unwrap();
    assert_eq!(import(b"", "1").unwrap(), id);

    let (_other_dir, other) = open();
    let later = import_static_binary(&other, &name, &b"binary"[..], 6, RunConfig::default(), "1", NOW + 60);
    assert_eq!(later.unwrap(), id, "another node gets the same image");
    assert!(import(b"short", "2").is_err());
    assert_ne!(import(b"newbin", "2").unwrap(), id);

    let image = store.get("orca/demo").unwrap();
    store.prepare(&image, &Unpacker::InProcess).unwrap();
    let root = store.merged_root(&image);
    assert_eq!(root.read_file("/orca", 99).unwrap(), b"newbin");
    assert_eq!(root.metadata("/tmp").unwrap().unwrap().mode, 0o1777);
}

#[test]
fn open_locks_directory_cleans_staging_and_checks_version() {
    let (dir, store) = open();
    assert!(matches!(Store::open(dir.path()), Err(Error::StoreBusy { .. })));
    drop(store);
    fs::create_dir_all(dir.path().join("image/staging/layer-0/fs/d")).unwrap();
    fs::write(dir.path().join("image/staging/blob-0"), "half").unwrap();
    assert!(is_empty(&Store::open(dir.path()).unwrap()));
    fs::write(dir.path().join("image/index.json"), r#"{"version":9}"#).unwrap();
    assert!(matches!(Store::open(dir.path()), Err(Error::StoreVersion { found: 9, .. })));
}

/// Managers use the tag time to decide which node has the newest version of a tag.
#[test]
fn adding_tag_does_not_change_time_of_other_tags() {
    let (_dir, store) = open();
    store.import(&tar_of(&[("hello", b"world")])[..], &options("app:1", &[])).unwrap();
    let named_at = |name: &str| store.resolve_tag(&name.parse().unwrap()).unwrap().tagged_at;
    store.tag("app:1", &"app:2".parse().unwrap(), NOW + 1).unwrap();
    assert_eq!((named_at("app:1"), named_at("app:2")), (NOW, NOW + 1));
    store.tag("app:2", &"app:1".parse().unwrap(), NOW + 2).unwrap();
    assert_eq!((named_at("app:1"), named_at("app:2")), (NOW + 2, NOW + 1));
}

/// The archive contains both formats, like that of `docker save` in version 25 and later, so old and new readers can
/// load it.
#[test]
fn save_and_load_preserve_all_tags() {
    let (_dir, store) = open();
    let tar = tar_of(&[("hello", b"world")]);
    let id = store.import(&tar[..], &options("app:1", &[])).unwrap();
    store.import(&gzip(&tar)[..], &options("other", &[("a", "b")])).unwrap();
    store.tag("app:1", &"app:2".parse().unwrap(), NOW).unwrap();
    store.tag("app:1", &"localhost:5000/app:2".parse().unwrap(), NOW).unwrap();

    let save = |texts: &[&str]| {
        let mut archive = Vec::new();
        let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
        store.save(&texts, None, &mut archive).map(|_| archive)
    };

    let load = |archive: Vec<u8>| {
        let (dir, store) = open();
        let mut names: Vec<String> = store
            .load(&archive[..], None, &Unpacker::InProcess, NOW)
            .unwrap()
            .into_iter()
            .flat_map(|loaded| loaded.names)
            .collect();
        names.sort();
        (dir, store, names)
    };

    let (_other_dir, other, names) = load(save(&["app", "other"]).unwrap());
    assert_eq!(names, ["app:1", "app:2", "other:latest"]);
    assert_eq!(other.get("app:2").unwrap(), store.get("app:1").unwrap());
    assert_eq!(load(save(&[&id.to_string()]).unwrap()).2, Vec::<String>::new());
    assert_eq!(load(save(&["localhost:5000/app:2"]).unwrap()).2, ["localhost:5000/app:2"]);
    assert!(matches!(save(&["app:1", "nothing"]), Err(Error::NoSuchImage(_))));

    // Strip the OCI files, leaving only the legacy format that old readers see.
    let archive = save(&["app:2"]).unwrap();
    let mut old = tar::Builder::new(Vec::new());
    for entry in tar::Archive::new(&archive[..]).entries().unwrap() {
        let mut entry = entry.unwrap();
        let path = entry.path().unwrap().into_owned();
        let mut header = entry.header().clone();
        if !["oci-layout", "index.json"].contains(&path.to_str().unwrap()) {
            old.append_data(&mut header, path, &mut entry).unwrap();
        }
    }

    let (_old_dir, old, names) = load(old.into_inner().unwrap());
    assert_eq!(names, ["app:2"]);
    assert_eq!(old.get("app:2").unwrap().id, id);
}

#[test]
fn history_reports_steps_and_layer_sizes() {
    let (_dir, store) = open();
    let tar = tar_of(&[("hello", b"world")]);
    let id = store.import(&gzip(&tar)[..], &options("app:1", &[])).unwrap();
    let steps = store.history("app:1").unwrap();
    assert_eq!(steps.len(), 1);
    assert_eq!((steps[0].id, steps[0].size), (Some(id), tar.len() as u64));
    assert_eq!((steps[0].comment.as_str(), &steps[0].tags[..]), ("Imported from -", &["app:1".to_owned()][..]));
}

#[test]
fn prune_reports_reclaimed_bytes() {
    let (_dir, store) = open();
    let shared = tar_of(&[("shared", &[1; 3000])]);
    let own = tar_of(&[("own", &[2; 9000])]);
    for (name, tar) in [("a", &shared), ("b", &shared), ("c", &own)] {
        store.import(&tar[..], &options(name, &[("name", name)])).unwrap();
    }

    let rules =
        |all, filter: &str| PruneOptions { all, filters: vec![model::filter::PruneFilter::parse(filter).unwrap()] };
    assert_eq!(store.prune(&rules(true, "label=name=none"), ImageUsers::new).unwrap(), PruneReport::default());

    // A layer that another image shares is not reclaimed.
    assert_eq!(store.prune(&rules(true, "label=name=a"), ImageUsers::new).unwrap().reclaimed, 0);
    let pruned = store.prune(&rules(true, &format!("until={}", NOW + 1)), ImageUsers::new).unwrap();
    assert_eq!(pruned.reclaimed, (shared.len() + own.len()) as u64);
    assert!(is_empty(&store));
}

#[test]
fn gc_works_when_trash_directory_cannot_be_created() {
    let (_dir, store) = open();
    store.import(&tar_of(&[("hello", b"world")])[..], &options("app:1", &[])).unwrap();
    store.prepare(&store.get("app:1").unwrap(), &Unpacker::InProcess).unwrap();
    // A file at the path of the next scratch directory simulates a full disk.
    let blocked = store.scratch().unwrap().path().to_owned();
    store.next_scratch.fetch_sub(1, std::sync::atomic::Ordering::Relaxed);
    fs::write(&blocked, "").unwrap();
    store.prune(&PruneOptions { all: true, ..PruneOptions::default() }, ImageUsers::new).unwrap();
    fs::remove_file(blocked).unwrap();
    assert!(is_empty(&store));
    assert!(store.snapshots.list().unwrap().is_empty());
}

#[test]
fn leased_and_in_use_content_survives_gc() {
    let (_dir, store) = open();
    let tar = tar_of(&[("hello", b"world")]);
    let id = store.import(&tar[..], &options("app:1", &[])).unwrap();
    let image = store.get("app:1").unwrap();
    let lease = store.lease([image.manifest.layers[0].digest]);
    let second = store.lease([image.manifest.layers[0].digest]);
    store.remove("app:1", false, ImageUsers::new).unwrap();
    assert_eq!(store.content.list().unwrap(), [image.manifest.layers[0].digest]);
    drop(lease);
    store.collect_garbage(&BTreeSet::new()).unwrap();
    assert!(store.content.contains(&image.manifest.layers[0].digest));
    drop(second);
    store.collect_garbage(&BTreeSet::new()).unwrap();
    assert!(is_empty(&store));

    assert_eq!(store.import(&tar[..], &options("app:1", &[])).unwrap(), id);
    let used = || ImageUsers::from([(id, ImageUser { container: "c0ffee".to_owned(), running: false })]);
    store.remove("app:1", true, used).unwrap();
    assert_eq!(store.prune(&PruneOptions::default(), used).unwrap(), PruneReport::default());
    assert_eq!(store.get(&id.to_string()).unwrap().id, id);
}

/// Holding `gc_lock` during slow work would delay container starts: they take the read lock, and a waiting garbage
/// collection blocks all later readers.
#[test]
fn slow_operations_do_not_hold_gc_lock() {
    struct Source<'a>(&'a Store, &'a [u8]);
    impl Read for Source<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            assert!(self.0.gc_lock.try_write().is_some());
            self.1.read(buffer)
        }
    }

    let (_dir, store) = open();
    let tar = tar_of(&[("hello", b"world")]);
    store.import(&tar[..], &options("app:1", &[])).unwrap();
    let image = store.get("app:1").unwrap();
    store.commit(&image, Source(&store, &tar), CommitOptions::default()).unwrap();
    store.add_layer(Source(&store, &tar)).unwrap();

    let verified = Verified::new();
    let mut unpacking = store.unpack_layers(&image, &Unpacker::InProcess, &verified);
    assert!(store.gc_lock.try_write().is_some());
    store.prune(&PruneOptions { all: true, ..PruneOptions::default() }, ImageUsers::new).unwrap();
    assert!(unpacking.all(|unpacked| unpacked.unwrap().is_some()));

    drop(unpacking);
    let lower = store.lower_dirs(&image);
    assert!(lower[0].join("hello").exists());
    assert!(store.list().unwrap().is_empty());

    store.collect_garbage(&BTreeSet::new()).unwrap();
    assert!(is_empty(&store));
}

#[test]
fn compression_is_idempotent_and_preserves_image_id() {
    let (_dir, store) = open();
    let tar = tar_of(&[("hello", &[7; 50_000])]);
    let id = store.import(&tar[..], &options("app:1", &[])).unwrap();
    let name = "app:1".parse().unwrap();
    let before = store.resolve_tag(&name).unwrap().digest;
    store.compress(&id).unwrap();

    let image = store.get("app:1").unwrap();
    let layer = &image.manifest.layers[0];
    assert_eq!((image.id, layer.media_type.as_str()), (id, MEDIA_LAYER_GZIP));
    assert!(layer.size < 5000);

    store.compress(&id).unwrap();
    assert_eq!(store.get("app:1").unwrap(), image);
    // Services still reference the old manifest, and nodes that lack the image request its original layer.
    store.collect_garbage(&BTreeSet::new()).unwrap();
    assert_eq!(store.by_digest(&before).unwrap(), image);
    assert!(store.served_manifest(&before).is_some());
    assert!(store.served_blob(&Digest::sha256(&tar)).is_some());

    let after = Digest::sha256(&store.get_with_manifest("app:1").unwrap().2);
    assert_eq!((store.image_id_for(&before), store.image_id_for(&after)), (Some(id), Some(id)));
    // The tag resolves to the old digest until a registry has the image under a new digest.
    assert_eq!(store.resolve_tag(&name).unwrap().digest, before);

    store.record_repo_digest(&name, after, &id).unwrap();
    assert_eq!(store.resolve_tag(&name).unwrap().digest, after);
    store.prepare(&image, &Unpacker::InProcess).unwrap();
    assert_eq!(store.merged_root(&image).read_file("/hello", 1 << 20).unwrap().len(), 50_000);

    let (_other_dir, other) = open();
    other.import(&tar[..], &options("app:1", &[])).unwrap();
    other.compress(&id).unwrap();
    assert_eq!(other.get("app:1").unwrap().manifest, image.manifest);

    store.remove("app:1", false, ImageUsers::new).unwrap();
    assert!(is_empty(&store), "both the compressed and the uncompressed layer must be removed with the image");
}

#[test]
fn manifest_is_served_only_if_its_layers_are_stored() {
    let (_dir, store) = open();
    let tar = tar_of(&[("hello", b"world")]);
    let id = store.import(&tar[..], &options("app:1", &[])).unwrap();

    // Simulate a pull that found the image already stored with a different compression.
    let (mut image, _, own) = store.get_with_manifest("app:1").unwrap();
    image.manifest.layers[0] = Descriptor::new(MEDIA_LAYER_GZIP, Digest::sha256(b"compressed"), 10);
    let digest = store.put_document(&to_json("manifest", &image.manifest).unwrap()).unwrap();
    let name = "app:1".parse().unwrap();
    store.record_repo_digest(&name, digest, &id).unwrap();
    assert_eq!(store.by_digest(&digest).unwrap().id, id);
    assert!(store.served_manifest(&digest).is_none());
    assert_eq!(store.resolve_tag(&name).unwrap().digest, Digest::sha256(&own));
}

#[test]
fn platform_is_missing_until_a_pull_has_stored_the_config() {
    let (_dir, store) = open();
    store.import(&tar_of(&[("hello", b"world")])[..], &options("app:1", &[])).unwrap();

    let mut manifest = store.get("app:1").unwrap().manifest;
    manifest.config.digest = Digest::sha256(b"{}");
    let digest = store.put_document(&to_json("manifest", &manifest).unwrap()).unwrap();
    assert!(!store.has_platform(&digest, &Platform::host()));

    store.put_document(b"{}").unwrap();
    assert!(store.has_platform(&digest, &Platform::host()));
}

/// Regression test for containerd CVE-2023-25153.
#[test]
fn load_limits_size_and_number_of_documents() {
    use serde_json::json;

    let (_dir, store) = open();
    let error = |files: &[(String, Vec<u8>)]| {
        store.load(&packed(files)[..], None, &Unpacker::InProcess, NOW).unwrap_err().to_string()
    };

    // Three levels of 1,000 entries reference the same empty index a billion times.
    let mut files = vec![("oci-layout".to_owned(), br#"{"imageLayoutVersion":"1.0.0"}"#.to_vec())];
    let mut index = json!({"schemaVersion": 2, "manifests": []}).to_string().into_bytes();
    for _ in 0..3 {
        let child = Descriptor::new(MEDIA_INDEX, Digest::sha256(&index), index.len() as u64);
        files.push((format!("blobs/sha256/{}", child.digest.hex()), index));
        index = json!({"schemaVersion": 2, "manifests": vec![child; 1000]}).to_string().into_bytes();
    }
    files.push(("index.json".to_owned(), index));
    assert!(error(&files).contains("bytes of manifests, indexes and configs"));

    let manifest = |content: Vec<u8>| [("manifest.json".to_owned(), content)];
    assert!(error(&manifest(vec![b' '; (8 << 20) + 1])).contains("more than the limit of 8388608"));
    let tags = json!([{"Config": "c", "Layers": [], "RepoTags": vec!["a:1"; 20_000]}]);
    assert!(error(&manifest(tags.to_string().into_bytes())).contains("20000 images and tags"));
    assert!(is_empty(&store));
    store.load(&packed(&layout("app:1", &[&host().architecture]))[..], None, &Unpacker::InProcess, NOW).unwrap();
}

#[test]
fn build_cannot_store_a_config_that_is_too_large_to_read() {
    let (_dir, store) = open();
    let entry = oci::manifest::History { created_by: Some("x".repeat(1 << 20)), ..Default::default() };
    let config = |entries| ImageConfig { history: vec![entry.clone(); entries], ..ImageConfig::default() };
    assert!(matches!(
        store.finish_build(Origin::User, Writer::Admin, &config(8), &[], &[], NOW),
        Err(Error::Oci(oci::Error::TooLarge { .. }))
    ));
    assert!(is_empty(&store));
    store.finish_build(Origin::User, Writer::Admin, &config(1), &[], &[], NOW).unwrap();
}

#[test]
fn layer_that_cannot_be_unpacked_moves_no_tag() {
    let mut builder = tar::Builder::new(Vec::new());
    let mut link = tar::Header::new_gnu();
    link.set_entry_type(tar::EntryType::Link);
    link.set_size(0);
    builder.append_link(&mut link, "link", "missing").unwrap();
    let layer = builder.into_inner().unwrap();

    let rootfs = RootFs { diff_ids: vec![Digest::sha256(&layer)], ..RootFs::default() };
    let config = ImageConfig { architecture: host().architecture, os: host().os, rootfs, ..ImageConfig::default() };
    let config = serde_json::to_vec(&config).unwrap();
    let manifest = br#"[{"Config": "config.json", "RepoTags": ["app:1"], "Layers": ["layer.tar"]}]"#;
    let archive = tar_of(&[("config.json", &config), ("layer.tar", &layer), ("manifest.json", manifest)]);

    let (_dir, store) = open();
    let options = ImportOptions { unpacker: Some(Unpacker::InProcess), ..options("app:1", &[]) };
    let id = store.import(&tar_of(&[("hello", b"world")])[..], &options).unwrap();
    let blobs = store.content.list().unwrap().len();

    let imported = store.import(&layer[..], &options).unwrap_err();
    let loaded = store.load(&archive[..], None, &Unpacker::InProcess, NOW).unwrap_err();
    assert_eq!(imported.to_string(), loaded.to_string());
    assert_eq!(store.get("app:1").unwrap().id, id);
    assert_eq!(store.content.list().unwrap().len(), blobs);
}

/// Imports the images `a`, `b` and `c`, which share their layer.
fn with_three_images() -> (tempfile::TempDir, Store) {
    let (dir, store) = open();
    for name in ["a", "b", "c"] {
        store.import(&tar_of(&[("hello", b"world")])[..], &options(name, &[("n", name)])).unwrap();
    }
    (dir, store)
}

#[test]
fn lists_and_removals_read_the_other_images_only_once() {
    let (_dir, store) = with_three_images();
    assert_eq!(store.list().unwrap().len(), 3);

    // Reading this config again would fail.
    fs::write(store.content.path(&store.get("c").unwrap().id), "damaged").unwrap();
    store.remove("a", false, ImageUsers::new).unwrap();
    store.remove("b", false, ImageUsers::new).unwrap();
    assert_eq!(store.list().unwrap()[0].outline.labels["n"], "c");
}

#[test]
fn a_series_of_removals_keeps_shared_content_and_leaves_no_garbage() {
    let (_dir, store) = with_three_images();
    let layer = store.get("a").unwrap().manifest.layers[0].digest;
    let leftover = store.content.put(b"part of a failed pull").unwrap();
    let lease = store.lease([leftover]);

    store.remove("a", false, ImageUsers::new).unwrap();
    store.remove("b", false, ImageUsers::new).unwrap();
    assert!(store.content.contains(&layer));
    assert_eq!(store.content.list().unwrap().len(), 4, "the leased blob, and the layer, config and manifest of c");

    drop(lease);
    store.remove("c", false, ImageUsers::new).unwrap();
    assert!(is_empty(&store));
}
