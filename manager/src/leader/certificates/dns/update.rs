//! Dynamic updates (RFC 2136), signed with TSIG (RFC 8945).

use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::{TsigAlgorithm, TsigError};
use hickory_proto::rr::{Name, RData, Record, RecordSet, RecordType, TSigVerifier, TSigner};
use model::SecretData;

use super::{Action, query};
use crate::raft::store::now;
use crate::state::certificates::DnsRecord;

/// Short, so that the CA's resolver does not answer the next challenge for the name from its cache.
const TTL_SECONDS: u32 = 1;
/// The tolerated difference between the clocks, as RFC 8945 recommends.
const FUDGE_SECONDS: u16 = 300;

/// Parses a key in the format of `nsupdate -y`.
pub fn signer(credentials: &SecretData) -> Result<TSigner, String> {
    let expected = "the credentials must be a TSIG key as ALGORITHM:NAME:SECRET, with hmac-sha256, hmac-sha384 or \
                    hmac-sha512, and the secret in Base64";
    parse_key(credentials.reveal()).ok_or_else(|| expected.to_owned())
}

fn parse_key(text: &[u8]) -> Option<TSigner> {
    let (algorithm, rest) = str::from_utf8(text).ok()?.trim().split_once(':')?;
    let (name, secret) = rest.split_once(':')?;

    let algorithm = TsigAlgorithm::from_name(Name::from_ascii(algorithm.to_ascii_lowercase()).ok()?);
    let name = Name::from_ascii(name.to_ascii_lowercase()).ok()?;
    let secret = STANDARD.decode(secret).ok().filter(|secret| !secret.is_empty())?;
    TSigner::new(secret, algorithm, name, FUDGE_SECONDS).ok()
}

/// Sends the update to the first address of the server that answers. Repeating it changes nothing.
pub(super) async fn send(
    server: &[SocketAddr],
    key: &SecretData,
    action: Action,
    record: &DnsRecord,
) -> Result<(), String> {
    // The server itself is asked, because the resolvers may have another view of the domain.
    let name = query::absolute(&record.name)?;
    let (zone, _) = query::apex(server, &name, RecordType::SOA).await?;

    let data = RData::TXT(TXT::try_from(record.value.clone()).map_err(|error| error.to_string())?);
    let records = RecordSet::from(Record::from_rdata(name, TTL_SECONDS, data));
    let mut update = match action {
        Action::Add => update_message::append(records, zone.clone(), false, false),
        Action::Remove => update_message::delete_by_rdata(records, zone.clone(), false),
    };

    let seconds = now().0.unsigned_abs() / 1_000_000_000;
    let verifier =
        update.finalize(&signer(key)?, seconds).map_err(|error| format!("cannot sign the update: {error}"))?;
    let request = update.to_vec().map_err(|error| format!("cannot encode the update: {error}"))?;

    let mut failure = String::new();
    for address in server {
        match query::over_tcp(*address, &request).await {
            Ok(reply) => {
                return check(&reply, verifier).map_err(|reason| format!("{address} did not update {zone}: {reason}"));
            }
            Err(error) => failure = format!("cannot reach {address} over TCP: {error}"),
        }
    }
    Err(failure)
}

fn check(reply: &[u8], verifier: Option<TSigVerifier>) -> Result<(), String> {
    let message = Message::from_vec(reply).map_err(|error| format!("its response is invalid: {error}"))?;
    let code = message.metadata.response_code;
    if message.signature().is_some_and(|signature| signature.data.error == Some(TsigError::BadTime)) {
        return Err("its clock and the leader's differ by more than 5 minutes; synchronize them".into());
    }
    if code != ResponseCode::NoError {
        return Err(format!("{code}; check the TSIG key, and that the server allows it to update this TXT record"));
    }

    let is_signed = message.signature().is_some() && verifier.is_some_and(|mut it| it.verify(reply).is_ok());
    if is_signed { Ok(()) } else { Err("its response is not signed with the TSIG key".into()) }
}
