//! The flags of `ringlog start`. `resolve` merges them with the environment and the configuration file.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{ArgAction, Args, ValueEnum};

use super::children::{console_address, registry_address};
use ringlog_client::units;
use ringlog_client::units::{CoreList, Voter};

/// Options of `ringlog start`.
#[derive(Args, Debug, Clone)]
pub struct StartArgs {
    /// Data directory; created if absent. Repeatable, once for each drive
    #[arg(long, value_name = "DIR", default_value = "./ringlog-data")]
    pub data_dir: Vec<PathBuf>,
    /// Listener for clients, such as SASL_SSL://:9093; repeatable. No name means PLAINTEXT, :PORT all interfaces, port 0 a free port
    #[arg(long, value_name = "[NAME://]HOST:PORT", default_value = "127.0.0.1:9092")]
    #[arg(action = ArgAction::Append, value_parser = listeners)]
    pub listen: String,
    /// Address advertised to a listener's clients; repeatable [default: the listen address, or for a wildcard the canonical host name]
    #[arg(long, value_name = "[NAME://]HOST:PORT", action = ArgAction::Append, value_parser = listeners)]
    pub advertise: Option<String>,
    /// Listener for metrics and health checks, or `off`
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9640", value_parser = http_address)]
    pub http: String,
    /// Broker id, unique in the cluster
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(i32).range(0..))]
    pub node_id: i32,
    /// Listener for Raft and replication; required in a cluster
    #[arg(long, value_name = "HOST:PORT", value_parser = listen_address)]
    pub peer_listen: Option<String>,
    /// Address advertised to other brokers [default: this node's address in --voters, else the peer listener]
    #[arg(long, value_name = "HOST:PORT", value_parser = listen_address)]
    pub peer_advertise: Option<String>,
    /// Founding voters of the metadata quorum, with their peer addresses [default: this node alone]
    #[arg(long, value_name = "ID@HOST:PORT,...", value_delimiter = ',', value_parser = units::voter)]
    pub voters: Vec<Voter>,
    /// Peer addresses of an existing cluster to join
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = units::address)]
    pub join: Vec<String>,
    /// Rack of this broker, for replica placement and fetching from the nearest replica
    #[arg(long, value_name = "NAME")]
    pub rack: Option<String>,
    #[command(flatten)]
    pub cpu: CpuArgs,
    /// Raise a lower metadata level to 14. Stop all brokers first; there is no rollback
    #[arg(long)]
    pub upgrade: bool,
    /// Configuration file: Kafka's server.properties, or TOML with the same keys [env: RINGLOG_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Set any key of the configuration file; repeatable
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = units::name_value)]
    pub settings: Vec<(String, String)>,
    #[command(flatten)]
    pub logging: LogArgs,
    // The full path makes clap parse the whole `Option`, which is `None` for `off`.
    /// Also run the web console, on this loopback address or 127.0.0.1:9680
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = "on")]
    #[arg(value_parser = console_address, default_value = "off", hide_default_value = true)]
    pub console: std::option::Option<SocketAddr>,
    /// Also run the schema registry, on this address or 127.0.0.1:8081
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = "on")]
    #[arg(value_parser = registry_address, default_value = "off", hide_default_value = true)]
    pub registry: std::option::Option<SocketAddr>,
    /// Allow a data directory on tmpfs, for tests; nothing is durable there
    #[arg(long)]
    pub ephemeral: bool,
    /// File of NAME=PASSWORD lines: the users that a cluster creates once, such as the first admin
    #[arg(long, value_name = "FILE")]
    pub bootstrap_user_file: Option<String>,
    /// Read the variables and files of the image `apache/kafka`. Only the image's script passes it
    #[arg(long, hide = true)]
    pub kafka_image: bool,
}

#[derive(Args, Debug, Clone)]
pub struct CpuArgs {
    /// Number of shards, the threads that own partitions [default: cores minus one physical core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub shards: Option<u32>,
    /// Cores to run on, such as 0-3,6; threads are pinned if there are 4 or more [default: all allowed cores]
    #[arg(long, value_name = "LIST", value_parser = units::core_list)]
    pub cores: Option<CoreList>,
    /// Core for the thread that runs Raft and the controller
    #[arg(long, value_name = "N")]
    pub control_core: Option<u32>,
}

#[derive(Args, Debug, Clone)]
pub struct LogArgs {
    /// Log level: error, warn, info, debug, trace, or a filter such as info,ringlog::shard=debug
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub log: String,
    /// Log format
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,
}

/// `HOST:PORT`, or `:PORT`.
pub(crate) fn listen_address(text: &str) -> Result<String, String> {
    let is_port_only = text.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
    if is_port_only { Ok(text.to_owned()) } else { units::address(text) }
}

/// A list of listen addresses, each with an optional `NAME://`.
pub(super) fn listeners(text: &str) -> Result<String, String> {
    for item in text.split(',').map(str::trim) {
        listen_address(item.split_once("://").map_or(item, |(_, address)| address))?;
    }
    Ok(text.to_owned())
}

/// A listen address, or `off`.
pub(super) fn http_address(text: &str) -> Result<String, String> {
    listen_address(text).or_else(|_| units::address_or_off(text))
}

/// Form of log lines on stderr.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}
