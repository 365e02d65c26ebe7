//! What the broker logs about a valid configuration. The log starts only once the configuration is known.

use ringlog_platform::logging;
use ringlog_server::config::environment::Unread;
use ringlog_server::config::kafka_image::Warning;

/// One log message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Notice {
    /// Variables that set something.
    Environment(Vec<String>),
    /// Kafka settings without effect.
    Ignored(Vec<String>),
    /// An unknown key in the file, with its place.
    Stray(String),
    /// An invalid value that the default replaces, with its place.
    Defaulted(String),
    /// The password of a store or key keeps its `${...}`, for this reason.
    LiteralPassword(String),
    /// An unknown variable that resembles a known one.
    Misspelled { variable: String, nearest: String },
    /// A variable that is not read.
    Unread(Unread),
    /// A warning about the inputs of the image `apache/kafka`.
    KafkaImage(Warning),
    /// A value that Kafka accepts is replaced by the nearest safe one.
    Adjusted { setting: String, given: String, used: u64 },
    /// An assignor class that Ringlog does not have.
    CustomAssignor { setting: String, class: String },
    /// The heartbeat interval makes the session this long, in ms. Only the controller's session timeout counts.
    LongerSession(u64),
    /// Confluent's tiered storage is enabled.
    ConfluentTiering,
    /// A ZooKeeper-era file starts a single broker.
    NoZooKeeper,
    /// A KRaft file names no quorum, and starts a single broker.
    NoQuorum,
    /// `advertised.listeners` without `listeners`, whose default in Kafka is all interfaces.
    LoopbackOnly { advertised: String },
    /// The host name is advertised because `flag` names no host.
    HostName { flag: &'static str, host: String },
    /// `localhost` is advertised because `flag` names no host and the host name does not resolve.
    NoHostName { flag: &'static str },
}

impl Notice {
    pub(super) fn log(&self) {
        match self {
            Notice::Environment(variables) => {
                logging::info!(variables = %variables.join(","), "read configuration from the environment");
            }
            Notice::Ignored(settings) => {
                logging::info!(settings = %settings.join(","), "ignoring Kafka settings that Ringlog does not need");
            }
            Notice::Stray(reason) => logging::warn!(reason, "ignoring unknown configuration key"),
            Notice::Defaulted(reason) => logging::warn!(reason, "using the default for an invalid setting"),
            Notice::LiteralPassword(reason) => logging::warn!(reason, "using a password as it is written"),
            Notice::Misspelled { variable, nearest } => {
                logging::warn!(%variable, %nearest, "ignoring unknown environment variable");
            }
            Notice::Unread(Unread { variable, is_security: true, fix }) => {
                logging::warn!(%variable, fix, "a security setting has no effect");
            }
            Notice::Unread(Unread { variable, fix, .. }) => {
                logging::warn!(%variable, fix, "ignoring Kafka's environment variable");
            }
            Notice::KafkaImage(Warning { message, fix }) => logging::warn!(fix, "{message}"),
            Notice::Adjusted { setting, given, used } => {
                logging::warn!(%setting, %given, used, "using the nearest safe value of a setting");
            }
            Notice::CustomAssignor { setting, class } => {
                logging::warn!(%setting, %class, "ignoring custom assignor: Ringlog loads no Java classes");
            }
            Notice::LongerSession(session_ms) => logging::warn!(
                session_ms,
                fix = "set broker.session.timeout.ms on all voters: one with a shorter session fences this broker",
                "broker.heartbeat.interval.ms lengthens the session timeout"
            ),
            Notice::ConfluentTiering => logging::warn!(
                fix = "set ringlog.remote.url, and remote.storage.enable=true on each topic",
                "confluent.tier.enable has no effect, so all records stay on the local disks"
            ),
            Notice::NoZooKeeper => logging::warn!(
                fix = "for a cluster, set controller.quorum.voters",
                "Ringlog does not use ZooKeeper; this broker is a cluster of its own"
            ),
            Notice::NoQuorum => logging::warn!(
                fix = "for a cluster, set controller.quorum.voters before the first start",
                "no quorum is configured; this broker is a cluster of its own"
            ),
            Notice::LoopbackOnly { advertised } => logging::warn!(
                %advertised,
                fix = "set listeners=PLAINTEXT://:9092",
                "listeners is not set, so only clients on this host can connect"
            ),
            Notice::HostName { flag, host } => {
                logging::info!(%host, override_with = %flag, "advertising the host name");
            }
            Notice::NoHostName { flag } => logging::warn!(
                override_with = %flag,
                "the host name does not resolve; advertising localhost, which other hosts cannot use"
            ),
        }
    }
}
