//! Tests with hostile input. Crafted archives must be rejected with a specific error, and randomly mutated input must
//! cause nothing worse than an error.
//!
//! `make mutate` runs the mutation tests for longer. `FUZZ_ROUNDS` multiplies the number of rounds, and `SEED` sets the
//! seed. A failure prints both.

use std::io::{Read, Write};
use std::path::Path;

use image_io::tree::Destination;
use image_io::tree::local::Directory;
use oci::Digest;
use oci::manifest::{ImageConfig, Index, Manifest};
use oci::reference::Reference;
use testkit::{Random, rounds};

use crate::archive::{Decoder, Entry, Kind, Limits, TarWriter};
use crate::content::ingest;
use crate::error::{Error, Result};
use crate::fs_archive::{ExtractOptions, IdMap, OnConflict, Owner, Root, extract};
use crate::snapshot::{Layer, unpack_in_process};

fn entry(path: &str, kind: Kind) -> Entry {
    let path = path.as_bytes().to_vec();
    Entry { path, kind, mode: 0o755, uid: 0, gid: 0, mtime: (1, 0), xattrs: Vec::new() }
}

fn archive(entries: &[Entry]) -> Vec<u8> {
    let mut writer = TarWriter::new(Vec::new());
    for entry in entries {
        writer.entry(entry).unwrap();
        if let Kind::File(size) = entry.kind {
            writer.content(&entry.path, &mut std::io::repeat(b'x'), size).unwrap();
        }
    }
    writer.finish().unwrap()
}

/// Unpacks an archive as a layer into a new temporary directory under `dir`.
fn unpack(dir: &Path, archive: &[u8], limits: Limits) -> Result<()> {
    let blob = dir.join("blob");
    std::fs::write(&blob, archive).unwrap();
    let into = tempfile::tempdir_in(dir).unwrap();
    let mut plain = Vec::new();
    let decoded = Decoder::detect(archive).and_then(|decoder| decoder.take(64 << 20).read_to_end(&mut plain));
    let diff_id = Digest::sha256(if decoded.is_ok() { &plain } else { archive });
    let digest = Digest::sha256(archive);
    let size = archive.len() as u64;
    let layer = Layer {
        blob,
        digest,
        size,
        diff_id,
        chain_id: diff_id,
        parents: &[],
        digests: crate::snapshot::Digests::Unverified,
    };
    unpack_in_process(&layer, into.path(), limits).map(drop)
}

#[test]
fn hostile_layers_are_rejected_with_specific_errors() {
    let dir = tempfile::tempdir().unwrap();
    assert!(
        Limits::default().entries < 1_000_000,
        "the default limit must reject a million files, as the limit here rejects 1,001"
    );

    let limits = Limits { entries: 1000, bytes: 1 << 20 };
    let file = |path: &str| entry(path, Kind::File(1));
    let link = |path: &str, to: &str| entry(path, Kind::Symlink(to.as_bytes().to_vec()));
    let hard = |path: &str, to: &str| entry(path, Kind::HardLink(to.as_bytes().to_vec()));

    let many: Vec<Entry> = (0..1001).map(|number| entry(&format!("f{number}"), Kind::File(0))).collect();
    let table: Vec<(&str, Vec<Entry>, &str)> = vec![
        ("a hard link that escapes the root", vec![hard("l", "../../etc/passwd")], "not in the layer"),
        ("a hard link to itself", vec![hard("l", "l")], "not in the layer"),
        ("a whiteout with an empty name", vec![file(".wh.")], "whiteout"),
        ("a whiteout of the parent", vec![file("a/.wh...")], "whiteout"),
        ("deep nesting", vec![file(&"d/".repeat(300))], "components"),
        ("a dangling symlink as a parent", vec![link("l", "/none"), file("l/x")], "dangling symlink"),
        ("a symlink loop as a parent", vec![link("a", "b"), link("b", "a"), file("a/x")], "symlinks"),
        ("a file as a parent", vec![file("f"), file("f/x")], "not a directory"),
        ("too many entries", many, "entries"),
        ("too many bytes", vec![entry("big", Kind::File(2 << 20))], "bytes"),
    ];

    for (what, entries, reason) in table {
        let error = unpack(dir.path(), &archive(&entries), limits).expect_err(what).to_string();
        assert!(error.contains(reason), "{what}: {error}");
    }

    // Symlinks that point outside the root are stored unchanged, and nothing is written through them.
    let out = dir.path().join("out");
    std::fs::create_dir(&out).unwrap();
    let through = vec![link("l", out.to_str().unwrap()), file("l/x")];
    assert!(unpack(dir.path(), &archive(&through), limits).is_err());
    assert_eq!(std::fs::read_dir(&out).unwrap().count(), 0);

    // The device nodes that distributions put in `/dev` are harmless and are accepted.
    unpack(dir.path(), &archive(&[entry("dev/null", Kind::CharDevice(1, 3))]), limits).unwrap();
}

