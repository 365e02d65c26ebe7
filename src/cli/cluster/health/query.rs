//! Evaluates the part of PromQL that the alert rules use, on the readings of the brokers. The expressions are constants,
//! so one that is not supported is a bug, which the tests find.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex_lite::Regex;
use ringlog_server::telemetry::readings::{Labels, Readings};

/// The binary operators, by rising precedence.
const OPERATORS: [&[&str]; 5] = [&["or"], &["and", "unless"], &["==", "<", ">"], &["-"], &["*", "/"]];

static TOKEN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#""[^"]*"|[\w.]+|[=!][=~]|\S"#).expect("the pattern is valid"));

pub(super) type Vector = BTreeMap<Labels, f64>;
/// A series' times in seconds from now and its values, the newest first. A value is `None` before the series existed.
type Points = Vec<(f64, Option<f64>)>;

enum Value {
    Scalar(f64),
    Vector(Vector),
    /// With its length in minutes.
    Range(BTreeMap<Labels, Points>, usize),
}

/// What Prometheus would have scraped from one cluster. The label `instance` is the broker's id.
#[derive(Default)]
pub(super) struct Scrapes {
    pub brokers: BTreeMap<i32, Readings>,
    /// Seconds since 1970.
    pub now_s: f64,
}

impl Scrapes {
    pub fn evaluate(&self, expression: &str, minutes_ago: usize) -> Vector {
        let tokens: Vec<&str> = TOKEN.find_iter(expression).map(|token| token.as_str()).collect();
        let mut evaluator = Evaluator { scrapes: self, minutes_ago, tokens: &tokens };
        match (evaluator.binary(0), evaluator.tokens) {
            (Value::Vector(vector), []) => vector,
            _ => panic!("unsupported expression: {expression}"),
        }
    }
}

/// The names of the brokers' metrics in an expression.
pub(super) fn metrics(expression: &str) -> impl Iterator<Item = &str> {
    let words = expression.split(|character: char| !character.is_alphanumeric() && character != '_');
    words.filter(|word| word.starts_with("ringlog_") || word.starts_with("process_"))
}

struct Evaluator<'a> {
    scrapes: &'a Scrapes,
    minutes_ago: usize,
    tokens: &'a [&'a str],
}

impl<'a> Evaluator<'a> {
    fn next(&mut self) -> &'a str {
        self.tokens.split_off_first().expect("the expression is complete")
    }

    fn accept(&mut self, token: &str) -> bool {
        self.tokens.first() == Some(&token) && self.next() == token
    }

    /// The items between two brackets. It is empty if no such bracket follows.
    fn list<T>(&mut self, [open, close]: [&str; 2], item: impl Fn(&mut Self) -> T) -> Vec<T> {
        let mut items = Vec::new();
        if self.accept(open) {
            while !self.accept(close) {
                items.push(item(self));
                self.accept(",");
            }
        }
        items
    }

    fn label_names(&mut self, keyword: &str) -> Option<Vec<&'a str>> {
        self.accept(keyword).then(|| self.list(["(", ")"], Self::next))
    }

    fn binary(&mut self, level: usize) -> Value {
        let Some(operators) = OPERATORS.get(level) else { return self.operand() };
        let mut left = self.binary(level + 1);
        while let Some(operator) = operators.iter().find(|operator| self.accept(operator)) {
            let on = self.label_names("on");
            left = combine(left, operator, on.as_deref(), self.binary(level + 1));
        }
        left
    }

    fn operand(&mut self) -> Value {
        if let Some(inner) = self.list(["(", ")"], |it| it.binary(0)).pop() {
            return inner;
        }
        let name = self.next();
        if let Ok(number) = name.parse() {
            return Value::Scalar(number);
        }
        let by = self.label_names("by").unwrap_or_default();
        Value::Vector(match (name, self.list(["(", ")"], |it| it.binary(0)).as_slice()) {
            ("time", []) => return Value::Scalar(self.scrapes.now_s - 60.0 * self.minutes_ago as f64),
            (_, []) => return self.selector(name),
            ("sum", [Value::Vector(vector)]) => aggregate(vector, &by, 0.0, |sum, value| sum + value),
            ("max", [Value::Vector(vector)]) => aggregate(vector, &by, f64::MIN, f64::max),
            ("count", [Value::Vector(vector)]) => aggregate(vector, &by, 0.0, |count, _| count + 1.0),
            ("increase", [Value::Range(range, _)]) => map(range, |points| Some(growth(points)?.0)),
            ("rate", [Value::Range(range, _)]) => {
                map(range, |points| growth(points).map(|(by, seconds)| by / seconds))
            }
            ("predict_linear", [Value::Range(range, minutes), Value::Scalar(ahead_s)]) => {
                map(range, |it| predict(it, *minutes, *ahead_s))
            }
            ("histogram_quantile", [Value::Scalar(share), Value::Vector(buckets)]) => {
                quantiles(*share, buckets)
            }
            _ => panic!("unsupported function: {name}"),
        })
    }

    fn selector(&mut self, name: &str) -> Value {
        let matchers = self.list(["{", "}"], |it| {
            let (label, operator, text) = (it.next(), it.next(), it.next().trim_matches('"'));
            let pattern = if operator.ends_with('~') { text.to_owned() } else { regex_lite::escape(text) };
            (
                label,
                operator.starts_with('='),
                Regex::new(&format!("^({pattern})$")).expect("the pattern is valid"),
            )
        });
        let minutes = self.list(["[", "]"], Self::next).pop().map(minutes);
        // The latest periodic reading is less than a minute old, so a range that ends now needs one more.
        let count = 1 + minutes.unwrap_or(0) + usize::from(self.minutes_ago == 0);
        let mut range = BTreeMap::<Labels, Points>::new();
        for (broker, readings) in &self.scrapes.brokers {
            for series in readings.metrics.get(name).into_iter().flatten() {
                let mut labels = series.labels.clone();
                labels.extend([("job".into(), "ringlog".into()), ("instance".into(), broker.to_string())]);
                let text = |label: &str| labels.get(label).map_or("", String::as_str);
                if matchers
                    .iter()
                    .all(|(label, is_wanted, pattern)| pattern.is_match(text(label)) == *is_wanted)
                {
                    let times = readings.ages_ms.iter().map(|ms| *ms as f64 / -1e3);
                    let points = times.zip(series.values.iter().copied());
                    range.insert(labels, points.skip(self.minutes_ago).take(count).collect());
                }
            }
        }
        match minutes {
            Some(minutes) => Value::Range(range, minutes),
            None => Value::Vector(map(&range, |points| points.first()?.1)),
        }
    }
}

