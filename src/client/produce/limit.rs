//! The largest request that the brokers read. They answer a larger one only by closing the connection.

use crate::kafka::Client;
use crate::kafka::records::{self, ProducerTag, Record};
use crate::settings;
use ringlog_storage::compression::Codec;

const SETTING: &str = "socket.request.max.bytes";
/// The setting's default, which is assumed if the user may not read it.
const DEFAULT_BYTES: usize = 100 << 20;
/// The setting is not read for smaller batches, which every topic accepts by default.
const ORDINARY_BYTES: usize = 1 << 20;
/// Covers the headers of a request and of its batch.
const HEADER_BYTES: usize = 1 << 10;

/// The brokers' limit, once it was needed.
#[derive(Default)]
pub struct RequestLimit(Option<usize>);

impl RequestLimit {
    /// `wanted`, or as many bytes of records as fit into a request.
    pub fn cap(&mut self, client: &mut Client, wanted: usize) -> usize {
        if wanted <= ORDINARY_BYTES {
            return wanted;
        }
        wanted.min(self.bytes(client).saturating_sub(HEADER_BYTES))
    }

    /// Fails if the record does not fit into a request of its own.
    pub fn check(&mut self, client: &mut Client, record: &Record, codec: Codec) -> Result<(), String> {
        let size = record.size();
        let room = self.cap(client, size);
        let compressed = || records::encode(std::slice::from_ref(record), codec, ProducerTag::NONE).len();
        if size <= room || (codec != Codec::None && compressed() <= room) {
            return Ok(());
        }
        Err(format!(
            "a record of {size} bytes does not fit into a request, which {SETTING} limits to {} bytes; \
             split or compress the record",
            self.bytes(client)
        ))
    }

    fn bytes(&mut self, client: &mut Client) -> usize {
        let mut read = || {
            let (_, all) = settings::of_broker(client, None).ok()?;
            all.into_iter().find(|it| it.name == SETTING)?.value?.parse().ok()
        };
        *self.0.get_or_insert_with(|| read().unwrap_or(DEFAULT_BYTES))
    }
}