#[test]
fn corrupt_archives_are_rejected_with_specific_errors() {
    let dir = tempfile::tempdir().unwrap();
    let whole = archive(&[entry("a", Kind::File(3000))]);
    for (what, bytes, reason) in [
        ("truncated", whole[..1500].to_vec(), "truncated"),
        ("not an archive", vec![b'x'; 4096], "not a tar"),
        ("a damaged header", [&whole[..100], b"zz", &whole[102..]].concat(), "tar"),
        ("damaged gzip", [&[0x1f, 0x8b, 8, 0][..], &[0xff; 600]].concat(), "corrupt"),
    ] {
        let error = unpack(dir.path(), &bytes, Limits::default()).expect_err(what).to_string();
        assert!(error.contains(reason), "{what}: {error}");
    }

    let blob = dir.path().join("blob");
    std::fs::write(&blob, &whole).unwrap();
    for (digest, diff_id) in
        [(Digest::sha256(b"other"), Digest::sha256(&whole)), (Digest::sha256(&whole), Digest::sha256(b"other"))]
    {
        let into = tempfile::tempdir_in(dir.path()).unwrap();
        let size = whole.len() as u64;
        let layer = Layer {
            blob: blob.clone(),
            digest,
            size,
            diff_id,
            chain_id: diff_id,
            parents: &[],
            digests: crate::snapshot::Digests::Unverified,
        };
        let error = unpack_in_process(&layer, into.path(), Limits::default()).unwrap_err();
        assert!(matches!(error, Error::Oci(oci::Error::DigestMismatch { .. })), "{error}");
    }

    // An oversized extended header is rejected before it is read.
    let mut huge = entry("huge", Kind::File(0));
    huge.xattrs = vec![(b"user.x".to_vec(), vec![b'x'; 2 << 20])];
    assert!(TarWriter::new(std::io::sink()).entry(&huge).unwrap_err().to_string().contains("1 MiB"));

    let mut header = tar::Header::new_ustar();
    header.set_entry_type(tar::EntryType::XHeader);
    header.set_size(1 << 33);
    header.set_cksum();
    let error = unpack(dir.path(), header.as_bytes(), Limits::default()).unwrap_err();
    assert!(error.to_string().contains("extension header"), "{error}");
}

fn extract_into(root: &dyn Destination, entries: &[Entry], requested: Option<&str>) -> Result<()> {
    let options = ExtractOptions {
        owner: Owner::Preserve(IdMap::default()),
        on_conflict: OnConflict::Replace,
        keep_directories: false,
        rename: requested.map(|name| (name.into(), name.into())),
    };
    extract(&archive(entries)[..], root, b"", options).map(drop)
}

