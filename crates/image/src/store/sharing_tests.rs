//! Tests that one user's writes do not change what another user runs.

use super::*;
use crate::catalog::{ImageUsers, Origin};

fn name(text: &str) -> Reference {
    text.parse().unwrap()
}

fn build(store: &Store, writer: Writer, tag: &str, architecture: &str) -> Result<(Digest, Digest)> {
    let config = serde_json::json!({
        "os": "linux", "architecture": architecture, "rootfs": {"type": "layers", "diff_ids": []},
    });
    store.finish_build(Origin::User, writer, &serde_json::from_value(config).unwrap(), &[], &[name(tag)], 1)
}

fn index_of(store: &Store, tags: &[&str]) -> Digest {
    let entry = |tag: &&str| {
        let (image, manifest, _) = store.get_with_manifest(tag).unwrap();
        Descriptor { platform: Some(image.config.platform()), ..manifest }
    };
    store.put_document(&Index::write(&tags.iter().map(entry).collect::<Vec<_>>()).unwrap()).unwrap()
}

fn pull(store: &Store, source: &str, name: &Reference, digest: Digest) {
    let (image, manifest, _) = store.get_with_manifest(source).unwrap();
    store
        .add_pulled(
            Origin::User,
            PulledImage { image: &image, manifest: &manifest, sizes: Vec::new(), name, digest },
            2,
        )
        .unwrap();
}

#[test]
fn pull_records_the_verified_layers_of_an_image_that_is_removed_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let tag = name("base/os:latest");
    let (layer, _) = store.add_layer([0_u8; 1024].as_slice()).unwrap();
    let blob = layer.descriptor.digest;
    let config = serde_json::json!({
        "os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": [layer.diff_id]},
    });
    let config: ImageConfig = serde_json::from_value(config).unwrap();
    let (id, digest) =
        store.finish_build(Origin::User, Writer::Admin, &config, &[layer], &[name("base/os")], 1).unwrap();

    let (VerifiedImage { image, manifest, sizes }, _lease) = store.lease_image(&id).unwrap();
    store.remove("base/os", false, ImageUsers::new).unwrap();
    assert!(store.lease_image(&id).is_none());
    store
        .add_pulled(Origin::User, PulledImage { image: &image, manifest: &manifest, sizes, name: &tag, digest }, 2)
        .unwrap();

    assert_eq!(store.get("base/os").unwrap().manifest.layers[0].digest, blob);
    assert!(store.has_blob(&blob));
}

#[test]
fn pull_by_digest_changes_no_tag() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let tag = name("base/os:latest");
    build(&store, Writer::Admin, "base/os", "amd64").unwrap();
    let before = store.resolve_tag(&tag);
    let index = index_of(&store, &["base/os"]);

    pull(&store, "base/os", &tag.at_digest(index), index);
    store.tag("base/os", &name("base/os:2"), 1).unwrap();
    assert_eq!(store.resolve_tag(&tag), before);
    assert_eq!(store.resolve_tag(&name("base/os:2")), before);

    pull(&store, "base/os", &tag, index);
    assert_eq!(store.resolve_tag(&tag).map(|known| (known.digest, known.pulled)), Some((index, true)));
}

#[test]
fn deployer_gets_the_tag_of_an_admin_only_after_its_removal() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let tag = "registry.orca/shop/tool:1";
    let (_, own) = build(&store, Writer::Deployer, "shop_own", "arm64").unwrap();
    build(&store, Writer::Deployer, tag, "amd64").unwrap();
    build(&store, Writer::Admin, tag, "amd64").unwrap();

    for error in [
        build(&store, Writer::Deployer, tag, "arm64").err(),
        store.tag_as(Writer::Deployer, "shop_own", &name(tag), 2).err(),
        store.tag_manifest(Writer::Deployer, &name(tag), own, 2).err(),
        store.remove_as(Writer::Deployer, tag, false, ImageUsers::new).err(),
        store.remove_cluster_tag(Writer::Deployer, &name(tag), 2, ImageUsers::new).err(),
    ] {
        assert!(matches!(error, Some(Error::AdminTag(_))), "{error:?}");
    }

    store.remove(tag, false, ImageUsers::new).unwrap();
    store.tag_as(Writer::Deployer, "shop_own", &name(tag), 3).unwrap();
    assert_eq!(store.published()[tag].writer, Writer::Deployer);
}

#[test]
fn index_digest_finds_only_the_image_for_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let (own, _) = build(&store, Writer::Admin, "own", &Platform::host().architecture).unwrap();
    let (other, manifest) = build(&store, Writer::Admin, "other", "s390x").unwrap();
    let index = index_of(&store, &["own", "other"]);

    pull(&store, "other", &name("app").at_digest(index), index);
    assert!(matches!(store.by_digest(&index), Err(Error::NoSuchImage(_))));
    assert_eq!(store.by_digest(&manifest).unwrap().id, other);

    pull(&store, "own", &name("app").at_digest(index), index);
    assert_eq!(store.by_digest(&index).unwrap().id, own);
}
