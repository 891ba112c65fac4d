//! Encodes a line of container output in the Message mode of Fluentd's Forward protocol, as Docker does.
//!
//! A message is the MessagePack array `[tag, time, record, options]`.

use std::collections::BTreeMap;

use base64::Engine;
use model::shim::FluentdConfig;

use super::message::{Message, Packet, random_id};

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Encodes `message` with the tag and fields of `config`.
pub fn encode(message: &Message<'_>, config: &FluentdConfig) -> Packet {
    let mut bytes = vec![0x94];
    write_string(config.tag.as_bytes(), &mut bytes);
    write_time(message.time, config.delivery.sub_second_precision, &mut bytes);
    let partial = message.fragment.map(|fragment| {
        [
            ("partial_message", "true".to_owned()),
            // Docker's IDs have 64 digits.
            ("partial_id", format!("{:064x}", fragment.line_id)),
            ("partial_ordinal", fragment.ordinal.to_string()),
            ("partial_last", fragment.is_last.to_string()),
        ]
    });

    let mut record = BTreeMap::from([("log", message.text), ("source", message.stream.name().as_bytes())]);
    record.extend(config.fields.iter().map(|(name, value)| (name.as_str(), value.as_bytes())));
    record.extend(partial.iter().flatten().map(|(name, value)| (*name, value.as_bytes())));
    write_map(&record, &mut bytes);
    let ack = config.delivery.request_ack.then(|| {
        let id = [message.time.to_le_bytes(), random_id().to_le_bytes()].concat();
        base64::engine::general_purpose::STANDARD.encode(id)
    });
    write_map(&ack.iter().map(|id| ("chunk", id.as_bytes())).collect(), &mut bytes);
    Packet { bytes, ack }
}

/// Writes whole seconds as an integer, or seconds and nanoseconds as the extension type `EventTime`.
fn write_time(nanos: u64, is_precise: bool, out: &mut Vec<u8>) {
    let [seconds, nanos] = [nanos / NANOS_PER_SECOND, nanos % NANOS_PER_SECOND].map(u64::to_be_bytes);
    if is_precise {
        out.extend([0xd7, 0].iter().chain(&seconds[4..]).chain(&nanos[4..]));
    } else if i32::try_from(u64::from_be_bytes(seconds)).is_ok() {
        out.extend([0xd2].iter().chain(&seconds[4..]));
    } else {
        out.extend([0xd3].iter().chain(&seconds));
    }
}

/// Writes a string without validating its UTF-8, as Docker does.
fn write_string(text: &[u8], out: &mut Vec<u8>) {
    match u8::try_from(text.len()) {
        Ok(length @ ..32) => out.push(0xa0 | length),
        Ok(length) => out.extend([0xd9, length]),
        Err(_) => write_long_header(0xda, text.len(), out),
    }
    out.extend_from_slice(text);
}

fn write_map(map: &BTreeMap<&str, &[u8]>, out: &mut Vec<u8>) {
    match u8::try_from(map.len()) {
        Ok(length @ ..16) => out.push(0x80 | length),
        _ => write_long_header(0xde, map.len(), out),
    }
    for (name, value) in map {
        write_string(name.as_bytes(), out);
        write_string(value, out);
    }
}

/// Writes `code` with a 16-bit length, or the next code with a 32-bit length.
fn write_long_header(code: u8, length: usize, out: &mut Vec<u8>) {
    match u16::try_from(length) {
        Ok(length) => out.extend([code].into_iter().chain(length.to_be_bytes())),
        Err(_) => out.extend([code + 1].into_iter().chain(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_use_the_shortest_header() {
        for (length, header) in
            [(31, &[0xbf][..]), (32, &[0xd9, 32]), (256, &[0xda, 1, 0]), (65536, &[0xdb, 0, 1, 0, 0])]
        {
            let mut out = Vec::new();
            write_string(&vec![b'x'; length], &mut out);
            assert_eq!(&out[..out.len() - length], header);
        }
    }

    #[test]
    fn times_are_integers_or_event_times() {
        let encoded = |seconds: u64, is_precise| {
            let mut out = Vec::new();
            write_time(seconds * NANOS_PER_SECOND + 5, is_precise, &mut out);
            out
        };
        assert_eq!(encoded(0x6000_0001, false), [0xd2, 0x60, 0, 0, 1]);
        assert_eq!(encoded(0x8000_0001, false), [0xd3, 0, 0, 0, 0, 0x80, 0, 0, 1]);
        assert_eq!(encoded(0x6000_0001, true), [0xd7, 0, 0x60, 0, 0, 1, 0, 0, 0, 5]);
    }
}
