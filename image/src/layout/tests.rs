use std::collections::BTreeSet;

use super::*;
use crate::Digest;
use crate::manifest::{MEDIA_CONFIG, MEDIA_LAYER, MEDIA_MANIFEST};

/// Adds a single-layer image to a layout.
fn image(layout: &Layout, layer: &[u8], name: Option<Label>) -> Descriptor {
    let content = layout.content();
    let diff_id = content.put(layer).unwrap();
    let config = json!({"architecture": "amd64", "os": "linux", "config": {}, "rootfs": {"type": "layers", "diff_ids": [diff_id]}});
    let config = config.to_string().into_bytes();
    let config = Descriptor::new(MEDIA_CONFIG, content.put(&config).unwrap(), config.len() as u64);
    let manifest = Manifest::new(config, vec![Descriptor::new(MEDIA_LAYER, diff_id, layer.len() as u64)]);
    let manifest = to_json("manifest", &manifest).unwrap();
    let image = Descriptor::new(MEDIA_MANIFEST, content.put(&manifest).unwrap(), manifest.len() as u64);
    layout.name(image.clone(), name.as_ref()).unwrap();
    image
}

fn word(text: &str) -> Label {
    Label::Word(text.to_owned())
}

#[test]
fn images_are_named_found_and_archived() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::create(&dir.path().join("layout")).unwrap();
    let (first, second) = (image(&layout, b"first", Some(word("1"))), image(&layout, b"second", Some(word("2"))));
    let found = |layout: &Layout, name: Label| layout.find(Some(&name)).map(|image| image.digest);
    assert_eq!(found(&layout, word("2")).unwrap(), second.digest);
    let several = layout.find(None).unwrap_err().to_string();
    assert!(several.contains("2 images") && several.contains("1, 2"), "{several}");
    // Reusing a name moves it to the new image.
    let third = image(&layout, b"third", Some(word("2")));
    drop(layout);
    let layout = Layout::open(&dir.path().join("layout")).unwrap();
    assert_eq!((found(&layout, word("1")).unwrap(), found(&layout, word("2")).unwrap()), (first.digest, third.digest));
    assert_eq!(fs::read_dir(dir.path().join("layout")).unwrap().count(), 3, "no temporary files should remain");

    // Both archive formats are detected: an OCI layout, and Docker's legacy format without manifests.
    let one = Layout::passing(dir.path()).unwrap();
    let name = Label::Name("team/app:1".parse().unwrap());
    let image = image(&one, &tar_of_nothing(), Some(name.clone()));
    let mut archive = Vec::new();
    one.pack(true, &mut archive).unwrap();
    let read = Layout::of_archive(archive.as_slice(), dir.path()).unwrap();
    assert_eq!(found(&read, name.clone()).unwrap(), image.digest);
    assert!(read.has(&word("team/app:1")) && !read.has(&word("team/app:2")));
    let old = Layout::of_archive(without(&archive, "oci-layout").as_slice(), dir.path()).unwrap();
    let again = old.find(Some(&name)).unwrap();
    assert_eq!(Manifest::parse("", &old.document(&again).unwrap()).unwrap().layers.len(), 1);
    drop((one, read, old));
    let left: BTreeSet<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, BTreeSet::from(["layout".into()]));
}

#[test]
fn archives_that_are_none_or_lack_something_leave_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let passing = Layout::passing(dir.path()).unwrap();
    let image = image(&passing, &tar_of_nothing(), None);
    fs::remove_file(passing.content().path(&image.digest)).unwrap();
    let mut archive = Vec::new();
    passing.pack(false, &mut archive).unwrap();
    drop(passing);
    let read = Layout::of_archive(archive.as_slice(), dir.path()).unwrap();
    let error = read.document(&read.find(None).unwrap()).unwrap_err().to_string();
    assert!(error.contains("is missing"), "{error}");
    drop(read);
    let neither = without(&archive, "oci-layout");
    for bad in [&archive[..700], b"no archive".as_slice(), neither.as_slice()] {
        assert!(Layout::of_archive(bad, dir.path()).is_err());
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    assert!(Layout::open(dir.path()).is_err());
}

fn tar_of_nothing() -> Vec<u8> {
    tar::Builder::new(Vec::new()).into_inner().unwrap()
}

/// Returns a copy of `archive` without the file `name`.
fn without(archive: &[u8], name: &str) -> Vec<u8> {
    let mut kept = tar::Builder::new(Vec::new());
    for entry in tar::Archive::new(archive).entries().unwrap() {
        let entry = entry.unwrap();
        if entry.path().unwrap().to_str() != Some(name) {
            kept.append(&entry.header().clone(), entry).unwrap();
        }
    }
    kept.into_inner().unwrap()
}

#[test]
fn a_document_must_be_what_its_name_says() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::create(dir.path()).unwrap();
    let image = image(&layout, b"layer", None);
    for bad in ["[2, []]", "{}", "null", r#"{"schemaVersion": 2, "manifests": {}}"#] {
        fs::write(dir.path().join("index.json"), bad).unwrap();
        assert!(Layout::open(dir.path()).is_err() && Layout::create(dir.path()).is_err(), "{bad}");
    }
    let lie = Descriptor { size: image.size + 1, ..image.clone() };
    assert!(layout.document(&lie).is_err());
    fs::write(layout.content().path(&image.digest), "other").unwrap();
    assert!(matches!(layout.document(&image), Err(Error::DigestMismatch { .. })));
    assert!(layout.document(&Descriptor { digest: Digest::of(b"none"), ..image }).is_err());
}
