//! Compares each image with the previous one, and reports the changes that the host or an operator needs to know.

use super::context::Context;
use super::{Effect, Event};
use crate::cluster::config::{Update, broker_options};
use crate::cluster::metadata::{Cause, Delta, Image};
use std::sync::Arc;

pub(super) fn report(cx: &mut Context, before: &Image) {
    let after = Arc::clone(cx.image());
    let delta = Delta::between(before, &after);
    if delta.cluster_settings || delta.broker_settings.contains(&cx.node_id()) {
        cx.emit(Effect::Reconfigure(Arc::clone(&after)));
    }
    if delta.cluster_settings {
        report_overridden_settings(cx, before, &after);
    }
    // Changes from before this process registered are history that it replays.
    if cx.loader.has_shards() {
        report_brokers(cx, before, &after);
        health_changes(before, &after).for_each(|event| cx.report(event));
        report_leaders(cx, before, &after, &delta);
    }
}

fn report_overridden_settings(cx: &mut Context, before: &Image, after: &Image) {
    for name in broker_options().filter(|def| def.update == Update::Agreed).map(|def| def.name) {
        if let (Some(local), Some(cluster)) =
            (cx.config.settings.get(name), after.cluster_settings().get(name))
            && local != cluster
            && before.cluster_settings().get(name) != Some(cluster)
        {
            cx.report(Event::SettingOverridden { name, local: local.clone(), cluster: cluster.clone() });
        }
    }
}

fn report_brokers(cx: &mut Context, before: &Image, after: &Image) {
    let me = cx.node_id();
    for id in after.brokers().map(|broker| broker.id).filter(|id| *id != me) {
        match (before.is_unfenced(id), after.is_unfenced(id)) {
            (true, false) => cx.report(Event::BrokerFenced(id)),
            (false, true) => cx.report(Event::BrokerUnfenced(id)),
            _ => {}
        }
    }
}

fn health_changes<'a>(before: &'a Image, after: &'a Image) -> impl Iterator<Item = Event> {
    let (old, new) = (before.health().degraded(), after.health().degraded());
    let ended = old.keys().filter(|it| !new.contains_key(it) && after.broker(it.node).is_some());
    let changed = new.keys().filter(|it| old.get(it) != new.get(it));
    ended.chain(changed).map(|subject| Event::HealthChanged {
        node: subject.node,
        path: after.health().subject_path(*subject),
        degradation: new.get(subject).copied(),
    })
}

fn report_leaders(cx: &mut Context, before: &Image, after: &Image, delta: &Delta) {
    let (mut causes, mut first_offline) = (Vec::new(), None);
    for change in &delta.changed {
        for partition in &change.partitions {
            let Some(old) = &partition.before else { continue };
            causes.extend(Cause::of((before, old), (after, &partition.after)));
            if old.leader.is_some() && partition.after.leader.is_none() {
                first_offline.get_or_insert((&change.topic.name, partition.index));
            }
        }
    }
    if !causes.is_empty() {
        cx.report(Event::LeadersElected(causes));
    }
    let offline_partitions = after.leaderless_count();
    if offline_partitions == 0 && before.leaderless_count() > 0 {
        cx.report(Event::AllPartitionsOnline);
    } else if let Some((topic, partition)) = first_offline {
        cx.report(Event::PartitionOffline { topic: Arc::clone(topic), partition, offline_partitions });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::Record;
    use crate::cluster::metadata::degraded::{Degradation, HealthChange, Subject, Symptom};
    use crate::cluster::metadata::fixture::Cluster;

    #[test]
    fn each_change_of_health_is_reported_once() {
        let (mut image, subject) = (Cluster::of(3).image, Subject { node: 2, directory: None });
        let slow = Degradation {
            symptom: Symptom::DriveStalls,
            lost_ms: 300,
            peers_lost_ms: 2,
            since_ms: 0,
            probation_ms: 10_000,
            is_demoted: true,
        };
        let reported = Degradation { is_demoted: false, ..slow };
        for (state, count) in [(Some(slow), 1), (Some(slow), 0), (Some(reported), 1), (None, 1), (None, 0)] {
            let before = image.clone();
            image.apply_record(&Record::Health(HealthChange { subject, degradation: state }));
            let events: Vec<Event> = health_changes(&before, &image).collect();
            assert_eq!(events.len(), count, "{state:?}");
            for event in events {
                let Event::HealthChanged { node, path, degradation } = event else { panic!("{event:?}") };
                assert_eq!((node, path, degradation), (2, None, state));
            }
        }
    }
}
