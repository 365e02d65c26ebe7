//! The heading and the panels of a plot: latency by percentile, latency and background I/O over time, and stages at each percentile.
//!
//! A run has one dark colour in all panels, and a stage one pale colour in all plots. Lines also differ in their dashes and
//! wide bars are labelled, so that a plot can be read without colour.

use plotters::style::text_anchor::HPos;
use plotters::style::{BLACK, RGBColor, WHITE};

use super::background;
use super::canvas::{Canvas, LABEL, Stroke, Symbol};
use super::chart::{Chart, LEFT, XAxis, YAxis, duration_text};
use super::read::{Interval, Percentile, Run};
use super::text::text_width;
use ringlog_machine::base::latency::Stage;

pub const TITLE: i32 = 27;
const HEADING: i32 = 21;
const BAR_HEIGHT: i32 = 28;

/// Okabe and Ito's palette for colour-blind readers, without black (stalls) and yellow (too pale).
const RUN_COLOURS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(86, 180, 233),
];
const DASHES: [Option<(u32, u32)>; 5] = [None, Some((10, 4)), Some((3, 3)), Some((18, 6)), Some((3, 8))];

/// The percentile axis ends at p99.999.
const NINES_MAX: f64 = 5.0;
/// Points of the percentile curve from one nine to the next.
const POINTS_PER_NINE: f64 = 50.0;

/// Lays out the whole plot. Without a `title` it is derived from the runs.
pub fn plot(width: i32, title: Option<&str>, runs: &[Run]) -> Canvas {
    let mut canvas = Canvas::new(width);
    canvas.height += 14;
    canvas.paragraph(title.unwrap_or(&default_title(runs)), TITLE);
    subtitle(runs).iter().for_each(|line| canvas.paragraph(line, LABEL));
    let curves: Vec<_> = runs.iter().map(percentile_curve).collect();
    let series = time_series(runs);
    let values = curves.iter().chain(series.iter().map(|series| &series.values)).flatten();
    let latency = YAxis::around(values.map(|(_, ns)| *ns));
    percentile_panel(&mut canvas, runs, &curves, &latency);
    time_panels(&mut canvas, runs, &series, &latency);
    stage_panel(&mut canvas, runs);
    canvas.height += 10;
    canvas
}

fn default_title(runs: &[Run]) -> String {
    match (&runs[0].api, runs) {
        _ if runs.iter().any(|run| run.api != runs[0].api) => "Request latency".to_owned(),
        (Some(api), [run]) => {
            let rate = run.latency.len() as f64 / run.seconds;
            let decimals = usize::from(rate < 10.0);
            format!("{api} latency at {rate:.decimals$} requests/s")
        }
        (Some(api), _) => format!("{api} latency"),
        (None, _) => "Client latency".to_owned(),
    }
}

/// The workload of each run, or one line if they share it.
fn subtitle(runs: &[Run]) -> Vec<String> {
    match runs {
        [run] => {
            let size = format!("{} samples in {:.1} s", run.latency.len(), run.seconds);
            vec![run.workload.as_ref().map_or(size.clone(), |workload| format!("{workload}; {size}"))]
        }
        _ if runs.iter().all(|run| run.workload == runs[0].workload) => {
            Vec::from_iter(runs[0].workload.clone())
        }
        _ => {
            runs.iter().filter_map(|run| Some(format!("{}: {}", run.name, run.workload.as_ref()?))).collect()
        }
    }
}

pub fn heading(canvas: &mut Canvas, text: &str) {
    canvas.height += 16;
    canvas.paragraph(text, HEADING);
}

pub fn run_stroke(index: usize) -> Stroke {
    Stroke { colour: RUN_COLOURS[index % RUN_COLOURS.len()], width: 2, dash: DASHES[index % DASHES.len()] }
}

fn run_legend((index, run): (usize, &Run)) -> (Symbol, String) {
    let name = run.api.as_ref().map_or(run.name.clone(), |api| format!("{}: {api}", run.name));
    (Symbol::Line(run_stroke(index)), name)
}

/// ColorBrewer's Set3, and the tan and pink of its Set2.
fn stage_colour(stage: Stage) -> RGBColor {
    match stage {
        Stage::Socket => RGBColor(229, 196, 148),
        Stage::Receive => RGBColor(141, 211, 199),
        Stage::Queue => RGBColor(255, 237, 111),
        Stage::Forward => RGBColor(190, 186, 218),
        Stage::Append => RGBColor(179, 222, 105),
        Stage::Drive => RGBColor(231, 138, 195),
        Stage::Log => RGBColor(253, 180, 98),
        Stage::Sync => RGBColor(128, 177, 211),
        Stage::Replicate => RGBColor(251, 128, 114),
        Stage::Wait => WHITE,
        Stage::Throttle => RGBColor(240, 240, 240),
        Stage::Read => RGBColor(188, 128, 189),
        Stage::Work => RGBColor(217, 217, 217),
        Stage::Answer => RGBColor(252, 205, 229),
        Stage::Send => RGBColor(204, 235, 197),
        Stage::Notice => RGBColor(255, 255, 179),
    }
}

