//! The brokers and data directories that stay slower than their peers.
//!
//! A *demoted* replica leads only as a last resort, and is in an ISR only if that needs it. It keeps copying.

use super::codec::{DecodeError, Reader, Writer};
use super::image::Health;
use ringlog_storage::PartitionKey;
use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::Uuid;

/// A broker, or one of its data directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    pub node: i32,
    pub directory: Option<Uuid>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Symptom {
    ProcessPauses,
    DriveStalls,
    DriveHangs,
    /// On the links to most peers.
    PacketLoss,
    /// Packet loss whose cause may be at either end.
    LossyLink,
}

impl Symptom {
    /// Its name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Symptom::ProcessPauses => "process_pauses",
            Symptom::DriveStalls => "drive_stalls",
            Symptom::DriveHangs => "drive_hangs",
            Symptom::PacketLoss => "packet_loss",
            Symptom::LossyLink => "lossy_link",
        }
    }

    /// A degradation changes only to a more severe symptom.
    pub(crate) fn severity(self) -> u8 {
        match self {
            Symptom::LossyLink => 0,
            Symptom::ProcessPauses | Symptom::DriveStalls => 1,
            Symptom::PacketLoss => 2,
            Symptom::DriveHangs => 3,
        }
    }

    pub(crate) fn is_network(self) -> bool {
        matches!(self, Symptom::PacketLoss | Symptom::LossyLink)
    }
}

/// Why a subject is degraded, as measured when that began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Degradation {
    pub symptom: Symptom,
    /// How much of a typical second it loses, or how many of a thousand packets.
    pub lost_ms: u64,
    /// The same for its median peer.
    pub peers_lost_ms: u64,
    /// By the wall clock.
    pub since_ms: i64,
    /// How long it must be healthy to return.
    pub probation_ms: u64,
    /// False if it is only reported.
    pub is_demoted: bool,
}

/// The evidence.
impl fmt::Display for Degradation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.symptom {
            Symptom::ProcessPauses => "the process is paused",
            Symptom::DriveStalls => "the drive stalls",
            Symptom::DriveHangs => return f.write_str("the drive hangs"),
            Symptom::PacketLoss => return write_loss(f, "its links to most peers", self.lost_ms),
            Symptom::LossyLink => return write_loss(f, "its link to another degraded broker", self.lost_ms),
        };
        write!(f, "{what} for {} ms each second (peers: {} ms)", self.lost_ms, self.peers_lost_ms)
    }
}

fn write_loss(f: &mut fmt::Formatter<'_>, links: &str, per_mille: u64) -> fmt::Result {
    match per_mille {
        1_000.. => write!(f, "replication is stuck in retransmissions on {links}"),
        _ => write!(f, "{} % of the packets are lost on {links}", per_mille / 10),
    }
}

/// A subject's new state. `None` is healthy.
///
/// ```text
/// 31  node | optional directory id | optional { symptom u8 | lost ms | peers' lost ms | since ms | probation ms | demoted u8 }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthChange {
    pub subject: Subject,
    pub degradation: Option<Degradation>,
}

impl HealthChange {
    pub(super) fn write(&self, w: &mut Writer<'_>) {
        w.signed(self.subject.node.into());
        w.option(self.subject.directory, Writer::id);
        w.option(self.degradation, |w, it| {
            w.u8(it.symptom as u8);
            w.unsigned(it.lost_ms);
            w.unsigned(it.peers_lost_ms);
            w.signed(it.since_ms);
            w.unsigned(it.probation_ms);
            w.u8(it.is_demoted.into());
        });
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<HealthChange, DecodeError> {
        use Symptom::{DriveHangs, DriveStalls, LossyLink, PacketLoss, ProcessPauses};
        let symptoms = [ProcessPauses, DriveStalls, DriveHangs, PacketLoss, LossyLink];
        let subject = Subject { node: r.small()?, directory: r.option(Reader::id)? };
        let degradation = r.option(|r| {
            Ok(Degradation {
                symptom: *symptoms.get(usize::from(r.u8()?)).ok_or(DecodeError::Invalid("symptom"))?,
                lost_ms: r.unsigned()?,
                peers_lost_ms: r.unsigned()?,
                since_ms: r.signed()?,
                probation_ms: r.unsigned()?,
                is_demoted: r.u8()? != 0,
            })
        })?;
        Ok(HealthChange { subject, degradation })
    }
}

impl<'a> Health<'a> {
    pub fn degraded(self) -> &'a std::collections::BTreeMap<Subject, Degradation> {
        &self.0.health.degraded
    }

    /// The path of a subject's directory, or its id if the path is unknown. `None` for a whole broker.
    pub fn subject_path(self, subject: Subject) -> Option<String> {
        let id = subject.directory?;
        Some(self.0.directory(subject.node, id).map_or_else(|| id.to_string(), |it| it.path.clone()))
    }

    pub(crate) fn is_demoted(self, subject: Subject) -> bool {
        self.degraded().get(&subject).is_some_and(|it| it.is_demoted)
    }

    /// The brokers that are demoted with all their directories.
    pub fn demoted_brokers(self) -> impl Iterator<Item = i32> {
        self.degraded()
            .iter()
            .filter(|(subject, it)| it.is_demoted && subject.directory.is_none())
            .map(|(subject, _)| subject.node)
    }

    /// Whether a broker is degraded for [`Symptom::PacketLoss`].
    pub fn loses_packets(self, node: i32) -> bool {
        self.degraded()
            .get(&Subject { node, directory: None })
            .is_some_and(|it| it.symptom == Symptom::PacketLoss)
    }

    /// The demotions of a replica's broker and of its directory.
    fn demotions(self, node: i32, key: &PartitionKey) -> impl Iterator<Item = Symptom> {
        let covers = move |it: &Subject| {
            it.node == node && (it.directory.is_none() || it.directory == self.0.directory_of(node, key))
        };
        self.degraded()
            .iter()
            .filter(move |(subject, it)| it.is_demoted && covers(subject))
            .map(|(_, it)| it.symptom)
    }

    pub fn is_replica_demoted(self, node: i32, key: &PartitionKey) -> bool {
        self.demotions(node, key).next().is_some()
    }

    /// Whether a replica's directory is full or hangs.
    pub(super) fn refuses_records(self, node: i32, key: &PartitionKey) -> bool {
        self.0.is_replica_full(node, key) || self.demotions(node, key).any(|it| it == Symptom::DriveHangs)
    }

    /// Whether a replica leads only if no other can.
    pub fn is_last_resort(self, node: i32, key: &PartitionKey) -> bool {
        self.0.is_replica_full(node, key) || self.is_replica_demoted(node, key)
    }
}
