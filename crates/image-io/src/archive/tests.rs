use std::os::unix::fs::FileExt;
use std::process::Command;

use proptest::prelude::*;

use super::*;
use crate::error::Result;

fn archive(entries: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, content) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        builder.append_data(&mut header, path, *content).unwrap();
    }
    builder.into_inner().unwrap()
}

fn read_all(bytes: &[u8], limits: Limits) -> Result<Vec<(Entry, Vec<u8>)>> {
    let mut reader = TarReader::new(bytes, limits);
    let mut entries = Vec::new();
    while let Some(entry) = reader.next_entry()? {
        let mut content = Vec::new();
        reader.read_to_end(&mut content).map_err(|error| Error::io("read", "content", error))?;
        entries.push((entry, content));
    }
    Ok(entries)
}

#[test]
fn reads_long_names_and_contents() {
    let long = format!("{}/{}", "d".repeat(150), "f".repeat(150));
    let entries =
        read_all(&archive(&[("a", b"hello"), (&long, &[1; 513]), ("empty", b"")]), Limits::default()).unwrap();
    assert_eq!(entries[0].1, b"hello");
    assert_eq!(entries[1].0.path, long.as_bytes());
    assert_eq!(entries[1].1, [1; 513]);
    assert_eq!(entries[2].0.kind, Kind::File(0));
}

#[test]
fn truncated_archive_yields_error_or_only_complete_entries() {
    let bytes = archive(&[("a", &[7; 700]), ("b", b"x")]);
    for length in 0..bytes.len() - 1024 {
        // An archive may end anywhere between the content of one file and the next header.
        let expected = match length {
            0 => Ok(0),
            1212..=1536 => Ok(1),
            2049.. => Ok(2),
            _ => Err("invalid archive: it is truncated".to_owned()),
        };
        let found = read_all(&bytes[..length], Limits::default());
        assert_eq!(found.map(|entries| entries.len()).map_err(|error| error.to_string()), expected, "{length}");
    }

    let mut skipping = TarReader::new(&bytes[..1211], Limits::default());
    skipping.next_entry().unwrap();
    assert!(skipping.next_entry().is_err());
}

#[test]
fn limit_errors_name_the_limit() {
    let bytes = archive(&[("a", &[7; 700]), ("b", b"x")]);
    let message = |limits| read_all(&bytes, limits).unwrap_err().to_string();
    assert_eq!(message(Limits { entries: 1, bytes: 9999 }), "archive exceeds the limit of 1 entries");
    assert_eq!(message(Limits { entries: 9, bytes: 700 }), "archive exceeds the limit of 700 bytes");
}

#[test]
fn huge_declared_size_is_rejected_without_allocating() {
    let mut header = tar::Header::new_gnu();
    header.set_path("huge").unwrap();
    header.set_size(u64::MAX / 2);
    header.set_cksum();
    assert!(matches!(read_all(header.as_bytes(), Limits::default()), Err(Error::LimitExceeded { .. })));
    header.set_entry_type(tar::EntryType::XHeader);
    header.set_cksum();
    assert!(read_all(header.as_bytes(), Limits::default()).unwrap_err().to_string().contains("extension header"));
}

/// Returns the GNU header of the empty file `f`, with other bytes at the given offsets.
fn patched(changes: &[(usize, &[u8])]) -> Vec<u8> {
    let mut header = Header::new_gnu();
    header.set_path("f").unwrap();
    for (offset, bytes) in changes {
        header.as_mut_bytes()[*offset..][..bytes.len()].copy_from_slice(bytes);
    }
    header.set_cksum();
    header.as_bytes().to_vec()
}

/// Returns a PAX header with `records`, followed by `rest`.
fn with_pax(records: &[(&str, &str)], rest: &[u8]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_pax_extensions(records.iter().map(|(key, value)| (*key, value.as_bytes()))).unwrap();
    [builder.get_ref().as_slice(), rest].concat()
}

