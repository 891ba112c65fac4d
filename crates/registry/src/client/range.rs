//! `Range` and `Content-Range` handling for resuming interrupted blob transfers. Pure.

/// How to handle the body of a response to a range request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyAction {
    /// Skip this many bytes, which were already downloaded, and use the rest.
    Skip(u64),
    /// Reject the response for the given reason.
    Reject(&'static str),
}

/// Returns the `Range` header that resumes a download after `have` bytes, or `None` if the whole blob is needed.
pub fn resume_header(have: u64) -> Option<String> {
    (have > 0).then(|| format!("bytes={have}-"))
}

/// Returns the `Range` header that requests `length` bytes starting at offset `first`.
pub fn range_header(first: u64, length: u64) -> String {
    format!("bytes={first}-{}", (first + length).saturating_sub(1))
}

/// Returns whether a response is partial content (206) that starts at offset `first` of a blob of `size` bytes.
pub fn is_expected_range(status: u16, content_range: Option<&str>, first: u64, size: u64) -> bool {
    status == 206 && content_range.and_then(parse) == Some((first, Some(size)))
}

/// Decides how to handle a 200 or 206 response to a request for a blob of `size` bytes, of which `have` are already
/// downloaded.
pub fn check_response(status: u16, content_range: Option<&str>, have: u64, size: u64) -> BodyAction {
    if status == 200 {
        // The server does not support ranges and sends the whole blob.
        return BodyAction::Skip(have);
    }

    match content_range.and_then(parse) {
        None => BodyAction::Reject("the partial response has no valid Content-Range header"),
        Some((_, Some(total))) if total != size => {
            BodyAction::Reject("the size in Content-Range does not match the manifest")
        }
        Some((first, _)) if first > have => BodyAction::Reject("Content-Range starts after the requested offset"),
        Some((first, _)) => BodyAction::Skip(have - first),
    }
}

/// Returns how many bytes of an upload of `size` bytes the registry has received, given its `Range: 0-LAST` header.
///
/// Returns `None` if the header is invalid or ambiguous (`0-0` can mean zero bytes or one), or if nothing is left to
/// send.
pub fn uploaded_bytes(range: &str, size: u64) -> Option<u64> {
    let range = range.trim();
    let (first, last) = range.strip_prefix("bytes=").unwrap_or(range).split_once('-')?;
    let have = number(last)?.checked_add(1)?;
    (number(first)? == 0 && have > 1 && have < size).then_some(have)
}

/// Parses `bytes FIRST-LAST/TOTAL` (RFC 9110, section 14.4) into the first offset and the total size. The total may be
/// `*`.
fn parse(value: &str) -> Option<(u64, Option<u64>)> {
    let (range, total) = value.trim().strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let first = number(first)?;
    let last = number(last)?;
    let total = if total == "*" { None } else { Some(number(total)?) };
    (first <= last && total.is_none_or(|total| last < total)).then_some((first, total))
}

fn number(text: &str) -> Option<u64> {
    // `str::parse` alone would accept a leading sign.
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok())?
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn resume_response_must_not_leave_a_gap() {
        assert_eq!((resume_header(0), resume_header(7).as_deref()), (None, Some("bytes=7-")));
        for (status, range, body) in [
            (200, None, BodyAction::Skip(7)),
            (200, Some("bytes 7-9/10"), BodyAction::Skip(7)),
            (206, Some("bytes 7-9/10"), BodyAction::Skip(0)),
            (206, Some("bytes 7-9/*"), BodyAction::Skip(0)),
            (206, Some("bytes 5-9/10"), BodyAction::Skip(2)),
        ] {
            assert_eq!(check_response(status, range, 7, 10), body, "{range:?}");
        }

        for bad in
            [None, Some(""), Some("bytes 8-9/10"), Some("bytes 7-9/11"), Some("bytes 9-7/10"), Some("bytes +7-9/10")]
        {
            assert!(matches!(check_response(206, bad, 7, 10), BodyAction::Reject(_)), "{bad:?}");
        }
    }

    #[test]
    fn range_response_must_match_request() {
        assert_eq!((range_header(0, 4), range_header(8, 4)), ("bytes=0-3".to_owned(), "bytes=8-11".to_owned()));
        assert!(is_expected_range(206, Some("bytes 8-11/20"), 8, 20));
        for (status, range) in [(200, None), (200, Some("bytes 8-11/20")), (206, None), (206, Some("bytes 7-11/20"))] {
            assert!(!is_expected_range(status, range, 8, 20), "{status} {range:?}");
        }
        assert!(!is_expected_range(206, Some("bytes 8-11/21"), 8, 20));
        assert!(!is_expected_range(206, Some("bytes 8-11/*"), 8, 20));
    }

    #[test]
    fn uploaded_bytes_rejects_invalid_or_ambiguous_ranges() {
        assert_eq!((uploaded_bytes("0-9", 20), uploaded_bytes("bytes=0-9", 20)), (Some(10), Some(10)));
        for bad in ["0-0", "1-9", "0-19", "0-20", "", "0-", "x-9", "0-18446744073709551615"] {
            assert_eq!(uploaded_bytes(bad, 20), None, "{bad}");
        }
    }

    proptest! {
        #[test]
        fn resume_never_skips_more_bytes_than_already_downloaded(value in "bytes [0-9]{0,4}-[0-9]{0,4}/[0-9*]{0,3}|.{0,30}", have in 0u64..2000) {
            match check_response(206, Some(&value), have, 2000) {
                BodyAction::Skip(count) => prop_assert!(count <= have),
                BodyAction::Reject(_) => {}
            }
        }
    }
}
