//! What `ringlog recover-quorum` prints: what may be lost, and what to do next.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ringlog_storage::PartitionKey;
use ringlog_storage::survey::Surveyed;
use serde::Serialize;
use serde_json::json;

use super::RecoverQuorumArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{self, Table, counted};
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::cluster::metadata::id_text;
use ringlog_machine::cluster::metadata::survivors::Survival;
use ringlog_machine::control_plane::consensus::log::Stored;
use ringlog_machine::control_plane::control::recovery::Recovery;
use ringlog_machine::control_plane::files::recovery::EXPORT;

/// The name of a partition's state, and its meaning.
type State = (&'static str, &'static str);

const IN_SYNC: State = ("in_sync", "a survivor has every record that was acknowledged with acks=all");
const OUT_OF_SYNC: State = ("out_of_sync", "the records after the survivor's end offset are lost");
const NEEDS_ELECTION: State = (
    "needs_election",
    "all surviving replicas may lack records; elect one with `ringlog cluster elect --unclean --topic TOPIC`",
);
const LOST: State = ("lost", "no replica survives, so the partition restarts empty");
const UNASSIGNED: State = (
    "unassigned",
    "the new cluster does not use this directory's log; a start may delete it, so keep a copy",
);

pub(super) struct Report<'a> {
    pub args: &'a RecoverQuorumArgs,
    pub node: i32,
    /// The Raft log before the recovery.
    pub stored: &'a Stored,
    pub recovery: &'a Recovery,
    pub logs: BTreeMap<PartitionKey, Surveyed>,
    pub is_resumed: bool,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    state: &'static str,
    previous_replicas: Vec<i32>,
    replicas: Vec<i32>,
    min_insync_replicas: Option<usize>,
    local_end_offset: Option<i64>,
}

