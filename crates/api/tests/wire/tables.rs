//! Tests for the transfer of shared tables.

use std::sync::Arc;

use api::diff_parts::{DiffJoiner, DiffSplitter};
use api::dispatcher::{TableDelta, TableEdit, TableUpdates};
use api::tables::{AssignmentReceiver, Compression, Content, Table, TableSender};
use model::{Assignments, AssignmentsDiff, Backend, NodeId, TaskId};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;

use super::samples;

fn node() -> NodeId {
    NodeId::from_random(1)
}

fn endpoint(tasks: impl IntoIterator<Item = u128>) -> Vec<Arc<Table>> {
    let mut endpoint = samples::assignments_diff().upserts.endpoints.into_values().next().unwrap();
    let backend = |task| Backend { task: TaskId::from_random(task), ..endpoint.backends[0].clone() };
    endpoint.backends = tasks.into_iter().map(backend).collect();
    vec![Arc::new(Table::new(Content::Endpoint(Box::new(endpoint))))]
}

#[derive(Default)]
struct Session {
    sender: TableSender,
    receiver: AssignmentReceiver,
    has_full_set: bool,
}

impl Session {
    fn reconnect(&mut self) {
        self.sender = TableSender::new(&self.receiver.start_session(), Compression::Zstd);
        self.has_full_set = false;
    }

    /// Checks that exactly `tables` arrive, and returns the number of bytes sent.
    fn transfer(&mut self, tables: &[Arc<Table>]) -> usize {
        let mut bytes = 0;
        let mut expected = Assignments::default();
        for message in self.sender.update(tables) {
            bytes += message.encoded_len();
            self.receiver.stage(message).unwrap();
        }
        tables.iter().for_each(|table| table.content().clone().add_to(&mut expected, node()));
        let is_full = !std::mem::replace(&mut self.has_full_set, true);
        assert_eq!(*self.receiver.apply(node(), AssignmentsDiff::default(), is_full).unwrap(), expected);
        bytes
    }
}

#[test]
fn large_diff_arrives_in_small_parts() {
    let mut diff = samples::assignments_diff();
    let task = model::Task::clone(diff.upserts.tasks.values().next().unwrap());
    for id in (100..3_000).map(TaskId::from_random) {
        diff.upserts.tasks.insert(id, Arc::new(model::Task { id, ..task.clone() }));
    }
    for id in 100..110 {
        diff.upserts.configs.insert(model::ConfigId::from_random(id), Arc::new(vec![1; 100_000]));
        diff.upserts.secrets.insert(model::SecretId::from_random(id), model::SecretData::new(vec![2; 100_000]));
    }

    let mut splitter = DiffSplitter::new(diff.clone());
    let mut joiner = DiffJoiner::default();
    while let Some(part) = splitter.next_part() {
        assert!(part.encoded_len() < 400_000);
        joiner.stage(part);
    }

    let last = splitter.finish();
    assert!(last.encoded_len() < 400_000);
    assert!(joiner.finish(last) == api::types::AssignmentsDiff::from(diff));
    assert_eq!(joiner.finish(Default::default()).encoded_len(), 0);
}

#[test]
fn only_changed_rows_are_sent() {
    let mut session = Session::default();
    assert!(session.transfer(&endpoint(0..1000)) > 50_000);
    assert_eq!(session.transfer(&endpoint(0..1000)), 0);
    assert!(session.transfer(&endpoint((0..500).chain([7777]).chain(501..1000))) < 400);
}

#[test]
fn reconnecting_agent_keeps_current_tables_and_drops_others() {
    let mut session = Session::default();
    session.transfer(&endpoint(0..1000));
    session.reconnect();
    assert!(session.transfer(&endpoint(0..1000)) < 100);
    session.reconnect();
    session.transfer(&[]);
    assert!(session.receiver.start_session().is_empty());
}

