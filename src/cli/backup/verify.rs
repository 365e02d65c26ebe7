//! `ringlog backup verify`.

use clap::Args;
use indicatif::HumanBytes;
use ringlog_transfer::backup::verify::{PROBLEMS_MAX, Verified, Verify};
use serde_json::{Value, json};

use crate::store::StoreArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{counted, print_json, print_line};
use ringlog_client::transfer::{self, Endpoints};
use ringlog_platform::objects::Access;

#[derive(Args, Debug)]
pub(super) struct VerifyArgs {
    /// Also download every object and check its checksums
    #[arg(long)]
    deep: bool,
    /// Print only JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) fn run(args: &VerifyArgs) -> Result<(), Failure> {
    let endpoints = Endpoints { store: Some(args.store.open(Access::Read)?), ..Endpoints::default() };
    let verified = transfer::run(&mut Verify::new(args.deep), endpoints)?;
    let printed =
        if args.json { print_json(&to_json(&verified, args.deep)) } else { print(&verified, args.deep) };
    if verified.problems.is_empty() {
        return printed;
    }
    Err(Failure::failed(format!(
        "the backup is damaged, which affects {} of {} (replace the objects from a copy, or run `ringlog backup create --full`)",
        verified.damaged_points.len(),
        counted(verified.points, "restore point"),
    )))
}

fn print(verified: &Verified, is_deep: bool) -> Result<(), Failure> {
    for problem in &verified.problems {
        let points = match problem.points[..] {
            [] => "unfinished backup".to_owned(),
            [only] => format!("point {only}"),
            [first, .., last] => format!("points {first} to {last}"),
        };
        print_line(&format!("{points}: {}", problem.message))?;
    }
    match verified.problems.len() {
        0 => print_line(&format!(
            "verified {}: {} ({}) have the right {}",
            counted(verified.points, "restore point"),
            counted(verified.objects, "object"),
            HumanBytes(verified.bytes),
            if is_deep { "checksums" } else { "sizes; --deep also reads them" },
        )),
        PROBLEMS_MAX => print_line(&format!("at most {PROBLEMS_MAX} problems are shown")),
        _ => Ok(()),
    }
}

fn to_json(verified: &Verified, is_deep: bool) -> Value {
    let problems = verified.problems.iter().map(|it| json!({"message": it.message, "points": it.points}));
    json!({
        "deep": is_deep,
        "points": verified.points,
        "objects": verified.objects,
        "bytes": verified.bytes,
        "problems": problems.collect::<Value>(),
        "damaged_points": verified.damaged_points,
    })
}
