use oci::manifest::MEDIA_MANIFEST;

use super::*;

const NOW: i64 = 1_700_000_000;

fn id(number: u8) -> Digest {
    Digest::sha256(&[number])
}

fn name(text: &str) -> Reference {
    text.parse().unwrap()
}

fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    for number in [1, 2] {
        catalog.add(id(number), Descriptor::new(MEDIA_MANIFEST, id(number + 100), 7), vec![1000], NOW);
    }
    catalog.tag(&name("app"), &id(1), NOW).unwrap();
    catalog.tag(&name("app:v1"), &id(1), NOW).unwrap();
    catalog.tag(&name("example.com/db:2"), &id(2), NOW).unwrap();
    catalog
}

#[test]
fn images_are_found_by_name_id_prefix_and_digest() {
    let catalog = catalog();
    for text in [
        "app",
        "app:latest",
        "docker.io/library/app:v1",
        &id(1).to_string(),
        &id(1).hex(),
        &id(1).hex()[..12],
        &format!("app@{}", id(101)),
    ] {
        assert_eq!(catalog.resolve(text).unwrap(), id(1), "{text}");
    }

    assert_eq!(catalog.resolve("example.com/db:2").unwrap(), id(2));
    for text in ["postgres", "app:v2", "ffffffffffff", "", "sha256:"] {
        assert!(matches!(catalog.resolve(text), Err(Error::NoSuchImage(_))), "{text}");
    }
}

#[test]
fn recent_digests_prefer_most_recently_tagged_images() {
    let mut catalog = catalog();
    catalog.add(id(3), Descriptor::new(MEDIA_MANIFEST, id(103), 7), vec![], NOW + 9);
    assert_eq!(catalog.recent_digests(9), BTreeSet::from([id(101), id(102)]), "the third image is untagged");
    catalog.tag(&name("example.com/db:3"), &id(2), NOW + 5).unwrap();
    assert_eq!(catalog.recent_digests(1), BTreeSet::from([id(102)]));
}

#[test]
fn an_ambiguous_prefix_is_an_error() {
    let mut catalog = Catalog::default();
    for number in 0..40 {
        catalog.add(id(number), Descriptor::new(MEDIA_MANIFEST, id(number + 100), 7), vec![], 0);
    }
    let ambiguous = (0..16)
        .filter(|digit| matches!(catalog.resolve(&format!("{digit:x}")), Err(Error::AmbiguousId { .. })))
        .count();
    assert!(ambiguous > 0);
}

fn used(running: bool) -> ImageUsers {
    ImageUsers::from([(id(1), ImageUser { container: "c0ffee".to_owned(), running })])
}

fn untagged(text: &str) -> Removal {
    Removal::Untagged(text.to_owned(), id(1))
}

#[test]
fn removing_last_name_deletes_image() {
    let none = ImageUsers::new();
    // If another name remains, untagging succeeds even though a container uses the image.
    assert_eq!(catalog().remove("app", &used(true), false).unwrap(), [untagged("app:latest")]);
    let mut one_name = catalog();
    one_name.remove("app", &none, false).unwrap();

    let before = one_name.clone();
    let error = one_name.remove("app:v1", &used(false), false).unwrap_err().to_string();
    assert!(error.contains("(must force) - container c0ffee is using its referenced image"), "{error}");
    assert_eq!(one_name, before);

    for running in [true, false] {
        assert_eq!(one_name.clone().remove("app:v1", &used(running), true).unwrap(), [untagged("app:v1")]);
    }

    assert_eq!(one_name.remove("app:v1", &none, false).unwrap(), [untagged("app:v1"), Removal::Deleted(id(1))]);
    assert!(matches!(one_name.resolve("app:v1"), Err(Error::NoSuchImage(_))));
}

