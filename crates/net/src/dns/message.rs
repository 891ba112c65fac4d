//! Encodes and decodes DNS messages (RFC 1035, section 4; EDNS: RFC 6891). Pure.
//!
//! A node answers tens of thousands of queries per second, nearly all of the same form. The part of DNS that they use
//! is small enough to implement here without a library. The tests check encoding and decoding against an independent
//! implementation.

use std::net::IpAddr;

use crate::resolve::{SrvTarget, TTL};

/// Length of the DNS header in bytes.
const HEADER_LEN: usize = 12;
/// Maximum size in bytes of a UDP response if the client does not advertise a size.
const DEFAULT_UDP_SIZE: u16 = 512;
/// Maximum size in bytes of a UDP response, whatever size the client advertises. This avoids IP fragmentation.
pub(super) const MAX_UDP_SIZE: u16 = 1232;

pub(super) const A: u16 = 1;
const SOA: u16 = 6;
pub(super) const PTR: u16 = 12;
pub(super) const MX: u16 = 15;
pub(super) const AAAA: u16 = 28;
pub(super) const SRV: u16 = 33;
const OPT: u16 = 41;
pub(super) const ANY: u16 = 255;
/// The Internet class, which is the only supported DNS class.
const CLASS_IN: u16 = 1;
/// A compression pointer to the name in the question section.
const QNAME_POINTER: [u8; 2] = [0xc0, HEADER_LEN as u8];

/// A DNS response code (RFC 1035, section 4.1.1; RFC 6891, section 9).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rcode {
    NoError = 0,
    FormErr = 1,
    ServFail = 2,
    NxDomain = 3,
    NotImp = 4,
    Refused = 5,
    /// The EDNS version of the query is not supported.
    BadVersion = 16,
}

/// A resource record in the answer section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Record {
    Address(IpAddr),
    Name(String),
    Service(SrvTarget),
}

/// A parsed, valid DNS query.
#[derive(Debug)]
pub(super) struct Question<'a> {
    header: &'a [u8],
    /// The raw question section: the name in its original case, the type and the class.
    section: &'a [u8],
    /// The queried name in lower case, with labels separated by dots.
    pub(super) name: String,
    pub(super) kind: u16,
    /// The UDP payload size in bytes that the client advertises, if it uses EDNS.
    edns: Option<u16>,
}

fn be16(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes([*bytes.get(at)?, *bytes.get(at + 1)?]))
}

/// Parses a DNS query.
///
/// # Errors
/// Returns `Some(code)` for a query that must be rejected with that response code, and `None` for a message that is not
/// a query and must be ignored.
pub(super) fn read(message: &[u8]) -> Result<Question<'_>, Option<Rcode>> {
    let header = message.get(..HEADER_LEN).ok_or(None)?;
    // Never respond to a response.
    if header[2] & 0x80 != 0 {
        return Err(None);
    }
    if header[2] & 0x78 != 0 {
        return Err(Some(Rcode::NotImp));
    }
    let question = parse(message).ok_or(Some(Rcode::FormErr))?;
    match question {
        (_, class, _) if class != CLASS_IN => Err(Some(Rcode::Refused)),
        (_, _, version) if version > 0 => Err(Some(Rcode::BadVersion)),
        (question, ..) => Ok(question),
    }
}

/// Parses a message into its question, class and EDNS version.
fn parse(message: &[u8]) -> Option<(Question<'_>, u16, u8)> {
    let (name, mut at) = read_name(message, HEADER_LEN)?;
    let (kind, class) = (be16(message, at)?, be16(message, at + 2)?);
    at += 4;
    let section = message.get(HEADER_LEN..at)?;
    if be16(message, 4)? != 1 {
        return None;
    }
    let records =
        (6..HEADER_LEN).step_by(2).map(|field| be16(message, field).map(usize::from)).sum::<Option<usize>>()?;
    let (mut edns, mut version) = (None, 0);
    for _ in 0..records {
        at = skip_name(message, at)?;
        if be16(message, at)? == OPT {
            // More than one OPT record is an error (RFC 6891, section 6.1.1).
            if edns.replace(be16(message, at + 2)?).is_some() {
                return None;
            }
            version = *message.get(at + 5)?;
        }
        at += 10 + usize::from(be16(message, at + 8)?);
        message.get(..at)?;
    }
    Some((Question { header: message.get(..HEADER_LEN)?, section, name, kind, edns }, class, version))
}

