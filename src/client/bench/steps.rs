//! Several rates, one after the other: how latency grows with the load, and the highest rate that meets a goal.

use super::ProduceArgs;
use super::produce::measure;
use super::report::Report;
use crate::ConnectArgs;
use crate::failure::Failure;
use crate::output::{print_json, print_line};
use crate::stop::Stop;
use crate::units::Rate;
use serde_json::json;

/// A broker that answers less than this part of what is offered does not keep up.
const KEEPS_UP: f64 = 0.97;

/// A latency that is to be met.
#[derive(Clone, Debug, PartialEq)]
pub struct Goal {
    /// As it was typed.
    text: String,
    /// The part of all requests...
    part: f64,
    /// ... that must be answered within so many microseconds.
    within_us: f64,
}

/// `p99=10ms`, `p99.9=500us`, `max=1s`.
pub fn goal(text: &str) -> Result<Goal, String> {
    let wrong =
        || format!("`{text}` is not a latency goal; use a form such as p99=10ms, p99.9=500us or max=1s");
    let (quantile, time) = text.split_once('=').ok_or_else(wrong)?;
    let percent: Option<f64> = match quantile {
        "max" => Some(100.0),
        quantile => quantile.strip_prefix('p').and_then(|percent| percent.parse().ok()),
    };
    let part = percent.ok_or_else(wrong)? / 100.0;
    let digits = time.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let factor = match &time[digits.len()..] {
        "us" => 1.0,
        "ms" => 1e3,
        "s" => 1e6,
        _ => return Err(wrong()),
    };
    let within_us = digits.parse::<f64>().map_err(|_| wrong())? * factor;
    let is_one = (0.0..=1.0).contains(&part) && within_us > 0.0;
    if is_one { Ok(Goal { text: text.to_owned(), part, within_us }) } else { Err(wrong()) }
}

impl Goal {
    fn is_met(&self, report: &Report) -> bool {
        report.quantile_us(self.part).is_some_and(|us| us <= self.within_us)
    }
}

fn offered(report: &Report, rate: Rate) -> bool {
    let seconds = report.measured.window_ns as f64 / 1e9;
    match rate {
        Rate::Max => true,
        Rate::Bytes(bytes) => report.counts.bytes as f64 / seconds >= bytes * KEEPS_UP,
        Rate::Records(records) => report.counts.records as f64 / seconds >= records * KEEPS_UP,
    }
}

/// Measures each rate until one is too high. A step with errors ends the search and fails the command.
pub fn run(connect: &ConnectArgs, args: &ProduceArgs, stop: &Stop) -> Result<(), Failure> {
    let mut best = None;
    if !connect.json {
        print_line("       RATE  ACHIEVED   P50 MS   P99 MS  P99.9 MS    MAX MS  ERRORS")?;
    }
    for rate in &args.rate.0 {
        let report = measure(connect, args, *rate, stop.clone())?;
        if stop.asked() {
            return report.check_errors().and(print_best(connect, args, best));
        }
        let printed =
            if connect.json { print_json(&report.document()) } else { print_line(&line(&report, *rate)) };
        let keeps_up = offered(&report, *rate) && report.counts.failures() == 0;
        if !keeps_up || args.until.as_ref().is_some_and(|goal| !goal.is_met(&report)) {
            return report.check_errors().and(printed).and(print_best(connect, args, best));
        }
        printed?;
        best = Some(*rate);
    }
    print_best(connect, args, best)
}

fn print_best(connect: &ConnectArgs, args: &ProduceArgs, best: Option<Rate>) -> Result<(), Failure> {
    let goal = args.until.as_ref().map(|goal| goal.text.as_str());
    let best = best.map(|rate| rate.to_string());
    if connect.json {
        return print_json(&json!({"until": goal, "highest_rate": best}));
    }
    let with = goal.map_or(String::new(), |goal| format!(" with {goal}"));
    print_line(&match best {
        Some(rate) => format!("highest sustained rate{with}: {rate}"),
        None => format!("no rate was sustained{with}"),
    })
}

fn line(report: &Report, rate: Rate) -> String {
    let seconds = report.measured.window_ns as f64 / 1e9;
    let done = match rate {
        Rate::Records(_) => format!("{:.0}/s", report.counts.records as f64 / seconds),
        _ => format!("{:.0}MB/s", report.counts.bytes as f64 / seconds / 1e6),
    };
    let [p50, p99, p999, max] = [0.5, 0.99, 0.999, 1.0].map(|quantile| report.quantile_ms(quantile));
    let errors = report.counts.failures();
    format!("{:>11} {done:>9} {p50:>8} {p99:>8} {p999:>9} {max:>9} {errors:>7}", rate.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goals() {
        let found = goal("p99.9=500us").unwrap();
        assert!((found.part - 0.999).abs() < 1e-9 && found.within_us == 500.0);
        assert_eq!(goal("max=1s").map(|goal| (goal.part, goal.within_us)), Ok((1.0, 1e6)));
        for text in ["", "p99", "p99=10", "99=10ms", "p101=1ms", "p99=0ms", "p99=-1ms"] {
            assert!(goal(text).is_err(), "{text}");
        }
    }
}
