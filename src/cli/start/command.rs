//! The whole command line of `ringlog start`: the flags of [`StartArgs`], and which of them were given.

use crate::start::args::StartArgs;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use ringlog_server::config::keys::{self, FLAGS};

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
    /// The flags that are on the command line. The others hold defaults, which a file or the environment overrides.
    pub(super) given: Vec<&'static str>,
}

/// The name by which clap knows a flag.
fn id(flag: &str) -> String {
    flag.replace('-', "_")
}

impl Args for StartCommand {
    fn augment_args(command: Command) -> Command {
        StartArgs::augment_args(command).after_help(AFTER_HELP).mut_args(|arg| {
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
        Ok(StartCommand { args, given: FLAGS.iter().map(|(flag, _)| *flag).filter(is_given).collect() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
