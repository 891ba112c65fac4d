use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use image::archive::{Kind, Limits, TarReader, TarWriter};
use image::rootfs::MergedRoot;
use oci::Digest;

use super::*;
use crate::dockerfile::IgnoreRules;

/// Creates a context with these files. The content of each file is its path.
fn context(paths: &[&str]) -> Context {
    let mut context = Context::new(tempfile::tempfile().unwrap());
    for (number, path) in (0..).zip(paths) {
        let (path, kind) = match path.split_once(" -> ") {
            Some((path, target)) => (path, ContextKind::Symlink(target.into())),
            None if path.ends_with('/') => (*path, ContextKind::Directory),
            None => (*path, ContextKind::File(path.len() as u64)),
        };

        let entry = ContextEntry {
            path: path.into(),
            kind: kind.clone(),
            mode: 0o644,
            uid: 7,
            gid: 8,
            mtime: 100,
            xattrs: Vec::new(),
        };

        context.add(number, entry).unwrap();
        if let ContextKind::File(size) = kind {
            context.receive(&[(number, size)], &mut path.as_bytes()).unwrap();
        }
    }
    context
}

/// What a build has requested from its client.
#[derive(Debug, PartialEq, Eq)]
struct Requested {
    digests: Vec<u32>,
    contents: Vec<u32>,
}

/// Copies `files`, each a name, a stamp and a content, with the cache in `directory`. Asserts that they arrive intact.
fn cached_build(directory: &std::path::Path, files: &[(&str, &str, &str)], trusts_stamps: bool) -> Requested {
    let mut context = context(&[]);
    for (number, (name, stamp, content)) in (0..).zip(files) {
        let kind = ContextKind::File(content.len() as u64);
        let entry = ContextEntry { path: (*name).into(), kind, mode: 0, uid: 0, gid: 0, mtime: 0, xattrs: Vec::new() };
        context.add(number, entry).unwrap();
        context.set_stamp(number, name.as_bytes(), content.len() as u64, stamp.as_bytes());
    }
    context.use_cache(ContextCache::open(directory).unwrap().unwrap(), trusts_stamps);
    assert!(ContextCache::open(directory).unwrap().is_none(), "the cache is in use");

    let selection = selected(&context, &["."], false, &[]).unwrap();
    let digests = context.without_digest(selection.paths());
    for number in &digests {
        context.set_digest(*number, Digest::sha256(files[*number as usize].2.as_bytes()));
    }

    let missing = context.restore(context.without_content(selection.paths()));
    let upload = String::from_iter(missing.iter().map(|(number, _)| files[*number as usize].2));
    context.receive(&missing, &mut upload.as_bytes()).unwrap();
    for (name, _, content) in files {
        assert_eq!(std::io::read_to_string(context.open(name.as_bytes()).unwrap()).unwrap(), *content);
    }

    context.save().unwrap();
    Requested { digests, contents: missing.into_iter().map(|(number, _)| number).collect() }
}

fn requested(digests: &[u32], contents: &[u32]) -> Requested {
    Requested { digests: digests.to_vec(), contents: contents.to_vec() }
}

#[test]
fn later_builds_request_only_what_has_changed() {
    let cache = tempfile::tempdir().unwrap();
    let build = |files| cached_build(cache.path(), files, true);
    assert_eq!(build(&[("a", "1", "one"), ("b", "1", "two")]), requested(&[0, 1], &[0, 1]));
    assert_eq!(build(&[("a", "1", "one"), ("b", "1", "two")]), requested(&[], &[]));
    assert_eq!(build(&[("a", "1", "one"), ("b", "2", "new")]), requested(&[1], &[1]));
    assert_eq!(build(&[("a", "1", "longer"), ("c", "2", "new")]), requested(&[0, 1], &[0]));

    let unnoticed = [("a", "1", "LONGER"), ("c", "2", "new")];
    assert_eq!(cached_build(cache.path(), &unnoticed, false), requested(&[0, 1], &[0]));
    assert_eq!(build(&unnoticed), requested(&[], &[]));
}

#[test]
fn damaged_cache_is_not_used() {
    let cache = tempfile::tempdir().unwrap();
    let build = || cached_build(cache.path(), &[("a", "1", "one"), ("b", "1", "two")], true);
    build();

    std::fs::write(cache.path().join("contents"), "one").unwrap();
    assert_eq!(build(), requested(&[], &[1]));
    assert_eq!(build(), requested(&[], &[]));

    let mut index = std::fs::read(cache.path().join("index-1")).unwrap();
    index[10] ^= 1;
    std::fs::write(cache.path().join("index-1"), index).unwrap();
    assert_eq!(build(), requested(&[0, 1], &[0, 1]));
}

