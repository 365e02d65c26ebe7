//! The steps of `--transfers`, and their tables. Each step runs its own rounds.
//!
//! | file | what it does |
//! |---|---|
//! | `migration` | `ringlog migrate` against MirrorMaker 2 |
//! | `backup` | backup and restore: their rates, increments and memory |

pub mod backup;
pub mod migration;

use crate::Outcome;
use crate::feature_page::{pair, sections};
use crate::generator::Topic;
use crate::results::Results;
use crate::run::Turn;
use crate::server::Server;

const PARTITIONS: i32 = 8;
const TOPIC_BYTES: f64 = 3e9;
const RECORD_BYTES: f64 = 1024.0;

/// Writes a topic, and one with a tenth of its size.
fn write_topics<'a>(turn: &Turn, server: &'a Server) -> Outcome<[Topic<'a>; 2]> {
    let topics = ["large", "small"].map(|name| Topic::existing(server, name));
    for (topic, bytes) in topics.iter().zip([TOPIC_BYTES, TOPIC_BYTES / 10.0]) {
        topic.fill(PARTITIONS, turn.setup.scale.sized(bytes))?;
    }
    server.await_idle()?;
    Ok(topics)
}

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    let (tools, sizes) = (pair("MirrorMaker 2", "ringlog migrate"), pair("a tenth of the data", "all"));
    sections(
        results,
        &[
            ("Migration, MB/s", "migration-rate", &tools),
            ("Migration, CPU s/GB", "migration-cpu", &tools),
            ("Backup, MB/s", "backup-rate", &pair("consume", "backup")),
            ("Restore, MB/s", "restore-rate", &pair("produce", "restore")),
            ("An increment, MB", "increment", &pair("new batches", "uploaded")),
            ("Peak memory of a migration, MiB", "migration-memory", &sizes),
            ("Peak memory of a backup, MiB", "backup-memory", &sizes),
            ("Peak memory of a restore, MiB", "restore-memory", &sizes),
        ],
    )
}
