//! `ringlog remote take-over`.

use std::time::Duration;

use clap::Args;
use ringlog_api::alter_backup::AlterBackupRequest;
use ringlog_api::describe_archive::{DescribeArchiveRequest, Described};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::{Client, caps};
use ringlog_client::output::{confirm, print_json, print_line};
use ringlog_machine::data_plane::export::Alter;
use ringlog_machine::tiered::archive::owner::ClaimState;
use serde_json::json;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLLS_MAX: usize = 300;

#[derive(Args, Debug)]
pub(super) struct TakeOverArgs {
    /// Do not ask for confirmation on a terminal
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &TakeOverArgs) -> Result<(), Failure> {
    let mut client = args.connect.client()?;
    let before = describe(&mut client)?.claim;
    if before.is_lost() {
        let question = "this cluster will delete archived records by its own topics and retention. Is the other copy stopped \
                        for good, or does it have another store?";
        if !args.yes && confirm(question) == Some(false) {
            return Err(Failure::failed("nothing was changed; answer `y`, or use --yes"));
        }
        let response = client.call_any(&AlterBackupRequest(Alter::TakeOver), caps::ANY)?;
        response.0.map_err(|error| Failure::failed(format!("cannot take over: {}", error.message)))?;
    }
    for _ in 0..POLLS_MAX {
        let claim = describe(&mut client)?.claim;
        match claim.state {
            ClaimState::Held if args.connect.json => {
                return print_json(&json!({"changed": before.is_lost()}));
            }
            ClaimState::Held => return print_line("this cluster owns its archives"),
            ClaimState::Lost if claim != before => {
                return Err(Failure::failed(
                    "another copy has taken over later (stop it, and check the clocks)",
                ));
            }
            _ => std::thread::sleep(POLL_INTERVAL),
        }
    }
    Err(Failure::failed("the take-over waits for the object store (see `ringlog cluster status`)"))
}

fn describe(client: &mut Client) -> Result<Box<Described>, Failure> {
    let response = client.call_any(&DescribeArchiveRequest::default(), caps::ANY)?;
    response.0.map_err(|error| Failure::failed(format!("cannot describe the archives: {}", error.message)))
}
