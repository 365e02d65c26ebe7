//! A consumer's side of an incremental fetch session.

use ringlog_machine::data_plane::fetch_session::{
    FINAL_EPOCH, FetchPartition, FetchRequest, INITIAL_EPOCH, NO_SESSION, next_epoch,
};

/// The log has one topic.
pub type Wanted = FetchPartition<()>;

pub struct Session {
    id: i32,
    epoch: i32,
    /// The partitions of the last request, with those that it has left out.
    known: Vec<Wanted>,
}

impl Session {
    pub fn new(is_wanted: bool) -> Session {
        Session {
            id: NO_SESSION,
            epoch: if is_wanted { INITIAL_EPOCH } else { FINAL_EPOCH },
            known: Vec::new(),
        }
    }

    pub fn id(&self) -> i32 {
        self.id
    }

    /// An incremental request names only what has changed.
    pub fn request(&mut self, wanted: Vec<Wanted>) -> FetchRequest<()> {
        let known = std::mem::replace(&mut self.known, wanted.clone());
        let known = if self.epoch > INITIAL_EPOCH { known } else { Vec::new() };
        let is_gone = |old: &&Wanted| !wanted.iter().any(|new| new.partition == old.partition);
        FetchRequest {
            session_id: self.id,
            session_epoch: self.epoch,
            uses_topic_ids: true,
            forgotten: known.iter().filter(is_gone).map(|old| ((), old.partition)).collect(),
            partitions: wanted.iter().filter(|new| !known.contains(new)).cloned().collect(),
        }
    }

    /// A response has named this session, or none.
    pub fn on_response(&mut self, id: i32) {
        self.id = id;
        if self.epoch != FINAL_EPOCH {
            self.epoch = if id == NO_SESSION { INITIAL_EPOCH } else { next_epoch(self.epoch) };
        }
    }
}