/// Regression test for containerd CVE-2021-32760 and CVE-2025-47290, moby CVE-2021-41089, and tar-rs CVE-2026-33056.
#[test]
fn archive_entries_cannot_modify_host_files_through_symlinks() {
    use std::os::unix::fs::MetadataExt;

    let dir = tempfile::tempdir().unwrap();
    let (host, canary) = (dir.path().join("host"), dir.path().join("host/canary"));
    std::fs::create_dir(&host).unwrap();
    std::fs::write(&canary, "host").unwrap();
    let state = || {
        [&host, &canary].map(|path| {
            let file = std::fs::metadata(path).unwrap();
            (file.mode(), file.uid(), file.nlink(), file.len(), file.mtime(), file.mtime_nsec())
        })
    };
    let before = state();
    let hostile = |path: &str, kind: Kind| Entry { mode: 0o4777, uid: 7, ..entry(path, kind) };
    let link = |to: &Path| hostile("l", Kind::Symlink(to.as_os_str().as_encoded_bytes().to_vec()));
    for (entries, is_accepted) in [
        (vec![link(&host), hostile("l", Kind::Directory)], true),
        (vec![link(&canary), hostile("l", Kind::File(1))], true),
        (vec![link(&canary), hostile("l", Kind::Fifo)], true),
        (vec![link(&canary), hostile("h", Kind::HardLink(b"l".to_vec()))], true),
        (vec![hostile("l", Kind::Directory), hostile("l/a", Kind::File(1)), link(&host)], true),
        (vec![Entry { uid: u32::MAX, gid: u32::MAX, ..entry("f", Kind::File(1)) }], true),
        (vec![link(&host), hostile("h", Kind::HardLink(b"l/canary".to_vec()))], false),
        // The parent directory is cached by the time that the symlink replaces it.
        (vec![hostile("l/a", Kind::File(1)), link(&host), hostile("l/canary", Kind::File(1))], false),
    ] {
        let empty = || tempfile::tempdir_in(dir.path()).unwrap();
        let in_container = extract_into(&Root::open(empty().path()).unwrap(), &entries, None);
        let on_client = extract_into(&Directory::open(empty().path()).unwrap(), &entries, None);
        let unpacked = unpack(dir.path(), &archive(&entries), Limits::default());
        for result in [unpacked, in_container, on_client] {
            match result {
                Ok(()) => assert!(is_accepted, "{entries:?}"),
                Err(error) => {
                    assert!(!is_accepted && matches!(error, Error::InvalidEntry { .. }), "{entries:?}: {error}")
                }
            }
        }
        assert_eq!(state(), before, "{entries:?}");
    }
}

/// `orca cp` extracts into the parent directory of its destination, and the archive may come from a hostile node.
#[test]
fn copy_from_a_container_writes_only_the_requested_name() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("logs.key"), "private").unwrap();
    let copy = |extra: Entry| {
        extract_into(&Directory::open(dir.path()).unwrap(), &[entry("logs/", Kind::Directory), extra], Some("logs"))
    };

    for extra in [
        entry(".profile", Kind::File(1)),
        entry("logs.key", Kind::File(1)),
        entry("logs/link", Kind::HardLink(b"logs.key".to_vec())),
    ] {
        let error = copy(extra).unwrap_err().to_string();
        assert!(error.contains("only \"logs\" was requested"), "{error}");
    }

    copy(entry("logs/today", Kind::File(1))).unwrap();
    assert!(dir.path().join("logs/today").exists());
    assert!(!dir.path().join(".profile").exists());
    assert_eq!(std::fs::read(dir.path().join("logs.key")).unwrap(), b"private");
}

/// Regression test for tar-rs CVE-2026-33055 and tokio-tar CVE-2025-62518: a reader that prefers the ustar size sees
/// hidden entries.
#[test]
fn pax_size_overrides_the_header_size() {
    let hidden = archive(&[entry("hidden", Kind::File(0))]);
    for header_size in [0, 512] {
        let mut builder = tar::Builder::new(Vec::new());
        let content = [&[0; 512][..header_size], &hidden[..]].concat();
        builder.append_pax_extensions([("size", content.len().to_string().as_bytes())]).unwrap();
        let mut header = crate::archive::header(tar::EntryType::Regular, 0o644, header_size as u64);
        builder.append_data(&mut header, "outer", &content[..]).unwrap();
        let bytes = builder.into_inner().unwrap();
        let mut reader = crate::archive::TarReader::new(&bytes[..], Limits::default());
        assert_eq!(reader.next_entry().unwrap().unwrap().kind, Kind::File(content.len() as u64));
        assert_eq!(reader.next_entry().unwrap(), None);
    }
}

/// The bomb is 10 GB of zeros compressed to a few megabytes. It must be rejected based on the size in its header,
/// before anything is written.
#[test]
fn decompression_bomb_is_rejected_early() {
    let dir = tempfile::tempdir().unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_path("zeros").unwrap();
    header.set_size(10 << 30);
    header.set_mode(0o644);
    header.set_cksum();

    let compress = |bytes: &[u8]| zstd::encode_all(bytes, 1).unwrap();
    let member = compress(&vec![0; 16 << 20]);
    let bomb = [compress(header.as_bytes()), member.repeat(640)].concat();
    assert!(bomb.len() < 1 << 20, "{}", bomb.len());
    let error = unpack(dir.path(), &bomb, Limits::default()).unwrap_err();
    assert!(matches!(error, Error::LimitExceeded { .. }), "{error}");

    let store = crate::content::ContentStore::open(dir.path(), &dir.path().join("staging")).unwrap();
    let Err(error) = ingest(&store, bomb.as_slice(), 64 << 30) else { panic!("a decompression bomb was accepted") };
    assert!(matches!(error, Error::LimitExceeded { .. }), "{error}");

    // A copy has no declared size, so extraction stops when the compression ratio gets too high.
    let owner = Owner::Caller;
    let on_conflict = OnConflict::Fail;
    let options = ExtractOptions { owner, on_conflict, keep_directories: false, rename: None };
    let error = extract(member.repeat(640).as_slice(), &Root::open(dir.path()).unwrap(), b"", options).unwrap_err();
    assert!(matches!(error, Error::LimitExceeded { .. }), "{error}");
}

