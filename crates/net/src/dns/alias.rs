//! Resolves the external target of a CNAME record, because stub resolvers do not follow such a record themselves.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::RecordType;
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

use super::message::{Answer, MAX_UDP_SIZE, Question, raw_name, read_record};

/// The maximum number of upstream records that are read, which bounds the work of decompressing names.
const MAX_RECORDS: u16 = 128;

/// An address query for an alias whose target only the upstream servers know.
#[derive(Debug)]
pub struct AliasQuery {
    pub(super) question: Question,
    pub(super) target: String,
}

impl AliasQuery {
    /// Encodes the query for the target.
    pub(super) fn upstream_query(&self) -> Option<Vec<u8>> {
        let mut message = Message::new(0, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(raw_name(&self.target)?, self.question.query.query_type));

        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP_SIZE);
        message.set_edns(edns);
        message.to_vec().ok()
    }

    /// Encodes the response to the client: the CNAME record, and the addresses in the `upstream` response.
    pub(super) fn respond(&self, upstream: &[u8], is_tcp: bool) -> Vec<u8> {
        match self.answers(upstream) {
            Some((code @ (ResponseCode::NoError | ResponseCode::NXDomain), answers)) => {
                self.question.respond(code, &answers, is_tcp)
            }
            _ => self.question.respond(ResponseCode::ServFail, &[], is_tcp),
        }
    }

    fn answers(&self, upstream: &[u8]) -> Option<(ResponseCode, Vec<Answer>)> {
        let mut decoder = BinDecoder::new(upstream);
        let header = Header::read(&mut decoder).ok().filter(|header| header.counts.queries == 1)?;
        Query::read(&mut decoder).ok()?;

        let mut answers = vec![Answer::Alias(self.target.clone())];
        for _ in 0..header.counts.answers.min(MAX_RECORDS) {
            let record = read_record(&mut decoder)?;
            let address = match record.kind {
                RecordType::A => IpAddr::from(<[u8; 4]>::try_from(record.data).ok()?),
                RecordType::AAAA => IpAddr::from(<[u8; 16]>::try_from(record.data).ok()?),
                _ => continue,
            };
            answers.push(Answer::Address(address));
        }
        Some((header.response_code, answers))
    }
}
