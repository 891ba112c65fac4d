//! Validates DNS queries and builds their responses with `hickory-proto` (RFC 1035; EDNS: RFC 6891). Pure.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, PTR, SOA, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

use crate::resolve::{SrvTarget, TTL};

/// Length of the DNS header in bytes.
pub(super) const HEADER_LEN: usize = 12;
/// Maximum size in bytes of a UDP response if the client does not advertise a size.
const DEFAULT_UDP_SIZE: u16 = 512;
/// Maximum size in bytes of a UDP response, whatever size the client advertises. This avoids IP fragmentation.
pub(super) const MAX_UDP_SIZE: u16 = 1232;
/// Size in bytes of the smallest answer: an A record of the root name.
const MIN_ANSWER_LEN: usize = 15;
/// Maximum number of records in a query, which bounds the work of decompressing names. Real queries have up to three.
const MAX_QUERY_RECORDS: usize = 8;

/// The content of a record in the answer section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    Address(IpAddr),
    Name(String),
    /// A CNAME record. The answers after it belong to its target.
    Alias(String),
    Service(SrvTarget),
}

/// A parsed, valid DNS query.
#[derive(Debug)]
pub(super) struct Question {
    pub(super) header: Header,
    /// The question section, with the name in its original case.
    pub(super) query: Query,
    /// The UDP payload size in bytes that the client advertises, if it uses EDNS.
    edns: Option<u16>,
}

/// Parses a DNS query.
///
/// # Errors
/// Returns the encoded response to a query that is rejected, and `None` for a message that must be ignored.
pub(super) fn read(message: &[u8]) -> Result<Question, Option<Vec<u8>>> {
    // Never respond to a response.
    let header = Header::from_bytes(message).ok().filter(|header| header.message_type == MessageType::Query);
    let Some(header) = header else { return Err(None) };

    let reject = |code| Err(Some(error_response(&header, code)));
    if header.op_code != OpCode::Query {
        return reject(ResponseCode::NotImp);
    }

    match parse(header, message) {
        None => reject(ResponseCode::FormErr),
        Some((question, _)) if question.query.query_class != DNSClass::IN => reject(ResponseCode::Refused),
        Some((question, 0)) => Ok(question),
        Some(_) => reject(ResponseCode::BADVERS),
    }
}

/// Parses the sections after the header into the question and the EDNS version.
///
/// Unlike `Message::from_vec`, this skips record data. Containers therefore cannot reach the parsers of all record
/// types, and EDNS options are left for the upstream server to judge.
fn parse(header: Header, message: &[u8]) -> Option<(Question, u8)> {
    let counts = header.counts;
    let records = usize::from(counts.answers) + usize::from(counts.authorities) + usize::from(counts.additionals);
    if counts.queries != 1 || records > MAX_QUERY_RECORDS {
        return None;
    }

    // A decoder that starts at the name rejects compression pointers into the header.
    let mut section = BinDecoder::new(message.get(HEADER_LEN..)?);
    let query = Query::read(&mut section).ok()?;

    let mut decoder = BinDecoder::new(message);
    decoder.read_slice(HEADER_LEN + section.index()).ok()?;
    let mut edns = None;
    let mut version = 0;
    for _ in 0..records {
        let RawRecord { kind, class, ttl, .. } = read_record(&mut decoder)?;
        if kind == RecordType::OPT {
            // More than one OPT record is an error (RFC 6891, section 6.1.1).
            if edns.replace(class).is_some() {
                return None;
            }
            version = ttl.to_be_bytes()[1];
        }
    }

    Some((Question { header, query, edns }, version))
}

/// A record whose data has not been parsed.
pub(super) struct RawRecord<'a> {
    pub(super) kind: RecordType,
    class: u16,
    ttl: u32,
    pub(super) data: &'a [u8],
}

/// Reads the next record, or returns `None` if it is malformed.
pub(super) fn read_record<'a>(decoder: &mut BinDecoder<'a>) -> Option<RawRecord<'a>> {
    Name::read(decoder).ok()?;
    let kind = RecordType::read(decoder).ok()?;
    let class = decoder.read_u16().ok()?.unverified();
    let ttl = decoder.read_u32().ok()?.unverified();
    let length = decoder.read_u16().ok()?.unverified();
    let data = decoder.read_slice(length.into()).ok()?.unverified();
    Some(RawRecord { kind, class, ttl, data })
}

