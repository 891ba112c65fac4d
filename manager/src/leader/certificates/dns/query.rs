//! Exchanges DNS messages with chosen servers. A resolver library would cache answers and follow CNAME records.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

pub const PORT: u16 = 53;
const UDP_TIMEOUT: Duration = Duration::from_secs(2);
const TCP_TIMEOUT: Duration = Duration::from_secs(15);

/// Parses a name that has no final dot.
pub fn absolute(name: &str) -> Result<Name, String> {
    Name::from_ascii(format!("{name}.")).map_err(|error| format!("invalid name {name}: {error}"))
}

/// Returns the data of `name` itself, from the first server that answers. It may be a CNAME in place of `kind`.
pub async fn ask(servers: &[SocketAddr], name: &Name, kind: RecordType) -> Result<Vec<RData>, String> {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(name.clone(), kind));

    let mut failure = "no name server has an address".to_owned();
    for server in servers {
        match exchange(*server, &query).await {
            Ok(reply) if matches!(reply.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain) => {
                return Ok(reply.answers.into_iter().filter(|it| it.name == *name).map(|it| it.data).collect());
            }
            Ok(reply) => failure = format!("{server} responded with an error ({})", reply.metadata.response_code),
            Err(error) => failure = format!("{server} did not answer: {error}"),
        }
    }
    Err(format!("cannot look up {kind} {name}: {failure}"))
}

/// Finds the apex of the zone of `name`: the closest name with records of `kind`, which is SOA or NS. Returns both.
pub async fn apex(servers: &[SocketAddr], name: &Name, kind: RecordType) -> Result<(Name, Vec<RData>), String> {
    let mut candidate = name.clone();
    while !candidate.is_root() {
        let answers = ask(servers, &candidate, kind).await?;
        if answers.iter().any(|data| data.record_type() == kind) {
            return Ok((candidate, answers));
        }
        candidate = candidate.base_name();
    }
    Err(format!("no zone contains {name}; check the domain's {kind} records"))
}

/// Sends a query over UDP, and again over TCP if the answer is lost or truncated.
async fn exchange(server: SocketAddr, query: &Message) -> io::Result<Message> {
    let request = query.to_vec().map_err(io::Error::other)?;
    if let Ok(Ok(reply)) = timeout(UDP_TIMEOUT, over_udp(server, &request)).await
        && reply.metadata.id == query.metadata.id
        && !reply.metadata.truncation
    {
        return Ok(reply);
    }
    Message::from_vec(&over_tcp(server, &request).await?).map_err(io::Error::other)
}

async fn over_udp(server: SocketAddr, request: &[u8]) -> io::Result<Message> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(server).await?;
    socket.send(request).await?;

    let mut reply = [0; 512];
    let length = socket.recv(&mut reply).await?;
    Message::from_vec(&reply[..length]).map_err(io::Error::other)
}

/// Sends an encoded message over TCP, and returns the encoded reply.
pub async fn over_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    let framed = [length.to_be_bytes().as_slice(), request].concat();
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(&framed).await?;

        let mut reply = vec![0u8; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut reply).await?;
        io::Result::Ok(reply)
    };
    timeout(TCP_TIMEOUT, exchange).await?
}