/// Reads a duration such as `5m` or `1h`.
pub(super) fn minutes(text: &str) -> usize {
    let number = |unit| text.strip_suffix(unit)?.parse::<usize>().ok();
    number('m').or(number('h').map(|hours| hours * 60)).expect("a duration is in minutes or hours")
}

fn map<T>(series: &BTreeMap<Labels, T>, value: impl Fn(&T) -> Option<f64>) -> Vector {
    series.iter().filter_map(|(labels, it)| Some((labels.clone(), value(it)?))).collect()
}

fn only(labels: &Labels, names: Option<&[&str]>) -> Labels {
    let mut labels = labels.clone();
    labels.retain(|name, _| names.is_none_or(|names| names.contains(&name.as_str())));
    labels
}

fn aggregate(vector: &Vector, by: &[&str], initial: f64, add: fn(f64, f64) -> f64) -> Vector {
    let mut groups = Vector::new();
    for (labels, value) in vector {
        let total = groups.entry(only(labels, Some(by))).or_insert(initial);
        *total = add(*total, *value);
    }
    groups
}

fn combine(left: Value, operator: &str, on: Option<&[&str]>, right: Value) -> Value {
    let apply = |a: f64, b: f64| match operator {
        "-" => Some(a - b),
        "*" => Some(a * b),
        "/" => Some(a / b),
        "<" => (a < b).then_some(a),
        ">" => (a > b).then_some(a),
        _ => (a == b).then_some(a),
    };
    Value::Vector(match (left, operator, on, right) {
        (Value::Vector(mut left), "and" | "unless", _, Value::Vector(right)) => {
            let keys: BTreeSet<Labels> = right.keys().map(|labels| only(labels, on)).collect();
            left.retain(|labels, _| keys.contains(&only(labels, on)) == (operator == "and"));
            left
        }
        (Value::Vector(left), "or", None, Value::Vector(mut right)) => {
            right.extend(left);
            right
        }
        (Value::Vector(left), _, None, Value::Vector(right)) => {
            left.into_iter().filter_map(|(key, a)| apply(a, *right.get(&key)?).map(|it| (key, it))).collect()
        }
        (Value::Vector(left), _, None, Value::Scalar(b)) => map(&left, |a| apply(*a, b)),
        (Value::Scalar(a), "-", None, Value::Vector(right)) => map(&right, |b| apply(a, *b)),
        (Value::Scalar(a), "*", None, Value::Scalar(b)) => return Value::Scalar(a * b),
        _ => panic!("unsupported operands of {operator}"),
    })
}

/// How much a counter has grown, and in how many seconds. It is never reset, because the readings end with their process.
fn growth(points: &Points) -> Option<(f64, f64)> {
    let [(end_s, last), .., (start_s, first)] = points[..] else { return None };
    Some((last? - first.unwrap_or(0.0), end_s - start_s))
}

/// Extends the least-squares line. Like the rule's delay, the minimum keeps a broker's first writes from being a trend.
fn predict(points: &Points, range_minutes: usize, ahead_s: f64) -> Option<f64> {
    let points_min = (range_minutes / 6).max(3);
    let known: Vec<(f64, f64)> = points.iter().filter_map(|(time, value)| Some((*time, (*value)?))).collect();
    let mean = |of: &dyn Fn(f64, f64) -> f64| {
        known.iter().map(|(x, y)| of(*x, *y)).sum::<f64>() / known.len() as f64
    };
    let (time, value) = (mean(&|x, _| x), mean(&|_, y| y));
    let slope = mean(&|x, y| (x - time) * (y - value)) / mean(&|x, _| (x - time).powi(2));
    (known.len() >= points_min).then(|| value + slope * (known[0].0 + ahead_s - time))
}

/// Interpolates within the bucket that holds the quantile.
fn quantiles(share: f64, buckets: &Vector) -> Vector {
    let mut histograms = BTreeMap::<Labels, Vec<(f64, f64)>>::new();
    for (mut labels, count) in buckets.clone() {
        let Some(bound) = labels.remove("le").and_then(|text| text.parse().ok()) else { continue };
        histograms.entry(labels).or_insert_with(|| vec![(0.0, 0.0)]).push((bound, count));
    }
    histograms.values_mut().for_each(|histogram| histogram.sort_by(|a, b| a.0.total_cmp(&b.0)));
    map(&histograms, |histogram| {
        let rank = share * histogram.last()?.1;
        let pair = histogram.windows(2).find(|pair| pair[0].1 < rank && rank <= pair[1].1)?;
        let ((low, below), (high, within)) = (pair[0], pair[1]);
        Some(if high.is_finite() { low + (high - low) * (rank - below) / (within - below) } else { low })
    })
}
