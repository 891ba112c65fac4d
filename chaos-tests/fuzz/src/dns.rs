//! Fuzzes DNS queries from containers.

use std::net::IpAddr;
use std::sync::LazyLock;

use hickory_proto::op::{Message, MessageType};
use model::{ContainerId, NetworkId, Protocol};
use net::dns::{Reply, Transport, reply};
use net::resolve::{DnsClient, Tables, Zone};

const CONTAINER: ContainerId = ContainerId::from_random([1; 32]);
/// The largest UDP response that the server sends, in bytes.
const MAX_DATAGRAM: usize = 1232;

static TABLES: LazyLock<Tables> = LazyLock::new(|| {
    let network = NetworkId::from_random(1);
    let mut zone = Zone::new("net");
    for host in 1..100 {
        let address = IpAddr::from([10, 1, 0, host]);
        zone.add_task("web", address);
        zone.set_reverse(address, &format!("web-{host}.net"));
    }

    zone.add("web", IpAddr::from([10, 1, 1, 1]));
    zone.add("web", "fd00::1".parse().unwrap());
    zone.add_port("web", "http", Protocol::Tcp, 80);
    let links = [("alias".to_owned(), "web".to_owned())].into();
    let client = DnsClient { networks: vec![network], links, ..DnsClient::default() };
    Tables { zones: [(network, zone)].into(), clients: [(CONTAINER, client)].into() }
});

/// Handles `data` as a DNS query over UDP and TCP, and checks that each response is well-formed and fits.
pub fn run(data: &[u8]) {
    for (transport, limit) in [(Transport::Udp, MAX_DATAGRAM), (Transport::Tcp, usize::from(u16::MAX))] {
        let Reply::Send(bytes) = reply(&TABLES, CONTAINER, data, transport, data.len()) else { continue };
        assert!(bytes.len() <= limit, "a response of {} bytes", bytes.len());
        let response = Message::from_vec(&bytes).unwrap();
        assert_eq!(response.metadata.message_type, MessageType::Response);
        assert_eq!(response.metadata.id.to_be_bytes(), data[..2]);
        let again = reply(&TABLES, CONTAINER, &bytes, transport, 0);
        assert!(matches!(again, Reply::Ignore), "answering a response would allow a loop");
    }
}
