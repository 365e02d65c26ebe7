//! Commands of several nodes, asked again and again in any order: each takes effect at most once, and everything that
//! travels survives the way.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use uuid::Uuid;

use super::decide::fixture::{Cluster, registration, topic};
use super::props::{aimed, check_restored, command};
use super::*;

const NODES: i32 = 3;

/// What happens next.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "test data")]
enum Step {
    /// A node asks something new.
    Ask(i32, Command),
    /// A node's process ends, and another one registers.
    Restart(i32),
    /// Requests that were sent at any time arrive, in one batch; whether the answers get through, too.
    Arrive(Vec<prop::sample::Index>, bool),
    /// The leader is another one, which has nothing but a snapshot.
    Snapshot,
}

fn step() -> impl Strategy<Value = Step> {
    let asked = prop_oneof![
        2 => Just(Command::AllocateProducerIds),
        2 => Just(Command::CreateTopics { topics: Vec::new(), validate_only: false }),
        3 => command(),
    ];
    prop_oneof![
        6 => (1..=NODES, asked).prop_map(|(node, command)| Step::Ask(node, command)),
        1 => (1..=NODES).prop_map(Step::Restart),
        6 => (prop::collection::vec(any::<prop::sample::Index>(), 1..6), any::<bool>())
            .prop_map(|(which, answered)| Step::Arrive(which, answered)),
        1 => Just(Step::Snapshot),
    ]
}

/// A node that asks.
#[derive(Default)]
struct Node {
    start: u64,
    next: u64,
    unanswered: BTreeSet<u64>,
}

struct World {
    cluster: Cluster,
    nodes: BTreeMap<i32, Node>,
    /// Every request that was ever sent: any may arrive, any number of times.
    sent: Vec<Asked>,
    /// The first answer to each that was decided.
    answers: BTreeMap<(i32, Uuid, u64), Reply>,
    topics: u32,
}

impl World {
    fn new() -> World {
        let nodes = (1..=NODES).map(|id| (id, Node::default())).collect();
        let cluster = Cluster::of(0);
        let mut world = World { cluster, nodes, sent: Vec::new(), answers: BTreeMap::new(), topics: 0 };
        (1..=NODES).for_each(|id| world.restart(id));
        // A node asks nothing before it is registered.
        let registrations = world.sent.clone();
        let replies = world.cluster.ask(&registrations);
        for (Asked { origin, .. }, reply) in registrations.iter().zip(replies) {
            world.answers.insert((origin.node, origin.incarnation, origin.sequence), reply);
        }
        world
    }

    fn restart(&mut self, id: i32) {
        let start = self.nodes[&id].start + 1;
        self.nodes.insert(id, Node { start, ..Node::default() });
        let (incarnation, features) = (incarnation(id, start), supported_features().into());
        let registration = Registration { incarnation, start, features, ..registration(id) };
        self.send(id, Command::RegisterBroker(registration));
    }

    fn send(&mut self, id: i32, command: Command) {
        let node = self.nodes.get_mut(&id).expect("it is one of them");
        let (sequence, incarnation) = (node.next, incarnation(id, node.start));
        node.next += 1;
        node.unanswered.insert(sequence);
        let low = node.unanswered.first().copied().unwrap_or(sequence);
        self.sent.push(Asked { origin: Origin { node: id, incarnation, sequence, low }, command });
    }

    fn ask(&mut self, id: i32, command: Command) {
        let command = match command {
            Command::CreateTopics { topics, .. } if topics.is_empty() => {
                // A name of its own: that it exists already would say that it was created twice.
                self.topics += 1;
                let topics = vec![topic(&format!("own{}", self.topics), 1, 1)];
                Command::CreateTopics { topics, validate_only: false }
            }
            // A node registers by its own start only.
            Command::RegisterBroker(_) => Command::AllocateProducerIds,
            command => aimed(&self.cluster.image, command),
        };
        self.send(id, command);
    }

    /// A broker is forgotten, and with it what became of its requests: it was silent for longer than any of them is on its way.
    fn forget(&mut self, id: i32) {
        let is_registered = |asked: &Asked| {
            let registration = (asked.origin.node, asked.origin.incarnation, 0);
            matches!(self.answers.get(&registration), Some(Reply::Registered(Ok(_))))
        };
        self.sent.retain(|asked| asked.origin.node != id || !is_registered(asked));
    }

