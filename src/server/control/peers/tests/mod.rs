//! Brokers on executors of their own, on loopback.

mod away;
mod lab;
mod strangers;
mod talk;
mod tls;