#[test]
fn unfinished_transfer_leaves_nothing_in_the_cache() {
    let cache = tempfile::tempdir().unwrap();
    cached_build(cache.path(), &[("a", "1", "kept")], true);

    let mut context = context(&[]);
    context.use_cache(ContextCache::open(cache.path()).unwrap().unwrap(), true);
    context.receive(&[(0, 3), (1, 9)], &mut &b"one, t"[..]).unwrap_err();
    drop(context);
    assert_eq!(std::fs::read(cache.path().join("contents")).unwrap(), b"kept");
}

#[test]
fn cache_stays_within_about_twice_the_context() {
    let cache = tempfile::tempdir().unwrap();
    cached_build(cache.path(), &[("a", "1", "kept")], true);

    for version in (1000..1020).map(|number: u32| number.to_string()) {
        let files = [("a", "1", "kept"), ("b", version.as_str(), version.as_str())];
        assert_eq!(cached_build(cache.path(), &files, true), requested(&[1], &[1]));
        assert!(std::fs::metadata(cache.path().join("contents")).unwrap().len() <= 16);
    }
}

fn selected(context: &Context, sources: &[&str], parents: bool, exclude: &[&str]) -> Result<Selection, image::Error> {
    let sources: Vec<String> = sources.iter().map(|source| (*source).to_owned()).collect();
    let exclude: Vec<String> = exclude.iter().map(|source| (*source).to_owned()).collect();
    select(context, &sources, parents, &IgnoreRules::from_patterns(&exclude).unwrap())
}

/// Formats each entry of a layer as its name, mode, owner and content.
fn entries(layer: &[u8]) -> Vec<String> {
    let mut tar = TarReader::new(layer, Limits::default());
    let mut found = Vec::new();
    while let Some(entry) = tar.next_entry().unwrap() {
        let mut content = Vec::new();
        tar.read_to_end(&mut content).unwrap();
        let content = String::from_utf8_lossy(&content).into_owned();
        let path = String::from_utf8(entry.path.clone()).unwrap();
        let what = match &entry.kind {
            Kind::Symlink(target) | Kind::HardLink(target) => format!("-> {}", String::from_utf8_lossy(target)),
            _ => content,
        };
        found.push(format!("{path} {:o} {}:{} {what}", entry.mode, entry.uid, entry.gid).trim_end().to_owned());
    }
    found
}

fn layer(from: &Context, selection: &Selection, base: &Context, to: &CopyOptions) -> Result<Vec<String>, image::Error> {
    let mut out = Vec::new();
    if write(from, selection, &[], base, to, &mut out)? {
        let draft = std::mem::take(&mut out);
        remove_repeats(|| Ok(draft.as_slice()), &mut out)?;
    }
    Ok(entries(&out))
}

fn to(destination: &str) -> CopyOptions {
    CopyOptions { destination: destination.to_owned(), owner: Some((0, 0)), ..CopyOptions::default() }
}

#[test]
fn selects_files_directories_patterns_and_symlinks() {
    let build_context = context(&["a.txt", "b.txt", "d/x", "d/y/z", "l -> d", "out -> ../../etc"]);
    let names = |sources: &[&str]| -> Vec<String> {
        let selection = selected(&build_context, sources, false, &[]).unwrap();
        selection.paths().map(|path| String::from_utf8_lossy(path).into_owned()).collect()
    };
    assert_eq!(names(&["a.txt"]), ["a.txt"]);
    assert_eq!(names(&["*.txt"]), ["a.txt", "b.txt"]);
    assert_eq!(names(&["none*"]), [""; 0]);
    assert_eq!(names(&["d"]), ["d", "d/x", "d/y", "d/y/z"]);
    assert_eq!(names(&["/l/y/../x"]), ["d/x"]);
    assert_eq!(names(&["../../../a.txt"]), ["a.txt"]);

    let error = selected(&build_context, &["missing"], false, &[]).unwrap_err().to_string();
    assert_eq!(error, "no such file or directory: /missing");
    // A symlink that points outside the context resolves inside its root, where the target does not exist.
    assert!(selected(&build_context, &["out/passwd"], false, &[]).is_err());

    let without = selected(&build_context, &["d"], false, &["**/z", "x"]).unwrap();
    assert_eq!(without.paths().count(), 2);
}