#[test]
fn remove_by_id_needs_force_for_multiple_tags() {
    let none = ImageUsers::new();
    assert!(matches!(catalog().remove(&id(1).hex(), &none, false), Err(Error::MultipleNames { .. })));
    let all = [untagged("app:latest"), untagged("app:v1"), Removal::Deleted(id(1))];
    assert_eq!(catalog().remove(&id(1).hex(), &none, true).unwrap(), all);
    let removed = [Removal::Untagged("example.com/db:2".into(), id(2)), Removal::Deleted(id(2))];
    assert_eq!(catalog().remove(&id(2).hex()[..12], &none, false).unwrap(), removed);

    let error = |force, running| catalog().remove(&id(1).hex(), &used(running), force).unwrap_err().to_string();
    assert!(error(true, true).contains("(cannot be forced) - image is being used by running container c0ffee"));
    let names = [untagged("app:latest"), untagged("app:v1")];
    assert_eq!(catalog().remove(&id(1).hex(), &used(false), true).unwrap(), names);
    let mut one_name = catalog();
    one_name.remove("app", &none, false).unwrap();
    let error = one_name.remove(&id(1).hex(), &used(false), false).unwrap_err().to_string();
    assert!(error.contains("(must be forced) - image is being used by stopped container"), "{error}");
}

#[test]
fn repo_digests_are_removed_with_last_tag() {
    let none = ImageUsers::new();
    let mut catalog = catalog();
    catalog.add_digest(&name("app"), id(200), &id(1));
    let digest = format!("app@{}", id(200));
    assert_eq!(catalog.resolve(&digest).unwrap(), id(1));
    assert_eq!(catalog.clone().remove(&digest, &none, false).unwrap(), [untagged(&digest)]);
    catalog.remove("app", &none, false).unwrap();
    let last = [untagged("app:v1"), untagged(&digest), Removal::Deleted(id(1))];
    assert_eq!(catalog.remove("app:v1", &none, false).unwrap(), last);
}

#[test]
fn prune_removes_untagged_unused_images() {
    let none = ImageUsers::new();
    let mut catalog = catalog();
    assert_eq!(catalog.prune(&none, false, |_| true), []);
    catalog.remove("app", &none, false).unwrap();
    catalog.remove("app:v1", &used(false), true).unwrap();
    assert_eq!(catalog.clone().prune(&used(false), false, |_| true), []);
    assert_eq!(catalog.clone().prune(&none, false, |_| false), []);
    assert_eq!(catalog.clone().prune(&none, false, |_| true), [Removal::Deleted(id(1))]);

    // Other nodes depend on images with a `registry.orca` tag.
    let mut published = catalog.clone();
    published.tag(&"registry.orca/app:1".parse().unwrap(), &id(2), NOW).unwrap();
    assert!(!published.prune(&none, true, |_| true).contains(&Removal::Deleted(id(2))));

    let mut all = catalog.prune(&none, true, |_| true);
    all.retain(|removal| matches!(removal, Removal::Deleted(_)));
    assert_eq!(all.len(), 2);
}

#[test]
fn old_manifest_digest_still_resolves() {
    let mut catalog = catalog();
    catalog.replace_manifest(&id(1), Descriptor::new(MEDIA_MANIFEST, id(200), 7));
    // A concurrent push of the same image may already have replaced the manifest.
    catalog.replace_manifest(&id(1), Descriptor::new(MEDIA_MANIFEST, id(200), 7));
    for digest in [id(101), id(200)] {
        assert!(catalog.get(&id(1)).unwrap().has_digest(&digest));
        for text in [format!("app@{digest}"), digest.to_string()] {
            assert_eq!(catalog.resolve(&text).unwrap(), id(1), "{text}");
        }
    }

    assert_eq!(catalog.get(&id(1)).unwrap().manifests().count(), 2);
    let path = std::path::Path::new("index.json");
    assert_eq!(Catalog::parse(path, &catalog.to_bytes().unwrap()).unwrap(), catalog);
}

#[test]
fn tagging_moves_tag_between_images() {
    let mut catalog = catalog();
    catalog.tag(&name("app"), &id(2), NOW).unwrap();
    assert_eq!(catalog.resolve("app").unwrap(), id(2));
    let before = catalog.get(&id(1)).unwrap();
    assert!(before.tags.iter().eq(["docker.io/library/app:v1"]));
    assert!(before.tag_times.keys().eq(&before.tags));
    assert!(catalog.tag(&name(&format!("app@{}", id(1))), &id(1), NOW).is_err());
    assert!(catalog.tag(&name("x"), &id(9), NOW).is_err());
}

