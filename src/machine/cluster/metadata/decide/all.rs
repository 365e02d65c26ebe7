//! Deciding what several nodes asked, each on the image that the one before left, as one batch. What was decided
//! before is answered again and does nothing.

use super::{Context, decide};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::batch::Batch;
use crate::cluster::metadata::command::{ApiError, Command, Reply};
use crate::cluster::metadata::floor::LevelState;
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::origin::{Asked, OUTCOMES_MAX, Origin, Standing};
use crate::cluster::metadata::record::Record;
use crate::cluster::security::mutant::{self, Mutant};

/// No command is decided any more in a batch whose commands have made so many records, kept or not, or took as long: while the
/// leader makes them, and encodes them for each follower, it says nothing, and must not be taken for gone. One command may make
/// more.
const RECORDS_MAX: usize = 5_000;

/// What commands lead to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    /// To be made durable and applied to the image that it was decided on, and no other; none where nothing changes.
    /// Its offset is the next after the image's: a log that gives its entries other places sets another.
    pub batch: Option<Batch>,
    /// One for each that was decided, in their order; to be given once the batch is applied.
    pub replies: Vec<Reply>,
}

/// Decides what is asked, in order, up to where the batch is long enough: the first at least. What has no reply is for the
/// next batch.
///
/// Every answer to a command that could change something goes into the batch too, refusals included: a refused command
/// that arrives a second time must not take effect after its asker was told that it did not. An answer that says
/// nothing for good is [`Reply::Refused`]: with OPERATION_NOT_ATTEMPTED to what is settled (nobody waits for it), with
/// THROTTLING_QUOTA_EXCEEDED to what is to be asked again later.
///
/// The first command of a new process of a node is its registration; until it was accepted, nothing else that the
/// process asks is decided. So it cannot be that what an older process asked arrives late and counts.
///
/// A cluster that is [too old](LevelState::TooOld) gets no record but the raise, so that its release can still read the log.
#[must_use]
pub fn decide_all(image: &Image, context: &mut Context<'_>, timestamp_ms: i64, asked: &[Asked]) -> Decided {
    let (mut after, mut records, mut replies) = (image.clone(), Vec::new(), Vec::with_capacity(asked.len()));
    let mut made = 0;
    for Asked { origin, command } in asked {
        if made >= RECORDS_MAX || (command.needs_own_batch() && !replies.is_empty()) {
            break;
        }
        let reply = match standing(&after, origin, command) {
            Standing::Done(reply) => answered(&reply),
            Standing::Settled => {
                let message = "The command was already completed, or its sender is not the registered process of its broker.";
                Reply::Refused(ApiError::new(ErrorCode::OPERATION_NOT_ATTEMPTED, message))
            }
            Standing::New
                if LevelState::of(&after) == LevelState::TooOld && *command != Command::RaiseToFloor =>
            {
                let message = "The controller does not support the cluster's metadata level. Retry later.";
                Reply::Refused(ApiError::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, message))
            }
            Standing::New if is_beyond(origin) => {
                let message = "Too many metadata commands are in flight. Retry later.";
                Reply::Refused(ApiError::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, message))
            }
            Standing::New => {
                let decision = decide(&after, context, command);
                made += decision.made;
                // The answer first: a node that unregisters itself ends its window with what follows.
                let outcome = is_kept(&after, origin, command, &decision.reply)
                    .then(|| Record::Outcome { origin: *origin, reply: decision.reply.encode() });
                for record in outcome.into_iter().chain(decision.records) {
                    after.apply_record(&record);
                    records.push(record);
                }
                decision.reply
            }
        };
        replies.push(reply);
        if command.needs_own_batch() {
            break;
        }
    }
    let offset = image.offset().map_or(0, |offset| offset + 1);
    let batch = Batch { offset, base: image.offset(), timestamp_ms, records };
    Decided { batch: Some(batch).filter(|batch| !batch.records.is_empty()), replies }
}

/// As [`Image::standing`], but that a registration may begin the window of its process, and that some commands need none.
fn standing(image: &Image, origin: &Origin, command: &Command) -> Standing {
    let is_new = !is_deduplicated(image, origin, command) || begins(image, origin, command);
    if is_new { Standing::New } else { image.standing(origin) }
}

/// Whether a retry of the command gets the stored outcome of its first attempt.
fn is_deduplicated(image: &Image, origin: &Origin, command: &Command) -> bool {
    if mutant::on(Mutant::NotDeduplicated) && matches!(command, Command::AlterSecurity(_)) {
        return false;
    }
    let can_store = command.min_level().is_none_or(|level| image.metadata_level() >= level);
    can_store && !command.is_idempotent() && !origin.is_anonymous()
}