#[test]
fn double_star_is_recursive_only_with_parents() {
    let build_context = context(&["p.json", "a/p.json", "a/b/p.json", "a/b/src/x", "a/b/src/src/y", "l -> a"]);
    let names = |source: &str, parents: bool| -> Vec<String> {
        let selection = selected(&build_context, &[source], parents, &[]).unwrap();
        selection.paths().map(|path| String::from_utf8_lossy(path).into_owned()).collect()
    };
    assert_eq!(names("**/p.json", true), ["a/b/p.json", "a/p.json", "p.json"]);
    assert_eq!(names("./a/**/p.json", true), ["a/b/p.json", "a/p.json"]);
    assert_eq!(names("a/./**/p.json", true), ["a/b/p.json", "a/p.json"]);

    // A nested directory with the same name is not selected twice.
    assert_eq!(names("**/src", true), ["a/b/src", "a/b/src/src", "a/b/src/src/y", "a/b/src/x"]);
    assert_eq!(names("**/none", true), [""; 0]);

    // Without `--parents`, `**` matches one component, which may be a symlink.
    assert_eq!(names("**/p.json", false), ["a/p.json"; 2]);
}

#[test]
fn copy_destinations_match_docker() {
    let build_context = context(&["a", "d/x", "d/l -> x"]);
    let image = context(&["app/", "lib -> usr/lib", "usr/lib/", "file"]);
    let copied = |sources: &[&str], destination: &str| {
        layer(&build_context, &selected(&build_context, sources, false, &[]).unwrap(), &image, &to(destination))
    };
    assert_eq!(copied(&["a"], "/new/name").unwrap(), ["new/ 755 0:0", "new/name 644 0:0 a"]);
    assert_eq!(copied(&["a"], "/new/").unwrap(), ["new/ 755 0:0", "new/a 644 0:0 a"]);
    assert_eq!(copied(&["a"], "/app").unwrap(), ["app/a 644 0:0 a"]);
    assert_eq!(copied(&["a"], "/lib/").unwrap(), ["usr/lib/a 644 0:0 a"]);
    assert_eq!(copied(&["d"], "/app").unwrap(), ["app/l 644 0:0 -> x", "app/x 644 0:0 d/x"]);
    assert_eq!(
        copied(&["a", "d"], "/n/").unwrap(),
        ["n/ 755 0:0", "n/a 644 0:0 a", "n/l 644 0:0 -> x", "n/x 644 0:0 d/x"]
    );
    assert!(copied(&["d"], "/file").unwrap_err().to_string().contains("not a directory"));

    let linked = CopyOptions { link: true, ..to("/lib/") };
    let selection = selected(&build_context, &["a"], false, &[]).unwrap();
    assert_eq!(layer(&build_context, &selection, &image, &linked).unwrap(), ["usr/lib/a 644 0:0 a"]);
    assert_eq!(locate_destination(&image, "/lib/new/").unwrap(), [b"usr/lib/new".to_vec(), b"usr/lib".to_vec()]);

    // Each path is in the layer once.
    assert_eq!(copied(&["a", "a*"], "/app").unwrap(), ["app/a 644 0:0 a"]);
    assert_eq!(copied(&["a", "d/x"], "/one").unwrap(), ["one 644 0:0 d/x"]);
    assert!(copied(&["a", "d"], "/one").unwrap_err().to_string().contains("non-directory"));
}

#[test]
fn context_limits_file_count_and_path_bytes() {
    let add = |files, names| {
        let mut context = context(&[]);
        context.limits = ContextLimits::new(files, names);
        let path = b"a/b".to_vec();
        let kind = ContextKind::Symlink(b"c".to_vec());
        context.add(0, ContextEntry { path, kind, mode: 0o777, uid: 0, gid: 0, mtime: 0, xattrs: Vec::new() })
    };

    // The implicit parent directory counts too.
    add(2, 5).unwrap();
    for (files, names) in [(1, 5), (2, 4)] {
        assert!(matches!(add(files, names), Err(image::Error::ContextTooLarge)), "{files} {names}");
    }
}

