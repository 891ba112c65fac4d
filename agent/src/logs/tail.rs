//! Finds the start of the last N lines of a log. Uncompressed files are scanned backwards, and compressed files have to
//! be scanned forwards.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use super::Query;
use super::files::{LogFile, read_compressed};
use super::line::{Decoder, Line, MAX_LINE_BYTES};

/// The size of each read, in bytes.
const CHUNK: u64 = 64 * 1024;

/// Counts matching lines from the last to the first.
struct Count<'a> {
    query: &'a Query,
    wanted: u64,
    found: u64,
}

impl Count<'_> {
    /// Counts `line` if it matches the query. Returns true if `line` comes before the last `wanted` lines, which ends
    /// the scan.
    fn is_before(&mut self, line: &Line<'_>) -> bool {
        if !self.query.wants_stream(line) || self.query.is_after(line) {
            return false;
        }
        if self.query.is_before(line) {
            return true;
        }

        // A record without a newline is part of the line that a later record completes.
        if line.text.ends_with(b"\n") || self.found == 0 {
            if self.found == self.wanted {
                return true;
            }
            self.found += 1;
        }
        false
    }
}

/// Returns the position of the last `wanted` lines that match `query`, as an index into `files` (oldest first) and an
/// offset into that file's uncompressed contents.
pub fn find(files: &[LogFile], query: &Query, wanted: u64) -> io::Result<(usize, u64)> {
    let mut count = Count { query, wanted, found: 0 };
    for (index, file) in files.iter().enumerate().rev() {
        let position = match file.plain() {
            Some(plain) => find_backwards(plain, &mut count)?,
            None => find_forwards(file, &mut count)?,
        };
        if let Some(offset) = position {
            return Ok((index, offset));
        }
    }
    Ok((0, 0))
}

fn find_backwards(file: &File, count: &mut Count<'_>) -> io::Result<Option<u64>> {
    let mut decoder = Decoder::default();
    let mut start = file.metadata()?.len();
    // The bytes from `start` to the next newline: a line whose beginning has not been read yet. Bytes after the file's
    // last newline are a partially written line.
    let mut pending = Vec::new();
    let mut is_torn = true;
    while start > 0 {
        let length = start.min(CHUNK);
        start -= length;
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        file.read_exact_at(&mut bytes, start)?;
        bytes.append(&mut pending);

        while let Some(newline) = memchr::memrchr(b'\n', &bytes) {
            let after = start + newline as u64 + 1;
            let line = &bytes[newline + 1..];
            let end = after + line.len() as u64 + 1;
            let decoded = if is_torn { None } else { decoder.decode(line) };
            let stop = match decoded {
                Some(line) => count.is_before(&line).then_some(end),
                None if is_torn && count.wanted == 0 => Some(after),
                None => None,
            };

            bytes.truncate(newline);
            is_torn = false;
            if stop.is_some() {
                return Ok(stop);
            }
        }

        pending = bytes;
        // The shim never writes lines this long. Drop it, because its remainder will not parse as a line either.
        if pending.len() > MAX_LINE_BYTES {
            pending.clear();
        }
    }

    let length = pending.len() as u64 + 1;
    let stops = !is_torn && decoder.decode(&pending).is_some_and(|line| count.is_before(&line));
    Ok(stops.then_some(length))
}

/// The state of a forward scan through a compressed file.
struct ForwardScan {
    /// The start offsets of the last matching lines.
    lines: VecDeque<u64>,
    /// The start offset of the line that has no newline yet.
    unfinished: Option<u64>,
    /// The end offset of the last record that is older than the query's `since`.
    too_old: Option<u64>,
}

fn find_forwards(file: &LogFile, count: &mut Count<'_>) -> io::Result<Option<u64>> {
    let wanted = count.wanted - count.found;
    let mut scan = ForwardScan { lines: VecDeque::new(), unfinished: None, too_old: None };
    let end = each_line(file, |line, start, end| {
        if !count.query.wants_stream(line) || count.query.is_after(line) {
            return;
        }

        if count.query.is_before(line) {
            scan = ForwardScan { lines: VecDeque::new(), unfinished: None, too_old: Some(end) };
            return;
        }

        let begin = *scan.unfinished.get_or_insert(start);
        if line.text.ends_with(b"\n") {
            scan.unfinished = None;
            scan.lines.push_back(begin);
            if scan.lines.len() as u64 > wanted {
                scan.lines.pop_front();
            }
        }
    })?;

    // An unfinished line may continue in the next file, where it has already been counted.
    if let Some(begin) = scan.unfinished.filter(|_| count.found == 0 && wanted > 0) {
        scan.lines.push_back(begin);
        if scan.lines.len() as u64 > wanted {
            scan.lines.pop_front();
        }
    }

    count.found += scan.lines.len() as u64;
    if count.found < count.wanted {
        return Ok(scan.too_old);
    }

    // If newer files already supplied enough lines, the first of those lines may still start in this file.
    let unfinished = scan.unfinished.filter(|_| count.wanted > 0);
    Ok(Some(scan.lines.front().copied().or(unfinished).unwrap_or(end)))
}

/// Calls `take` for each line of a compressed file, with its start and end offsets. Returns the uncompressed length.
fn each_line(file: &LogFile, mut take: impl FnMut(&Line<'_>, u64, u64)) -> io::Result<u64> {
    let mut reader = file.decompress()?;
    let mut decoder = Decoder::default();
    let mut buffer = Vec::new();
    let mut kept = 0;
    let mut base = 0u64;
    loop {
        buffer.resize(kept + CHUNK as usize, 0);
        let count = read_compressed(&mut reader, &mut buffer[kept..])?;
        if count == 0 {
            return Ok(base + kept as u64);
        }

        let filled = kept + count;
        let mut start = 0;
        for newline in memchr::memchr_iter(b'\n', &buffer[..filled]) {
            if let Some(line) = decoder.decode(&buffer[start..newline]) {
                take(&line, base + start as u64, base + newline as u64 + 1);
            }
            start = newline + 1;
        }

        if filled - start > MAX_LINE_BYTES {
            start = filled;
        }

        buffer.copy_within(start..filled, 0);
        kept = filled - start;
        base += start as u64;
    }
}
