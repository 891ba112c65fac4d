//! Checks that malformed input decodes to a value or an error and never causes a panic.

use std::fmt::Debug;

use api::types;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use prost::Message;

use super::strategies;

/// Decodes and converts `bytes`. A successfully converted value must also survive a round trip.
fn check_decode<M, W>(bytes: &[u8])
where
    W: Message + Default + From<M>,
    M: TryFrom<W, Error = api::Error> + Clone + PartialEq + Debug,
{
    let Ok(wire) = W::decode(bytes) else { return };
    match M::try_from(wire) {
        Ok(value) => assert_eq!(M::try_from(W::from(value.clone())).unwrap(), value),
        Err(error) => assert!(error.to_string().len() < 1000, "the error message quotes unbounded input"),
    }
}

fn check_decode_as_every_type(bytes: &[u8]) {
    check_decode::<model::Stack, types::Stack>(bytes);
    check_decode::<model::Cluster, types::Cluster>(bytes);
    check_decode::<model::Service, types::Service>(bytes);
    check_decode::<model::Network, types::Network>(bytes);
    check_decode::<model::Node, types::Node>(bytes);
    check_decode::<model::Secret, types::Secret>(bytes);
    check_decode::<model::Config, types::Config>(bytes);
    check_decode::<model::Task, types::Task>(bytes);
    check_decode::<model::ServiceEndpoint, types::ServiceEndpoint>(bytes);
    check_decode::<model::AssignmentsDiff, types::AssignmentsDiff>(bytes);
}

/// Overwrites some bytes of a message, and sometimes truncates it.
fn corrupt(mut bytes: Vec<u8>, changes: &[(Index, u8)], end: &Index) -> Vec<u8> {
    if bytes.is_empty() {
        return bytes;
    }
    for (position, byte) in changes {
        let position = position.index(bytes.len());
        bytes[position] = *byte;
    }
    if changes.len() % 2 == 1 {
        bytes.truncate(end.index(bytes.len()));
    }
    bytes
}

fn changes() -> impl Strategy<Value = Vec<(Index, u8)>> {
    vec((any::<Index>(), any::<u8>()), 0..6)
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in vec(any::<u8>(), 0..200)) {
        check_decode_as_every_type(&bytes);
    }

    #[test]
    fn corrupted_tasks_never_panic(task in strategies::task(), changes in changes(), end: Index) {
        let bytes = corrupt(types::Task::from(task).encode_to_vec(), &changes, &end);
        check_decode_as_every_type(&bytes);
    }

    #[test]
    fn corrupted_services_never_panic(service in strategies::service(), changes in changes(), end: Index) {
        let bytes = corrupt(types::Service::from(service).encode_to_vec(), &changes, &end);
        check_decode_as_every_type(&bytes);
    }

    #[test]
    fn corrupted_endpoints_never_panic(endpoint in strategies::service_endpoint(), changes in changes(), end: Index) {
        let bytes = corrupt(types::ServiceEndpoint::from(endpoint).encode_to_vec(), &changes, &end);
        check_decode_as_every_type(&bytes);
    }

    #[test]
    fn corrupted_networks_never_panic(network in strategies::network(), changes in changes(), end: Index) {
        let bytes = corrupt(types::Network::from(network).encode_to_vec(), &changes, &end);
        check_decode_as_every_type(&bytes);
    }
}
