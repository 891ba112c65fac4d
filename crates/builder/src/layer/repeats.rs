//! Rewrites a layer so that it has each path once. Docker cannot load a layer that repeats a path.
//!
//! ADD streams its archives into the layer, so it finds a repeat only after it has written the first entry.

use std::collections::BTreeMap;
use std::io::{BufReader, Read, Write};

use image::Result;
use image::archive::{Entry, Kind, Limits, TarReader, TarWriter};

/// Copies the layer that `open` reads to `out`, without the entries that later ones replace.
///
/// # Errors
/// Fails if the layer cannot be read or written.
pub fn remove_repeats<R: Read>(open: impl Fn() -> Result<R>, out: impl Write) -> Result<()> {
    let read = || open().map(|layer| TarReader::new(BufReader::new(layer), Limits::default()));
    let names = final_names(read()?)?;
    let mut out = TarWriter::new(out);

    // Directories come first, because a file may remain only as a hard link in a directory that was listed after it.
    for directories in [true, false] {
        let mut layer = read()?;
        for paths in &names {
            let Some(entry) = layer.next_entry()? else { break };
            if (entry.kind == Kind::Directory) == directories {
                copy_entry(entry, paths, &mut layer, &mut out)?;
            }
        }
    }

    out.finish()?;
    Ok(())
}

/// Returns, for each entry, the paths at which its content is once the whole layer has been extracted.
fn final_names(mut layer: TarReader<impl Read>) -> Result<Vec<Vec<Vec<u8>>>> {
    let mut origins: BTreeMap<Vec<u8>, usize> = BTreeMap::new();
    let mut count = 0;
    while let Some(entry) = layer.next_entry()? {
        let origin = match &entry.kind {
            Kind::HardLink(target) => origins.get(target).copied().unwrap_or(count),
            _ => count,
        };

        // Only the path of a directory ends with a slash. It replaces a file, and a file replaces a whole directory.
        if let Some(file) = entry.path.strip_suffix(b"/") {
            origins.remove(file);
        } else {
            let directory = [entry.path.as_slice(), b"/"].concat();
            let later = origins.range(directory.clone()..).map(|(path, _)| path);
            let replaced: Vec<Vec<u8>> = later.take_while(|path| path.starts_with(&directory)).cloned().collect();
            for path in replaced {
                origins.remove(&path);
            }
        }

        origins.insert(entry.path, origin);
        count += 1;
    }

    let mut names = vec![Vec::new(); count];
    for (path, origin) in origins {
        names[origin].push(path);
    }
    Ok(names)
}

/// Writes an entry at the first of `paths`, and hard links to it at the others.
fn copy_entry(entry: Entry, paths: &[Vec<u8>], content: &mut impl Read, out: &mut TarWriter<impl Write>) -> Result<()> {
    let Some((first, links)) = paths.split_first() else { return Ok(()) };
    let entry = Entry { path: first.clone(), ..entry };
    out.entry(&entry)?;
    if let Kind::File(size) = entry.kind {
        out.content(first, content, size)?;
    }

    for path in links {
        out.entry(&Entry { path: path.clone(), kind: Kind::HardLink(first.clone()), xattrs: Vec::new(), ..entry })?;
    }
    Ok(())
}
