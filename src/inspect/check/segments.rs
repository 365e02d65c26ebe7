//! Checking a partition's segments, batch by batch, and their indexes against them.

use std::io;

use indicatif::ProgressBar;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::find_invalid;
use ringlog_storage::checkpoint::SegmentState;
use ringlog_storage::compaction::CompactionState;
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::disk::{Disk, Open, block_ceil, is_damage, read_file};
use ringlog_storage::epochs::Epochs;
use ringlog_storage::index::{IndexError, Place, SegmentIndex};
use ringlog_storage::salvage::{Part, SegmentWalk};
use ringlog_storage::survey::Surveyed;

use super::report::{Finding, Offsets, Repair, Report};
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::cluster::metadata::Image;

/// What to do where a log lacks its first segments.
const START_LATER: &str = "start the broker; retention or `ringlog topic trim` moves the log start past this \
                           segment, and records that other in-sync replicas have are copied again";

/// Something wrong in a segment.
struct Wrong {
    position: u64,
    what: String,
    /// Offset after the last good record before it.
    from: i64,
    /// First offset that is known to be good again.
    to: i64,
}

/// Checks one partition.
pub fn check_partition(
    disk: &dyn Disk,
    image: &Image,
    partition: &Surveyed,
    bar: &ProgressBar,
    report: &mut Report,
) -> io::Result<()> {
    let (key, compaction) = (partition.state.key, partition.state.compaction());
    let last = partition.state.segments.len() - 1;
    // Below the log start the files of closed segments may be gone already. That the last one was closed, only the log says.
    let is_below = |at: usize, segment: &SegmentState| {
        let is_closed = at < last || partition.log_segments.last().is_some_and(|base| *base > segment.base);
        is_closed && segment.end <= partition.log_start
    };
    let segments = partition.state.segments.iter().enumerate();
    let segments: Vec<_> = segments.filter(|(at, segment)| !is_below(*at, segment)).collect();
    let first = first_there(disk, image, key, &compaction, &segments)?;
    let (mut found, mut uncounted) = (Vec::new(), partition.tail.segments.clone());
    let mut previous: Option<&SegmentState> = None;
    for (at, segment) in segments {
        let id = compaction.segment(segment.base);
        let path = id.log_file(&key);
        let mut wrongs = Vec::new();
        if let Some(before) = previous.filter(|before| before.end != segment.base) {
            let what = format!(
                "the previous segment ends at offset {}, not at this segment's base offset",
                before.end
            );
            wrongs.push(Wrong { position: 0, what, from: before.end, to: segment.base });
        }
        previous = Some(segment);
        if segment.bytes > 0 || !uncounted.contains(&segment.base) {
            uncounted.remove(&segment.base);
            check_segment(disk, &path, (segment, &partition.epochs), at < last, bar, report, &mut wrongs)?;
        }
        if at < last {
            check_index(disk, &id.index_file(&key), segment, &path, report)?;
        }
        found.extend(wrongs.into_iter().map(|wrong| (segment.base, wrong)));
    }
    report.segments += uncounted.len();
    report.batches += partition.tail.batches;
    report.bytes += partition.tail.bytes;
    for corrupt in partition.tail.corrupt.iter().filter(|it| it.offsets.end > partition.log_start) {
        let (from, to) = (corrupt.offsets.start, corrupt.offsets.end);
        found.push((
            corrupt.segment,
            Wrong { position: corrupt.position, what: corrupt.what.clone(), from, to },
        ));
    }
    let mut is_cut = false;
    for (segment, wrong) in found {
        let (repair, loses) = if first.is_some_and(|first| segment < first) {
            (Repair::No(START_LATER), Vec::new())
        } else if std::mem::replace(&mut is_cut, true) {
            (Repair::WithEarlier, Vec::new())
        } else {
            let loses = vec![Offsets::new(image, key, wrong.from, partition.end.max(partition.log_start))];
            (Repair::Truncate { segment, bytes: wrong.position, end: wrong.from }, loses)
        };
        report.findings.push(Finding {
            path: compaction.segment(segment).log_file(&key),
            position: Some(wrong.position),
            what: wrong.what,
            touches: vec![Offsets::new(image, key, wrong.from, wrong.to)],
            repair,
            loses,
        });
    }
    report.partitions += 1;
    Ok(())
}

