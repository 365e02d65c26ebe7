//! The parts of the status that follow from the image alone.

use super::{BrokerStatus, DirectoryStatus, directories, topology};
use crate::base::escape::CommandLine;
use crate::cluster::config::{Settings, leader_racks};
use crate::cluster::metadata::balancing::BrokerMode;
use crate::cluster::metadata::directories::DirectoryState;
use crate::cluster::metadata::{Image, LeaderRacks};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};

/// The most topics that one warning names.
const NAMED_MAX: usize = 5;

/// Every registered broker. Those that are `behind` lead only as a last resort.
pub(crate) fn brokers(image: &Image, voters: &BTreeSet<i32>, behind: &BTreeSet<i32>) -> Vec<BrokerStatus> {
    let leaders_to_move = |node: i32| {
        let may_lead = |id: &i32| *id != node && image.is_unfenced(*id) && !behind.contains(id);
        let led = image.partitions().filter(|(_, _, it)| it.leader == Some(node) && !it.is_reassigning());
        let movable = led.filter(|&(topic, partition, it)| {
            let key = PartitionKey { topic: topic.id, partition };
            it.isr.iter().any(|id| may_lead(id) && !image.health().is_last_resort(*id, &key))
        });
        movable.count() as u64
    };
    let status = |node: i32| {
        let (mode, load) = (image.broker_mode(node), image.load(node));
        BrokerStatus {
            node,
            mode,
            is_fenced: !image.is_active(node),
            is_voter: voters.contains(&node),
            replicas: load.replicas,
            leaders: load.leaders,
            leaders_to_move: if mode == BrokerMode::Maintenance { leaders_to_move(node) } else { 0 },
        }
    };
    image.brokers().map(|broker| status(broker.id)).collect()
}

/// The directories of all brokers that have a table.
pub(crate) fn directories(image: &Image) -> Vec<DirectoryStatus> {
    let mut moves = BTreeMap::<_, (u64, u64)>::new();
    for (node, key, it) in image.directory_moves() {
        moves.entry((node, Some(it.target))).or_default().0 += 1;
        moves.entry((node, image.directory_of(node, &key))).or_default().1 += 1;
    }
    let all = directories::all(image).map(|(node, it)| {
        let (moving_in, moving_out) = moves.get(&(node, Some(it.id))).copied().unwrap_or_default();
        DirectoryStatus {
            node,
            id: it.id,
            path: it.path.clone(),
            state: it.state.name().to_owned(),
            is_identity: image.broker(node).is_some_and(|broker| broker.directory == it.id),
            is_draining: it.is_draining,
            is_full: it.is_full,
            is_retry_requested: it.is_retry_requested,
            replicas: image.directory_replicas(node, it.id),
            moving_in,
            moving_out,
        }
    });
    all.collect()
}

/// One warning for each offline directory, with its fix.
pub(crate) fn offline_directories(image: &Image) -> Vec<String> {
    let warnings = directories::offline(image).map(|(node, it)| {
        let (path, state, replicas) = (&it.path, it.state.name(), image.directory_replicas(node, it.id));
        let [retry, drop] = ["ringlog disk retry", "ringlog disk drop"]
            .map(|it| CommandLine::new(it).operand(node).operand(path));
        let fix = match it.state {
            DirectoryState::Missing => "mount it and ".to_owned(),
            _ if it.is_retry_requested => String::new(),
            _ => format!("run `{retry}` and "),
        };
        format!(
            "directory {path} of broker {node} is offline ({state}) with {replicas} replica(s); {fix}restart the \
             broker, or run `{drop}`"
        )
    });
    warnings.collect()
}

/// What would not survive the loss of one broker, and missing racks: one message for each kind of risk, with its fix.
pub(crate) fn warnings(image: &Image, voters: &BTreeSet<i32>) -> Vec<String> {
    if image.brokers().count() == 1 {
        return vec!["the cluster has one broker, so nothing survives its loss; add two more".to_owned()];
    }
    let (mut unreplicated, mut at_min_isr) = (BTreeSet::new(), BTreeSet::new());
    for (topic, _, partition) in image.partitions().filter(|(_, _, partition)| partition.leader.is_some()) {
        if partition.replicas.len() - partition.adding.len() == 1 {
            unreplicated.insert(&*topic.name);
        } else if partition.isr.len() <= image.min_insync(topic, partition) {
            at_min_isr.insert(&*topic.name);
        }
    }
    let mut warnings = Vec::from_iter(topology::missing_racks(image).map(|wait| wait.message()));
    let serving = voters.iter().filter(|id| image.is_active(**id)).count();
    if serving <= voters.len() / 2 + 1 {
        let fix =
            if serving < voters.len() { "start the others" } else { "run `ringlog cluster add-voter NODE`" };
        warnings.push(format!(
            "the metadata quorum would not survive the loss of a voter: {serving} of {} in service; {fix}",
            voters.len()
        ));
    }
    if !unreplicated.is_empty() {
        let fix = "run `ringlog topic alter TOPIC --replication-factor 3`";
        warnings.push(format!("only one replica: {}; {fix}", named(&unreplicated)));
    }
    if !at_min_isr.is_empty() {
        let names = named(&at_min_isr);
        warnings.push(format!("losing one more in-sync replica would stop acks=all writes: {names}"));
    }
    warnings
}

/// The values of `ringlog.leader.racks` that cannot be met, each with its fix.
pub(crate) fn leader_rack_warnings(image: &Image) -> Vec<String> {
    let known: BTreeSet<&str> = image.brokers().filter_map(|broker| broker.rack.as_deref()).collect();
    let (none, mut unknown) = (Settings::new(), BTreeMap::<&str, BTreeSet<&str>>::new());
    let topics = image.topics().map(|topic| (&*topic.name, &topic.settings));
    for (name, settings) in topics.chain([("the cluster default", &none)]) {
        for rack in leader_racks(settings, image.cluster_settings()).filter(|rack| !known.contains(rack)) {
            unknown.entry(rack).or_default().insert(name);
        }
    }
    let unknown = unknown.iter().take(NAMED_MAX).map(|(rack, topics)| {
        format!(
            "no broker is in rack {rack}, which ringlog.leader.racks names for {}; correct the setting, or add a broker",
            named(topics)
        )
    });
    let outside = LeaderRacks::partitions_where(image, |racks, _, _, partition| {
        !racks.brokers().is_empty() && !partition.replicas.iter().any(|id| racks.has(*id))
    });
    let outside = (!outside.is_empty()).then(|| {
        format!(
            "partitions have no replica in their leader racks: {}; run `ringlog cluster rebalance`, or move them by hand",
            named(&outside.iter().map(|(topic, _)| *topic).collect())
        )
    });
    unknown.chain(outside).collect()
}

fn named(topics: &BTreeSet<&str>) -> String {
    let first = topics.iter().take(NAMED_MAX).copied().collect::<Vec<_>>().join(", ");
    match topics.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more topics"),
    }
}
