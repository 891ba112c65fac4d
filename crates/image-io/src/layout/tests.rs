use std::collections::BTreeSet;

use oci::Digest;
use oci::manifest::{MEDIA_CONFIG, MEDIA_LAYER, MEDIA_MANIFEST};

use super::*;

/// Adds a single-layer image to a layout.
fn image(layout: &Layout, layer: &[u8], name: Option<LayoutRef>) -> Descriptor {
    let content = layout.content();
    let diff_id = content.put(layer).unwrap();
    let config = json!({"architecture": "amd64", "os": "linux", "config": {}, "rootfs": {"type": "layers", "diff_ids": [diff_id]}});
    let config = config.to_string().into_bytes();
    let config = Descriptor::new(MEDIA_CONFIG, content.put(&config).unwrap(), config.len() as u64);
    let manifest = Manifest::new(config, vec![Descriptor::new(MEDIA_LAYER, diff_id, layer.len() as u64)]);
    let manifest = to_json("manifest", &manifest).unwrap();
    let image = Descriptor::new(MEDIA_MANIFEST, content.put(&manifest).unwrap(), manifest.len() as u64);
    layout.tag(image.clone(), name.as_ref()).unwrap();
    image
}

fn ref_name(text: &str) -> LayoutRef {
    LayoutRef::RefName(text.to_owned())
}

#[test]
fn images_can_be_tagged_found_and_archived() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::create(&dir.path().join("layout")).unwrap();
    let first = image(&layout, b"first", Some(ref_name("1")));
    let second = image(&layout, b"second", Some(ref_name("2")));
    let found = |layout: &Layout, name: LayoutRef| layout.find(Some(&name)).map(|image| image.digest);
    assert_eq!(found(&layout, ref_name("2")).unwrap(), second.digest);
    let several = layout.find(None).unwrap_err().to_string();
    assert!(several.contains("2 images"), "{several}");
    assert!(several.contains("1, 2"), "{several}");
    // Reusing a name moves it to the new image.
    let third = image(&layout, b"third", Some(ref_name("2")));
    drop(layout);
    let layout = Layout::open(&dir.path().join("layout")).unwrap();
    assert_eq!(
        (found(&layout, ref_name("1")).unwrap(), found(&layout, ref_name("2")).unwrap()),
        (first.digest, third.digest)
    );
    assert_eq!(fs::read_dir(dir.path().join("layout")).unwrap().count(), 3, "no temporary files should remain");

    // Both archive formats are detected: an OCI layout, and Docker's legacy format without manifests.
    let one = Layout::temporary(dir.path()).unwrap();
    let name = LayoutRef::Name("team/app:1".parse().unwrap());
    let image = image(&one, &empty_tar(), Some(name.clone()));
    let mut archive = Vec::new();
    one.pack(true, &mut archive).unwrap();
    let read = Layout::from_archive(archive.as_slice(), dir.path()).unwrap();
    assert_eq!(found(&read, name.clone()).unwrap(), image.digest);
    assert!(read.has(&ref_name("team/app:1")));
    assert!(!read.has(&ref_name("team/app:2")));
    let old = Layout::from_archive(without(&archive, "oci-layout").as_slice(), dir.path()).unwrap();
    let again = old.find(Some(&name)).unwrap();
    assert_eq!(Manifest::parse("", &old.document(&again).unwrap()).unwrap().layers.len(), 1);
    drop((one, read, old));
    let left: BTreeSet<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, BTreeSet::from(["layout".into()]));
}

#[test]
fn invalid_or_incomplete_archives_leave_no_files() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::temporary(dir.path()).unwrap();
    let image = image(&layout, &empty_tar(), None);
    fs::remove_file(layout.content().path(&image.digest)).unwrap();
    let mut archive = Vec::new();
    layout.pack(false, &mut archive).unwrap();
    drop(layout);

    let read = Layout::from_archive(archive.as_slice(), dir.path()).unwrap();
    let error = read.document(&read.find(None).unwrap()).unwrap_err().to_string();
    assert!(error.contains("is missing"), "{error}");
    drop(read);
    let neither = without(&archive, "oci-layout");
    for bad in [&archive[..700], b"no archive".as_slice(), neither.as_slice()] {
        assert!(Layout::from_archive(bad, dir.path()).is_err());
    }

    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    assert!(Layout::open(dir.path()).is_err());
}

fn empty_tar() -> Vec<u8> {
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
fn invalid_index_and_mismatched_documents_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::create(dir.path()).unwrap();
    let image = image(&layout, b"layer", None);
    for bad in ["[2, []]", "{}", "null", r#"{"schemaVersion": 2, "manifests": {}}"#] {
        fs::write(dir.path().join("index.json"), bad).unwrap();
        assert!(Layout::open(dir.path()).is_err(), "{bad}");
        assert!(Layout::create(dir.path()).is_err(), "{bad}");
    }

    let wrong_size = Descriptor { size: image.size + 1, ..image.clone() };
    assert!(layout.document(&wrong_size).is_err());
    fs::write(layout.content().path(&image.digest), "other").unwrap();
    assert!(matches!(layout.document(&image), Err(Error::Oci(oci::Error::DigestMismatch { .. }))));
    assert!(layout.document(&Descriptor { digest: Digest::sha256(b"none"), ..image }).is_err());
}