/// Base offset of the first of these segments that is there, if the log can do without those before it.
fn first_there(
    disk: &dyn Disk,
    image: &Image,
    key: PartitionKey,
    compaction: &CompactionState,
    segments: &[(usize, &SegmentState)],
) -> io::Result<Option<i64>> {
    // The broker reads its own topics from their start, and nobody can trim them: only a cut lets it go on.
    if image.topic(key.topic).is_some_and(|topic| is_internal(&topic.name)) {
        return Ok(None);
    }
    for (_, segment) in segments {
        if segment.bytes == 0 || exists(disk, &compaction.segment(segment.base).log_file(&key))? {
            return Ok(Some(segment.base));
        }
    }
    Ok(None)
}

/// Whether there is such a file.
pub fn exists(disk: &dyn Disk, path: &str) -> io::Result<bool> {
    match disk.open(path, Open::Read) {
        Ok(_) => Ok(true),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}

/// Reads the recorded bytes of a segment.
fn check_segment(
    disk: &dyn Disk,
    path: &str,
    (segment, epochs): (&SegmentState, &Epochs),
    is_sealed: bool,
    bar: &ProgressBar,
    report: &mut Report,
    wrongs: &mut Vec<Wrong>,
) -> io::Result<()> {
    let mut walk = match SegmentWalk::open(disk, path, segment.base, Some(segment.bytes)) {
        Ok(walk) => walk,
        Err(e) if e.kind() == io::ErrorKind::NotFound && segment.bytes == 0 => return Ok(()),
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            let what = format!("the file is missing; the checkpoint expects {} bytes", segment.bytes);
            wrongs.push(Wrong { position: 0, what, from: segment.base, to: segment.end });
            return Ok(());
        }
        Err(e) => return Err(e),
    };
    report.segments += 1;
    let size = disk.open(path, Open::Read)?.size()?;
    if is_sealed && size > block_ceil(segment.bytes) {
        report.notes.push(format!(
            "{path} has {size} bytes, but was sealed at {}; the rest is ignored",
            segment.bytes
        ));
    }
    let (mut expected, mut is_open) = (segment.base, None::<usize>);
    let mut invalid = None;
    while let Some(part) = walk.next_part() {
        match part {
            Part::Batch { position, info, bytes } => {
                report.batches += 1;
                if let Some(at) = is_open.take() {
                    wrongs[at].to = info.base_offset.clamp(expected, segment.end.max(expected));
                } else if !info.continues(expected) {
                    let what =
                        format!("the batch starts at offset {}, expected {expected}", info.base_offset);
                    let to = info.base_offset.clamp(expected, segment.end.max(expected));
                    wrongs.push(Wrong { position, what, from: expected, to });
                } else if let Err(cause) = epochs.verify(&info) {
                    let what = format!("the batch at offset {expected} is damaged: {cause}");
                    wrongs.push(Wrong { position, what, from: expected, to: info.last_offset() + 1 });
                }
                if let Some(found) = find_invalid(bytes, DecodeLimits::MAX) {
                    found.add_to(&mut invalid);
                }
                expected = info.last_offset() + 1;
            }
            Part::Damage(damage) => {
                is_open = Some(wrongs.len());
                let what = format!("{} ({} corrupt bytes)", damage.what, damage.to - damage.from);
                wrongs.push(Wrong { position: damage.from, what, from: expected, to: segment.end });
            }
        }
        bar.set_position(report.bytes + walk.position());
    }
    report.notes.extend(invalid.map(|found| format!("{path}: {found}")));
    let end = walk.end();
    if end < segment.bytes {
        let what = format!("unexpected end of file; the checkpoint expects {} bytes", segment.bytes);
        wrongs.push(Wrong { position: end, what, from: expected, to: segment.end });
    } else if expected != segment.end && wrongs.is_empty() {
        let what =
            format!("the segment ends at offset {expected}, but the checkpoint expects {}", segment.end);
        wrongs.push(Wrong { position: end, what, from: expected, to: segment.end });
    }
    if !walk.unreadable().is_empty() {
        report.notes.push(format!("{path}: unreadable disk blocks at bytes {:?}", walk.unreadable()));
    }
    report.bytes += end;
    Ok(())
}