#[test]
fn copy_applies_chown_chmod_and_parents() {
    let build_context = context(&["x/y/z.txt", "x/y/w"]);
    let image = context(&[]);
    let selection = selected(&build_context, &["x/y/*.txt"], true, &[]).unwrap();
    let with = CopyOptions { owner: Some((5, 6)), chmod: Some(Chmod::parse("u+x,go=").unwrap()), ..to("/o/") };
    assert_eq!(
        layer(&build_context, &selection, &image, &with).unwrap(),
        ["o/ 755 5:6", "o/x/ 755 5:6", "o/x/y/ 755 5:6", "o/x/y/z.txt 700 5:6 x/y/z.txt"]
    );

    let pivoted = selected(&build_context, &["x/./y/w"], true, &[]).unwrap();
    assert_eq!(layer(&build_context, &pivoted, &image, &to("/")).unwrap(), ["y/ 755 0:0", "y/w 644 0:0 x/y/w"]);
    // A directory keeps its name too, and exclude patterns match the whole preserved path.
    let whole = selected(&build_context, &["x"], true, &["x/y/w"]).unwrap();
    assert_eq!(
        layer(&build_context, &whole, &image, &to("/o")).unwrap(),
        ["o/ 755 0:0", "o/x/ 755 0:0", "o/x/y/ 755 0:0", "o/x/y/z.txt 644 0:0 x/y/z.txt"]
    );

    // `--chmod` applies to the destination directory but not to its parents.
    let with = CopyOptions { chmod: Some(Chmod::parse("700").unwrap()), ..to("/a/b") };
    let files = selected(&build_context, &["x/y"], false, &["w"]).unwrap();
    assert_eq!(
        layer(&build_context, &files, &image, &with).unwrap(),
        ["a/ 755 0:0", "a/b/ 700 0:0", "a/b/z.txt 700 0:0 x/y/z.txt"]
    );

    let nothing = selected(&build_context, &["*.none"], true, &[]).unwrap();
    assert_eq!(layer(&build_context, &nothing, &image, &to("/n")).unwrap(), ["n/ 755 0:0"]);
    let kept = CopyOptions { owner: None, ..to("/k") };
    let one = selected(&build_context, &["x/y/w"], false, &[]).unwrap();
    assert_eq!(layer(&build_context, &one, &image, &kept).unwrap(), ["k 644 7:8 x/y/w"]);
}

#[test]
fn copy_from_image_preserves_hard_links() {
    let tree = tempfile::tempdir().unwrap();
    let path = |name: &str| tree.path().join(name);
    for name in ["a", "c"] {
        std::fs::write(path(name), name).unwrap();
    }

    std::fs::hard_link(path("a"), path("b")).unwrap();
    let root = LayerTree::new(MergedRoot::new(vec![tree.path().to_owned()]));
    let copied = |sources: &[&str]| {
        let sources: Vec<String> = sources.iter().map(|source| (*source).to_owned()).collect();
        let selection = select(&root, &sources, false, &IgnoreRules::default()).unwrap();
        let mut out = Vec::new();
        write(&root, &selection, &[], &context(&["d/"]), &to("/d/"), &mut out).unwrap();
        let last = |entry: String| entry.rsplit(' ').next().unwrap_or_default().to_owned();
        entries(&out).into_iter().map(last).collect::<Vec<_>>()
    };
    assert_eq!(copied(&["/"]), ["a", "d/a", "c"]);

    // A file that is copied twice must not become a hard link to itself.
    assert_eq!(copied(&["a", "a", "b"]), ["a", "d/a"]);
}

#[test]
fn chmod_accepts_octal_and_symbolic_modes() {
    for (text, mode, is_dir, expected) in [
        ("755", 0o600, false, 0o755),
        ("0644", 0o755, false, 0o644),
        ("u+x", 0o644, false, 0o744),
        ("+x", 0o644, false, 0o755),
        ("a=r", 0o777, false, 0o444),
        ("go-rwx,u=rwX", 0o644, true, 0o700),
        ("u=rwX", 0o044, false, 0o644),
        ("g=u", 0o640, false, 0o660),
        ("u+s", 0o755, false, 0o4755),
        ("+t", 0o755, true, 0o1755),
    ] {
        assert_eq!(Chmod::parse(text).unwrap().apply(mode, is_dir), expected, "{text}");
    }

    for bad in ["", "9", "77777", "u", "x+y", "u+rwz"] {
        assert!(Chmod::parse(bad).is_err(), "{bad}");
    }
}