/// The position of a quantile on the percentile axis: 1 for p90, 2 for p99.
fn nines(quantile: f64) -> f64 {
    -(1.0 - quantile).log10()
}

/// The curve ends at the highest percentile that the number of samples supports.
fn percentile_curve(run: &Run) -> Vec<(f64, u64)> {
    let marked: Vec<(f64, u64)> = run.percentiles.iter().map(|at| (nines(at.quantile), at.ns)).collect();
    let end = (run.latency.len() as f64).log10().min(NINES_MAX);
    let steps = (0..=(end * POINTS_PER_NINE) as u32).map(|step| f64::from(step) / POINTS_PER_NINE);
    let between = steps.filter(|x| marked.iter().all(|(marked, _)| (x - marked).abs() > 1e-6));
    let mut curve: Vec<_> =
        between.map(|x| (x, run.latency.value_at_quantile(1.0 - 10f64.powf(-x)))).collect();
    curve.extend(marked);
    curve.sort_by(|a, b| a.0.total_cmp(&b.0));
    curve
}

fn percentile_panel(canvas: &mut Canvas, runs: &[Run], curves: &[Vec<(f64, u64)>], latency: &YAxis) {
    heading(canvas, "Latency by percentile, whole run");
    // The curve ends below the maximum.
    let with_max = |(index, run): (usize, &Run)| {
        let (symbol, name) = run_legend((index, run));
        (symbol, format!("{name}, max {}", duration_text(run.latency.max() as f64)))
    };
    canvas.legend(&runs.iter().enumerate().map(with_max).collect::<Vec<_>>());
    let max = curves.iter().flatten().map(|(x, _)| (x - 1e-6).ceil()).fold(1.0, f64::max);
    let positions = [nines(0.5), 1.0, 2.0, 3.0, 4.0, 5.0];
    let labels = ["p50", "p90", "p99", "p99.9", "p99.99", "p99.999"].map(str::to_owned);
    let ticks = positions.into_iter().zip(labels).filter(|(x, _)| *x <= max).collect();
    let percentiles = XAxis { title: "Percentile", max, ticks };
    let chart = Chart::new(canvas, &percentiles, latency);
    for (index, curve) in curves.iter().enumerate() {
        chart.series(canvas, curve, Symbol::Line(run_stroke(index)));
    }
    // The values of several runs would overlap.
    let [run] = runs else { return };
    let mut free_from = LEFT;
    for percentile in &run.percentiles {
        let (x, y) = chart.point(canvas, (nines(percentile.quantile), percentile.ns));
        canvas.dot((x, y), run_stroke(0).colour);
        // The curve only rises, so it never passes above and to the left of one of its points.
        let text = duration_text(percentile.ns as f64);
        if x - 4 - text_width(&text, LABEL) >= free_from {
            canvas.label(&text, (x - 4, y - 13), HPos::Right);
            free_from = x;
        }
    }
}

/// A line or a set of dots in the time panel.
struct Series {
    symbol: Symbol,
    name: String,
    values: Vec<(f64, u64)>,
}

/// p50, p99, maximum and stalls of a single run; p99 and maximum of each of several runs.
fn time_series(runs: &[Run]) -> Vec<Series> {
    let series = |symbol, name: &str, intervals: &[Interval], value: fn(&Interval) -> u64| Series {
        symbol,
        name: name.to_owned(),
        values: intervals.iter().map(|interval| (interval.end_s, value(interval))).collect(),
    };
    let [run] = runs else {
        let of_run = |(index, run): (usize, &Run)| {
            let ((line, name), dots) = (run_legend((index, run)), Symbol::Dot(run_stroke(index).colour));
            [
                series(line, &format!("{name}, p99"), &run.intervals, |interval| interval.p99_ns),
                series(dots, &format!("{name}, max"), &run.intervals, |interval| interval.max_ns),
            ]
        };
        return runs.iter().enumerate().flat_map(of_run).collect();
    };
    let line = |dash| Symbol::Line(Stroke { dash, ..run_stroke(0) });
    let mut all = vec![
        series(line(DASHES[1]), "p50", &run.intervals, |interval| interval.p50_ns),
        series(line(DASHES[0]), "p99", &run.intervals, |interval| interval.p99_ns),
        series(line(DASHES[2]), "max", &run.intervals, |interval| interval.max_ns),
        series(Symbol::Dot(BLACK), "longest shard stall", &run.stalls, |interval| interval.max_ns),
    ];
    all.retain(|series| !series.values.is_empty());
    all
}