impl Question {
    /// Returns the queried name in lower case. Bytes that cannot occur in a host name are escaped as `\DDD`.
    pub(super) fn name(&self) -> String {
        let mut text = String::with_capacity(self.query.name.len());
        for label in self.query.name.iter() {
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
        text
    }

    /// Encodes the response to this query.
    ///
    /// A response without answers includes an SOA record for negative caching (RFC 2308). Unless `is_tcp` is set, a
    /// response that exceeds the client's UDP size is marked as truncated, so that the client retries over TCP (RFC
    /// 2181, section 9). It keeps the answers that fit, because musl before 1.2.4 does not retry.
    pub(super) fn respond(&self, code: ResponseCode, answers: &[Answer], is_tcp: bool) -> Vec<u8> {
        let limit = if is_tcp { u16::MAX } else { self.edns.unwrap_or_default().clamp(DEFAULT_UDP_SIZE, MAX_UDP_SIZE) };
        self.encode(code, answers, limit.into()).unwrap_or_else(|| error_response(&self.header, ResponseCode::ServFail))
    }

    /// Encodes as many answers as fit in `limit` bytes, found by bisection. Hickory's own truncation would drop the OPT
    /// record and the addresses of SRV targets first.
    fn encode(&self, code: ResponseCode, answers: &[Answer], limit: usize) -> Option<Vec<u8>> {
        let mut count = answers.len().min(limit / MIN_ANSWER_LEN);
        let mut untried = 0..count + 1;
        let mut best = None;

        while !untried.is_empty() {
            let response = self.response(code, answers.get(..count)?, count < answers.len())?;
            let bytes = response.to_vec().ok()?;

            // Hickory omits the records beyond 65,535 bytes.
            let written = Header::from_bytes(&bytes).ok()?.counts;
            let additionals = response.additionals.len() + usize::from(self.edns.is_some());
            let is_complete = usize::from(written.answers) == count && usize::from(written.additionals) == additionals;
            if is_complete && bytes.len() <= limit {
                best = Some(bytes);
                untried.start = count + 1;
            } else {
                untried.end = count;
            }
            count = usize::midpoint(untried.start, untried.end);
        }

        best
    }

    /// Builds a response. Returns `None` if an answer has a name that cannot be encoded.
    fn response(&self, code: ResponseCode, answers: &[Answer], truncated: bool) -> Option<Message> {
        let mut response = empty_response(&self.header, code, self.edns.is_some());
        response.metadata.truncation = truncated;
        response.add_query(self.query.clone());

        let mut owner = self.query.name.clone();
        for answer in answers {
            let data = match answer {
                Answer::Address(address) => RData::from(*address),
                Answer::Name(name) => RData::PTR(PTR(raw_name(name)?)),
                Answer::Alias(name) => RData::CNAME(CNAME(raw_name(name)?)),
                Answer::Service(target) => {
                    let name = raw_name(&target.name)?;
                    for address in &target.addresses {
                        response.add_additional(Record::from_rdata(name.clone(), TTL, RData::from(*address)));
                    }
                    RData::SRV(SRV::new(0, 0, target.port, name))
                }
            };
            response.add_answer(Record::from_rdata(owner.clone(), TTL, data));

            if let Answer::Alias(name) = answer {
                owner = raw_name(name)?;
            }
        }

        if answers.is_empty() && !truncated && code != ResponseCode::ServFail {
            let interval = TTL.cast_signed();
            let soa = SOA::new(Name::root(), Name::root(), 1, interval, interval, interval, TTL);
            response.add_authority(Record::from_rdata(self.query.name.base_name(), TTL, RData::SOA(soa)));
        }

        Some(response)
    }
}

/// Converts a name without applying the rules for host names, which container names need not follow.
pub(super) fn raw_name(name: &str) -> Option<Name> {
    Name::from_labels(name.split('.').map(str::as_bytes)).ok()
}

/// Starts a response. Copies the ID, opcode and RD flag from the query and sets the RA flag.
fn empty_response(request: &Header, code: ResponseCode, has_edns: bool) -> Message {
    let mut response = Message::error_msg(request.id, request.op_code, code);
    response.metadata.recursion_desired = request.recursion_desired;
    response.metadata.recursion_available = true;

    if has_edns {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP_SIZE);
        response.set_edns(edns);
    }

    response
}

/// Builds the SERVFAIL response to a query. It repeats the question, because glibc and Go ignore a response without it
/// and wait for their timeout.
pub(super) fn server_failure(query: &[u8]) -> Vec<u8> {
    read(query).map_or_else(Option::unwrap_or_default, |question| question.respond(ResponseCode::ServFail, &[], false))
}

/// Builds an error response with no question or answer section.
pub(super) fn error_response(request: &Header, code: ResponseCode) -> Vec<u8> {
    // The upper bits of the code need an OPT record. Encoding cannot fail for a message this small.
    empty_response(request, code, code.high() > 0).to_vec().unwrap_or_default()
}
