//! Round trips of the released commands and replies.

use super::*;
use crate::cluster::metadata::fixture::{Cluster, registration, topic};
use crate::control_plane::balance::Change;

fn every_command() -> Vec<Command> {
    let (id, epoch, validate_only) = (2, 1, true);
    vec![
        Command::FormCluster { cluster_id: Uuid::from_u128(9) },
        Command::RegisterBroker(registration(3).into()),
        Command::CreateTopics { topics: vec![topic("a", 1, 1)], validate_only: false },
        Command::DeleteTopics { topics: vec![TopicRef { name: Some("a".into()), id: None }] },
        Command::CreatePartitions { topics: Vec::new(), validate_only },
        Command::AlterConfigs { resources: vec![(ConfigResource::Cluster, Vec::new())], validate_only },
        Command::IncrementalAlterConfigs { resources: Vec::new(), validate_only },
        Command::AllocateProducerIds,
        Command::FenceBroker { id, epoch },
        Command::UnfenceBroker { id, epoch },
        Command::StopBroker { id, epoch, comes_back: true },
        Command::UnregisterBroker { id },
        Command::UpdateFeatures { updates: Vec::new(), validate_only },
        Command::ElectLeaders { unclean: true, partitions: None },
        Command::ChangeIsr { broker: id, epoch, changes: Vec::new() },
        Command::LoseRecords { broker: id, epoch, partitions: Vec::new() },
        Command::AlterPartitionReassignments { partitions: Vec::new(), allow_factor_change: true },
    ]
}

#[test]
fn every_released_command_and_its_reply_round_trip() {
    let Cluster { image, settings, reports, voters, .. } = &Cluster::of(2);
    let context =
        &mut Context { node_id: 1, settings, reports, voters, new_id: &mut || Uuid::from_u128(100) };
    for command in every_command() {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        assert_eq!(rmp_serde::to_vec_named(&command).unwrap(), command.encode()[1..]);
        let expected = current::decide(image, context, &command.clone().into());
        let Decision { records, reply, .. } = decide(image, context, &command);
        assert_eq!(records.into_iter().map(current::Record::from).collect::<Vec<_>>(), expected.records);
        assert_eq!(reply.encode(), expected.reply.encode());
        assert_eq!(Reply::decode(&reply.encode()).as_ref(), Ok(&reply));

        let asked = Asked { origin: Origin { node: 1, ..Origin::anonymous(0) }, command };
        assert_eq!(Asked::decode(&asked.encode()).as_ref(), Ok(&asked));
        let expected = current::decide_all(image, context, 5, &[asked.clone().into()]);
        let decided = decide_all(image, context, 5, &[asked]);
        assert_eq!((decided.batch.map(current::Batch::from), decided.replies), (expected.batch, vec![reply]));
    }
}

#[test]
fn a_newer_kind_is_an_error() {
    let command = current::Command::AlterBalance(Change::Recommission { node: 1 }).encode();
    assert_eq!(Command::decode(&command), Err(DecodeError::Invalid("command")));
    assert!(rmp_serde::from_slice::<Command>(&command[1..]).is_err());
    let reply = current::Reply::BalanceAltered(Ok(true));
    assert_eq!(Reply::decode(&reply.encode()), Err(DecodeError::Invalid("reply")));
    assert!(matches!(Reply::view(reply), Reply::Refused(_)));
}