/// Latency, and below it each run's background I/O on the same axis.
fn time_panels(canvas: &mut Canvas, runs: &[Run], series: &[Series], latency: &YAxis) {
    heading(canvas, "Latency over time, per interval");
    canvas.legend(&series.iter().map(|series| (series.symbol, series.name.clone())).collect::<Vec<_>>());
    let end = series.iter().flat_map(|series| &series.values).map(|(x, _)| *x).fold(1.0, f64::max);
    let end = runs.iter().flat_map(|run| &run.io).map(|interval| interval.end_s).fold(end, f64::max);
    let seconds = XAxis::seconds(end);
    let chart = Chart::new(canvas, &seconds, latency);
    series.iter().for_each(|series| chart.series(canvas, &series.values, series.symbol));
    for run in runs.iter().filter(|run| !run.io.is_empty()) {
        let name = if runs.len() > 1 { format!(" of {}", run.name) } else { String::new() };
        heading(canvas, &format!("Background I/O{name}, per interval"));
        background::panel(canvas, run, &seconds);
    }
}

/// One bar for each run and percentile. A bar is the whole latency at that percentile, divided into stages.
fn stage_panel(canvas: &mut Canvas, runs: &[Run]) {
    let has_stages = |percentile: &&Percentile| !percentile.stages.is_empty();
    let stages = || runs.iter().flat_map(|run| &run.percentiles).flat_map(|percentile| &percentile.stages);
    let used = Stage::all().filter(|stage| stages().any(|(other, _)| other == stage));
    let legend: Vec<_> =
        used.map(|stage| (Symbol::Bar(stage_colour(stage)), stage.name().to_owned())).collect();
    if !legend.is_empty() {
        heading(canvas, "Stages of the requests at each percentile, whole run");
        canvas.legend(&legend);
        canvas.height += 8;
        let ticks = [0.0, 25.0, 50.0, 75.0, 100.0].map(|percent| (percent, format!("{percent}%")));
        let share = XAxis { title: "Share of the latency", max: 100.0, ticks: ticks.into() };
        for (index, run) in runs.iter().enumerate() {
            if runs.len() > 1 && run.percentiles.iter().any(|percentile| has_stages(&percentile)) {
                canvas.legend(&[run_legend((index, run))]);
                canvas.height += 8;
            }
            run.percentiles
                .iter()
                .filter(has_stages)
                .for_each(|percentile| stage_bar(canvas, &share, percentile));
        }
        share.draw(canvas);
    }
    for run in runs.iter().filter(|run| run.is_old_format) {
        let note = "no stage breakdown, because an older version of ringlog recorded it";
        canvas.paragraph(&format!("{}: {note}", run.name), LABEL);
    }
}

fn stage_bar(canvas: &mut Canvas, share: &XAxis, percentile: &Percentile) {
    let (top, total_ns) = (canvas.height, percentile.ns as f64);
    let middle = top + BAR_HEIGHT / 2;
    canvas.label(percentile.name, (LEFT - 8, middle - 8), HPos::Right);
    canvas.label(&duration_text(total_ns), (LEFT - 8, middle + 8), HPos::Right);
    let (mut left, mut sum_ns) = (LEFT, 0.0);
    for (stage, ns) in &percentile.stages {
        sum_ns += ns;
        let right = share.x(canvas, 100.0 * sum_ns / total_ns);
        if right > left {
            canvas.bar([(left, top), (right, top + BAR_HEIGHT)], stage_colour(*stage));
        }
        let labels = [format!("{} {}", stage.name(), duration_text(*ns)), stage.name().to_owned()];
        if let Some(label) = labels.iter().find(|label| text_width(label, LABEL) + 4 <= right - left) {
            canvas.label(label, ((left + right) / 2, middle), HPos::Center);
        }
        left = right;
    }
    canvas.height += BAR_HEIGHT + 14;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_stages_or_runs_share_a_colour() {
        let all: Vec<RGBColor> = Stage::all().map(stage_colour).chain(RUN_COLOURS).collect();
        assert!(all.iter().enumerate().all(|(index, colour)| !all[..index].contains(colour)));
    }
}