#[test]
fn add_follows_image_symlinks_without_escaping_root() {
    let image = context(&["lib -> usr/lib", "usr/lib/", "etc -> /usr"]);
    let archive = |paths: &[(&str, Kind)]| {
        let mut tar = TarWriter::new(Vec::new());
        for (path, kind) in paths {
            let entry = image::archive::Entry {
                path: path.as_bytes().to_vec(),
                kind: kind.clone(),
                mode: 0o755,
                uid: 1,
                gid: 2,
                mtime: (9, 0),
                xattrs: Vec::new(),
            };
            tar.entry(&entry).unwrap();
        }
        tar.finish().unwrap()
    };

    let added = |bytes: &[u8]| {
        let mut build_context = context(&[]);
        let kind = ContextKind::File(bytes.len() as u64);
        let entry =
            ContextEntry { path: b"t.tar".to_vec(), kind, mode: 0o644, uid: 7, gid: 8, mtime: 0, xattrs: Vec::new() };
        build_context.add(0, entry).unwrap();
        build_context.receive(&[(0, bytes.len() as u64)], &mut &bytes[..]).unwrap();
        let selection = selected(&build_context, &["t.tar"], false, &[]).unwrap();
        let with = CopyOptions { unpack: true, ..to("/") };
        layer(&build_context, &selection, &image, &with)
    };

    let whole = archive(&[
        ("lib/a", Kind::File(0)),
        ("new/", Kind::Directory),
        ("new/b", Kind::HardLink(b"lib/a".to_vec())),
        ("new/out", Kind::Symlink(b"/../../etc".to_vec())),
    ]);
    assert_eq!(
        added(&whole).unwrap(),
        ["usr/lib/a 755 1:2", "new/ 755 1:2", "new/b 755 1:2 -> usr/lib/a", "new/out 755 1:2 -> /../../etc"]
    );

    assert_eq!(added(&archive(&[("lib/../b", Kind::File(0))])).unwrap(), ["b 755 1:2"]);
    assert!(added(&archive(&[("a/../../x", Kind::File(0))])).is_err());
    // The last entry of a path wins, and hard links keep the file that it replaced.
    let repeated = archive(&[
        ("a", Kind::File(0)),
        ("d/b", Kind::HardLink(b"a".to_vec())),
        ("d/c", Kind::HardLink(b"d/b".to_vec())),
        ("d/", Kind::Directory),
        ("a", Kind::Symlink(b"d".to_vec())),
        ("e/gone", Kind::File(0)),
        ("e", Kind::File(0)),
    ]);
    assert_eq!(
        added(&repeated).unwrap(),
        ["d/ 755 1:2", "d/b 755 1:2", "d/c 755 1:2 -> d/b", "a 755 1:2 -> d", "e 755 1:2"]
    );

    let error = added(&archive(&[("../x", Kind::File(0))])).unwrap_err().to_string();
    assert!(error.contains("\"..\""), "{error}");

    let hostile = archive(&[("disk", Kind::BlockDevice(8, 0)), (".wh.etc", Kind::File(0)), ("kept", Kind::File(0))]);
    assert_eq!(added(&hostile).unwrap(), ["kept 755 1:2"]);

    // A file that is not an archive is copied unchanged, with the requested owner.
    assert_eq!(added(b"plain").unwrap(), ["t.tar 644 0:0 plain"]);
    assert_eq!(added(b"\xfd7zXZ\0 and more").unwrap(), ["t.tar 644 0:0 \u{fffd}7zXZ\0 and more"]);

    // Test the same archive compressed with xz and with bzip2, then an xz archive whose header requests 1 GiB of
    // memory.
    for (compressed, expected) in [
        (
            "/Td6WFoAAATm1rRGAgAhAQwAAACPmEGc4Af/ADldADwAM1AYaImC7aeAafrabh37Vt2UQ4kkeSHJXaMc1BfOnVG+ZSgRNIUHnO8wwyiiggdr7EE4cATMAAAAAADS+K6ec5c1AAABVYAQAAAAlKrpfrHEZ/sCAAAAAARZWg==",
            "x 644 0:0 hi",
        ),
        (
            "QlpoOTFBWSZTWXTuZZsAADBbgMmAQAB1gAAA4GAeQAgIIABUNQAABp6gkhQ0G1PUAfe2hoRzAInqcydtLCGBruJ2EU6HretYwfNYQohJiAPi7kinChIOncyzYA==",
            "x 644 0:0 hi",
        ),
    ] {
        assert_eq!(added(&STANDARD.decode(compressed).unwrap()).unwrap(), [expected]);
    }

    let greedy = "/Td6WFoAAATm1rRGAgAhASQAAABeH8f54Af/ADpdADwAM1AYaImDAdzibiEFSnA3yYxZqBDmrM8sx/iQJ3TpZB0iSjPr8RRQdWn+5CuNQKJfoMauK+FG2QAAAADS+K6ec5c1AAABVoAQAAAAOth9+LHEZ/sCAAAAAARZWg==";
    assert!(added(&STANDARD.decode(greedy).unwrap()).unwrap_err().to_string().contains("memory"));
}

