//! The whole command line of `ringlog start`: the flags of [`StartArgs`], later flags, and which of them were given.

use crate::start_args::StartArgs;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use ringlog_server::config::keys::{self, FLAGS};
use std::net::SocketAddr;
use std::path::PathBuf;

const CONSOLE: &str = "console";
const REGISTRY: &str = "registry";
const EPHEMERAL: &str = "ephemeral";
const KAFKA_IMAGE: &str = "kafka-image";
const USER_FILE: &str = "bootstrap-user-file";

const AFTER_HELP: &str = "\
Flags override environment variables, which override the --config file.
Every setting has a variable too: RINGLOG_NUM_PARTITIONS for num.partitions, RINGLOG_DURABILITY for ringlog.durability.
Sizes and durations take units, such as 512MiB and 7d.

Examples:
  ringlog start --config server.properties
  ringlog start --listen :9092 --data-dir /var/lib/ringlog --set log.retention.ms=3d
  ringlog start --listen PLAINTEXT://127.0.0.1:9092 --listen SASL_SSL://:9093 --set ssl.keystore.location=broker.pem";

/// The flags of `ringlog start`. Until they are resolved, `args.listen` and `args.advertise` are comma-separated lists.
#[derive(Debug, Clone)]
pub(crate) struct StartCommand {
    pub(crate) args: StartArgs,
    /// The data directories after `args.data_dir`.
    pub(super) more_data_dirs: Vec<PathBuf>,
    pub(super) ephemeral: bool,
    pub(super) console: Option<SocketAddr>,
    pub(super) registry: Option<SocketAddr>,
    pub(super) bootstrap_user_file: Option<String>,
    /// Whether the variables and files of the image `apache/kafka` are read.
    pub(super) is_kafka_image: bool,
    /// The flags that are on the command line. The others hold defaults, which a file or the environment overrides.
    pub(super) given: Vec<&'static str>,
}

/// The name by which clap knows a flag.
fn id(flag: &str) -> String {
    flag.replace('-', "_")
}

impl Args for StartCommand {
    fn augment_args(command: Command) -> Command {
        let ephemeral = Arg::new(EPHEMERAL)
            .long(EPHEMERAL)
            .action(ArgAction::SetTrue)
            .help("Allow a data directory on tmpfs, for tests; nothing is durable there");
        let user_file = Arg::new("bootstrap_user_file").long(USER_FILE).value_name("FILE").help(
            "File of NAME=PASSWORD lines: the users that a cluster creates once, such as the first admin",
        );
        // Only the image's script passes it.
        let kafka_image = Arg::new(KAFKA_IMAGE).long(KAFKA_IMAGE).action(ArgAction::SetTrue).hide(true);
        let child = |name| {
            Arg::new(name).long(name).value_name("HOST:PORT").num_args(0..=1).default_missing_value("on")
        };
        let registry = child(REGISTRY)
            .value_parser(super::children::registry_address)
            .help("Also run the schema registry, on this address or 127.0.0.1:8081");
        let console = child(CONSOLE)
            .value_parser(super::children::console_address)
            .help("Also run the web console, on this loopback address or 127.0.0.1:9680");
        let command = StartArgs::augment_args(command)
            .arg(console)
            .arg(registry)
            .arg(ephemeral)
            .arg(user_file)
            .arg(kafka_image)
            .after_help(AFTER_HELP);
        command.mut_args(|arg| {
            let Some((flag, kafka)) = FLAGS.iter().find(|(flag, _)| arg.get_long() == Some(*flag)) else {
                return arg;
            };
            let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
            let key = kafka.map_or_else(|| keys::key(flag), str::to_owned);
            arg.help(format!("{help} [env: {}] [key: {key}]", keys::variable(flag)))
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for StartCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = |flag: &&str| matches.value_source(&id(flag)) == Some(ValueSource::CommandLine);
        let all = |flag| Some(matches.get_many::<String>(flag)?.cloned().collect::<Vec<_>>().join(","));
        let mut args = StartArgs::from_arg_matches(matches)?;
        args.listen = all("listen").expect("it has a default");
        args.advertise = all("advertise");
        Ok(StartCommand {
            args,
            more_data_dirs: matches
                .get_many::<PathBuf>("data_dir")
                .into_iter()
                .flatten()
                .skip(1)
                .cloned()
                .collect(),
            bootstrap_user_file: matches.get_one::<String>(&id(USER_FILE)).cloned(),
            console: matches.get_one::<Option<SocketAddr>>(CONSOLE).copied().flatten(),
            registry: matches.get_one::<Option<SocketAddr>>(REGISTRY).copied().flatten(),
            ephemeral: matches.get_flag(EPHEMERAL),
            is_kafka_image: matches.get_flag(KAFKA_IMAGE),
            given: FLAGS.iter().map(|(flag, _)| *flag).filter(is_given).collect(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
