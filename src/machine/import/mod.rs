//! The broker's side of an import, which fills a new topic with another log's records at their original offsets.

pub mod request;
