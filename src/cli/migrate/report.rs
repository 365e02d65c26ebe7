//! Prints the results of `ringlog migrate`.

use serde_json::{Value, json};

use ringlog_client::failure::Failure;
use ringlog_client::output::{Table, counted, print_json, print_line, warn};
use ringlog_transfer::contract::Failure as Problem;
use ringlog_transfer::migrate::{
    Compared, CutoverReport, MirrorReport, PartitionStatus, State, StatusReport, TopicStatus, VerifiedTopic,
};

pub(super) fn mirror(report: MirrorReport, json: bool) -> Result<(), Failure> {
    if json {
        return print_json(
            &json!({ "cut_over": report.is_cut_over, "offsets": report.offsets, "bytes": report.bytes }),
        );
    }
    let next =
        if report.is_cut_over { "all topics are cut over" } else { "run the same command to continue" };
    print_line(&format!(
        "copied {} ({}); {next}",
        counted(report.offsets, "offset"),
        indicatif::HumanBytes(report.bytes)
    ))
}

pub(super) fn status(report: &StatusReport, json: bool) -> Result<(), Failure> {
    let printed = if json {
        let topics: Vec<Value> = report.topics.iter().map(status_json).collect();
        let problems: Vec<_> = report.access_problems.iter().map(|it| &it.0).collect();
        print_json(
            &json!({ "topics": topics, "active_groups": report.active_groups, "access_problems": problems }),
        )
    } else {
        let mut table = Table::new(&["TOPIC", "STATE", "PARTITIONS", "LAG", "EXPIRED"]);
        for topic in &report.topics {
            let numbers =
                [topic.partitions.len() as u64, sum(topic, |it| it.lag), sum(topic, |it| it.expired)];
            let names = [topic.name.clone(), state_name(topic.state).to_owned()];
            table.row(names.into_iter().chain(numbers.map(|it| it.to_string())).collect());
        }
        table.print().and_then(|()| match &report.active_groups[..] {
            [] => Ok(()),
            groups => print_line(&format!("groups with members in the source: {}", groups.join(", "))),
        })
    };
    let problems = report.topics.iter().filter_map(|topic| topic.problem.as_ref());
    fail_with(problems.chain(&report.access_problems).collect()).and(printed)
}

fn status_json(topic: &TopicStatus) -> Value {
    let partitions = topic.partitions.iter().enumerate().map(|(index, it)| {
        json!({
            "partition": index,
            "source_end": it.source_end,
            "copied_end": it.copied_end,
            "lag": it.lag,
            "expired": it.expired,
        })
    });
    json!({
        "topic": topic.name,
        "state": state_name(topic.state),
        "lag": sum(topic, |it| it.lag),
        "expired": sum(topic, |it| it.expired),
        "problem": topic.problem.as_ref().map(|it| &it.0),
        "partitions": partitions.collect::<Vec<_>>(),
    })
}

fn sum(topic: &TopicStatus, value: fn(&PartitionStatus) -> u64) -> u64 {
    topic.partitions.iter().map(value).fold(0, u64::saturating_add)
}

fn state_name(state: State) -> &'static str {
    match state {
        State::NotMirrored => "not-mirrored",
        State::Mirroring => "mirroring",
        State::Stopped => "stopped",
        State::CuttingOver => "cutting-over",
        State::Migrated => "migrated",
    }
}

pub(super) fn verify(topics: &[VerifiedTopic], json: bool) -> Result<(), Failure> {
    let mut table = Table::new(&["TOPIC", "RESULT", "EQUAL", "ONLY-SOURCE", "ONLY-DESTINATION"]);
    let mut documents = Vec::new();
    for VerifiedTopic { name, compared, problem } in topics {
        let Compared { equal, only_in_source, only_in_destination } = *compared;
        let names = [name.clone(), if problem.is_some() { "failed" } else { "ok" }.to_owned()];
        table.row(
            names
                .into_iter()
                .chain([equal, only_in_source, only_in_destination].map(|it| it.to_string()))
                .collect(),
        );
        documents.push(json!({
            "topic": name,
            "equal": equal,
            "only_in_source": only_in_source,
            "only_in_destination": only_in_destination,
            "problem": problem.as_ref().map(|it| &it.0),
        }));
    }
    let printed = if json { print_json(&json!({ "topics": documents })) } else { table.print() };
    fail_with(topics.iter().filter_map(|topic| topic.problem.as_ref()).collect()).and(printed)
}

pub(super) fn cutover(report: &CutoverReport, json: bool) -> Result<(), Failure> {
    let groups = &report.finished.groups;
    for group in &groups.active {
        warn(format_args!("group {group} has members in the destination, and keeps its offsets"));
    }
    let printed = if json {
        print_json(&json!({
            "topics": report.topics,
            "groups": groups.written,
            "skipped_groups": groups.active,
            "abort_markers": report.finished.abort_markers,
            "problems": report.problems.iter().map(|it| &it.0).collect::<Vec<_>>(),
        }))
    } else if report.topics.is_empty() {
        print_line("the topics are already cut over")
    } else {
        let (topics, groups) =
            (counted(report.topics.len(), "topic"), counted(groups.written.len(), "group"));
        print_line(&format!(
            "opened {topics} and wrote the offsets of {groups}; start the clients on this cluster"
        ))
    };
    fail_with(report.problems.iter().collect()).and(printed)
}

/// Prints all problems but the last, which becomes the command's error.
fn fail_with(mut problems: Vec<&Problem>) -> Result<(), Failure> {
    let Some(last) = problems.pop() else { return Ok(()) };
    problems.into_iter().for_each(warn);
    Err(last.clone().into())
}
