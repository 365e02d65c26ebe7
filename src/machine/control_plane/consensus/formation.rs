//! How a cluster begins, and which folders may take part in one that exists: decisions only, as tables.
//!
//! A voter is a node on a folder. A cluster begins once, when every listed voter has answered and all of them are
//! fresh; the lowest node id among them draws the cluster's id and writes the first entry, which names every
//! voter's folder. From then on a fresh folder never votes: it knows nothing of what its predecessor promised.
//!
//! | this folder | the others | then |
//! |---|---|---|
//! | formed | one is of another cluster | refuse: wrong cluster |
//! | formed | none is of another cluster | start |
//! | fresh | two clusters answer | refuse: two clusters |
//! | fresh | the cluster's first entry names this folder | adopt that entry: its founder was interrupted |
//! | fresh | a cluster exists and does not | join as learner |
//! | fresh, not listed | no cluster answers | wait for one |
//! | fresh, listed | a listed voter lists others | refuse: lists differ |
//! | fresh, listed | a listed voter is silent | wait for it |
//! | fresh, listed | all listed voters are fresh, a lower one founds | wait for the founder |
//! | fresh, listed | all listed voters are fresh, this is the lowest | found |
//!
//! A voter that is listed alone and has `--join` founds only if the brokers there are fresh too ([`LookAround`]).
//!
//! A folder restored from an older copy has forgotten promises too, and does not look fresh. So every folder
//! counts its starts, the minutes it runs, and the brokers that leave service; it tells its peers the count, having noted
//! durably what it tells, and they remember the highest that they heard, durably. On a full disk it counts more seldom, and what
//! it hears of runs that it knows is durable with its own next count only. Before it takes part it asks them what they remember:
//!
//! | the peers | then |
//! |---|---|
//! | one remembers a higher count than the folder knows to have told, or the same of another run | refuse: an older copy, or a second process |
//! | all answered, none objects | tell them a higher count |
//! | with this voter a majority answered and the grace has passed, none objects | tell them a higher count |
//! | too few answered, or the grace has not passed | wait |
//!
//! It takes part once a majority remembers what it told them. The rule finds every copy that is older than the last count
//! that some asked peer has heard, however often the copy is started: a count is told only where nobody objected.
//!
//! A folder that knows no members knows nobody to ask, and may be a copy from before it joined. It asks as soon as
//! a snapshot tells it the members. Until it takes part nothing that it says counts: not to commit an entry, not to
//! elect, not for a read, not for a change of the voters.
//!
//! | the folder | of Raft's it says | of Raft's it hears |
//! |---|---|---|
//! | knows no members | what it lacks; that it hears heartbeats, never in answer to a read; its own questions | all, but it never votes |
//! | asks its peers | the same | the same: the log tells it on which folders they are by now |
//! | takes part | all | all |
//! | is refused | nothing | nothing |

use super::log::Remembered;
use super::member::{Members, Peer};
use super::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// How long a lone voter keeps looking for a cluster after a fresh broker has responded, in milliseconds. Members may
/// respond later than that broker.
pub const LOOK_AROUND_MS: u64 = 10_000;

/// What a folder is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Folder {
    /// Never part of a cluster.
    Fresh,
    /// Of this cluster.
    Formed {
        /// Its id.
        cluster: Uuid,
    },
}

/// What a node says when it is asked what it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Fresh, on a folder whose id is durable.
    Fresh {
        /// The folder's id.
        directory: Uuid,
        /// The voters that this node was told, sorted.
        listed: BTreeSet<i32>,
    },
    /// Part of a cluster.
    Formed {
        /// The cluster's id.
        cluster: Uuid,
        /// The voters that its first entry names.
        founders: Vec<Peer>,
    },
}

impl Answer {
    /// What a node says that runs with these members; none where it joins and was not told of any yet: then it does not know
    /// of which cluster it is.
    #[must_use]
    pub fn of(members: &Members) -> Option<Answer> {
        let is_told = !members.directories.is_empty();
        is_told.then(|| Answer::Formed { cluster: members.cluster, founders: members.founders.clone() })
    }
}

/// What to do at a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Start with what the folder holds.
    Start,
    /// Write the first entry: a new cluster of these voters.
    Found(Vec<Peer>),
    /// Take over the first entry of a cluster that names this folder as voter.
    Adopt {
        /// The cluster's id.
        cluster: Uuid,
        /// The voters.
        founders: Vec<Peer>,
    },
    /// Ask to be added as learner.
    Join {
        /// The cluster's id.
        cluster: Uuid,
    },
    /// Ask again later.
    Wait(WaitFor),
    /// Stop with one line.
    Refuse(Refused),
}