/// Reads the queried name and returns it with the offset of its end. The name cannot be compressed, because no name
/// precedes it. Bytes that cannot occur in a host name are escaped as `\DDD`.
fn read_name(message: &[u8], mut at: usize) -> Option<(String, usize)> {
    let start = at;
    let mut text = String::new();
    loop {
        let length = usize::from(*message.get(at)?);
        let label = message.get(at + 1..at + 1 + length)?;
        at += 1 + length;
        if length > 63 || at - start > 255 {
            return None;
        }
        if length == 0 {
            return Some((text, at));
        }
        if !text.is_empty() {
            text.push('.');
        }
        for byte in label {
            match byte {
                b'.' | b'\\' | 0..=b' ' | 0x7f.. => text.push_str(&format!("\\{byte:03}")),
                _ => text.push(char::from(byte.to_ascii_lowercase())),
            }
        }
    }
}

/// Returns the offset just past a possibly compressed name.
fn skip_name(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            length if length < 64 => at += 1 + usize::from(length),
            0xc0.. => return Some(at + 2),
            _ => return None,
        }
    }
}

/// Appends an encoded DNS name. Returns `None` if a label or the name has an invalid length.
fn write_name(bytes: &mut Vec<u8>, name: &str) -> Option<()> {
    let start = bytes.len();
    for label in name.split('.') {
        let length = u8::try_from(label.len()).ok().filter(|length| (1..64).contains(length))?;
        bytes.push(length);
        bytes.extend(label.as_bytes());
    }
    bytes.push(0);
    (bytes.len() - start <= 255).then_some(())
}

/// Appends the part of a resource record after the owner name: type, class, TTL, length and data.
fn write_data(bytes: &mut Vec<u8>, kind: u16, data: impl FnOnce(&mut Vec<u8>) -> Option<()>) -> Option<()> {
    bytes.extend([kind.to_be_bytes(), CLASS_IN.to_be_bytes()].concat());
    bytes.extend(TTL.to_be_bytes());
    let length_at = bytes.len();
    bytes.extend([0; 2]);
    data(bytes)?;
    let length = u16::try_from(bytes.len() - length_at - 2).ok()?;
    bytes.get_mut(length_at..length_at + 2)?.copy_from_slice(&length.to_be_bytes());
    Some(())
}

fn write_address(bytes: &mut Vec<u8>, address: IpAddr) -> Option<()> {
    let (kind, octets) = match address {
        IpAddr::V4(four) => (A, four.octets().to_vec()),
        IpAddr::V6(six) => (AAAA, six.octets().to_vec()),
    };
    write_data(bytes, kind, |bytes| {
        bytes.extend(octets);
        Some(())
    })
}

fn write_record(bytes: &mut Vec<u8>, record: &Record) -> Option<()> {
    bytes.extend(QNAME_POINTER);
    match record {
        Record::Address(address) => write_address(bytes, *address),
        Record::Name(name) => write_data(bytes, PTR, |bytes| write_name(bytes, name)),
        // All targets have priority 0 and weight 0.
        Record::Service(target) => write_data(bytes, SRV, |bytes| {
            bytes.extend([0; 4]);
            bytes.extend(target.port.to_be_bytes());
            write_name(bytes, &target.name)
        }),
    }
}

