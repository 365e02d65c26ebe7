//! What a benchmark found, for people and as the JSON that cli.md fixes.

use std::cmp::Reverse;

use serde_json::{Map, Value, json};

use super::meter::Measured;
use super::stats::Counts;
use crate::failure::Failure;
use crate::output::{counted, print_json, print_lines};

/// A finished run.
pub struct Report {
    /// What was done, in words.
    pub title: String,
    /// The settings, as JSON fields.
    pub settings: Map<String, Value>,
    /// Counts of all threads.
    pub counts: Counts,
    /// Latency and CPU time.
    pub measured: Measured,
}

impl Report {
    fn seconds(&self) -> f64 {
        (self.measured.window_ns as f64 / 1e9).max(1e-9)
    }

    /// A latency quantile; none if no latency was recorded, because 0 would look like a result.
    pub fn quantile_us(&self, quantile: f64) -> Option<f64> {
        let latency = &self.measured.latency;
        (!latency.is_empty()).then(|| tenths(latency.value_at_quantile(quantile) as f64 / 1e3))
    }

    /// The same as text, in milliseconds.
    pub fn quantile_ms(&self, quantile: f64) -> String {
        self.quantile_us(quantile).map_or("-".to_owned(), |us| format!("{:.3}", us / 1e3))
    }

    fn broker_cpu_s(&self) -> Option<f64> {
        self.measured.broker_cpu_ms.map(|ms| ms as f64 / 1e3)
    }

    fn broker_cpu_s_per_gb(&self) -> Option<f64> {
        self.broker_cpu_s().filter(|_| self.counts.bytes > 0).map(|s| s / (self.counts.bytes as f64 / 1e9))
    }

    fn broker_cpu_us_per_request(&self) -> Option<f64> {
        self.broker_cpu_s()
            .filter(|_| self.counts.requests > 0)
            .map(|s| s * 1e6 / self.counts.requests as f64)
    }

    /// The JSON document.
    pub fn document(&self) -> Value {
        let rate = |count: u64| tenths(count as f64 / self.seconds());
        let mut document = self.settings.clone();
        let results = json!({
            "duration_s": self.seconds(),
            "records": self.counts.records,
            "bytes": self.counts.bytes,
            "requests": self.counts.requests,
            "records_per_s": rate(self.counts.records),
            "requests_per_s": rate(self.counts.requests),
            "mb_per_s": self.counts.bytes as f64 / 1e6 / self.seconds(),
            "p50_us": self.quantile_us(0.5),
            "p90_us": self.quantile_us(0.9),
            "p99_us": self.quantile_us(0.99),
            "p999_us": self.quantile_us(0.999),
            "max_us": self.quantile_us(1.0),
            "errors": self.counts.failures(),
            "errors_by_cause": self.counts.failures_by_cause(),
            "unanswered": self.counts.unanswered,
            "first_error": self.counts.first_error,
            "broker_cpu_s": self.broker_cpu_s(),
            "broker_cpu_s_per_gb": self.broker_cpu_s_per_gb(),
            "broker_cpu_us_per_request": self.broker_cpu_us_per_request(),
            "client_cpu_s": self.measured.client_cpu_ms as f64 / 1e3,
        });
        let Value::Object(results) = results else { unreachable!("it was written as an object") };
        document.extend(results);
        Value::Object(document)
    }

    /// Prints the report, then fails if there were errors or nothing was measured.
    pub fn print(&self, json: bool) -> Result<(), Failure> {
        let printed = if json { print_json(&self.document()) } else { print_lines(&self.text()) };
        self.check_errors()?;
        match self.counts.requests {
            0 => Err(Failure::failed("no request completed during the measurement; raise --duration")),
            _ => printed,
        }
    }

    /// Fails if any request did, and names the causes, the most frequent first.
    pub fn check_errors(&self) -> Result<(), Failure> {
        let mut causes: Vec<(&str, u64)> = self.counts.failures_by_cause().into_iter().collect();
        if causes.is_empty() {
            return Ok(());
        }
        causes.sort_by_key(|(_, count)| Reverse(*count));
        let causes: Vec<String> = causes.iter().map(|(cause, count)| format!("{cause} ({count})")).collect();
        let errors = counted(self.counts.failures(), "error");
        Err(Failure::failed(format!("the benchmark had {errors}: {}", causes.join(", "))))
    }

