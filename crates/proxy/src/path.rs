//! Path prefix matching.
//!
//! Servers disagree about `%2F`, `//`, `\` and `;`, so no normalization is right for all of them. The proxy forwards
//! the path unchanged, and rejects it if a more lenient server could read it as belonging to another route.

use model::RouteSpec;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

/// The ASCII characters that a decoded path needs encoded again. A [`LenientPath`] contains no other delimiters.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%').add(b'<').add(b'>').add(b'`');

/// Returns whether `path` starts with two slashes in any spelling. A URL parser reads what follows as a host.
pub fn starts_like_host(path: &str) -> bool {
    percent_decode_str(path).take_while(|byte| b"/\\".contains(byte)).nth(1).is_some()
}

/// A route's path.
#[derive(Clone)]
pub struct Prefix {
    /// The percent-decoded segments.
    segments: Vec<Vec<u8>>,
    /// What must follow the segments of an exact path: nothing or a slash.
    ending: Option<&'static str>,
}

impl Prefix {
    pub fn new(path: &str) -> Self {
        let exact = path.strip_suffix(RouteSpec::EXACT_SUFFIX);
        let parts = exact.unwrap_or(path).split('/').filter(|part| !part.is_empty());
        Self {
            segments: parts.map(|part| percent_decode_str(part).collect()).collect(),
            ending: exact.map(|path| if path.is_empty() || path.ends_with('/') { "/" } else { "" }),
        }
    }

    pub fn is_exact(&self) -> bool {
        self.ending.is_some()
    }

    /// Returns the number of segments. The end of an exact path counts as one.
    pub fn depth(&self) -> usize {
        self.segments.len() + usize::from(self.is_exact())
    }

    /// Returns the rest of `path` if every server would agree that it starts with this prefix.
    pub fn strip<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = self.segments.iter().try_fold(path, |rest, expected| {
            let rest = rest.strip_prefix('/')?;
            let (segment, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let needs_encoding = || expected.iter().any(|byte| !byte.is_ascii_alphanumeric() && !b"-._".contains(byte));
            let is_match = segment.as_bytes() == expected
                || (percent_decode_str(segment).eq(expected.iter().copied()) && needs_encoding());
            is_match.then_some(rest)
        })?;
        self.ending.is_none_or(|ending| rest == ending).then_some(rest)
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
        let has_host = path.len() - rest.len() > 1;
        let after_host = has_host.then(|| new(rest.split_once(['/', '\\']).map_or("", |(_, path)| path)));
        std::iter::once(new(path)).chain(servlet).chain(after_host)
    }

    /// Returns the path in its plain spelling. It keeps the trailing slash of `original`.
    pub fn spelling(&self, original: &str) -> String {
        let ending = if original.ends_with('/') && !self.0.is_empty() { "/" } else { "" };
        format!("/{}{ending}", percent_encode(&self.0, ENCODED))
    }

    pub fn has_dot_segment(&self) -> bool {
        self.0.split(|byte| *byte == b'/').any(|segment| matches!(segment, b"." | b".."))
    }

    pub fn matches(&self, prefix: &Prefix, ignore_case: bool) -> bool {
        let rest = prefix.segments.iter().try_fold(self.0.as_slice(), |rest, expected| {
            let (segment, rest) = rest.split_at_checked(expected.len())?;
            let is_match = segment == expected || (ignore_case && segment.eq_ignore_ascii_case(expected));
            let rest = if rest.is_empty() { rest } else { rest.strip_prefix(b"/")? };
            is_match.then_some(rest)
        });
        rest.is_some_and(|rest| rest.is_empty() || !prefix.is_exact())
    }
}

/// Removes the white space around a segment, as Java's and JavaScript's `trim` do.
fn trim(segment: &[u8]) -> &[u8] {
    let is_padding = |c: char| c.is_whitespace() || c.is_control() || c == '\u{feff}';
    str::from_utf8(segment).map_or(segment, |text| text.trim_matches(is_padding).as_bytes())
}