impl Question<'_> {
    /// Encodes the response to this query.
    ///
    /// A response without records includes an SOA record for negative caching (RFC 2308). Unless `is_tcp` is set, a
    /// response that exceeds the client's UDP size is marked as truncated, so that the client retries over TCP (RFC
    /// 2181, section 9). It keeps the records that fit, because musl before 1.2.4 does not retry.
    pub(super) fn respond(&self, code: Rcode, records: &[Record], is_tcp: bool) -> Vec<u8> {
        let limit = if is_tcp { u16::MAX } else { self.edns.unwrap_or_default().clamp(DEFAULT_UDP_SIZE, MAX_UDP_SIZE) };
        let response = self.write(code, records, false);
        match response {
            Some(response) if response.len() <= usize::from(limit) => response,
            Some(_) => self.truncate(code, records, limit.into()).unwrap_or_else(|| self.fail()),
            None => self.fail(),
        }
    }

    /// Encodes a truncated response with as many of the first records as fit in `limit` bytes.
    fn truncate(&self, code: Rcode, records: &[Record], limit: usize) -> Option<Vec<u8>> {
        let mut size = self.write(code, &[], true)?.len();
        let empty_size = size;
        let fits = |record: &&Record| {
            let alone = self.write(code, std::slice::from_ref(*record), true);
            size += alone.map_or(limit, |response| response.len() - empty_size);
            size <= limit
        };
        self.write(code, records.get(..records.iter().take_while(fits).count())?, true)
    }

    fn fail(&self) -> Vec<u8> {
        error_response(self.header, Rcode::ServFail)
    }

    fn write(&self, code: Rcode, records: &[Record], truncated: bool) -> Option<Vec<u8>> {
        let mut bytes = Vec::with_capacity(DEFAULT_UDP_SIZE.into());
        bytes.extend(response_header(self.header, code));
        bytes[2] |= u8::from(truncated) << 1;
        bytes.extend(self.section);
        records.iter().try_for_each(|record| write_record(&mut bytes, record))?;
        let is_negative = records.is_empty() && !truncated && code != Rcode::ServFail;
        if is_negative {
            self.write_soa(&mut bytes)?;
        }
        let mut additional = 0;
        for target in
            records.iter().filter_map(|record| if let Record::Service(target) = record { Some(target) } else { None })
        {
            for address in &target.addresses {
                write_name(&mut bytes, &target.name)?;
                write_address(&mut bytes, *address)?;
                additional += 1;
            }
        }
        if self.edns.is_some() {
            write_edns(&mut bytes, Rcode::NoError);
            additional += 1;
        }
        let counts = [1, records.len(), usize::from(is_negative), additional];
        for (field, count) in bytes.get_mut(4..HEADER_LEN)?.chunks_exact_mut(2).zip(counts) {
            field.copy_from_slice(&u16::try_from(count).ok()?.to_be_bytes());
        }
        Some(bytes)
    }

    /// Appends the SOA record that sets the negative caching TTL. Its owner is the parent of the queried name.
    fn write_soa(&self, bytes: &mut Vec<u8>) -> Option<()> {
        let first = usize::from(*self.section.first()?);
        let parent = HEADER_LEN + 1 + first;
        if first == 0 || self.section.get(1 + first) == Some(&0) {
            bytes.push(0);
        } else {
            bytes.extend((0xc000 | u16::try_from(parent).ok()?).to_be_bytes());
        }
        write_data(bytes, SOA, |bytes| {
            // Empty MNAME and RNAME, then serial, refresh, retry, expire and the negative caching TTL.
            bytes.extend([0; 2]);
            [1, TTL, TTL, TTL, TTL].iter().for_each(|number| bytes.extend(number.to_be_bytes()));
            Some(())
        })
    }
}

fn write_edns(bytes: &mut Vec<u8>, code: Rcode) {
    bytes.push(0);
    bytes.extend(OPT.to_be_bytes());
    bytes.extend(MAX_UDP_SIZE.to_be_bytes());
    // The upper bits of the response code, which do not fit in the header.
    bytes.extend([(code as u16 >> 4) as u8, 0, 0, 0, 0, 0]);
}

/// Builds a response header. Copies the ID, opcode and RD flag from the query and sets the RA flag.
fn response_header(request: &[u8], code: Rcode) -> [u8; HEADER_LEN] {
    let mut head = [0; HEADER_LEN];
    if let Some(prefix) = request.get(..4) {
        head[..2].copy_from_slice(&prefix[..2]);
        head[2] = 0x80 | (prefix[2] & 0x79);
        head[3] = 0x80 | (code as u16 & 0x0f) as u8;
    }
    head
}

/// Builds the SERVFAIL response to a query. It repeats the question, because glibc and Go ignore a response without it
/// and wait for their timeout.
pub(super) fn server_failure(query: &[u8]) -> Vec<u8> {
    let respond = |question: Question<'_>| question.respond(Rcode::ServFail, &[], false);
    read(query).map_or_else(|_| error_response(query, Rcode::ServFail), respond)
}

/// Builds an error response with no question or answer section. Only the header of `request` has to be well-formed.
pub(super) fn error_response(request: &[u8], code: Rcode) -> Vec<u8> {
    let mut bytes = response_header(request, code).to_vec();
    if code as u16 > 0x0f {
        write_edns(&mut bytes, code);
        bytes[HEADER_LEN - 1] = 1;
    }
    bytes
}
