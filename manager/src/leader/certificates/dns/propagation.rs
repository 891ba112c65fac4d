//! Waits until the authoritative servers have a record. A failed validation would count against the CA's rate limits.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::time::{Instant, sleep};

use super::query;
use crate::state::certificates::DnsRecord;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const SERVERS_MAX: usize = 16;
/// The number of addresses of each IP version at which a server is tried.
const ADDRESSES_MAX: usize = 2;

/// A server's name, and its answer.
type Answer = (Name, Result<Vec<RData>, String>);

/// Polls the name servers of the record's zone. The resolvers only find them, because they cache a missing record.
pub async fn wait(resolvers: &[SocketAddr], record: &DnsRecord, timeout: Duration) -> Result<(), String> {
    let name = query::absolute(&record.name)?;
    let (_, servers) = query::apex(resolvers, &name, RecordType::NS).await?;
    let start = Instant::now();

    loop {
        let mut questions = Vec::new();
        for server in servers.iter().take(SERVERS_MAX) {
            if let RData::NS(server) = server {
                questions.push(ask(resolvers, server.0.clone(), &name));
            }
        }

        let result = check(&join_all(questions).await, record);
        if result.is_ok() || start.elapsed() >= timeout {
            return result.map_err(|reason| format!("after {timeout:?}, {reason}"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn ask(resolvers: &[SocketAddr], server: Name, name: &Name) -> Answer {
    let mut addresses = Vec::new();
    for kind in [RecordType::A, RecordType::AAAA] {
        let found = query::ask(resolvers, &server, kind).await.unwrap_or_default();
        addresses.extend(
            found.iter().filter_map(RData::ip_addr).take(ADDRESSES_MAX).map(|ip| SocketAddr::new(ip, query::PORT)),
        );
    }

    let answer = query::ask(&addresses, name, RecordType::TXT).await;
    (server, answer)
}

/// Checks that every server that answers has the record. The CA skips a dead server, so it must not block renewals.
fn check(answers: &[Answer], DnsRecord { name, value, .. }: &DnsRecord) -> Result<(), String> {
    let is_value = |data: &RData| matches!(data, RData::TXT(text) if text.txt_data.concat() == value.as_bytes());
    for (server, answer) in answers {
        let Ok(found) = answer else { continue };
        if let Some(RData::CNAME(target)) = found.first() {
            return Err(format!("{server} has a CNAME from {name} to {}; check the zone's --delegate", target.0));
        }
        if !found.iter().any(is_value) {
            return Err(format!(
                "{server} does not have the value at {name}; raise the zone's --timeout, or set a public --resolver if \
                 that is an internal server"
            ));
        }
    }

    match answers.first() {
        Some((_, Err(reason))) if answers.iter().all(|(_, answer)| answer.is_err()) => {
            Err(format!("no name server answers ({reason}); if port 53 is blocked, use --timeout 0s with a --delay"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::rdata::TXT;

    use super::*;

    #[test]
    fn slow_server_is_awaited_and_dead_server_is_not() {
        let record = DnsRecord { value: "own".into(), ..DnsRecord::default() };
        let has = |values: &str| -> Answer {
            (
                Name::root(),
                Ok(values.split(' ').map(|value| RData::TXT(TXT::try_from(value.to_owned()).unwrap())).collect()),
            )
        };
        let dead = || -> Answer { (Name::root(), Err("timeout".into())) };

        assert!(check(&[dead(), has("other own")], &record).is_ok());
        assert!(check(&[has("own"), has("other")], &record).is_err());
        assert!(check(&[dead(), dead()], &record).is_err());
    }
}
