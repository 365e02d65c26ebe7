//! Random commands on brokers whose data directories come and go.

use super::decide::fixture::{Cluster, dir};
use super::directories::{DirectoryChange, DirectoryState, changed_topics};
use super::props::{aimed, check_leaders, check_led, check_replicas, command, replay};
use super::*;
use proptest::prelude::*;
use proptest::sample::Index;
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;

/// An `Index` picks among the replicas or moves that exist at the time.
#[derive(Clone, Debug)]
enum Step {
    Other(Box<Command>),
    Restart {
        node: i32,
        online: Vec<u64>,
        unfenced: bool,
        damaged: Option<(Index, bool)>,
    },
    CatchUp(Index),
    /// Any node, so that some moves are preferences.
    Move(i32, Index, u64),
    EndMove(Index, bool),
    Alter(Vec<DirectoryChange>),
}

fn step() -> impl Strategy<Value = Step> {
    let change = (1..4i32, 0..4u64, 0..5, any::<bool>()).prop_map(|(node, number, kind, flag)| {
        let directory = dir(node, number);
        match kind {
            0 => DirectoryChange::SetFull { node, epoch: 0, directory, is_full: flag },
            1 => DirectoryChange::Drain { node, directory, is_draining: flag },
            2 => DirectoryChange::Retry { node, directory },
            _ => DirectoryChange::Drop { node, directory, accept_data_loss: flag },
        }
    });
    let restart =
        (1..4i32, prop::sample::subsequence(vec![0, 1, 2, 3], 0..4), any::<(bool, Option<(Index, bool)>)>());
    prop_oneof![
        8 => command().prop_map(|command| Step::Other(Box::new(command))),
        3 => restart.prop_map(|(node, online, (unfenced, damaged))| Step::Restart { node, online, unfenced, damaged }),
        3 => any::<Index>().prop_map(Step::CatchUp),
        3 => (1..4i32, any::<Index>(), 0..3u64).prop_map(|(node, which, number)| Step::Move(node, which, number)),
        1 => any::<(Index, bool)>().prop_map(|(which, is_complete)| Step::EndMove(which, is_complete)),
        2 => prop::collection::vec(change, 1..4).prop_map(Step::Alter),
    ]
}

fn replicas(image: &Image) -> impl Iterator<Item = (i32, PartitionKey)> {
    image.partitions().flat_map(|(topic, partition, state)| {
        state.replicas.iter().map(move |node| (*node, PartitionKey { topic: topic.id, partition }))
    })
}

fn pick<T: Copy>(which: Index, items: impl Iterator<Item = T>) -> Option<T> {
    let items = Vec::from_iter(items);
    (!items.is_empty()).then(|| *which.get(&items))
}

fn command_for(cluster: &Cluster, step: Step) -> Option<Command> {
    let image = &cluster.image;
    let changes = match step {
        Step::Other(command) => return Some(aimed(image, *command)),
        Step::Restart { node, online, unfenced, damaged } => {
            let directory = dir(node, online.first().copied().unwrap_or(0));
            let mut process = Registration { directory, unfenced, ..cluster.next_process(node, &online) };
            if let Some((which, is_lost)) = damaged {
                let report = if is_lost { &mut process.lost } else { &mut process.unsynced };
                report.extend(pick(which, replicas(image)).map(|(_, key)| (key.topic, key.partition)));
            }
            return Some(Command::RegisterBroker(process));
        }
        Step::CatchUp(which) => {
            let (node, key) = pick(which, replicas(image))?;
            return cluster.expand_isr(key, node);
        }
        Step::Move(node, which, number) => {
            let (_, PartitionKey { topic, partition: index }) = pick(which, replicas(image))?;
            vec![DirectoryChange::Move { node, topic, index, target: dir(node, number) }]
        }
        Step::EndMove(which, is_complete) => {
            let (node, PartitionKey { topic, partition: index }, running) =
                pick(which, image.directory_moves())?;
            vec![DirectoryChange::EndMove {
                node,
                epoch: cluster.epoch(node),
                topic,
                index,
                id: running.id,
                is_complete,
            }]
        }
        Step::Alter(mut changes) => {
            for change in &mut changes {
                if let DirectoryChange::SetFull { node, epoch, .. } = change {
                    *epoch = image.broker(*node)?.epoch;
                }
            }
            changes
        }
    };
    Some(Command::AlterDirectories(changes))
}

/// A new replica is online. An existing one changes its directory only by a move, a claim or a drop, and a drop costs it its
/// place in the ISR and the ELR.
fn check_assignments(before: &Image, after: &Image, command: &Command) {
    let existing = BTreeSet::from_iter(replicas(before));
    let accepts =
        |change: &DirectoryChange| matches!(change, DirectoryChange::Drop { accept_data_loss: true, .. });
    let is_lossless = matches!(command, Command::AlterDirectories(changes) if !changes.iter().any(accepts));
    for (node, key) in replicas(after) {
        if !existing.contains(&(node, key)) {
            assert!(!after.is_replica_offline(node, &key), "a new replica is offline");
            continue;
        }
        let (Some(was), Some(is)) = (before.directory_of(node, &key), after.directory_of(node, &key)) else {
            continue;
        };
        let running = before.directory_move(node, &key);
        if was != is || running != after.directory_move(node, &key) {
            assert!(changed_topics(before, after, node).contains(&key.topic));
        }
        let [had_all, have_all] = [before, after].map(|image| {
            let partition = image.partition(key.topic, key.partition).expect("it has a replica");
            [&partition.isr[..], &partition.elr[..]].concat()
        });
        if after.directory(node, was).is_some_and(|it| it.state == DirectoryState::Dropped) {
            assert!(!is_lossless || !have_all.contains(&node), "a dropped replica counts as complete");
            assert!(!is_lossless || had_all.is_empty() || !have_all.is_empty(), "the last copy was dropped");
        } else {
            assert!(
                was == is
                    || running.is_some_and(|it| it.target == is)
                    || before.health.replaced.contains(node, is)
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn directories_that_come_and_go_keep_every_invariant(steps in prop::collection::vec(step(), 1..50)) {
        let mut cluster = Cluster::with_directories(2, &[0, 1, 2]);
        cluster.restart(3, &[0]);
        cluster.topic("a", 3, 2);
        cluster.topic("b", 3, 1);
        for step in steps {
            let Some(command) = command_for(&cluster, step) else { continue };
            prop_assert_eq!(Command::decode(&command.encode()), Ok(command.clone()));
            let before = cluster.image.clone();
            let reply = cluster.run(&command);
            prop_assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
            check_leaders(&before, &cluster.image);
            check_led(&cluster.image);
            check_replicas(&before, &cluster.image);
            check_assignments(&before, &cluster.image, &command);
        }
        replay(&cluster)?;
    }
}
