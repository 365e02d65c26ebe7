//! The whole command line of `ringlog start`: the flags of [`StartArgs`], later flags, and which of them were given.

use crate::cli::start_args::StartArgs;
use crate::config::keys::{self, FLAGS};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

const EPHEMERAL: &str = "ephemeral";

const AFTER_HELP: &str = "\
Flags override environment variables, which override the --config file.
Every setting has a variable too: RINGLOG_NUM_PARTITIONS for num.partitions, RINGLOG_DURABILITY for ringlog.durability.
Sizes and durations take units, such as 512MiB and 7d.

Examples:
  ringlog start --config server.properties
  ringlog start --listen :9092 --data-dir /var/lib/ringlog --set log.retention.ms=3d";

/// The flags of `ringlog start`.
#[derive(Debug, Clone)]
pub(crate) struct StartCommand {
    pub(crate) args: StartArgs,
    pub(super) ephemeral: bool,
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
        let command = StartArgs::augment_args(command).arg(ephemeral).after_help(AFTER_HELP);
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
        Ok(StartCommand {
            args: StartArgs::from_arg_matches(matches)?,
            ephemeral: matches.get_flag(EPHEMERAL),
            given: FLAGS.iter().map(|(flag, _)| *flag).filter(is_given).collect(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
