//! `ringlog dump`: what is in a file of a data folder. What is damaged is shown as such, with its position, and the
//! dump goes on behind it where it can. Reads only; works beside a running broker too, which may then be writing.

mod checkpoint;
mod groups;
mod metadata;
mod records;
mod segment;
mod transactions;
mod wal;

use std::io::{self, BufWriter, Stdout, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use ringlog_machine::base::escape;
use ringlog_platform::input;
use ringlog_storage::disk::{Disk, RealDisk};
use serde_json::Value;

use ringlog_client::failure::Failure;

/// What `ringlog dump` takes.
#[derive(Args, Debug)]
pub struct DumpArgs {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand, Debug)]
enum What {
    /// Print a write-ahead log (WAL) file: wal/GENERATION/SHARD/N.wal
    Wal(RecordArgs),
    /// Print a log segment: topics/TOPIC_ID/PARTITION/BASE_OFFSET.log
    Segment(SegmentArgs),
    /// Print a segment's index: topics/TOPIC_ID/PARTITION/BASE_OFFSET.idx
    Index(FileArgs),
    /// Print aborted transactions: topics/TOPIC_ID/PARTITION/OFFSET.aborted
    Aborted(FileArgs),
    /// Print a Raft metadata file: metadata/raft/N.log, N.snapshot or current
    Metadata(FileArgs),
    /// Print a checkpoint: checkpoint/GENERATION/SHARD/N.ckpt
    Checkpoint(FileArgs),
}

#[derive(Args, Debug)]
struct FileArgs {
    /// Path of the file to print
    file: PathBuf,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
struct RecordArgs {
    #[command(flatten)]
    file: FileArgs,
    /// Also print the records of each batch, decompressed
    #[arg(long)]
    records: bool,
}

#[derive(Args, Debug)]
struct SegmentArgs {
    #[command(flatten)]
    common: RecordArgs,
    /// In a segment of __consumer_offsets, also decode the records of consumer and share groups; implies --records
    #[arg(long)]
    groups: bool,
}

/// Runs the subcommand.
pub fn run(args: &DumpArgs) -> Result<(), Failure> {
    let (What::Wal(RecordArgs { file, .. })
    | What::Segment(SegmentArgs { common: RecordArgs { file, .. }, .. })
    | What::Index(file)
    | What::Aborted(file)
    | What::Metadata(file)
    | What::Checkpoint(file)) = &args.what;
    let source = Source::of(&file.file)?;
    let mut out = Lines::new(file.json);
    match &args.what {
        What::Wal(args) => wal::dump(&source, args.records, &mut out)?,
        What::Segment(args) => segment::dump(&source, args, &mut out)?,
        What::Index(_) => segment::dump_index(&source, &mut out)?,
        What::Aborted(_) => transactions::dump(&source, &mut out)?,
        What::Metadata(_) => metadata::dump(&source, &mut out)?,
        What::Checkpoint(_) => checkpoint::dump(&source, &mut out)?,
    }
    out.finish()
}

/// The file to be dumped, through the storage's seam.
struct Source {
    disk: RealDisk,
    path: PathBuf,
    name: String,
    /// As the user gave it, for messages.
    shown: String,
}

impl Source {
    fn of(path: &Path) -> Result<Source, Failure> {
        let shown = path.display().to_string();
        match std::fs::metadata(path) {
            Ok(found) if found.is_file() => {}
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
                return Err(Failure::unreadable(path, &e));
            }
            _ => {
                let why = format!("{shown} is not a file: give the path of a file in a data directory");
                return Err(Failure::failed(why));
            }
        }
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name
            .ok_or_else(|| Failure::failed(format!("{shown}: the file name is not valid UTF-8")))?
            .to_owned();
        let folder = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Ok(Source { disk: RealDisk::new(folder), path: path.to_owned(), name, shown })
    }

    fn disk(&self) -> &dyn Disk {
        &self.disk
    }

    /// The whole file: not for segments.
    fn read(&self) -> Result<Vec<u8>, Failure> {
        input::read_file(&self.path, input::DATA_FILE_MIB).map_err(|e| self.failure(&e))
    }

    fn failure(&self, error: &io::Error) -> Failure {
        Failure::unreadable(Path::new(&self.shown), error)
    }

    /// The base offset that a segment's or an index's name tells.
    fn base_offset(&self) -> Option<i64> {
        self.name.split_once('.')?.0.parse().ok().filter(|base| *base >= 0)
    }
}

/// Lines of standard output: text for people, or JSON objects.
struct Lines {
    out: BufWriter<Stdout>,
    json: bool,
}

impl Lines {
    fn new(json: bool) -> Lines {
        Lines { out: BufWriter::new(std::io::stdout()), json }
    }

    /// Prints one line, of whichever kind is wanted.
    fn line(&mut self, text: impl FnOnce() -> String, json: impl FnOnce() -> Value) -> Result<(), Failure> {
        let written = match self.json {
            true => writeln!(self.out, "{}", escape::json(&json().to_string())),
            false => text().split('\n').try_for_each(|line| writeln!(self.out, "{}", escape::terminal(line))),
        };
        written.map_err(|e| Failure::of_stdout(&e))
    }

    fn finish(mut self) -> Result<(), Failure> {
        self.out.flush().map_err(|e| Failure::of_stdout(&e))
    }
}

/// A time in milliseconds since 1970, -1 for none.
fn time_text(ms: i64) -> String {
    if ms < 0 { "none".to_owned() } else { format!("{ms} ms") }
}
