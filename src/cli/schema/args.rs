//! The flags of `ringlog schema`.

use std::path::PathBuf;

use clap::builder::Resettable;
use clap::{Arg, Args, Subcommand};

use super::input::{self, Format, ReferenceArg, Version};
use ringlog_client::schema::RegistryArgs;

const EXAMPLES: &str = "\
Examples:
  ringlog schema register orders-value order.avsc
  ringlog schema check payments-value payment.proto --reference money.proto=money:1
  ringlog schema get orders-value --version 1";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, mut_args(with_default_registry))]
pub(crate) struct SchemaArgs {
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) registry: RegistryArgs,
    #[command(subcommand)]
    pub(super) command: SchemaCommand,
}

#[derive(Subcommand, Debug)]
pub(super) enum SchemaCommand {
    /// List the subjects, or the versions of one
    List {
        /// Subject whose versions to list
        subject: Option<String>,
        /// Include soft-deleted subjects or versions
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema
    #[command(disable_version_flag = true)]
    Get {
        /// Subject, such as TOPIC-value
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// Version of the subject
        #[arg(long, value_name = "N", default_value = "latest")]
        version: Version,
        /// Also find a soft-deleted version
        #[arg(long)]
        deleted: bool,
        /// Schema id, instead of a subject
        #[arg(long, value_name = "N", conflicts_with_all = ["subject", "version"])]
        id: Option<u32>,
    },
    /// Add a schema to a subject, unless the subject has it
    #[command(disable_version_flag = true)]
    Register(FileArgs),
    /// Check that a schema is compatible with a subject; exit with 1 if it is not
    #[command(disable_version_flag = true)]
    Check {
        #[command(flatten)]
        file: FileArgs,
        /// Compare only with this version [default: those that the compatibility level requires]
        #[arg(long, value_name = "N")]
        version: Option<Version>,
    },
    /// Show or set a compatibility level
    Compatibility {
        /// Subject [default: the level of all subjects without their own]
        subject: Option<String>,
        /// none, backward, forward or full; add -transitive to compare with all versions
        #[arg(long, value_name = "LEVEL", value_parser = input::level)]
        set: Option<&'static str>,
        /// Remove the subject's own level
        #[arg(long, requires = "subject", conflicts_with = "set")]
        reset: bool,
    },
    /// Delete a subject or one version; records stay readable unless it is permanent
    #[command(disable_version_flag = true)]
    Delete(DeleteArgs),
}

#[derive(Args, Debug)]
pub(super) struct FileArgs {
    /// Subject, such as TOPIC-value
    pub subject: String,
    /// File with the schema, or - for standard input
    pub file: PathBuf,
    /// Format of the schema [default: from the extension .avsc, .proto or .json]
    #[arg(long, ignore_case = true)]
    pub format: Option<Format>,
    /// The subject that defines an Avro type, a Protobuf import or a $ref; repeatable
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]")]
    pub references: Vec<ReferenceArg>,
    /// Let the registry normalize the schema
    #[arg(long)]
    pub normalize: bool,
}

#[derive(Args, Debug)]
pub(super) struct DeleteArgs {
    /// Subject
    pub subject: String,
    /// Delete only this version: a number, or latest
    #[arg(long, value_name = "N")]
    pub version: Option<Version>,
    /// Remove the schemas too, so that their records can no longer be decoded
    #[arg(long)]
    pub permanent: bool,
    /// Succeed if the subject or version does not exist
    #[arg(long)]
    pub if_exists: bool,
    /// Do not ask for confirmation of --permanent on a terminal
    #[arg(short, long)]
    pub yes: bool,
}

/// Other commands use a registry only if one is named.
fn with_default_registry(arg: Arg) -> Arg {
    let arg = arg.global(true).requires(Resettable::Reset);
    match arg.get_id().as_str() {
        "schema_registry" => arg
            .help("URL of the registry")
            .env("RINGLOG_SCHEMA_REGISTRY")
            .hide_env_values(true)
            .default_value("http://127.0.0.1:8081"),
        _ => arg,
    }
}