#[test]
fn damaged_delta_is_rejected_and_repaired_by_the_next_session() {
    for (offset, length) in [(0, 1), (1, u64::MAX), (u64::MAX, 1)] {
        let mut session = Session::default();
        session.transfer(&endpoint(0..3));
        let mut message = session.sender.update(&endpoint(0..4)).next().unwrap();
        let edits = vec![TableEdit { offset, length, literal: Vec::new() }];
        message.updates[0].delta = TableDelta { edits }.encode_to_vec();
        assert!(session.receiver.stage(message).is_err());
        session.reconnect();
        session.transfer(&endpoint(0..4));
    }
}

#[test]
fn manager_without_tables_delivers_everything_in_diffs() {
    let mut session = Session::default();
    session.transfer(&endpoint(0..3));
    session.reconnect();
    assert!(session.receiver.apply(node(), samples::mesh_diff(), false).is_err());
    let mut expected = Assignments::default();
    expected.apply(samples::mesh_diff());
    assert_eq!(*session.receiver.apply(node(), samples::mesh_diff(), true).unwrap(), expected);
}

/// Returns an endpoint whose backends have random IDs, as in a real cluster.
fn realistic_endpoint(replicas: u32) -> Vec<Arc<Table>> {
    let random = |seed: u32| {
        let digest = ring::digest::digest(&ring::digest::SHA256, &seed.to_le_bytes());
        u128::from_le_bytes(*digest.as_ref().first_chunk().unwrap())
    };
    let backend = |slot: u32| {
        let task = TaskId::from_random(random(slot));
        let address = std::net::Ipv4Addr::from(0x0a80_0402 + 16 * (slot * 37 % 500));
        let network = model::NetworkId::from_random(random(0));
        Backend {
            task,
            spec_version: 1,
            name: format!("shop_web.{slot}.{task}"),
            slot: Some(slot),
            hostname: None,
            node: NodeId::from_random(random(u32::MAX - slot)),
            attachments: vec![model::Attachment { network, addresses: vec![address.into()] }],
            is_serving: true,
            is_canary: false,
            is_unready: false,
        }
    };

    let mut endpoint = samples::assignments_diff().upserts.endpoints.into_values().next().unwrap();
    endpoint.backends = (1..=replicas).map(backend).collect();
    vec![Arc::new(Table::new(Content::Endpoint(Box::new(endpoint))))]
}

#[test]
fn tables_are_compressed_only_for_agents_that_accept_it() {
    let mut old = Session::default();
    let mut new = Session::default();
    new.reconnect();

    // The whole table, and then a delta.
    for replicas in [100, 200] {
        let tables = realistic_endpoint(replicas);
        let compressed = new.transfer(&tables);
        let plain = old.transfer(&tables);
        assert!(plain > 100 * 140, "{plain} bytes");
        assert!(compressed * 5 < plain * 2, "{compressed} of {plain} bytes");
    }
}

#[test]
fn damaged_compressed_table_is_rejected() {
    let mut sender = TableSender::new(&[], Compression::Zstd);
    let mut message = sender.update(&realistic_endpoint(100)).next().unwrap();
    message.updates[0].delta.truncate(1000);
    assert!(AssignmentReceiver::default().stage(message).is_err());
}

/// Agents verify digests, so their definition must not change between releases.
#[test]
fn update_of_an_empty_table_has_a_stable_encoding() {
    let table = Arc::new(Table::new(Content::Peers(7, [].into())));
    let digest = 0x0353_91aa_a1b2_041e_c270_33fa_e777_86ac_u128.to_be_bytes();
    let golden = [&[0x0a, 24, 0x08, 7, 0x22, 16][..], &digest, &[0x2a, 2, 0x0a, 0]].concat();
    assert_eq!(TableSender::default().update(&[table]).next(), Some(TableUpdates::decode(&golden[..]).unwrap()));
}

proptest! {
    #[test]
    fn tables_survive_any_changes_and_broken_sessions(
        steps in vec((proptest::option::of(vec(0..8u128, 0..8)), any::<bool>()), 1..8),
    ) {
        let mut session = Session::default();
        for (tasks, breaks) in steps {
            let tables = tasks.map(endpoint).unwrap_or_default();
            if breaks {
                session.sender.update(&tables).for_each(|message| session.receiver.stage(message).unwrap());
                session.reconnect();
            } else {
                session.transfer(&tables);
            }
        }
    }
}