/// Checks a sealed segment's index; that there is none is fine.
fn check_index(
    disk: &dyn Disk,
    path: &str,
    segment: &SegmentState,
    log: &str,
    report: &mut Report,
) -> io::Result<()> {
    let wrong = match read_file(disk, path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => None,
        Err(e) if is_damage(&e) => Some(e.to_string()),
        read => {
            let bytes = read?;
            report.bytes += bytes.len() as u64;
            match SegmentIndex::decode(&bytes, segment.base, segment.bytes) {
                Ok(index) => compare(disk, log, segment, &index)?,
                // A start closed the segment. Readers go on with this one.
                Err(IndexError::Beginning) => None,
                Err(error) => Some(error.to_string()),
            }
        }
    };
    if let Some(what) = wrong {
        let mut finding = Finding::new(path, what, "");
        finding.repair = Repair::RemoveIndex;
        report.findings.push(finding);
    }
    Ok(())
}

/// What differs between an index and the batches of its segment; nothing where those are damaged, too.
fn compare(
    disk: &dyn Disk,
    log: &str,
    segment: &SegmentState,
    index: &SegmentIndex,
) -> io::Result<Option<String>> {
    let mut walk = match SegmentWalk::open(disk, log, segment.base, Some(segment.bytes)) {
        Ok(walk) => walk,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };
    let mut entries = index.entries().peekable();
    let (mut end, mut max_timestamp) = (segment.base, -1);
    while let Some(part) = walk.next_part() {
        let Part::Batch { position, info, .. } = part else { return Ok(None) };
        if let Some((place, before)) = entries.next_if(|(place, _)| place.position <= position) {
            let right = (Place { offset: info.base_offset, position }, max_timestamp);
            if (place, before) != right {
                return Ok(Some(format!(
                    "the index entry for byte {} does not match the segment",
                    place.position
                )));
            }
        }
        end = info.last_offset() + 1;
        max_timestamp = max_timestamp.max(info.max_timestamp);
    }
    let same =
        entries.next().is_none() && (index.end_offset(), index.max_timestamp()) == (end, max_timestamp);
    Ok((!same).then(|| "the index's end offset or max timestamp does not match the segment".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_storage::disk::{Entry, File};
    use std::sync::Arc;

    /// A disk that cannot read any file.
    struct Unreadable;

    impl Disk for Unreadable {
        fn open(&self, _: &str, _: Open) -> io::Result<Arc<dyn File>> {
            Err(io::Error::from_raw_os_error(libc::EIO))
        }
        fn list(&self, _: &str) -> io::Result<Vec<Entry>> {
            unreachable!()
        }
        fn make_dirs(&self, _: &str) -> io::Result<()> {
            unreachable!()
        }
        fn sync_dir(&self, _: &str) -> io::Result<()> {
            unreachable!()
        }
        fn rename(&self, _: &str, _: &str) -> io::Result<()> {
            unreachable!()
        }
        fn remove_file(&self, _: &str) -> io::Result<()> {
            unreachable!()
        }
        fn remove_dir(&self, _: &str) -> io::Result<()> {
            unreachable!()
        }
        fn free_bytes(&self) -> io::Result<u64> {
            unreachable!()
        }
    }

    #[test]
    fn an_index_that_cannot_be_read_is_a_finding_and_ends_no_check() {
        let mut report = Report::default();
        check_index(&Unreadable, "0.idx", &SegmentState::empty(0), "0.log", &mut report).unwrap();
        assert_eq!(report.findings[0].repair, Repair::RemoveIndex);
    }
}
