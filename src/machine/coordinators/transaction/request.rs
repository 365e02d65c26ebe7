//! Clients' requests to a transaction coordinator, and their replies.

use crate::base::error::ErrorCode;
use crate::data_plane::export::HoldStamp;
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::{Outcome, Producer};
use std::sync::Arc;

/// A request to a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// From a producer.
    Producer(Request),
    /// [`Alter::Hold`](crate::data_plane::export::Alter::Hold), with its id.
    Hold(u64),
    /// [`Alter::Release`](crate::data_plane::export::Alter::Release), with its id.
    Release(u64),
}

impl From<Request> for Input {
    fn from(request: Request) -> Input {
        Input::Producer(request)
    }
}

/// A request about one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// InitProducerId.
    Init {
        /// The transactional id.
        id: Arc<str>,
        /// `transaction.timeout.ms`.
        timeout_ms: i32,
        /// The client's producer, if it continues after an error (KIP-360).
        producer: Option<Producer>,
        /// See [`Reply::NeedsProducerId`].
        unused_producer_id: Option<i64>,
    },
    /// AddPartitionsToTxn and AddOffsetsToTxn.
    Add {
        /// The transactional id.
        id: Arc<str>,
        /// The client's producer.
        producer: Producer,
        /// The partitions.
        partitions: Vec<PartitionKey>,
    },
    /// EndTxn.
    End {
        /// The transactional id.
        id: Arc<str>,
        /// The client's producer.
        producer: Producer,
        /// Commit or abort.
        outcome: Outcome,
        /// Whether the client takes a new epoch from the response: from version 5 on.
        bumps_epoch: bool,
        /// See [`Reply::NeedsProducerId`].
        unused_producer_id: Option<i64>,
    },
}

impl Request {
    /// The transactional id.
    #[must_use]
    pub fn id(&self) -> &Arc<str> {
        let (Request::Init { id, .. } | Request::Add { id, .. } | Request::End { id, .. }) = self;
        id
    }

    /// The request to send after [`Reply::NeedsProducerId`].
    #[must_use]
    pub fn with_unused_producer_id(mut self, producer_id: i64) -> Request {
        if let Request::Init { unused_producer_id, .. } | Request::End { unused_producer_id, .. } = &mut self
        {
            *unused_producer_id = Some(producer_id);
        }
        self
    }
}

/// The reply to an [`Input`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The producer that the client continues with.
    Done(Producer),
    /// The request has failed. After a retriable error it may still take effect. A limit gives POLICY_VIOLATION.
    Failed(ErrorCode),
    /// Nothing has changed. The id is new or its epochs are used up: send the request again with a new producer id.
    NeedsProducerId,
    /// To [`Input::Hold`] and [`Input::Release`].
    Held(HoldStamp),
}

impl Reply {
    /// The result of an [`Input::Hold`] or an [`Input::Release`].
    pub fn held(self) -> Result<HoldStamp, ErrorCode> {
        match self {
            Reply::Held(stamp) => Ok(stamp),
            Reply::Failed(error) => Err(error),
            Reply::Done(_) | Reply::NeedsProducerId => unreachable!("only producers get these"),
        }
    }
}