/// The released version 1 format must always be readable, and must be written back byte for byte.
#[test]
fn version_1_golden_file_round_trips() {
    let golden = include_bytes!("../../tests/golden/index-v1.json");
    let path = std::path::Path::new("index.json");
    let expected = catalog();
    assert_eq!(Catalog::parse(path, golden).unwrap(), expected);
    assert_eq!(expected.to_bytes().unwrap(), golden.trim_ascii_end());

    // Existing tags keep their time when another tag is added.
    let mut newer = expected;
    newer.tag(&name("other"), &id(1), NOW + 1).unwrap();
    newer.add(id(3), Descriptor::new(MEDIA_MANIFEST, id(103), 7), vec![1000], NOW + 1);
    assert_eq!(newer.get(&id(1)).unwrap().tagged_at("docker.io/library/app:latest"), NOW);
    assert_eq!(Catalog::parse(path, &newer.to_bytes().unwrap()).unwrap(), newer);

    let newer = Catalog::parse(path, br#"{"version":2,"whatever":1}"#);
    assert!(matches!(newer, Err(Error::StoreVersion { found: 2, known: 1, .. })));
}

fn need(catalog: &mut Catalog, reference: &str) {
    catalog.set_needed(BTreeMap::from([(reference.to_owned(), "web".to_owned())]).into());
}

#[test]
fn needed_image_is_removed_only_by_force() {
    let users = ImageUsers::new();
    for reference in ["example.com/db:2".to_owned(), format!("other@{}", id(102)), id(2).to_string()] {
        let mut catalog = catalog();
        catalog.set_pulled(&name("example.com/db:2"), id(102), &id(2));
        need(&mut catalog, &reference);

        catalog.prune(&users, true, |_| true);
        assert!(catalog.get(&id(1)).is_none());
        for text in ["example.com/db:2", &id(2).short()] {
            assert!(matches!(catalog.remove(text, &users, false), Err(Error::Needed { .. })), "{reference}");
        }

        assert!(catalog.remove("example.com/db:2", &users, true).unwrap().contains(&Removal::Deleted(id(2))));
    }
}

#[test]
fn needed_index_outlives_its_tag() {
    let users = ImageUsers::new();
    let tag = "example.com/db:2";
    for is_moved in [false, true] {
        let mut catalog = catalog();
        catalog.set_top_digest(tag, id(200));
        let reference = format!("{tag}@{}", id(200));
        need(&mut catalog, &reference);

        if is_moved {
            catalog.tag(&name(tag), &id(1), NOW).unwrap();
        } else {
            catalog.untag(tag, &users).unwrap();
        }
        need(&mut catalog, &reference);
        assert_eq!(catalog.prune(&users, false, |_| true), []);
        assert!(catalog.get(&id(2)).unwrap().has_digest(&id(200)));

        catalog.set_needed(NeededImages::default());
        assert_eq!(catalog.prune(&users, false, |_| true), [Removal::Deleted(id(2))]);
    }
}

#[test]
fn change_after_a_save_is_in_the_next_save() {
    let mut catalog = catalog();
    let earlier = catalog.clone();
    let saved = catalog.to_bytes().unwrap();

    catalog.tag(&name("app:v2"), &id(1), NOW).unwrap();
    catalog.to_bytes().unwrap();
    catalog.tag(&name("app:v3"), &id(1), NOW).unwrap();

    assert_eq!(Catalog::parse("index.json".as_ref(), &catalog.to_bytes().unwrap()).unwrap(), catalog);
    assert_eq!(earlier.to_bytes().unwrap(), saved);
}

#[test]
fn full_id_never_means_a_tag() {
    let mut catalog = catalog();
    let lookalike = format!("docker.io/library/{}", id(1));
    catalog.images.get_mut(&id(2)).unwrap().tags.insert(lookalike);

    assert_eq!(catalog.resolve(&id(1).to_string()).unwrap(), id(1));
}
