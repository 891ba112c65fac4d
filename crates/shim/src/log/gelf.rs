//! Encodes a line of container output in the Graylog Extended Log Format (GELF) 1.1, as Docker does.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use model::shim::GelfConfig;
use model::{GelfCompression, LogAddress};

use super::message::{Message, Packet, random_id, severity};

/// The maximum size of a datagram, in bytes.
const DATAGRAM_BYTES: usize = 1420;
/// The payload of a chunk, in bytes. The header has a magic number, a message ID, the chunk's index and the count.
const CHUNK_BYTES: usize = DATAGRAM_BYTES - 12;
const CHUNK_MAGIC: [u8; 2] = [0x1e, 0x0f];
const MAX_CHUNKS: u8 = 128;

/// Encodes `message` as one null-terminated frame for TCP, or as datagrams for UDP. Returns `None` if the message
/// needs more chunks than GELF allows.
pub fn encode(message: &Message<'_>, config: &GelfConfig) -> Option<Vec<Packet>> {
    let mut json = to_json(message, config).into_bytes();
    if !matches!(config.address, LogAddress::Udp(_)) {
        json.push(0);
        return Some(vec![json.into()]);
    }
    split(compress(json, config).ok()?)
}

fn to_json(message: &Message<'_>, config: &GelfConfig) -> String {
    let millis = message.time / 1_000_000;
    let seconds = format!("{}.{:03}", millis / 1000, millis % 1000);
    let mut json = format!(
        r#"{{"version":"1.1","host":{},"short_message":{},"timestamp":{},"level":{}"#,
        quote(config.hostname.as_bytes()),
        quote(message.text),
        seconds.trim_end_matches('0').trim_end_matches('.'),
        severity(message.stream),
    );

    for (name, value) in &config.fields {
        json.extend([",", &quote(name.as_bytes()), ":", &quote(value.as_bytes())]);
    }
    json + "}"
}

/// Returns `text` as a JSON string with the escapes of Go's `encoding/json`.
fn quote(text: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' => out.extend(['\\', c]),
                '\r' => out.push_str("\\r"),
                '\n' => out.push_str("\\n"),
                '\t' => out.push_str("\\t"),
                '\u{8}' => out.push_str("\\b"),
                '\u{c}' => out.push_str("\\f"),
                '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => out += &format!("\\u{:04x}", u32::from(c)),
                _ => out.push(c),
            }
        }
        out.push_str(&"\\ufffd".repeat(chunk.invalid().len()));
    }
    out + "\""
}

fn compress(json: Vec<u8>, config: &GelfConfig) -> io::Result<Vec<u8>> {
    let level = Compression::new(config.delivery.level.min(9));
    match config.delivery.compression {
        GelfCompression::None => Ok(json),
        GelfCompression::Gzip => {
            let mut encoder = GzEncoder::new(Vec::new(), level);
            encoder.write_all(&json)?;
            encoder.finish()
        }
        GelfCompression::Zlib => {
            let mut encoder = ZlibEncoder::new(Vec::new(), level);
            encoder.write_all(&json)?;
            encoder.finish()
        }
    }
}

fn split(payload: Vec<u8>) -> Option<Vec<Packet>> {
    if payload.len() <= DATAGRAM_BYTES {
        return Some(vec![payload.into()]);
    }
    let count = u8::try_from(payload.len().div_ceil(CHUNK_BYTES)).ok().filter(|count| *count <= MAX_CHUNKS)?;
    let id = random_id().to_be_bytes();
    let chunk = |(index, data): (u8, &[u8])| [&CHUNK_MAGIC[..], &id, &[index, count], data].concat().into();
    Some((0..count).zip(payload.chunks(CHUNK_BYTES)).map(chunk).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_is_split_into_at_most_128_chunks() {
        let sizes = |length| Some(split(vec![0; length])?.iter().map(|packet| packet.bytes.len()).collect::<Vec<_>>());
        assert_eq!(sizes(1420), Some(vec![1420]));
        assert_eq!(sizes(1421), Some(vec![1420, 25]));
        assert_eq!(sizes(128 * CHUNK_BYTES), Some(vec![1420; 128]));
        assert_eq!(sizes(128 * CHUNK_BYTES + 1), None);
    }
}
