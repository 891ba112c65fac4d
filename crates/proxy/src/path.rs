//! Path prefix matching.
//!
//! Servers disagree about `%2F`, `//`, `\` and `;`, so no normalization is right for all of them. The proxy forwards
//! the path unchanged, and rejects it if a more lenient server could read it as belonging to another route.

use percent_encoding::percent_decode_str;

/// The percent-decoded segments of a route's path.
#[derive(Clone)]
pub struct Prefix(Vec<Vec<u8>>);

impl Prefix {
    pub fn new(path: &str) -> Self {
        Self(path.split('/').filter(|part| !part.is_empty()).map(|part| percent_decode_str(part).collect()).collect())
    }

    /// Returns the number of segments.
    pub fn depth(&self) -> usize {
        self.0.len()
    }

    /// Returns the rest of `path` if every server would agree that it starts with this prefix.
    pub fn strip<'a>(&self, path: &'a str) -> Option<&'a str> {
        self.0.iter().try_fold(path, |rest, expected| {
            let rest = rest.strip_prefix('/')?;
            let (segment, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let needs_encoding = || expected.iter().any(|byte| !byte.is_ascii_alphanumeric() && !b"-._".contains(byte));
            let is_match = segment.as_bytes() == expected
                || (percent_decode_str(segment).eq(expected.iter().copied()) && needs_encoding());
            is_match.then_some(rest)
        })
    }
}

/// A path as the most lenient servers read it: decoded, and without empty segments, padding or `;` parameters.
pub struct LenientPath(Vec<u8>);

impl LenientPath {
    /// Returns the readings of `path`. Servlet containers remove parameters before decoding, and others afterwards.
    pub fn readings(path: &str) -> impl Iterator<Item = Self> {
        let new = |path: &str| {
            let decoded: Vec<u8> = percent_decode_str(path).collect();
            let segments = decoded.split(|byte| b"/\\".contains(byte));
            let segments =
                segments.filter_map(|segment| segment.split(|byte| b";?#\0".contains(byte)).next()).map(trim);
            Self(segments.filter(|segment| !segment.is_empty()).collect::<Vec<_>>().join(&b'/'))
        };

        let servlet = path.contains(';').then(|| {
            new(&path.split('/').filter_map(|segment| segment.split(';').next()).collect::<Vec<_>>().join("/"))
        });

        // `new URL(request.url, base)` in Node.js reads `//x/admin` as the host `x` and the path `/admin`.
        let rest = path.trim_start_matches(['/', '\\']);
        let after_host =
            rest.split_once(['/', '\\']).filter(|_| path.len() - rest.len() > 1).map(|(_, path)| new(path));
        std::iter::once(new(path)).chain(servlet).chain(after_host)
    }

    pub fn has_dot_segment(&self) -> bool {
        self.0.split(|byte| *byte == b'/').any(|segment| matches!(segment, b"." | b".."))
    }

    pub fn starts_with(&self, prefix: &Prefix, ignore_case: bool) -> bool {
        let rest = prefix.0.iter().try_fold(self.0.as_slice(), |rest, expected| {
            let (segment, rest) = rest.split_at_checked(expected.len())?;
            let is_match = segment == expected || (ignore_case && segment.eq_ignore_ascii_case(expected));
            let rest = if rest.is_empty() { rest } else { rest.strip_prefix(b"/")? };
            is_match.then_some(rest)
        });
        rest.is_some()
    }
}

/// Removes the white space around a segment, as Java's and JavaScript's `trim` do.
fn trim(segment: &[u8]) -> &[u8] {
    let is_padding = |c: char| c.is_whitespace() || c.is_control() || c == '\u{feff}';
    str::from_utf8(segment).map_or(segment, |text| text.trim_matches(is_padding).as_bytes())
}