    fn arrive(&mut self, which: &[prop::sample::Index], answered: bool) -> Result<(), TestCaseError> {
        if self.sent.is_empty() {
            return Ok(());
        }
        let mut asked: Vec<Asked> = which.iter().map(|index| index.get(&self.sent).clone()).collect();
        let forgets = |asked: &Asked| matches!(asked.command, Command::UnregisterBroker { .. });
        if let Some(last) = asked.iter().position(forgets) {
            asked.truncate(last + 1);
        }
        // Requests are sent again with what is settled by then.
        let asked: Vec<Asked> = asked
            .into_iter()
            .map(|mut asked| {
                let node = &self.nodes[&asked.origin.node];
                let is_current = asked.origin.incarnation == incarnation(asked.origin.node, node.start);
                if is_current && node.unanswered.contains(&asked.origin.sequence) {
                    asked.origin.low = *node.unanswered.first().expect("this one is");
                }
                asked
            })
            .collect();
        let replies = self.cluster.ask(&asked);
        prop_assert_eq!(replies.len(), asked.len());
        for (Asked { origin, command }, reply) in asked.iter().zip(replies) {
            let key = (origin.node, origin.incarnation, origin.sequence);
            let settled = matches!(reply, Reply::Refused(_));
            // Answers to what changes nothing, and to a process that is not to take part, may differ another time.
            let passing = command.validate_only()
                || command.is_idempotent()
                || matches!(reply, Reply::Registered(Err(_)));
            if !(settled || passing) {
                let first = self.answers.entry(key).or_insert_with(|| reply.clone());
                prop_assert_eq!(&*first, &reply, "an answer stands");
            }
            if answered && !settled {
                let node = self.nodes.get_mut(&origin.node).expect("it is one of them");
                if origin.incarnation == incarnation(origin.node, node.start) {
                    node.unanswered.remove(&origin.sequence);
                }
            }
            if let (Command::UnregisterBroker { id }, Reply::Unregistered(Ok(()))) = (command, &reply) {
                self.forget(*id);
            }
            prop_assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
        }
        Ok(())
    }

    /// What took effect is what was answered so, once each.
    fn check_effects(&self) -> Result<(), TestCaseError> {
        let mut blocks = Vec::new();
        let mut created = BTreeSet::new();
        for reply in self.answers.values() {
            match reply {
                Reply::ProducerIds(Ok((first, _))) => blocks.push(*first),
                Reply::Created(results) => {
                    created.extend(results.iter().filter_map(|(_, result)| Some(result.as_ref().ok()?.id)));
                }
                _ => {}
            }
        }
        blocks.sort_unstable();
        let expected: Vec<i64> = (0..blocks.len() as i64).map(|block| block * 1000).collect();
        prop_assert_eq!(blocks, expected, "every block has one owner");
        prop_assert_eq!(self.cluster.image.next_producer_id(), 1000 * self.blocks(), "and none has nobody");
        // A topic that was created once more after it was deleted has an id that no answer names.
        prop_assert!(self.cluster.image.topics().all(|topic| created.contains(&topic.id)));
        Ok(())
    }

    fn blocks(&self) -> i64 {
        self.answers.values().filter(|reply| matches!(reply, Reply::ProducerIds(Ok(_)))).count() as i64
    }
}

fn incarnation(id: i32, start: u64) -> Uuid {
    Uuid::from_u64_pair(id as u64, start)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn whatever_is_asked_again_takes_effect_once(steps in prop::collection::vec(step(), 1..60)) {
        let mut world = World::new();
        for step in steps {
            match step {
                Step::Ask(node, command) => world.ask(node, command),
                Step::Restart(node) => world.restart(node),
                Step::Arrive(which, answered) => world.arrive(&which, answered)?,
                Step::Snapshot => {
                    check_restored(&world.cluster.image)?;
                    if let Some(snapshot) = world.cluster.image.to_snapshot() {
                        world.cluster.image = Image::from_snapshot(&snapshot);
                    }
                }
            }
            world.cluster.image.check();
            world.check_effects()?;
        }
        check_restored(&world.cluster.image)?;
    }

    #[test]
    fn commands_survive_the_way(command in command(), node: i32, numbers: (u128, u64, u64)) {
        prop_assert_eq!(Command::decode(&command.encode()), Ok(command.clone()));
        let incarnation = Uuid::from_u128(numbers.0);
        let asked = Asked { origin: Origin { node, incarnation, sequence: numbers.1, low: numbers.2 }, command };
        prop_assert_eq!(Asked::decode(&asked.encode()), Ok(asked));
    }

    #[test]
    fn damage_never_panics(
        command in command(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..5),
        cut: prop::sample::Index,
    ) {
        let mut cluster = Cluster::of(3);
        for bytes in [command.encode(), cluster.run(&command).encode()] {
            let mut bytes = bytes.to_vec();
            for (at, value) in &damage {
                let at = at.index(bytes.len());
                bytes[at] = *value;
            }
            bytes.truncate(cut.index(2 * bytes.len()));
            if let Ok(command) = Command::decode(&bytes) {
                prop_assert_eq!(Command::decode(&command.encode()), Ok(command));
            }
            if let Ok(reply) = Reply::decode(&bytes) {
                prop_assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
            }
            let _ = Asked::decode(&bytes);
        }
    }
}