#[test]
fn cache_key_covers_names_and_modes_but_not_mtimes() {
    let key = |paths: &[&str], mtime: i64, mode: u32| {
        let mut build_context = context(&[]);
        for (number, path) in (0..).zip(paths) {
            let kind = ContextKind::File(path.len() as u64);
            build_context
                .add(
                    number,
                    ContextEntry {
                        path: path.as_bytes().to_vec(),
                        kind,
                        mode,
                        uid: 0,
                        gid: 0,
                        mtime,
                        xattrs: Vec::new(),
                    },
                )
                .unwrap();
            build_context.receive(&[(number, path.len() as u64)], &mut path.as_bytes()).unwrap();
        }

        let mut key = KeyWriter::new("copy");
        selected(&build_context, &["."], false, &[]).unwrap().hash_into(&build_context, &mut key).unwrap();
        key.finish()
    };

    let first = key(&["a", "b"], 1, 0o644);
    assert_eq!(first, key(&["b", "a"], 2, 0o644));
    assert_ne!(first, key(&["a"], 1, 0o644));
    assert_ne!(first, key(&["a", "b"], 1, 0o755));

    let joined = |parts: &[&str]| {
        let mut key = KeyWriter::new("x");
        key.list(parts);
        key.finish()
    };
    assert_ne!(joined(&["ab", "c"]), joined(&["a", "bc"]));
    assert_ne!(key_with_epoch(&first, 1), key_with_epoch(&first, 2));
}

#[test]
fn context_rejects_invalid_paths_and_changed_files() {
    let mut build_context = context(&["f", "d/"]);
    let mut add = |path: &str, kind: ContextKind| {
        build_context
            .add(9, ContextEntry { path: path.into(), kind, mode: 0, uid: 0, gid: 0, mtime: 0, xattrs: Vec::new() })
            .unwrap_err()
            .to_string()
    };
    assert!(add("../x", ContextKind::File(1)).contains("\"..\""));
    assert!(add("f/x", ContextKind::File(1)).contains("parent is not a directory"));
    assert!(add("h", ContextKind::HardLink(b"none".to_vec())).contains("hard link"));

    build_context.set_digest(5, Digest::sha256(b"told"));
    assert!(build_context.receive(&[(5, 3)], &mut &b"lie"[..]).unwrap_err().to_string().contains("has changed"));
    assert!(build_context.receive(&[(6, 9)], &mut &b"short"[..]).is_err());
}

#[test]
fn mount_source_is_one_literal_path_inside_the_tree() {
    let context = context(&["etc/passwd", "pages/[id].js", "out -> /etc/passwd", "up -> ../../etc"]);
    let paths = |path: &str| {
        let selection = select_path(&context, path).map_err(|error| error.to_string())?;
        Ok::<_, String>(selection.paths().map(|path| String::from_utf8_lossy(path).into_owned()).collect::<Vec<_>>())
    };
    assert_eq!(paths("pages/[id].js").unwrap(), ["pages/[id].js"]);
    assert_eq!(paths("out").unwrap(), ["etc/passwd"]);
    assert_eq!(paths("../../up").unwrap(), ["etc", "etc/passwd"]);
    assert_eq!(paths("*").unwrap_err(), "no such file or directory: /*");
}

#[test]
fn patterns_over_symlink_cycles_are_bounded() {
    let context = context(&["a -> .", "b -> .", "c -> ."]);
    let select = |pattern: String| {
        super::select::select_with_limits(
            &context,
            &[pattern],
            false,
            &IgnoreRules::default(),
            ContextLimits::new(1000, 1 << 20),
        )
    };
    assert_eq!(select("*/*".into()).unwrap().items.len(), 9);

    let error = select("*/".repeat(30)).unwrap_err();
    assert!(matches!(error, image::Error::LimitExceeded { .. }), "{error}");
}
