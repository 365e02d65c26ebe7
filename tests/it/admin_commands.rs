//! `group`, `topic`, `cluster` and `bench` report the truth and escape text from clients.
