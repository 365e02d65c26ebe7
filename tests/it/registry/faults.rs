//! Two instances register concurrently while they and the brokers are killed.

use super::{NO_BODY, numbered};
use ringlog_tests::broker::eventually;
use ringlog_tests::cli::Running;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::ports::free_address;
use ringlog_tests::registry::{Registry, connect, exchange};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::thread;

/// The responses of each instance.
type Replies = Mutex<[Vec<Value>; 2]>;

/// Registers distinct schemas in one subject, and repeats each until it is acknowledged or the test has ended.
fn write(instance: usize, address: &str, replies: &Weak<Replies>) {
    for number in (instance..).step_by(2).take_while(|_| replies.strong_count() > 0) {
        eventually("a registration", || {
            let sent = connect(address)
                .and_then(|it| exchange(it, "POST /subjects/s/versions", &[], &numbered(number)));
            let (reply, Some(replies)) = (sent.unwrap_or_default(), replies.upgrade()) else { return true };
            assert!(reply["error_code"].as_u64().is_none_or(|code| code > 50_000), "{reply}");
            reply["id"].is_number().then(|| replies.lock().unwrap()[instance].push(reply)).is_some()
        });
    }
}

#[test]
fn no_id_is_assigned_twice_or_changed() {
    let mut cluster = Cluster::start_with(3, &["transaction.state.log.num.partitions=1"]);
    let bootstrap = [1, 2, 3].map(|id| cluster.broker(id).address.clone()).join(",");
    let addresses = [free_address(), free_address()];
    let serve = |index: usize| {
        Some(Registry::of(Running::start(&[
            "registry",
            "serve",
            "--listen",
            &addresses[index],
            "-b",
            &bootstrap,
        ])))
    };
    let (mut registries, replies) = ([0, 1].map(serve), Arc::new(Replies::default()));
    let writers = [0, 1].map(|index| {
        let (address, replies) = (addresses[index].clone(), Arc::downgrade(&replies));
        thread::spawn(move || write(index, &address, &replies))
    });
    let counts = || replies.lock().unwrap().each_ref().map(Vec::len);
    let progress = || {
        let before = counts();
        eventually("both instances register", || {
            counts().iter().zip(before).all(|(now, then)| *now > then + 1)
        });
    };
    for (index, topic) in ["_schemas", "__transaction_state"].into_iter().enumerate() {
        progress();
        let leader = cluster.leaders(1, topic)[0].0;
        cluster.take(leader).kill();
        registries[index] = None;
        registries[index] = serve(index);
        progress();
        cluster.start_again(&[leader]);
        eventually("all replicas are in sync", || {
            cluster
                .metadata(1, None)
                .topics
                .iter()
                .flat_map(|it| &it.partitions)
                .all(|it| it.isr_nodes.len() == 3)
        });
    }
    let acknowledged = replies.lock().unwrap().concat();
    drop(replies);
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    for registry in registries.into_iter().flatten().chain([Registry::start(&bootstrap, &[])]) {
        let mut listed = Value::Null;
        eventually("the listing", || {
            listed = registry.call("GET /schemas", NO_BODY);
            listed.is_array()
        });
        let stored = listed.as_array().unwrap();
        acknowledged.iter().for_each(|reply| assert!(stored.contains(reply), "{reply} is not in {listed}"));
        for field in ["id", "schema"] {
            let distinct: BTreeSet<_> = stored.iter().map(|it| it[field].to_string()).collect();
            assert_eq!(distinct.len(), stored.len(), "{field}: {listed}");
        }
    }
}
