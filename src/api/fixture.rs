//! A small cluster for the tests of the APIs: one broker, `orders` with three partitions, `compacted` with one, and
//! `__consumer_offsets`. Everything in it was decided and applied by the metadata machine.

use crate::access::Access;
use crate::{ClientView, View};
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::base::levels::{LEVEL_FLOOR, METADATA_LEVEL};
use ringlog_machine::cluster::config::{BrokerConfig, CleanupPolicy, Settings};
use ringlog_machine::cluster::metadata::{
    Batch, Command, Context, Decision, Endpoint, Image, NewTopic, Reassign, Record, Registration, Reports,
    Topic, decide, supported_features,
};
use std::collections::BTreeSet;
use uuid::Uuid;

pub(super) struct Fixture {
    pub(super) image: Image,
    file: Settings,
    ids: u128,
}

impl Fixture {
    /// The cluster without a topic.
    pub(super) fn empty() -> Fixture {
        let mut fixture = Fixture { image: Image::default(), file: Settings::new(), ids: 100 };
        fixture.apply(vec![Record::Feature { name: METADATA_LEVEL.into(), level: LEVEL_FLOOR }]);
        fixture.run(&Command::FormCluster { cluster_id: Uuid::from_u128(7) });
        fixture.run(&Command::RegisterBroker(registration(1)));
        fixture
    }

    /// The view of a client of the listener `PLAINTEXT`, without ACLs.
    pub(super) fn client_view(&self) -> ClientView<'_> {
        ClientView { view: self.view(), listener: "PLAINTEXT", access: Access::UNRESTRICTED }
    }

    pub(super) fn config(&self) -> BrokerConfig {
        self.image.resolve_broker_config(1, &self.file)
    }

    pub(super) fn cleanup_policy(&self, topic: &Topic) -> CleanupPolicy {
        self.image.resolve_topic_config(topic, 1, &self.file).cleanup_policy
    }

    /// The cluster with its topics.
    pub(super) fn new() -> Fixture {
        let mut fixture = Fixture::empty();
        fixture.topic("orders", 3, &[]);
        fixture.topic("compacted", 1, &[("cleanup.policy", "compact")]);
        fixture.topic("__consumer_offsets", 4, &[("cleanup.policy", "compact")]);
        fixture
    }

    /// The cluster with a second broker that left, and a topic `shared` on both.
    pub(super) fn with_a_fenced_broker() -> Fixture {
        let mut fixture = Fixture::new();
        fixture.run(&Command::RegisterBroker(registration(2)));
        let assignments = vec![(0, vec![1, 2])];
        let topic = NewTopic {
            name: "shared".into(),
            partitions: -1,
            replication_factor: -1,
            assignments,
            settings: vec![],
        };
        fixture.run(&Command::CreateTopics { topics: vec![topic], validate_only: false });
        let again = Registration { unfenced: false, incarnation: Uuid::from_u128(99), ..registration(2) };
        fixture.run(&Command::RegisterBroker(again));
        fixture
    }

    /// Topics of so many partitions each, whose only broker is fenced: none has a leader.
    pub(super) fn without_leaders(names: &[&str], partitions: i32) -> Fixture {
        let mut fixture = Fixture::empty();
        names.iter().for_each(|name| fixture.topic(name, partitions, &[]));
        let epoch = fixture.image.broker(1).expect("it is registered").epoch;
        fixture.run(&Command::FenceBroker { id: 1, epoch });
        fixture
    }

    /// Three brokers and a topic `spread` with a partition on each. The third is fenced: its partition has no leader.
    pub(super) fn of_three() -> Fixture {
        Fixture::new().with_three("spread")
    }

    /// The same with `__consumer_offsets` alone.
    pub(super) fn of_three_coordinators() -> Fixture {
        Fixture::empty().with_three("__consumer_offsets")
    }

    /// The cluster with two more brokers, the last one fenced, and a topic with a partition on each.
    pub(super) fn with_three(mut self, name: &str) -> Fixture {
        (2..=3).for_each(|id| self.run(&Command::RegisterBroker(registration(id))));
        let topic = NewTopic {
            name: name.into(),
            partitions: -1,
            replication_factor: -1,
            assignments: (0..3).map(|index| (index, vec![index + 1])).collect(),
            settings: vec![],
        };
        self.run(&Command::CreateTopics { topics: vec![topic], validate_only: false });
        let epoch = self.image.broker(3).expect("it is registered").epoch;
        self.run(&Command::FenceBroker { id: 3, epoch });
        self
    }

    /// The same with a partition on its way to other brokers.
    pub(super) fn reassigning(mut self, topic: &str, index: i32, to: &[i32]) -> Fixture {
        let one = Reassign { topic: topic.into(), index, replicas: Some(to.to_vec()) };
        self.run(&Command::AlterPartitionReassignments { partitions: vec![one], allow_factor_change: true });
        self
    }

    /// The same with an option of the broker's file.
    pub(super) fn set(mut self, name: &str, value: &str) -> Fixture {
        self.file.insert(name.into(), value.into());
        self
    }

    pub(super) fn view(&self) -> View<'_> {
        View { node_id: 1, controller: None, file: &self.file, image: &self.image }
    }

    fn topic(&mut self, name: &str, partitions: i32, settings: &[(&str, &str)]) {
        let settings = settings.iter().map(|(name, value)| ((*name).into(), Some((*value).into()))).collect();
        let topic =
            NewTopic { name: name.into(), partitions, replication_factor: 1, assignments: vec![], settings };
        self.run(&Command::CreateTopics { topics: vec![topic], validate_only: false });
    }

    /// What a command would come to.
    pub(super) fn decide(&mut self, command: &Command) -> Decision {
        let ids = &mut self.ids;
        let mut new_id = || {
            *ids += 1;
            Uuid::from_u128(*ids)
        };
        let (reports, settings) = (Reports::default(), &self.file);
        let mut context = Context {
            node_id: 1,
            settings,
            reports: &reports,
            voters: &BTreeSet::new(),
            new_id: &mut new_id,
        };
        decide(&self.image, &mut context, command)
    }

    fn run(&mut self, command: &Command) {
        let decision = self.decide(command);
        assert!(!decision.records.is_empty(), "{:?}", decision.reply);
        self.apply(decision.records);
    }

    /// Applies records as the next batch.
    pub(super) fn apply(&mut self, records: Vec<Record>) {
        let base = self.image.offset();
        let offset = base.map_or(0, |offset| offset + 1);
        let batch = Batch { offset, base, timestamp_ms: 0, records };
        self.image.replay(&batch);
    }
}

fn registration(id: i32) -> Registration {
    let number = u128::try_from(id).expect("ids are positive");
    Registration {
        id,
        cluster_id: None,
        directory: Uuid::from_u128(number),
        incarnation: Uuid::from_u128(number),
        start: 0,
        endpoints: vec![Endpoint {
            listener: "PLAINTEXT".into(),
            host: "127.0.0.1".into(),
            port: 9091 + u16::try_from(id).expect("ids are small"),
        }],
        rack: Some("a".into()),
        features: supported_features().into(),
        capacity: Capacity::default(),
        lost: vec![],
        unsynced: Vec::new(),
        clean: true,
        unfenced: true,
        directories: Vec::new(),
        unverified: Vec::new(),
    }
}