/// What a start waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitFor {
    /// Any member of a cluster.
    Cluster,
    /// Any broker at the addresses to join, fresh or not.
    AnyBroker,
    /// Listed voters that are silent.
    Voters(BTreeSet<i32>),
    /// The node that writes the first entry.
    Founder(i32),
}

/// Why a start is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// A peer is of another cluster.
    WrongCluster {
        /// The peer.
        peer: i32,
        /// Its cluster.
        theirs: Uuid,
        /// Ours.
        ours: Uuid,
    },
    /// Peers are of two clusters.
    TwoClusters {
        /// Two of them.
        peers: (i32, i32),
    },
    /// A listed voter was given another list.
    ListsDiffer {
        /// The voter.
        peer: i32,
    },
}

/// Decides what a start does.
#[must_use]
pub fn decide(me: Peer, folder: &Folder, listed: &BTreeSet<i32>, answers: &BTreeMap<i32, Answer>) -> Verdict {
    let formed: Vec<(i32, Uuid, &Vec<Peer>)> = answers
        .iter()
        .filter_map(|(node, answer)| match answer {
            Answer::Formed { cluster, founders } => Some((*node, *cluster, founders)),
            Answer::Fresh { .. } => None,
        })
        .collect();
    if let Folder::Formed { cluster: ours } = folder {
        let foreign = formed.iter().find(|(_, theirs, _)| theirs != ours);
        return foreign.map_or(Verdict::Start, |(peer, theirs, _)| {
            Verdict::Refuse(Refused::WrongCluster { peer: *peer, theirs: *theirs, ours: *ours })
        });
    }
    if let Some((first, cluster, _)) = formed.first() {
        if let Some((other, ..)) = formed.iter().find(|(_, other, _)| other != cluster) {
            return Verdict::Refuse(Refused::TwoClusters { peers: (*first, *other) });
        }
        let cluster = *cluster;
        let named = formed.iter().find(|(_, _, founders)| founders.contains(&me));
        return match named {
            Some((_, _, founders)) => Verdict::Adopt { cluster, founders: (*founders).clone() },
            None => Verdict::Join { cluster },
        };
    }
    if !listed.contains(&me.node) {
        return Verdict::Wait(WaitFor::Cluster);
    }
    decide_fresh(me, listed, answers)
}

/// This node is a fresh listed voter, and no cluster has answered.
fn decide_fresh(me: Peer, listed: &BTreeSet<i32>, answers: &BTreeMap<i32, Answer>) -> Verdict {
    let mut voters = vec![me];
    let mut silent = BTreeSet::new();
    for node in listed.iter().filter(|node| **node != me.node) {
        match answers.get(node) {
            Some(Answer::Fresh { listed: theirs, .. }) if theirs != listed => {
                return Verdict::Refuse(Refused::ListsDiffer { peer: *node });
            }
            Some(Answer::Fresh { directory, .. }) => voters.push(Peer { node: *node, directory: *directory }),
            Some(Answer::Formed { .. }) => unreachable!("a cluster has answered: decided before"),
            None => drop(silent.insert(*node)),
        }
    }
    let lowest = *listed.first().expect("this node is listed");
    if !silent.is_empty() {
        Verdict::Wait(WaitFor::Voters(silent))
    } else if lowest == me.node {
        voters.sort();
        Verdict::Found(voters)
    } else {
        Verdict::Wait(WaitFor::Founder(lowest))
    }
}

/// Holds back a voter that is listed alone and has addresses to join. It may have lost its disk since other brokers joined
/// it, so their silence proves nothing. The first row that fits:
///
/// | the other brokers | then |
/// |---|---|
/// | one has ever shown that it belongs to a cluster | wait for that cluster |
/// | none responds or has connected | wait |
/// | one lists several voters, or a lower one | wait for their cluster |
/// | the first response is less than [`LOOK_AROUND_MS`] old | wait |
/// | all that respond are fresh | found |
#[derive(Debug, Default)]
pub struct LookAround {
    has_met_member: bool,
    has_met_fresh: bool,
    first_response_ms: Option<u64>,
}

impl LookAround {
    /// A broker belongs to a cluster, but has given no [`Answer`] with which to join it.
    pub fn on_member(&mut self) {
        self.has_met_member = true;
    }

    /// A broker without a cluster has connected. If all brokers have the same flags, `--join` names only the voter, and
    /// this is the only response that it gets.
    pub fn on_fresh_broker(&mut self) {
        self.has_met_fresh = true;
    }

