//! Standard error: nothing that matters waits for it, or ends because it cannot be written.
//!
//! The log of a broker goes through a queue to a thread of its own. A terminal that stands still, a pipe that nobody reads
//! or a disk that is full must not stop the shard that has something to say: lines that find no room are left out and
//! counted. Commands without a log write their lines at once.

use crate::logging;
use ringlog_machine::base::escape;
use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

/// Bytes of lines that may wait to be written.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// How long a process that ends waits until its last lines are written.
const FLUSH: Duration = Duration::from_secs(1);
/// A longer message is [`shortened`].
const MESSAGE_BYTES_MAX: usize = 4096;
/// What remains of each end of such a message.
const KEPT_BYTES: usize = 400;

/// Where the log's lines wait; none where there is no log.
static QUEUE: OnceLock<Queue> = OnceLock::new();

#[derive(Default)]
struct Queue {
    lines: Mutex<Lines>,
    changed: Condvar,
}

#[derive(Default)]
struct Lines {
    waiting: Vec<u8>,
    is_writing: bool,
    /// Lines that found no room since this was said last.
    left_out: u64,
    /// The last line is there.
    is_over: bool,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, line: &[u8]) {
        let mut lines = self.lock();
        if lines.is_over {
            return;
        }
        if lines.waiting.len() + line.len() > WAITING_BYTES_MAX {
            lines.left_out += 1;
            return;
        }
        lines.waiting.extend_from_slice(line);
        self.changed.notify_all();
    }

    /// Adds the last line, for which there is always room.
    fn close(&self, line: &str) {
        let mut lines = self.lock();
        lines.waiting.extend_from_slice(line.as_bytes());
        lines.waiting.push(b'\n');
        lines.is_over = true;
        self.changed.notify_all();
    }

    /// Writes what comes, for as long as the process lives, and tells how many lines were left out.
    fn write_to(&self, mut out: impl Write, left_out: impl Fn(u64)) {
        let mut batch = Vec::new();
        loop {
            let mut lines = self.lock();
            lines.is_writing = false;
            self.changed.notify_all();
            let waited = self.changed.wait_while(lines, |lines| lines.waiting.is_empty());
            lines = waited.unwrap_or_else(PoisonError::into_inner);
            lines.is_writing = true;
            batch.clear();
            std::mem::swap(&mut batch, &mut lines.waiting);
            let count = std::mem::take(&mut lines.left_out);
            drop(lines);
            for line in batch.split_inclusive(|byte| *byte == b'\n') {
                // One that fails is lost; for the next there may be room again.
                let _ = out.write_all(line);
            }
            if count > 0 {
                left_out(count);
            }
        }
    }

    fn flush(&self) {
        let is_busy = |lines: &mut Lines| lines.is_writing || !lines.waiting.is_empty();
        drop(self.changed.wait_timeout_while(self.lock(), FLUSH, is_busy));
    }
}

/// The process has a log from here on: what is written to [`Log`] does not wait.
///
/// # Errors
/// There can be no more threads.
pub fn begin() -> io::Result<()> {
    let left_out = |count| {
        logging::warn!(count, "log messages dropped: standard error was blocked");
    };
    let write = move || QUEUE.get_or_init(Queue::default).write_to(io::stderr(), left_out);
    thread::Builder::new().name("log".into()).spawn(write)?;
    QUEUE.get_or_init(Queue::default);
    Ok(())
}

/// Takes the lines of the log, each in one write.
pub struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(queue) = QUEUE.get() {
            queue.add(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Omits the middle of a message that quotes long input. The place and the cause precede the quote, and the fix follows it.
pub fn shortened(message: &str) -> Cow<'_, str> {
    if message.len() <= MESSAGE_BYTES_MAX {
        return Cow::Borrowed(message);
    }
    let start = message.floor_char_boundary(KEPT_BYTES);
    let end = message.ceil_char_boundary(message.len() - KEPT_BYTES);
    Cow::Owned(format!("{}[{} bytes omitted]{}", &message[..start], end - start, &message[end..]))
}

/// Writes an escaped line for people, in a command without a log.
pub fn say(line: impl Display) {
    let line = line.to_string();
    // Whoever cannot be told is served all the same.
    let _ = io::stderr().write_all(format!("{}\n", escape::terminal(&shortened(&line))).as_bytes());
}

/// Says why the process ends, as its last line; where there is a log, without waiting for it to be written. Of several
/// threads that find a reason only the first goes on: what the others ran into would hide it.
pub fn last(line: &str) {
    static IS_ENDING: AtomicBool = AtomicBool::new(false);
    while IS_ENDING.swap(true, Ordering::AcqRel) {
        thread::park();
    }
    match QUEUE.get() {
        Some(queue) => queue.close(&escape::terminal(&shortened(line))),
        None => say(line),
    }
}

/// Waits until the log is written, but not for ever: the process is about to end.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Receiver, Sender, channel};

    /// Tells what is written to it, and is done with it once it is let.
    struct Stuck {
        told: Sender<Vec<u8>>,
        let_go: Receiver<()>,
    }

    impl Write for Stuck {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.told.send(line.to_vec()).unwrap();
            let _ = self.let_go.recv();
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_long_message_keeps_both_ends() {
        let fits = "é".repeat(MESSAGE_BYTES_MAX / 2);
        assert_eq!(shortened(&fits), fits);
        let end = "é".repeat(199);
        assert_eq!(shortened(&format!("<{fits}>")), format!("<{end}[3300 bytes omitted]{end}>"));
    }

    #[test]
    fn who_logs_does_not_wait_and_what_found_no_room_is_counted() {
        let queue: &'static Queue = Box::leak(Box::default());
        let ((told, written), (go, let_go), (tell, left_out)) = (channel(), channel(), channel());
        let out = Stuck { told, let_go };
        thread::spawn(move || queue.write_to(out, |count| tell.send(count).unwrap()));
        queue.add(b"first\n");
        assert_eq!(written.recv().unwrap(), b"first\n", "and there it stands still");
        let long = [vec![b'x'; WAITING_BYTES_MAX / 2], vec![b'\n']].concat();
        (0..3).for_each(|_| queue.add(&long));
        queue.close("last");
        queue.add(b"hides the reason\n");
        drop(go);
        assert_eq!(written.recv().unwrap(), long);
        assert_eq!(written.recv().unwrap(), b"last\n");
        assert_eq!(left_out.recv(), Ok(2));
        queue.flush();
        assert!(written.try_recv().is_err() && queue.lock().waiting.is_empty());
    }
}