/// Whether this registers a process that is not the one whose answers are kept.
fn begins(image: &Image, origin: &Origin, command: &Command) -> bool {
    let own = matches!(command, Command::RegisterBroker(registration)
        if registration.id == origin.node && registration.incarnation == origin.incarnation);
    let newest = image.windows.get(&origin.node).map(|window| window.incarnation());
    own && newest != Some(origin.incarnation) && origin.sequence >= origin.low
}

fn is_beyond(origin: &Origin) -> bool {
    origin.sequence - origin.low >= OUTCOMES_MAX as u64
}

/// Whether an answer goes into the image. Where nothing could have changed there is nothing to keep, and a process that
/// was refused does not take the place of the one that is registered.
fn is_kept(image: &Image, origin: &Origin, command: &Command, reply: &Reply) -> bool {
    let refused = matches!(reply, Reply::Registered(Err(_)));
    let replaces_nobody = refused && begins(image, origin, command);
    is_deduplicated(image, origin, command) && !command.validate_only() && !replaces_nobody
}

fn answered(reply: &[u8]) -> Reply {
    Reply::decode(reply).unwrap_or_else(|error| {
        // A newer broker led when it was decided.
        let message = format!("The command took effect, but its result cannot be decoded: {error}.");
        Reply::Refused(ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, message))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::Registration;
    use crate::cluster::metadata::decide::fixture::{Cluster, registration, topic};
    use crate::cluster::security::acl::{Acl, AclFilter, PatternType};
    use crate::cluster::security::request::Request;
    use crate::control_plane::balance::Change;
    use bytes::Bytes;
    use uuid::Uuid;

    fn process(incarnation: u128) -> Uuid {
        Uuid::from_u128(incarnation)
    }

    fn asked(incarnation: u128, sequence: u64, low: u64, command: Command) -> Asked {
        let origin = Origin { node: 1, incarnation: process(incarnation), sequence, low };
        Asked { origin, command }
    }

    fn registering(incarnation: u128, start: u64) -> Command {
        let incarnation = process(incarnation);
        Command::RegisterBroker(Registration { incarnation, start, ..registration(1) })
    }

    fn create(name: &str) -> Command {
        Command::CreateTopics { topics: vec![topic(name, 1, 1)], validate_only: false }
    }

    fn first_id(reply: &Reply) -> i64 {
        let Reply::ProducerIds(Ok((first, _))) = reply else { panic!("{reply:?}") };
        *first
    }

    fn refused(reply: &Reply) -> ErrorCode {
        let Reply::Refused(error) = reply else { panic!("{reply:?}") };
        error.code
    }

    #[test]
    fn each_is_decided_on_the_image_that_the_one_before_left() {
        let mut cluster = Cluster::of(0);
        let ids = |sequence| asked(7, sequence, 0, Command::AllocateProducerIds);
        let replies = cluster.ask(&[asked(7, 0, 0, registering(7, 1)), ids(1), ids(2), ids(1)]);
        assert_eq!(replies[1..].iter().map(first_id).collect::<Vec<_>>(), [0, 1000, 0]);
        assert_eq!(cluster.log.len(), 2, "the level, and one batch");
        assert_eq!((cluster.log[1].base, cluster.log[1].offset), (Some(0), 1));
        assert_eq!(cluster.image.next_producer_id(), 2000);
    }

    #[test]
    fn what_is_asked_again_gets_the_same_answer_until_it_is_settled() {
        let mut cluster = Cluster::of(0);
        let ids = |sequence, low| asked(7, sequence, low, Command::AllocateProducerIds);
        cluster.ask(&[asked(7, 0, 0, registering(7, 1)), ids(1, 0)]);
        assert_eq!(first_id(&cluster.ask(&[ids(1, 0)])[0]), 0);
        assert_eq!(cluster.log.len(), 2, "asking again makes no batch");
        assert_eq!(first_id(&cluster.ask(&[ids(3, 2)])[0]), 1000);
        assert_eq!(refused(&cluster.ask(&[ids(1, 0)])[0]), ErrorCode::OPERATION_NOT_ATTEMPTED);
        assert_eq!(first_id(&cluster.ask(&[ids(2, 0)])[0]), 2000, "one that was overtaken still counts");
        assert_eq!(cluster.image.standing(&ids(1, 0).origin), Standing::Settled);
        let lies = ids(4, 5);
        assert_eq!(refused(&cluster.ask(&[lies])[0]), ErrorCode::OPERATION_NOT_ATTEMPTED);
    }

    fn create_acl() -> Command {
        Command::AlterSecurity(Request::CreateAcls(vec![Acl::example(PatternType::Literal, "a")]))
    }

    fn delete_acls(filters: Vec<AclFilter>) -> Command {
        Command::AlterSecurity(Request::DeleteAcls(filters))
    }

    const REBALANCE: Command = Command::AlterBalance(Change::Rebalance { include_manual: false });

    #[test]
    fn security_and_balance_outcomes_need_an_origin() {
        for command in [create_acl(), REBALANCE] {
            let named = asked(7, 0, 0, command.clone());
            let anonymous = Asked { origin: Origin::anonymous(0), command };
            for (asked, is_stored) in [(&anonymous, false), (&named, true)] {
                let mut cluster = Cluster::of(0);
                let decision = cluster.decide(&asked.command);
                let outcome = is_stored
                    .then(|| Record::Outcome { origin: asked.origin, reply: decision.reply.encode() });
                cluster.ask(std::slice::from_ref(asked));
                assert_eq!(
                    cluster.log[1].records,
                    Vec::from_iter(outcome.into_iter().chain(decision.records))
                );
            }
        }
    }

    #[test]
    fn an_abandoned_security_change_does_not_overtake_the_next() {
        let mut cluster = Cluster::of(0);
        cluster.ask(&[asked(7, 1, 1, create_acl())]);
        let late = cluster.ask(&[asked(7, 0, 0, delete_acls(vec![AclFilter::default()]))]);
        assert_eq!(refused(&late[0]), ErrorCode::OPERATION_NOT_ATTEMPTED);
        assert_eq!(cluster.image.acls().len(), 1);
    }

    #[test]
    fn a_balance_change_is_alone_in_its_batch_and_a_long_acl_scan_ends_one() {
        let mut cluster = Cluster::of(0);
        let acls = (0..400).map(|name| Acl::example(PatternType::Literal, &name.to_string()));
        let create = Command::AlterSecurity(Request::CreateAcls(acls.collect()));
        let scan =
            delete_acls(vec![AclFilter { principal: Some("User:none".into()), ..AclFilter::default() }; 400]);
        let commands = [create, create_acl(), REBALANCE, scan, create_acl()];
        let all: Vec<Asked> = (0..).zip(commands).map(|(sequence, it)| asked(7, sequence, 0, it)).collect();
        assert_eq!([0, 2, 3].map(|first| cluster.ask(&all[first..]).len()), [2, 1, 1]);
    }

    #[test]
    fn a_refusal_stands() {
        let mut cluster = Cluster::of(0);
        cluster.ask(&[asked(7, 0, 0, registering(7, 1))]);
        cluster.ask(&[asked(7, 1, 0, create("a"))]);
        let again = asked(7, 2, 0, create("a"));
        let first = cluster.ask(std::slice::from_ref(&again));
        let delete = Command::DeleteTopics {
            topics: vec![super::super::super::TopicRef { name: Some("a".into()), id: None }],
        };
        cluster.ask(&[asked(7, 3, 0, delete)]);
        assert_eq!(cluster.ask(&[again]), first);
        assert_eq!(cluster.image.topic_count(), 0);
    }

    #[test]
    fn answers_to_what_changes_nothing_are_not_kept() {
        let mut cluster = Cluster::of(1);
        let batches = cluster.log.len();
        let command = Command::CreateTopics { topics: vec![topic("a", 1, 1)], validate_only: true };
        cluster.ask(&[asked(2001, 0, 0, command)]);
        assert_eq!(cluster.log.len(), batches);
    }

    #[test]
    fn a_process_begins_with_its_registration_and_ends_the_one_before() {
        let mut cluster = Cluster::of(0);
        let ids = |incarnation, sequence| asked(incarnation, sequence, 0, Command::AllocateProducerIds);
        cluster.ask(&[asked(7, 0, 0, registering(7, 1)), ids(7, 1)]);
        assert_eq!(refused(&cluster.ask(&[ids(8, 1)])[0]), ErrorCode::OPERATION_NOT_ATTEMPTED);
        let replies = cluster.ask(&[asked(8, 0, 0, registering(8, 2)), ids(8, 1)]);
        assert_eq!(first_id(&replies[1]), 1000);
        for late in [ids(7, 1), ids(7, 2), ids(7, 0)] {
            assert_eq!(refused(&cluster.ask(&[late])[0]), ErrorCode::OPERATION_NOT_ATTEMPTED);
        }
        let late = cluster.ask(&[asked(7, 0, 0, registering(7, 1))]);
        assert!(
            matches!(&late[0], Reply::Registered(Err(error)) if error.code == ErrorCode::STALE_BROKER_EPOCH)
        );
        assert_eq!(first_id(&cluster.ask(&[ids(8, 1)])[0]), 1000, "a refused process replaces nobody");
    }

    #[test]
    fn a_node_may_unregister_itself_behind_what_it_asked_later() {
        let mut cluster = Cluster::of(0);
        let registration = Registration { incarnation: process(7), unfenced: false, ..registration(1) };
        let ids = asked(7, 2, 0, Command::AllocateProducerIds);
        cluster.ask(&[asked(7, 0, 0, Command::RegisterBroker(registration)), ids]);
        let replies = cluster.ask(&[asked(7, 1, 0, Command::UnregisterBroker { id: 1 })]);
        assert_eq!(replies, [Reply::Unregistered(Ok(()))]);
        assert_eq!(
            refused(&cluster.ask(&[asked(7, 1, 0, create("a"))])[0]),
            ErrorCode::OPERATION_NOT_ATTEMPTED
        );
    }

    #[test]
    fn a_node_waits_for_so_many_at_most() {
        let mut cluster = Cluster::of(1);
        let ids = |sequence, low| asked(7, sequence, low, Command::AllocateProducerIds);
        let most = OUTCOMES_MAX as u64;
        cluster.ask(&(0..most).map(|sequence| ids(sequence, 0)).collect::<Vec<_>>());
        assert_eq!(refused(&cluster.ask(&[ids(most, 0)])[0]), ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        cluster.ask(&[ids(most, 1)]);
        let snapshot = cluster.image.to_snapshot().expect("there is something");
        let kept = |record: &&Record| matches!(record, Record::Outcome { .. });
        assert_eq!(snapshot.records.iter().filter(kept).count(), OUTCOMES_MAX);
        assert_eq!(Image::from_snapshot(&snapshot), cluster.image);
    }

    #[test]
    fn a_batch_takes_no_more_once_it_is_large() {
        for (validate_only, created) in [(false, 4), (true, 0)] {
            let mut cluster = Cluster::of(1);
            let of = |name: &str, sequence, partitions: usize| {
                let topics = vec![topic(name, partitions as i32, 1)];
                asked(7, sequence, 0, Command::CreateTopics { topics, validate_only })
            };
            let all =
                [of("small", 0, 1), of("large", 1, 2 * RECORDS_MAX), of("next", 2, 1), of("last", 3, 1)];
            assert_eq!(cluster.ask(&all).len(), 2, "a command is decided whole");
            assert_eq!(cluster.ask(&all[2..]).len(), 2);
            assert_eq!(cluster.image.topic_count(), created);
        }
    }

    /// After a power cut, say: each broker that is back changes next to nothing, in very many partitions.
    #[test]
    fn a_batch_takes_few_commands_for_which_all_partitions_are_looked_through() {
        let mut cluster = Cluster::of(7);
        for id in 2..=7 {
            cluster.on(&format!("shared{id}"), &[1, id]);
            cluster.fence(id);
        }
        cluster.topic("large", 8 * RECORDS_MAX as i32, 1);
        let back = |id: i32| {
            let registration = Registration { incarnation: process(7), unfenced: false, ..registration(id) };
            asked(7, id as u64, 0, Command::RegisterBroker(registration))
        };
        let all: Vec<Asked> = (2..=7).map(back).collect();
        assert_eq!(cluster.ask(&all).len(), 4);
        let last = cluster.log.last().expect("there is one");
        assert!(last.records.len() < 10, "it is not for what they change");
        assert_eq!(cluster.ask(&all[4..]).len(), 2);
    }

    #[test]
    fn an_answer_that_cannot_be_read_is_none_that_says_it_failed() {
        assert_eq!(refused(&answered(&Bytes::from_static(&[99]))), ErrorCode::UNKNOWN_SERVER_ERROR);
    }

    #[test]
    #[should_panic(expected = "the image that it was decided on")]
    fn a_batch_applies_to_no_other_image() {
        let mut cluster = Cluster::of(1);
        let batch = Batch { offset: 9, base: Some(7), timestamp_ms: 0, records: Vec::new() };
        cluster.image.replay(&batch);
    }
}