    /// Applies the table to what [`decide`] has made of `answers`. `looked_ms` is a clock that stands still while names
    /// are looked up.
    #[must_use]
    pub fn hold_back(
        &mut self,
        verdict: Verdict,
        answers: &BTreeMap<i32, Answer>,
        looked_ms: u64,
    ) -> Verdict {
        let me = match &verdict {
            Verdict::Found(voters) if voters.len() == 1 => voters[0].node,
            _ => return verdict,
        };
        if self.has_met_member {
            return Verdict::Wait(WaitFor::Cluster);
        }
        if answers.is_empty() && !self.has_met_fresh && !mutant::on(Mutant::FoundsWithoutResponse) {
            return Verdict::Wait(WaitFor::AnyBroker);
        }
        let would_join = |answer: &Answer| match answer {
            Answer::Fresh { listed, .. } => listed.len() <= 1 && listed.iter().all(|voter| *voter >= me),
            Answer::Formed { .. } => false,
        };
        let has_looked = looked_ms >= *self.first_response_ms.get_or_insert(looked_ms) + LOOK_AROUND_MS;
        if has_looked && answers.values().all(would_join) { verdict } else { Verdict::Wait(WaitFor::Cluster) }
    }
}

/// Whether a folder may take part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakesPart {
    /// It does.
    Yes,
    /// More peers have to answer first, or the grace to pass.
    Wait,
    /// It is an older copy, or not the only process on it.
    No {
        /// Who remembers.
        peer: i32,
        /// What.
        known: Remembered,
    },
}

/// Whether what a peer remembers of a folder contradicts that this is the last that the folder said. What the asking run
/// said itself never does.
#[must_use]
pub fn objects(known: Remembered, said: Remembered, run: u64) -> bool {
    let is_later = known.count > said.count || (known.count == said.count && known.run != said.run);
    known.run != run && is_later
}

/// Whether with this voter a majority of the voters is among those who answered.
#[must_use]
pub fn is_majority(me: Peer, members: &Members, has_answered: impl Fn(i32) -> bool) -> bool {
    let majority_of = |voters: &BTreeSet<i32>| {
        let answered = voters.iter().filter(|node| **node == me.node || has_answered(**node)).count();
        voters.is_empty() || answered > voters.len() / 2
    };
    majority_of(&members.voters) && majority_of(&members.outgoing)
}

/// Where a member that looks for its own cluster has met another one: the folders that answered, each with the node that was
/// looked for there.
#[derive(Debug, Default)]
pub struct Astray(BTreeMap<Uuid, i32>);

impl Astray {
    /// A folder of another cluster has answered where this node was. It stands for one node only: where anybody was looked
    /// for, it is taken for the node whose id it has until it answers for another one. Returns whether it is new.
    pub fn note(&mut self, directory: Uuid, node: i32) -> bool {
        self.0.insert(directory, node).is_none()
    }

    /// Whether the member's own cluster may still be found. A folder that knows no other member has none to find: most likely
    /// it was begun by mistake, beside the cluster that refuses it. A recovered cluster expects to meet its old voters.
    #[must_use]
    pub fn may_be_found(&self, me: Peer, members: &Members, is_up: impl Fn(i32) -> bool) -> bool {
        // One that has moved may have been found elsewhere.
        let is_lost = |node: i32| !is_up(node) && self.0.values().any(|lost| *lost == node);
        members.is_recovered()
            || (members.directories.len() > 1 && is_majority(me, members, |node| !is_lost(node)))
    }
}

/// Decides whether a folder is the one that its peers know. `said` is the last that it knows to have told them. `answers`
/// are those of voters but this one; a peer that never heard of the folder remembers the count 0.
#[must_use]
pub fn decide_part(
    me: Peer,
    members: &Members,
    (said, run): (Remembered, u64),
    answers: &BTreeMap<i32, Remembered>,
    grace_has_passed: bool,
) -> TakesPart {
    if let Some((peer, known)) = answers.iter().find(|(_, known)| objects(**known, said, run)) {
        return TakesPart::No { peer: *peer, known: *known };
    }
    let all = members.voting().all(|voter| voter.node == me.node || answers.contains_key(&voter.node));
    let enough = is_majority(me, members, |node| answers.contains_key(&node));
    if all || (enough && grace_has_passed) { TakesPart::Yes } else { TakesPart::Wait }
}

/// How a list of voters differs from the log's, for one warning: the list counts at the first formation only.
/// Returns nodes that only the list and that only the log has; none where they agree.
#[must_use]
pub fn difference(listed: &BTreeSet<i32>, members: &Members) -> Option<(Vec<i32>, Vec<i32>)> {
    let only = |a: &BTreeSet<i32>, b: &BTreeSet<i32>| a.difference(b).copied().collect::<Vec<_>>();
    let (added, missing) = (only(listed, &members.voters), only(&members.voters, listed));
    let agrees = listed.is_empty() || (added.is_empty() && missing.is_empty());
    (!agrees).then_some((added, missing))
}

#[cfg(test)]
mod tests;
