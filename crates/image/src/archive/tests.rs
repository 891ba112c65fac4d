use std::io::{Cursor, Write};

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
        match read_all(&bytes[..length], Limits::default()) {
            Err(error) => assert!(error.to_string().contains("archive"), "{error}"),
            // Truncation at a block boundary between entries looks like the end of the archive.
            Ok(entries) => assert!(
                length % 512 == 0
                    && entries.iter().all(|(entry, content)| entry.kind == Kind::File(content.len() as u64))
            ),
        }
    }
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

#[test]
fn empty_and_non_tar_input_is_rejected() {
    assert!(read_all(b"", Limits::default()).unwrap_err().to_string().contains("empty"));
    assert!(read_all(&[b'x'; 1024], Limits::default()).unwrap_err().to_string().contains("not a tar archive"));
}

#[test]
fn sparse_file_error_names_the_entry() {
    let mut header = tar::Header::new_gnu();
    header.set_path("holes").unwrap();
    header.set_size(0);
    header.set_entry_type(tar::EntryType::GNUSparse);
    header.set_cksum();
    let message = read_all(header.as_bytes(), Limits::default()).unwrap_err().to_string();
    assert!(message.contains("holes"), "{message}");
    assert!(message.contains("sparse"), "{message}");
}

#[test]
fn decoder_detects_compression_and_drains_its_input() {
    let plain = archive(&[("a", b"hello")]);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&plain).unwrap();
    for bytes in [plain.clone(), gzip.finish().unwrap(), zstd::encode_all(&plain[..], 1).unwrap()] {
        let mut decoder = Decoder::detect(Cursor::new(bytes)).unwrap();
        let mut out = vec![0; 512];
        decoder.read_exact(&mut out).unwrap();
        assert_eq!(out, plain[..512]);
        decoder.drain().unwrap();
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