#[test]
fn gzip_never_exceeds_the_compression_ratio() {
    let zeros = vec![0; 16 << 20];
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(&zeros).unwrap();
    let compressed = encoder.finish().unwrap().len() as u64;

    let copies = 4096;
    assert!(crate::archive::max_uncompressed_size(copies * compressed) >= copies * zeros.len() as u64);
}

/// Fixes the checksums of most mutated tar headers, so that the code after the checksum check is exercised.
fn fix_checksums(random: &mut Random, bytes: &mut [u8]) {
    for block in bytes.as_chunks_mut::<512>().0.iter_mut().filter(|block| &block[257..262] == b"ustar") {
        if random.below(4) > 0 {
            block[148..156].fill(b' ');
            let sum: u32 = block.iter().map(|byte| u32::from(*byte)).sum();
            block[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        }
    }
}

#[test]
fn mutated_archives_never_panic_or_escape() {
    let dir = tempfile::tempdir().unwrap();
    let mut rich = entry("etc/file", Kind::File(600));
    rich.xattrs = vec![(b"user.note".to_vec(), b"value".to_vec())];
    let whole = archive(&[
        entry("etc/", Kind::Directory),
        rich,
        entry(&format!("{}/{}/", "long".repeat(20), "longer".repeat(10)), Kind::Directory),
        entry("etc/link", Kind::Symlink(b"../etc/file".to_vec())),
        entry("etc/hard", Kind::HardLink(b"etc/file".to_vec())),
        entry("etc/.wh.gone", Kind::File(0)),
        entry("dev/null", Kind::CharDevice(1, 3)),
    ]);

    let outside = dir.path().join("outside");
    std::fs::create_dir(&outside).unwrap();
    let limits = Limits { entries: 200, bytes: 1 << 20 };
    let (mut random, count) = rounds(300);
    for round in 0..count {
        let mut bytes = random.mutate(&whole);
        fix_checksums(&mut random, &mut bytes);
        // The result does not matter, as long as nothing worse than an error happens.
        let _ = unpack(dir.path(), &bytes, limits);
        if round % 4 == 0 {
            let into = tempfile::tempdir_in(dir.path()).unwrap();
            let owner = Owner::Preserve(IdMap::default());
            let on_conflict = OnConflict::Fail;
            let options = ExtractOptions { owner, on_conflict, keep_directories: false, rename: None };
            let _ = extract(bytes.as_slice(), &Root::open(into.path()).unwrap(), b"", options);
        }
    }

    assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0);
    let left: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left.len(), 2, "only the blob and the sibling directory may remain: {left:?}");
}

#[test]
fn mutated_manifests_configs_and_references_never_panic() {
    let config = br#"{"created":"2024-01-01T00:00:00Z","architecture":"amd64","os":"linux","config":{"Env":["A=b"],"Cmd":["sh"],"ExposedPorts":{"80/tcp":{}},"Healthcheck":{"Test":["CMD","x"],"Interval":1000000000}},"rootfs":{"type":"layers","diff_ids":["sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"]},"history":[{"created_by":"x","empty_layer":true}]}"#;
    let manifest = br#"{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855","size":2},"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar+gzip","digest":"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855","size":9}]}"#;
    let name = b"registry.example.org:5000/team/app:v1.2@sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let (mut random, count) = rounds(20_000);
    for _ in 0..count {
        let _ = ImageConfig::parse("config", &random.mutate(config));
        let bytes = random.mutate(manifest);
        let _ = (Manifest::parse("manifest", &bytes), Index::parse("index", &bytes));
        if let Ok(found) = String::from_utf8_lossy(&random.mutate(name)).parse::<Reference>() {
            // A reference that parses must round-trip through its string form.
            assert_eq!(found.to_string().parse::<Reference>().unwrap(), found);
        }
    }
}
