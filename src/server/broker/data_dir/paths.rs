//! The configured directories, and the mistakes that show in their paths.

use ringlog_machine::cluster::config::{Settings, split_list};
use ringlog_machine::cluster::metadata::directories::DIRECTORIES_MAX;
use ringlog_machine::control_plane::files::directories::{Location, Locations};
use ringlog_storage::disk::RealDisk;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// Entries that only Kafka's log directories have.
const KAFKA_ENTRIES: [&str; 5] = [
    "meta.properties",
    "__cluster_metadata-0",
    "recovery-point-offset-checkpoint",
    "replication-offset-checkpoint",
    "log-start-offset-checkpoint",
];
/// The most nested symbolic links that are followed.
const LINKS_MAX: u32 = 8;

pub(super) struct Listed {
    /// As the operator wrote it.
    pub path: PathBuf,
    absolute: String,
    disk: RealDisk,
}

impl Listed {
    fn new(path: &Path) -> Listed {
        let absolute: PathBuf = std::path::absolute(path).as_deref().unwrap_or(path).components().collect();
        Listed { path: path.to_owned(), absolute: absolute.display().to_string(), disk: RealDisk::new(path) }
    }

    fn location(&self) -> Location<'_> {
        Location { path: &self.absolute, disk: &self.disk }
    }
}

pub(super) struct Paths {
    pub data: Vec<Listed>,
    /// `metadata.log.dir`, unless it names a data directory.
    pub metadata: Option<Listed>,
    /// The data directory that `metadata.log.dir` names.
    pub named_home: Option<usize>,
}

impl Paths {
    /// Checks the paths, and changes nothing. `log.dirs` counts if it includes `data_dir`.
    pub fn of(data_dir: &Path, settings: &Settings, metadata: Option<&Path>) -> Result<Paths, String> {
        let list = settings.get("log.dirs").map_or("", String::as_str);
        let mut data: Vec<&Path> = split_list(list).map(Path::new).collect();
        if !data.contains(&data_dir) {
            data = vec![data_dir];
        }
        if data.len() > DIRECTORIES_MAX {
            return Err(format!(
                "a broker can have at most {DIRECTORIES_MAX} data directories: list one for each drive"
            ));
        }
        for (index, path) in data.iter().enumerate() {
            refuse_kafka(path, "--data-dir or log.dirs")?;
            data[..index].iter().try_for_each(|earlier| refuse_overlap(earlier, path))?;
        }
        metadata.map_or(Ok(()), |path| refuse_kafka(path, "metadata.log.dir"))?;
        let named_home = metadata.map(real).and_then(|named| {
            data.iter().position(|path| real(path) == named || real(&path.join("metadata")) == named)
        });
        let metadata = metadata.filter(|_| named_home.is_none()).map(Listed::new);
        Ok(Paths { data: data.into_iter().map(Listed::new).collect(), metadata, named_home })
    }

    pub fn locations(&self) -> Locations<'_> {
        let data = self.data.iter().map(Listed::location).collect();
        Locations { data, metadata: self.metadata.as_ref().map(Listed::location) }
    }
}

/// Like `canonicalize`, for a path that need not exist yet.
fn real(path: &Path) -> PathBuf {
    follow_links(std::path::absolute(path).as_deref().unwrap_or(path), LINKS_MAX)
}

fn follow_links(path: &Path, links_left: u32) -> PathBuf {
    let mut real = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            real.pop();
            continue;
        }
        let next = real.join(component);
        real = match next.read_link() {
            Ok(target) if links_left > 0 => follow_links(&real.join(target), links_left - 1),
            _ => next,
        };
    }
    real
}

fn refuse_overlap(a: &Path, b: &Path) -> Result<(), String> {
    // Only the inode shows a bind mount.
    let inode = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    if real(a) == real(b) || (inode(a).is_some() && inode(a) == inode(b)) {
        return Err(format!("{} and {} are the same data directory: list it once", a.display(), b.display()));
    }
    match [(a, b), (b, a)].into_iter().find(|(inner, outer)| real(inner).starts_with(real(outer))) {
        Some((inner, outer)) => Err(format!(
            "the data directory {} is inside {}: list separate directories, one for each drive",
            inner.display(),
            outer.display()
        )),
        None => Ok(()),
    }
}

fn refuse_kafka(dir: &Path, setting: &str) -> Result<(), String> {
    // Release 0.1.0 had no such check, and a directory that it has used must still open.
    if dir.join("VERSION").exists() {
        return Ok(());
    }
    let Some(entry) = KAFKA_ENTRIES.iter().find(|entry| dir.join(entry).exists()) else { return Ok(()) };
    Err(format!(
        "{} is a Kafka log directory (it has {entry}), which Ringlog cannot read; nothing was changed. Set {setting} \
         to an empty directory, and copy the topics as docs/operating/migrating.md describes",
        dir.display()
    ))
}
