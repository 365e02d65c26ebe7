//! The results of a sweep as a table, a JSON document and a plot.

use std::fs;
use std::path::PathBuf;

use chrono::DateTime;
use ringlog_client::failure::Failure;
use ringlog_client::output::{Table, counted, print_json, print_line, print_lines};
use ringlog_platform::clock::wall_ms;
use ringlog_platform::version;
use ringlog_server::host::backend::Backend;
use serde_json::{Map, Value, json};

use super::SweepArgs;
use super::plan::{self, Layout, Load};
use crate::doctor;
use crate::latency::plot::lines::{self, Line, Panel};

/// A figure of the table and of the plot.
struct Column {
    header: &'static str,
    title: &'static str,
    unit: &'static str,
    load: Load,
    /// Its key in the load's JSON report.
    key: &'static str,
}

const COLUMNS: [Column; 6] = [
    Column {
        header: "PRODUCE MB/S",
        title: "Producing batches of 64 KiB",
        unit: "MB/s",
        load: Load::Produce,
        key: "mb_per_s",
    },
    Column {
        header: "CONSUME MB/S",
        title: "Consuming those batches",
        unit: "MB/s",
        load: Load::Consume,
        key: "mb_per_s",
    },
    Column {
        header: "SMALL REQ/S",
        title: "Producing one record of 100 bytes per request",
        unit: "Requests/s",
        load: Load::Small,
        key: "requests_per_s",
    },
    Column {
        header: "CPU US/REQ",
        title: "Broker CPU for each of those requests",
        unit: "µs",
        load: Load::Small,
        key: "broker_cpu_us_per_request",
    },
    Column {
        header: "E2E P50 US",
        title: "End-to-end latency at a fixed rate, p50",
        unit: "µs",
        load: Load::EndToEnd,
        key: "p50_us",
    },
    Column {
        header: "E2E P99 US",
        title: "End-to-end latency at a fixed rate, p99",
        unit: "µs",
        load: Load::EndToEnd,
        key: "p99_us",
    },
];
const TITLE: &str = "Ringlog by shard and drive count";

struct Row {
    layout: Layout,
    loads: Value,
    error: Option<String>,
}

impl Row {
    fn figure(&self, column: &Column) -> Option<f64> {
        self.loads[column.load.name()][column.key].as_f64()
    }

    fn notes(&self) -> impl Iterator<Item = String> {
        let shortened = Load::ALL.into_iter().filter_map(|load| {
            let (name, result) = (load.name(), &self.loads[load.name()]);
            let seconds = result["duration_s"].as_f64().filter(|_| result["ended_early"] == true)?;
            Some(format!("the {name} load reached --keep-free after {seconds:.1} s"))
        });
        shortened.chain(self.error.clone()).map(|note| format!("{}: {note}", self.layout))
    }
}

pub(super) struct Report<'a> {
    args: &'a SweepArgs,
    dir: PathBuf,
    cores: usize,
    /// The findings of `ringlog doctor` before the first load.
    host: Value,
    rows: Vec<Row>,
}