/// The cases follow `TestReader` and `TestParseNumeric` of Go's `archive/tar`.
#[test]
fn headers_are_read_as_in_go() {
    let plain = patched(&[]);
    let sparse = |size, map| with_pax(&[("GNU.sparse.size", size), ("GNU.sparse.map", map)], &archive(&[("f", b"ab")]));

    for (what, bytes, expected) in [
        ("blank numbers", plain.clone(), "f File(0) 0 0"),
        ("padded octal", patched(&[(108, b"\0 17 \0")]), "f File(0) 15 0"),
        ("base 256", patched(&[(108, b"\x80\0\0\0\x01\0\0\0"), (136, &[0xff; 12])]), "f File(0) 16777216 -1"),
        ("V7 directory", patched(&[(0, b"d/"), (257, &[0; 8])]), "d/ Directory 0 0"),
        ("directory with a size", patched(&[(124, b"10000"), (156, b"5")]), "f Directory 0 0"),
        ("ustar without a version", patched(&[(257, b"ustar\0\0\0"), (345, b"d")]), "d/f File(0) 0 0"),
        ("prefix of Go 1.7", patched(&[(345, b"d")]), "d/f File(0) 0 0"),
        ("GNU access time", patched(&[(345, b"1234")]), "f File(0) 0 0"),
        ("empty PAX values", with_pax(&[("path", ""), ("uid", "")], &plain), "f File(0) 0 0"),
        ("binary PAX value", with_pax(&[("comment", "\0"), ("uid", "-2")], &plain), "f File(0) 4294967294 0"),
        ("two PAX headers", with_pax(&[("path", "g")], &with_pax(&[("uid", "+1")], &plain)), "f File(0) 1 0"),
        ("data after the end", [plain.clone(), vec![0; 1024], vec![1]].concat(), "f File(0) 0 0"),
        ("sparse", sparse("9", "1,1,4,1"), "f File(9) 0 0"),
        ("overlapping parts", sparse("9", "1,1,1,1"), "invalid archive entry \"f\": its sparse map"),
        ("part after the end", sparse("9", "8,2"), "invalid archive entry \"f\": its sparse map"),
        ("unused content", sparse("9", "1,1"), "invalid archive entry \"f\": its sparse map"),
        ("sparse bomb", sparse("2000000000", "0,2"), "archive exceeds the limit of 1073741824 bytes of holes"),
        ("negative size", patched(&[(124, &[0xff; 12])]), "invalid archive: a header's size"),
        ("decimal digit", patched(&[(108, b"9")]), "invalid archive entry \"f\": its uid"),
        ("NUL in a PAX path", with_pax(&[("path", "a\0")], &plain), "invalid archive: PAX record path"),
        ("zeroed header", [vec![0; 512], plain.clone()].concat(), "invalid archive: it is corrupt"),
        ("text", vec![b'x'; 1024], "invalid archive: it is not a tar archive"),
    ] {
        let found = match read_all(&bytes, Limits::default()).map(|mut entries| entries.remove(0).0) {
            Ok(entry) => format!("{} {:?} {} {}", entry.path.escape_ascii(), entry.kind, entry.uid, entry.mtime.0),
            Err(error) => error.to_string(),
        };
        assert!(found.starts_with(expected), "{what}: {found}");
    }
}

#[test]
fn every_sparse_format_of_gnu_tar_is_expanded() {
    let dir = tempfile::tempdir().unwrap();
    let file = std::fs::File::create(dir.path().join("holes")).unwrap();
    file.set_len(2 << 20).unwrap();
    // This many parts need several blocks for their map.
    for part in 1..60 {
        file.write_all_at(b"data", part * 32_768).unwrap();
    }
    std::fs::write(dir.path().join("next"), "x").unwrap();
    let expected = std::fs::read(dir.path().join("holes")).unwrap();

    for format in ["-Hgnu", "-Hpax --sparse-version=0.0", "-Hpax --sparse-version=0.1", "-Hpax --sparse-version=1.0"] {
        let arguments = format!("-cS {format} holes next");
        let bytes = Command::new("tar").args(arguments.split(' ')).current_dir(dir.path()).output().unwrap().stdout;
        assert!(bytes.len() < expected.len(), "{format}");

        let entries = read_all(&bytes, Limits::default()).unwrap();
        assert_eq!(entries[0].0.path, b"holes", "{format}");
        assert!(entries[0].1 == expected, "{format}");
        assert_eq!(entries[1].1, b"x", "{format}");
    }
}

#[test]
fn decoder_accepts_the_streams_that_docker_accepts() {
    fn bytes(mut source: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        source.read_to_end(&mut bytes).unwrap();
        bytes
    }
    let gzip = bytes(flate2::read::GzEncoder::new(&b"a"[..], flate2::Compression::fast()));
    let bzip2 = |text: &str| bytes(bzip2::read::BzEncoder::new(text.as_bytes(), bzip2::Compression::fast()));
    let zstd = zstd::encode_all(&b"a"[..], 1).unwrap();
    let skippable = b"\x5f\x2a\x4d\x18\x01\0\0\0x".to_vec();

    for (what, input, expected) in [
        ("empty", Vec::new(), Some("")),
        ("plain", b"BZh9 is a name".to_vec(), Some("BZh9 is a name")),
        ("gzip members", gzip.repeat(2), Some("aa")),
        ("gzip with zeros", [gzip.clone(), vec![0; 300_000]].concat(), Some("a")),
        ("gzip with garbage", [gzip.clone(), vec![1; 20]].concat(), None),
        ("truncated gzip", gzip[..gzip.len() - 1].to_vec(), None),
        ("bzip2 streams", bzip2("a").repeat(2), Some("aa")),
        ("empty bzip2", bzip2(""), Some("")),
        ("zstd frames", zstd.repeat(2), Some("aa")),
        ("skippable frames", [skippable.clone(), zstd.clone(), skippable].concat(), Some("a")),
    ] {
        let found = Decoder::detect(input.as_slice()).and_then(io::read_to_string);
        assert_eq!(found.ok().as_deref(), expected, "{what}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn corrupt_archive_does_not_panic(at in 0usize..2048, value in any::<u8>()) {
        let mut bytes = archive(&[("a", b"hello"), ("b", b"x")]);
        let at = at % bytes.len();
        bytes[at] = value;
        let _ = read_all(&bytes, Limits { entries: 100, bytes: 1 << 20 });
    }
}