    fn text(&self) -> String {
        let counts = &self.counts;
        let per_s = |count: u64| count as f64 / self.seconds();
        let mut text = format!(
            "{}\n{:.1} MB/s  {:.0} records/s  {:.0} requests/s  in {:.1} s  errors {}",
            self.title,
            counts.bytes as f64 / 1e6 / self.seconds(),
            per_s(counts.records),
            per_s(counts.requests),
            self.seconds(),
            counts.failures(),
        );
        if counts.unanswered > 0 {
            text.push_str(&format!(" ({} without a response)", counts.unanswered));
        }
        if self.measured.latency.is_empty() {
            text.push_str("\nlatency     not measured");
        } else {
            let [p50, p90, p99, p999, max] =
                [0.5, 0.9, 0.99, 0.999, 1.0].map(|quantile| self.quantile_ms(quantile));
            text.push_str(&format!(
                "\nlatency     p50 {p50} ms  p90 {p90}  p99 {p99}  p99.9 {p999}  max {max}"
            ));
        }
        if let (Some(per_gb), Some(each)) = (self.broker_cpu_s_per_gb(), self.broker_cpu_us_per_request()) {
            text.push_str(&format!("\nbroker CPU  {per_gb:.3} s/GB  {each:.1} us/request"));
        }
        text.push_str(&format!("\nclient CPU  {:.2} s", self.measured.client_cpu_ms as f64 / 1e3));
        text
    }
}

fn tenths(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hdr::new_histogram;

    fn report() -> Report {
        let mut latency = new_histogram();
        (1..=1000u64).for_each(|us| latency.record(us * 1_000).unwrap());
        let counts = Counts { requests: 1_000, records: 63_000, bytes: 2_000_000_000, ..Counts::default() };
        let measured =
            Measured { latency, broker_cpu_ms: Some(4_000), client_cpu_ms: 10, window_ns: 10_000_000_000 };
        Report { title: "t".into(), settings: Map::new(), counts, measured }
    }

    #[test]
    fn the_fields_of_cli_md_are_there_in_their_units() {
        let document = report().document();
        for (name, expected) in [
            ("records_per_s", 6_300.0),
            ("mb_per_s", 200.0),
            ("p50_us", 500.0),
            ("p99_us", 990.0),
            ("p999_us", 999.0),
            ("max_us", 1_000.0),
            ("errors", 0.0),
            ("broker_cpu_s_per_gb", 2.0),
            ("broker_cpu_us_per_request", 4_000.0),
            ("client_cpu_s", 0.01),
        ] {
            let value = document[name].as_f64().unwrap();
            assert!((value - expected).abs() <= expected * 0.002, "{name}: {value}");
        }
    }

    #[test]
    fn any_error_or_missing_response_fails_the_run() {
        let mut report = report();
        assert!(report.check_errors().is_ok());
        report.counts.unanswered = 1;
        assert_eq!(
            report.check_errors().unwrap_err().to_string(),
            "the benchmark had 1 error: no response (1)"
        );
        report.counts.errors = 30;
        report.counts.causes = [("A".to_owned(), 10), ("B".to_owned(), 20)].into();
        let expected = "the benchmark had 31 errors: B (20), A (10), no response (1)";
        assert_eq!(report.check_errors().unwrap_err().to_string(), expected);
        assert_eq!(report.document()["errors_by_cause"], json!({ "A": 10, "B": 20, "no response": 1 }));
    }

    #[test]
    fn a_run_without_latencies_does_not_report_zero() {
        let mut report = report();
        report.measured.latency.reset();
        assert!(report.document()["p99_us"].is_null() && report.text().contains("not measured"));
    }

    #[test]
    fn without_a_pid_there_is_no_broker_cpu() {
        let mut report = report();
        report.measured.broker_cpu_ms = None;
        assert!(report.document()["broker_cpu_s_per_gb"].is_null());
        assert!(!report.text().contains("broker CPU"));
    }
}