impl<'a> Report<'a> {
    /// Creates the report's directory, which must be new so that no file is overwritten.
    pub(super) fn create(args: &'a SweepArgs, cores: usize) -> Result<Report<'a>, Failure> {
        let now = DateTime::from_timestamp_millis(wall_ms()).unwrap_or_default().format("%Y%m%d-%H%M%S");
        let dir = args.out.clone().unwrap_or_else(|| format!("ringlog-sweep-{now}").into());
        fs::create_dir(&dir).map_err(|error| {
            Failure::failed(format!(
                "cannot create {}: {error}; name a new directory with --out",
                dir.display()
            ))
        })?;
        Ok(Report { args, dir, cores, host: doctor::read_only_document(&args.dirs), rows: Vec::new() })
    }

    /// Adds a row, and rewrites the files.
    pub(super) fn add(
        &mut self,
        layout: Layout,
        loads: Map<String, Value>,
        error: Option<String>,
    ) -> Result<(), Failure> {
        self.rows.push(Row { layout, loads: loads.into(), error });
        let json = format!("{:#}\n", self.document());
        for (name, text) in [("report.json", json), ("report.md", self.markdown()), ("plot.svg", self.plot())]
        {
            let path = self.dir.join(name);
            fs::write(&path, text)
                .map_err(|error| Failure::failed(format!("cannot write {}: {error}", path.display())))?;
        }
        Ok(())
    }

    /// Prints the results. Without any, it removes the empty directory.
    pub(super) fn finish(self, is_json: bool) -> Result<(), Failure> {
        if self.rows.is_empty() {
            let _ = fs::remove_dir(&self.dir);
            return Ok(());
        }
        if is_json {
            return print_json(&self.document());
        }
        print_lines(&self.table())?;
        print_line(&format!("the report and its plot are in {}", self.dir.display()))
    }

    fn directories(&self) -> Vec<String> {
        self.args.dirs.iter().map(|dir| dir.display().to_string()).collect()
    }

    /// The brokers' I/O back end.
    fn backend(&self) -> &'static str {
        Backend::required(&self.args.settings.iter().cloned().collect())
            .unwrap_or_else(Backend::of_host)
            .name()
    }

    fn document(&self) -> Value {
        let row = |Row { layout, loads, error }: &Row| json!({ "shards": layout.shards, "drives": layout.drives, "loads": loads, "error": error });
        json!({
            "version": version::get(),
            "cores": self.cores,
            "io": self.backend(),
            "directories": self.directories(),
            "settings": plan::settings(self.args),
            "host": self.host,
            "report_dir": self.dir.display().to_string(),
            "results": self.rows.iter().map(row).collect::<Value>(),
        })
    }

    /// The table, and the notes on its rows.
    fn table(&self) -> String {
        let mut table =
            Table::new(&[&["DRIVES", "SHARDS"][..], &COLUMNS.map(|column| column.header)].concat());
        let shown = |value: f64| format!("{value:.*}", usize::from(value < 100.0));
        for row in &self.rows {
            let counts = [row.layout.drives, row.layout.shards].map(|count| count.to_string());
            let figures = COLUMNS.iter().map(|column| row.figure(column).map_or("-".to_owned(), shown));
            table.row(counts.into_iter().chain(figures).collect());
        }
        self.rows.iter().flat_map(Row::notes).fold(table.render(), |text, note| text + &note + "\n")
    }

    fn method(&self) -> String {
        format!(
            "One broker of version {} shared {} with the load generator. Producers were measured for {} s after \
             a warm-up of {} s. The fixed rate was {} records/s of 1 KiB. The I/O back end was {}.",
            version::get(),
            counted(self.cores, "core"),
            self.args.duration as f64 / 1e3,
            self.args.warmup as f64 / 1e3,
            self.args.rate,
            self.backend()
        )
    }

    fn markdown(&self) -> String {
        let settings: Vec<_> =
            plan::settings(self.args).iter().map(|(name, value)| format!("{name}={value}")).collect();
        let columns = COLUMNS.map(|column| format!("- `{}`: {}.\n", column.header, column.title)).concat();
        format!(
            "# {TITLE}\n\n{}\n\n- Drives: `{}`\n- Settings: `{}`\n\n```\n{}```\n\n{columns}\n![{TITLE}](plot.svg)\n",
            self.method(),
            self.directories().join("`, `"),
            settings.join("`, `"),
            self.table()
        )
    }

    fn plot(&self) -> String {
        let panels = COLUMNS.map(|column| {
            let line = |rows: &[Row]| Line {
                name: counted(rows[0].layout.drives, "drive"),
                points: rows
                    .iter()
                    .filter_map(|row| Some((row.layout.shards, row.figure(&column)?)))
                    .collect(),
            };
            let lines = self.rows.chunk_by(|a, b| a.layout.drives == b.layout.drives).map(line).collect();
            Panel { title: column.title, unit: column.unit, lines }
        });
        lines::svg(TITLE, &self.method(), "Shards", &panels)
    }
}
