//! Ties the checks to the alert rules, and to the results that Prometheus gives for the rules' own tests.

use serde_json::{Value, json};

use super::*;
use ringlog_server::telemetry::readings::{CURRENT, Readings, STEP_MS, Series, WITH_HISTORY, parse_labels};

fn read(name: &str) -> Value {
    let path = format!("{}/../../tools/prometheus/{name}", env!("CARGO_MANIFEST_DIR"));
    yaml_serde::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[test]
fn the_checks_are_the_alert_rules() {
    let file = read("alerts.yml");
    let rules: Vec<_> = items(&file["groups"]).iter().flat_map(|group| items(&group["rules"])).collect();
    assert_eq!(rules.len(), CHECKS.len());
    let compact = |expression: &str| expression.split_whitespace().collect::<String>();
    for (rule, check) in rules.into_iter().zip(CHECKS) {
        assert_eq!(
            json!([
                rule["alert"],
                rule["labels"]["severity"],
                compact(text(&rule["expr"])),
                rule["annotations"]["runbook"]
            ]),
            json!([check.alert, check.severity, compact(check.expression), check.runbook])
        );
        assert!([0, query::minutes(text(&rule["for"]))].contains(&check.lasts_minutes), "{}", check.alert);
    }
    let used: BTreeSet<_> = CHECKS.iter().flat_map(|check| query::metrics(check.expression)).collect();
    assert_eq!(used, CURRENT.iter().chain(WITH_HISTORY).copied().collect());
}

/// Expands promtool's notation, in which `1+2x3` is 1, 3, 5, 7.
fn expand(values: &str) -> impl Iterator<Item = Option<f64>> {
    values.split(' ').flat_map(|run| {
        let (run, times) = run.split_once('x').unwrap_or((run, "0"));
        let (start, step) = run.find(['+', '-']).map_or((run, "0"), |at| run.split_at(at));
        let [start, step] = [start, step].map(|number| number.parse::<f64>().unwrap());
        (0..=times.parse::<u32>().unwrap()).map(move |index| Some(start + step * f64::from(index)))
    })
}

fn without_series() -> Readings {
    Readings {
        late_shards: 0,
        ages_ms: (0..62).map(|minute| minute * STEP_MS).collect(),
        metrics: CURRENT.iter().chain(WITH_HISTORY).map(|name| ((*name).to_owned(), Vec::new())).collect(),
    }
}

/// The input of one of promtool's tests, with only the history that brokers keep.
fn survey_of(case: &Value, minute: usize) -> Survey {
    let mut survey = Survey::default();
    survey.scrapes.now_s = 60.0 * minute as f64;
    for input in items(&case["input_series"]) {
        let (name, labels) = text(&input["series"]).split_once('{').unwrap();
        let count = 1 + minute / query::minutes(text(&case["interval"]));
        // YAML reads `0x40` as a number.
        let zeros = input["values"].as_u64().map(|number| format!("{number:#x}"));
        let mut values: Vec<_> =
            expand(zeros.as_deref().unwrap_or_else(|| text(&input["values"]))).take(count).collect();
        values.reverse();
        values.truncate(if WITH_HISTORY.contains(&name) { count } else { 1 });
        let labels = parse_labels(labels);
        if labels["job"] == "ringlog" {
            let broker = survey.scrapes.brokers.entry(labels["instance"].as_bytes()[0].into());
            broker
                .or_insert_with(without_series)
                .metrics
                .entry(name.to_owned())
                .or_default()
                .push(Series { labels, values });
        }
    }
    survey
}

#[test]
fn the_problems_are_the_alerts_that_prometheus_fires() {
    let mut seen = BTreeSet::new();
    for case in items(&read("alerts_test.yml")["tests"]) {
        let test = &case["promql_expr_test"][0];
        let report = survey_of(case, query::minutes(text(&test["eval_time"]))).report();
        let alert = |sample: &Value| {
            (parse_labels(&text(&sample["labels"])[1..])["alertname"].clone(), sample["value"].clone())
        };
        let firing: BTreeMap<_, _> = items(&test["exp_samples"]).iter().map(alert).collect();
        let found = report.problems.iter().map(|it| (it.alert.to_owned(), json!(it.details.len())));
        assert_eq!(found.collect::<BTreeMap<_, _>>(), firing, "{}", case["name"]);
        assert_eq!(report.state == State::Healthy, firing.is_empty());
        assert!(!report.lines(&[]).concat().contains('?'), "a detail names an unknown label: {report:?}");
        seen.extend(firing.into_keys());
    }
    assert_eq!(seen.len(), CHECKS.len(), "each rule needs a test in which it fires");
}

#[test]
fn a_fault_counts_at_once_and_a_brief_rebalance_does_not() {
    let report = survey_of(&read("alerts_test.yml")["tests"][0], 7).report();
    let has = |alert| report.problems.iter().any(|problem| problem.alert == alert);
    assert!(has("RinglogRemoteStoreFailing") && !has("RinglogGroupRebalancing") && !has("RinglogIsrChurn"));
}

#[test]
fn a_group_is_behind_if_its_lag_is_large_and_old_and_not_about_to_be_gone() {
    let file = read("alerts_test.yml");
    let case = items(&file["tests"]).iter().find(|case| text(&case["name"]).contains("consumer")).unwrap();
    let details = |minute| survey_of(case, minute).report().problems.into_iter().flat_map(|it| it.details);
    let groups = |minute| {
        details(minute).map(|it| it.split([' ', ':']).nth(1).unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(groups(0), [""; 0]);
    (2..=25).for_each(|minute| assert_eq!(groups(minute), ["slow", "stopped"], "in minute {minute}"));
    let check = CHECKS.iter().find(|check| check.alert == checks::CONSUMER_LAG).unwrap();
    assert!(check.expression.contains(&format!("ringlog_consumer_lag_records > {HARMLESS_LAG_MAX} and")));
}

#[test]
fn what_was_not_checked_is_not_healthy() {
    let state = |change: fn(&mut Survey)| {
        let mut survey = Survey::default();
        survey.scrapes.brokers.insert(1, without_series());
        change(&mut survey);
        survey.report().state
    };
    assert_eq!(state(|_| ()), State::Healthy);
    assert_eq!(state(|it| it.scrapes.brokers.clear()), State::Unknown);
    assert_eq!(state(|it| drop(it.scrapes.brokers.insert(2, Readings::default()))), State::Unknown);
    assert_eq!(state(|it| it.scrapes.brokers.get_mut(&1).unwrap().late_shards = 1), State::Unknown);
    assert_eq!(state(|it| it.unchecked.push("denied".into())), State::Unknown);
    assert_eq!(state(|it| it.add_down_broker(2, "timeout")), State::Critical);
}
