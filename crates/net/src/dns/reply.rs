//! Turns a DNS query into an encoded response, or into the decision to forward it.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use model::ContainerId;

use super::alias::AliasQuery;
use super::message::{self, Answer, error_response};
use crate::resolve::{LookupResult, QueryType, Tables, lookup};

/// The maximum length of a chain of aliases. A longer one is probably a loop.
const MAX_ALIASES: usize = 8;

/// The action to take for a DNS query.
#[derive(Debug)]
pub enum Reply {
    /// Send this encoded response.
    Send(Vec<u8>),
    /// Forward the query to the upstream servers, or the query for the target of an alias.
    Forward(Option<Box<AliasQuery>>),
    /// Drop the message. It is not a query, and responding could start a loop.
    Ignore,
}

/// The transport of a DNS query, which limits the size of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Transport {
    /// The response must fit the size that the query announces.
    Udp,
    /// The response may have up to 65,535 bytes.
    Tcp,
}

/// Decides how to handle one DNS message received from the container `client`. `rotation` rotates the order of the
/// returned addresses for round-robin.
pub fn reply(tables: &Tables, client: ContainerId, bytes: &[u8], transport: Transport, rotation: usize) -> Reply {
    let question = match message::read(bytes) {
        Ok(question) => question,
        Err(Some(response)) => return Reply::Send(response),
        Err(None) => return Reply::Ignore,
    };

    let kind = match question.query.query_type {
        RecordType::A => QueryType::A,
        RecordType::AAAA => QueryType::Aaaa,
        RecordType::PTR => QueryType::Ptr,
        RecordType::SRV => QueryType::Srv,
        RecordType::MX => QueryType::Mx,
        RecordType::ANY => QueryType::Any,
        _ => QueryType::Other,
    };

    let mut result = lookup(tables, client, &question.name(), kind, rotation);
    let mut alias = None;
    for _ in 0..MAX_ALIASES {
        let LookupResult::Alias(target) = &result else { break };
        alias = Some(target.clone());
        result = match kind {
            QueryType::A | QueryType::Aaaa => lookup(tables, client, target, kind, rotation),
            _ => LookupResult::Addresses(Vec::new()),
        };
    }

    let (code, records) = match result {
        LookupResult::Forward => return Reply::Forward(alias.map(|target| Box::new(AliasQuery { question, target }))),
        LookupResult::Alias(_) => return Reply::Send(message::server_failure(bytes)),
        LookupResult::Refused => return Reply::Send(error_response(&question.header, ResponseCode::Refused)),
        LookupResult::NxDomain => (ResponseCode::NXDomain, Vec::new()),
        LookupResult::Addresses(list) => (ResponseCode::NoError, list.into_iter().map(Answer::Address).collect()),
        LookupResult::SrvTargets(list) => (ResponseCode::NoError, list.into_iter().map(Answer::Service).collect()),
        LookupResult::Name(name) => (ResponseCode::NoError, vec![Answer::Name(name)]),
    };

    let records = Vec::from_iter(alias.map(Answer::Alias).into_iter().chain(records));
    Reply::Send(question.respond(code, &records, transport == Transport::Tcp))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::IpAddr;

    use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
    use hickory_proto::rr::{Name, RData};
    use model::NetworkId;
    use proptest::prelude::*;

    use super::*;
    use crate::resolve::{DnsClient, TTL, Zone};

    const ME: ContainerId = ContainerId::from_random([1; 32]);

    fn tables(addresses: u8) -> Tables {
        let network = NetworkId::from_random(1);
        let mut zone = Zone::new("net");
        for n in 0..addresses {
            zone.add("web", IpAddr::from([10, 1, 0, n]));
            zone.set_reverse([10, 1, 0, n].into(), &format!("web-{n}.net"));
        }
        zone.add_port("web", "http", model::Protocol::Tcp, 8080);
        for (name, target) in [("inside", "web"), ("outside", "db.example"), ("loop", "loop")] {
            let records = crate::resolve::EndpointRecords { alias: Some(target.into()), ..Default::default() };
            zone.add_endpoint(&[name.into()], records);
        }

        let client = DnsClient { networks: vec![network], ..DnsClient::default() };
        Tables { zones: [(network, zone)].into(), clients: [(ME, client)].into() }
    }

    fn encode_query(name: &str, kind: RecordType, edns: Option<(u16, u8)>) -> Vec<u8> {
        let mut message = Message::new(77, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
        if let Some((size, version)) = edns {
            let mut options = Edns::new();
            options.set_max_payload(size);
            options.set_version(version);
            message.set_edns(options);
        }
        message.to_vec().unwrap()
    }

    fn a_query(name: &str, edns: Option<u16>) -> Vec<u8> {
        encode_query(name, RecordType::A, edns.map(|size| (size, 0)))
    }

    /// Resolves a query and parses the response.
    fn parsed_response(bytes: &[u8], addresses: u8, transport: Transport) -> Message {
        match reply(&tables(addresses), ME, bytes, transport, 0) {
            Reply::Send(bytes) => Message::from_vec(&bytes).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn oversized_responses_are_truncated() {
        for (edns, transport, count) in
            [(None, Transport::Udp, 30), (Some(1232), Transport::Udp, 60), (None, Transport::Tcp, 60)]
        {
            let response = parsed_response(&a_query("web.", edns), 60, transport);
            assert_eq!((response.answers.len(), response.metadata.truncation), (count, count < 60));
            assert_eq!(response.metadata.id, 77);
            assert!(response.metadata.recursion_desired);
            assert!(response.metadata.recursion_available);
            assert_eq!(response.edns.is_some(), edns.is_some());
        }

        let unique: BTreeSet<_> =
            parsed_response(&a_query("web.", None), 20, Transport::Udp).answers.iter().map(|r| r.to_string()).collect();
        assert_eq!(unique.len(), 20);
    }

    #[test]
    fn encoded_a_ptr_and_srv_records_parse_with_hickory_dns() {
        let resolve = |name: &str, kind| parsed_response(&encode_query(name, kind, None), 2, Transport::Udp);
        let response = resolve("wEb.Net.", RecordType::A);
        assert_eq!(response.queries[0].name().to_string(), "wEb.Net.", "the query name keeps its case");
        assert_eq!(response.answers[0].name.to_string(), "wEb.Net.");
        assert_eq!(response.answers[1].data.ip_addr(), Some([10, 1, 0, 1].into()));

        let response = resolve("1.0.1.10.in-addr.arpa.", RecordType::PTR);
        assert!(matches!(&response.answers[0].data, RData::PTR(name) if name.to_string() == "web-1.net."));
        let response = resolve("_http._tcp.web.", RecordType::SRV);
        let found: Vec<_> = response
            .answers
            .iter()
            .map(|record| match &record.data {
                RData::SRV(service) => (service.port, service.target.to_string()),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(found, [(8080, "web-0.net.".into()), (8080, "web-1.net.".into())]);
        assert_eq!(response.additionals[1].name.to_string(), "web-1.net.");
        assert_eq!(response.additionals[1].data.ip_addr(), Some([10, 1, 0, 1].into()));
    }

    #[test]
    fn negative_responses_include_soa_with_short_ttl() {
        for (name, kind, code, parent) in [
            ("web.", RecordType::AAAA, ResponseCode::NoError, "."),
            ("tasks.nobody.net.", RecordType::A, ResponseCode::NXDomain, "nobody.net."),
        ] {
            let response = parsed_response(&encode_query(name, kind, None), 2, Transport::Udp);
            assert_eq!((response.metadata.response_code, response.answers.len()), (code, 0), "{name}");
            let [authority] = response.authorities.as_slice() else { panic!("{response:?}") };
            assert_eq!((authority.name.to_string().as_str(), authority.ttl), (parent, TTL), "{name}");
            assert!(matches!(&authority.data, RData::SOA(soa) if soa.minimum == TTL), "{name}");
        }
    }

    #[test]
    fn alias_is_followed_by_the_addresses_of_its_target() {
        let owners = |response: Message| Vec::from_iter(response.answers.iter().map(|it| it.name.to_string()));
        let local = |name: &str| parsed_response(&a_query(name, None), 1, Transport::Udp);
        assert_eq!(owners(local("inside.")), ["inside.", "web."]);
        assert_eq!(local("loop.").metadata.response_code, ResponseCode::ServFail);

        let Reply::Forward(Some(alias)) = reply(&tables(1), ME, &a_query("outside.", None), Transport::Udp, 0) else {
            panic!("the target must be looked up upstream")
        };
        let asked = message::read(&alias.upstream_query().unwrap()).unwrap();
        assert_eq!(asked.name(), "db.example");

        let answers = [Answer::Alias("cdn.example".into()), Answer::Address([192, 0, 2, 1].into())];
        let response = alias.respond(&asked.respond(ResponseCode::NoError, &answers, false), false);
        assert_eq!(owners(Message::from_vec(&response).unwrap()), ["outside.", "db.example."]);
    }

    #[test]
    fn server_failure_repeats_the_question() {
        let response = Message::from_vec(&message::server_failure(&a_query("a.example.", None))).unwrap();
        assert_eq!((response.metadata.response_code, response.authorities.len()), (ResponseCode::ServFail, 0));
        assert_eq!(response.queries[0].name().to_string(), "a.example.");
    }

    #[test]
    fn malformed_query_gets_error_and_incoming_response_is_ignored() {
        let mut broken = a_query("web.", None);
        broken.truncate(15);
        assert_eq!(parsed_response(&broken, 1, Transport::Udp).metadata.response_code, ResponseCode::FormErr);
        let future_edns = encode_query("web.", RecordType::A, Some((1232, 1)));
        // Compare the number, because BADVERS shares code 16 with BADSIG.
        assert_eq!(u16::from(parsed_response(&future_edns, 1, Transport::Udp).metadata.response_code), 16);
        let mut response = a_query("web.", None);
        response[2] |= 0x80;
        assert!(matches!(reply(&tables(1), ME, &response, Transport::Udp, 0), Reply::Ignore));
    }

    proptest! {
        #[test]
        fn arbitrary_query_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            if let Reply::Send(bytes) = reply(&tables(60), ME, &bytes, Transport::Udp, 3) {
                prop_assert!(bytes.len() <= usize::from(message::MAX_UDP_SIZE));
            }
        }

        /// The response to a corrupted query is always a well-formed DNS message.
        #[test]
        fn corrupted_queries_get_valid_responses(
            at in 4usize..60, byte: u8, length in 12usize..60, srv: bool, edns in proptest::option::of((any::<u16>(), 0u8..2))
        ) {
            let (name, kind) = if srv { ("_80._tcp.web.net.", RecordType::SRV) } else { ("web.net.", RecordType::A) };
            let mut bytes = encode_query(name, kind, edns);
            if let Some(place) = bytes.get_mut(at) {
                *place = byte;
            }
            bytes.truncate(length);
            if let Reply::Send(bytes) = reply(&tables(60), ME, &bytes, Transport::Udp, 3) {
                prop_assert!(Message::from_vec(&bytes).is_ok(), "{bytes:?}");
            }
        }
    }
}
