use std::fs;

use super::*;

struct Fixture {
    _dir: tempfile::TempDir,
    store: ContentStore,
    staging: PathBuf,
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let staging = dir.path().join("staging");
    let store = ContentStore::open(dir.path(), &staging).unwrap();
    Fixture { _dir: dir, store, staging }
}

#[test]
fn blobs_can_be_stored_read_and_removed() {
    let f = fixture();
    let digest = f.store.put(b"hello").unwrap();
    assert_eq!(f.store.read(&digest, 5).unwrap(), b"hello");
    assert_eq!(f.store.list().unwrap(), [digest]);
    assert!(matches!(f.store.read(&digest, 4), Err(Error::Oci(oci::Error::TooLarge { .. }))));
    f.store.remove(&digest).unwrap();
    f.store.remove(&digest).unwrap();
    assert!(matches!(f.store.read(&digest, 5), Err(Error::NoSuchBlob(_))));
}

#[test]
fn digest_mismatch_reports_both_digests_and_stores_nothing() {
    let f = fixture();
    let wrong = Digest::sha256(b"other");
    let right = Digest::sha256(b"hello");
    let message = f.store.put_expected(&b"hello"[..], &wrong, 5).unwrap_err().to_string();
    assert!(message.contains(&wrong.to_string()), "{message}");
    assert!(message.contains(&right.to_string()), "{message}");
    assert!(f.store.put_expected(&b"hello"[..], &right, 4).is_err());
    assert!(f.store.put_expected(&b"hello"[..], &right, 6).is_err());
    assert!(f.store.list().unwrap().is_empty());
    assert_eq!(fs::read_dir(&f.staging).unwrap().count(), 0);
    f.store.put_expected(&b"hello"[..], &right, 5).unwrap();
}

#[test]
fn read_detects_on_disk_corruption() {
    let f = fixture();
    let digest = f.store.put(b"hello").unwrap();
    fs::write(f.store.path(&digest), b"jello").unwrap();
    assert!(matches!(f.store.read(&digest, 100), Err(Error::Oci(oci::Error::DigestMismatch { .. }))));
    let mut sink = Vec::new();
    let error = f.store.open_verified(&digest, 5).unwrap().read_to_end(&mut sink).unwrap_err();
    assert!(matches!(Error::io("read", "blob", error), Error::Oci(oci::Error::DigestMismatch { .. })));
    fs::write(f.store.path(&digest), b"hell").unwrap();
    assert!(matches!(f.store.open_verified(&digest, 5), Err(Error::Oci(oci::Error::SizeMismatch { .. }))));
}

#[test]
fn ingest_computes_uncompressed_digest() {
    let f = fixture();
    let plain = vec![7; 300_000];
    let gzip = {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&plain).unwrap();
        encoder.finish().unwrap()
    };

    let zstd = zstd::encode_all(&plain[..], 1).unwrap();
    for blob in [&plain, &gzip, &zstd] {
        let ingested = ingest(&f.store, &blob[..], 1 << 20).unwrap();
        assert_eq!(ingested.blob.digest, Digest::sha256(blob));
        assert_eq!(ingested.diff, Ok((Digest::sha256(&plain), plain.len() as u64)));
    }

    let truncated = ingest(&f.store, &gzip[..gzip.len() - 4], 1 << 20).unwrap();
    assert!(truncated.diff.is_err());
    assert_eq!(truncated.blob.digest, Digest::sha256(&gzip[..gzip.len() - 4]));
    assert!(matches!(ingest(&f.store, &zstd[..], 299_999), Err(Error::LimitExceeded { .. })));
}