impl Report<'_> {
    pub(super) fn print(&self) -> Result<(), Failure> {
        let Recovery { snapshot, before, after, .. } = self.recovery;
        let (rows, members, is_done) = (self.rows(), &snapshot.members, self.args.accept_data_loss);
        let lost: Vec<i32> =
            before.brokers().map(|it| it.id).filter(|id| after.broker(*id).is_none()).collect();
        let (term, index, warnings) =
            (self.stored.last_term(), self.stored.last_index(), self.warnings(&rows));
        if self.args.json {
            return output::print_json(&json!({
                "data_dir": self.args.data_dir.display().to_string(), "node": self.node, "recovered": is_done,
                "cluster_id": (if is_done { after } else { before }).cluster_id().map(id_text),
                "metadata_term": term, "metadata_index": index, "metadata_timestamp_ms": before.timestamp_ms(),
                "voter": members.voters.first(), "learners": members.learners, "lost_brokers": lost,
                "partitions": rows, "warnings": warnings,
                "import_file": self.export().map(|path| path.display().to_string()),
            }));
        }
        output::print_lines(&format!(
            "broker {}: its metadata end at term {term}, index {index}\nnew voter: {}  other survivors: {}  lost brokers: {}",
            self.node,
            list(&members.voters),
            list(&members.learners),
            list(&lost)
        ))?;
        print_rows(&rows)?;
        warnings.iter().try_for_each(|warning| output::print_line(&format!("warning: {warning}")))?;
        if is_done {
            let id = id_text(members.cluster);
            output::print_line(&format!(
                "recovered: broker {} now belongs to cluster {id}; start it",
                self.node
            ))?;
        }
        self.export().map_or(Ok(()), |path| {
            output::print_line(&format!(
                "copy {} to each other survivor, and run `ringlog recover-quorum --import FILE` there",
                path.display()
            ))
        })
    }

    fn export(&self) -> Option<PathBuf> {
        let members = &self.recovery.snapshot.members;
        let is_written =
            self.args.accept_data_loss && members.is_voter(self.node) && !members.learners.is_empty();
        is_written.then(|| ringlog_server::control::metadata_dir::home_of(&self.args.data_dir).join(EXPORT))
    }

    /// Users' topics come first.
    fn rows(&self) -> Vec<Row> {
        let state = |survival: Survival| match survival {
            Survival::InSync => IN_SYNC,
            Survival::OutOfSync => OUT_OF_SYNC,
            Survival::NeedsElection => NEEDS_ELECTION,
            Survival::Lost => LOST,
        };
        let planned = self.recovery.partitions.iter().map(|(key, survival)| self.row(key, state(*survival)));
        let held = self.logs.iter().filter(|(_, log)| log.end > log.log_start);
        let unassigned =
            held.map(|(key, _)| self.row(key, UNASSIGNED)).filter(|row| !row.replicas.contains(&self.node));
        let mut rows: Vec<Row> = planned.chain(unassigned).collect();
        rows.sort_by_cached_key(|row| (is_internal(&row.topic), row.topic.clone(), row.partition));
        rows
    }

    fn row(&self, key: &PartitionKey, (state, _): State) -> Row {
        let Recovery { before, after, .. } = self.recovery;
        let topic = after.topic(key.topic).or(before.topic(key.topic));
        let [previous, next] = [before, after].map(|image| image.partition(key.topic, key.partition));
        Row {
            topic: topic.map_or_else(|| key.topic.to_string(), |topic| topic.name.to_string()),
            partition: key.partition,
            state,
            previous_replicas: previous.map(|it| it.replicas.clone()).unwrap_or_default(),
            replicas: next.map(|it| it.replicas.clone()).unwrap_or_default(),
            min_insync_replicas: topic.zip(next).map(|(topic, partition)| after.min_insync(topic, partition)),
            local_end_offset: self.logs.get(key).map(|log| log.end),
        }
    }

    fn warnings(&self, rows: &[Row]) -> Vec<String> {
        let is_planned = self.args.import.is_none() && !self.is_resumed;
        let single = rows.iter().filter(|row| row.min_insync_replicas == Some(1)).count();
        // The durability may be set in a configuration file, which this command does not read.
        let may_lack_tail = rows
            .iter()
            .any(|row| row.state == IN_SYNC.0 && row.previous_replicas.len() > 2 && row.replicas.len() == 1);
        let min_isr = format!(
            "min.insync.replicas is capped at a partition's number of replicas, so acks=all needs only one disk in {}. \
             Topics regain their replication factor as brokers join.",
            counted(single, "partition"),
        );
        let warnings = [
            (
                self.is_resumed,
                "an earlier recovery was interrupted. It can only be completed, with the survivors above.",
            ),
            (
                is_planned,
                "this report rests on this broker's metadata. If the others went on without it, their later records, \
                 topics, settings, and changes of users and ACLs are lost too.",
            ),
            (
                self.recovery.drops_metadata,
                "this broker has later metadata than the new voter. They are discarded, and so are its records that a \
                 partition's new leader lacks: keep a copy of the directory.",
            ),
            (
                is_planned && rows.iter().any(|row| row.state != IN_SYNC.0),
                "where records are lost, committed offsets can be too old or beyond the log end, and transactions can \
                 be incomplete or hang.",
            ),
            (
                is_planned && !self.recovery.after.archives().is_empty(),
                "tiered partitions adopt their archives, and are offline until the store responds. Uploads and deletions wait \
                 for `ringlog remote take-over`.",
            ),
            (
                is_planned && may_lack_tail,
                "with ringlog.durability=quorum, a single surviving replica that crashed can lack the last acknowledged \
                 records, even if it is in_sync.",
            ),
            (is_planned && single > 0, min_isr.as_str()),
            (
                is_planned,
                "the cluster id changes, so the lost brokers can return only with empty data directories. Name every \
                 other intact broker in --survivors. Restart all clients afterwards.",
            ),
        ];
        warnings.iter().filter(|(applies, _)| *applies).map(|(_, text)| (*text).to_owned()).collect()
    }
}

/// Lists the partitions that may lose records, and counts all.
fn print_rows(rows: &[Row]) -> Result<(), Failure> {
    let mut table = Table::new(&["PARTITION", "STATE", "OLD REPLICAS", "NEW REPLICAS", "LOCAL END OFFSET"]);
    let at_risk: Vec<&Row> = rows.iter().filter(|row| row.state != IN_SYNC.0).collect();
    for row in &at_risk {
        let end = row.local_end_offset.map_or_else(|| "-".to_owned(), |end| end.to_string());
        let name = format!("{}-{}", row.topic, row.partition);
        table.row(vec![name, row.state.to_owned(), list(&row.previous_replicas), list(&row.replicas), end]);
    }
    if !at_risk.is_empty() {
        table.print()?;
    }
    for (state, meaning) in [IN_SYNC, OUT_OF_SYNC, NEEDS_ELECTION, LOST, UNASSIGNED] {
        if let count @ 1.. = rows.iter().filter(|row| row.state == state).count() {
            output::print_line(&format!("{state} ({}): {meaning}", counted(count, "partition")))?;
        }
    }
    Ok(())
}

fn list<'a>(nodes: impl IntoIterator<Item = &'a i32>) -> String {
    let nodes: Vec<String> = nodes.into_iter().map(i32::to_string).collect();
    if nodes.is_empty() { "none".to_owned() } else { nodes.join(",") }
}
