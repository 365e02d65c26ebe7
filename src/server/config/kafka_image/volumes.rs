//! The data directory of a container whose configuration names none.
//!
//! | Volume at a default of Kafka's | The image's own directory | The broker uses |
//! |---|---|---|
//! | none, or in memory | any | the image's own |
//! | yes | has data | the image's own, with a warning |
//! | yes | is empty | the volume; of two, the first with data |

use super::{Files, Warning};
use crate::config::source::{Entries, Entry};

/// The default of Kafka, and that of the file in its image.
const KAFKA_DEFAULTS: [&str; 2] = ["/tmp/kafka-logs", "/tmp/kraft-combined-logs"];

/// Changes `log.dirs` of the image's own file.
pub(super) fn choose(files: Files<'_>, entries: &mut Entries, is_for_kafka: bool) -> Option<Warning> {
    let own = entries.get("log.dirs")?.clone();
    let mounts = std::fs::read(files.at("/proc/self/mountinfo")).unwrap_or_default();
    let mounts = String::from_utf8_lossy(&mounts);
    let has_data = |directory: &str| files.at(directory).join("VERSION").exists();
    let volumes = KAFKA_DEFAULTS.into_iter().filter(|directory| is_volume(&mounts, directory));
    match volumes.min_by_key(|directory| !has_data(directory)) {
        None => is_for_kafka.then(|| {
            let message = format!("KAFKA_LOG_DIRS is not set, so the data is in {}", own.value);
            Warning::new(message, "mount a volume there to keep the data")
        }),
        Some(volume) if has_data(&own.value) => Some(Warning::new(
            format!("the volume at {volume} is not used, because {} has data", own.value),
            "stop the broker and move the data to the volume, or set KAFKA_LOG_DIRS",
        )),
        Some(volume) => {
            entries.extend([Entry { value: volume.to_owned(), ..own }]);
            None
        }
    }
}

/// Whether a file system that outlives the container is mounted at a path without spaces.
fn is_volume(mountinfo: &str, path: &str) -> bool {
    let mount = mountinfo.lines().rfind(|line| line.split(' ').nth(4) == Some(path));
    let kind = mount.and_then(|line| line.split_once(" - ")?.1.split(' ').next());
    kind.is_some_and(|kind| !["tmpfs", "ramfs"].contains(&kind))
}
