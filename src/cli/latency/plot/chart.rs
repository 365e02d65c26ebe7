//! Axes and grid of a chart.

use plotters::style::RGBColor;
use plotters::style::text_anchor::HPos;

use super::canvas::{Canvas, LABEL, MARGIN, Point, Stroke, Symbol};
use super::text::text_width;

/// Where the plot area of every panel starts.
pub const LEFT: i32 = 110;
/// Space to the right of it, for half of the last tick label.
pub const RIGHT: i32 = 40;

pub const GRID: Stroke = Stroke { colour: RGBColor(222, 222, 222), width: 1, dash: None };
const AXIS: Stroke = Stroke { colour: RGBColor(90, 90, 90), width: 1, dash: None };
/// The resolution of a log; shorter times are drawn as this.
const LATENCY_NS_MIN: u64 = 100;
/// With more ticks than this on the y axis, only powers of ten are labelled.
const Y_TICKS_MAX: usize = 11;

/// A linear x axis that starts at 0.
pub struct XAxis {
    pub title: &'static str,
    pub max: f64,
    pub ticks: Vec<(f64, String)>,
}

impl XAxis {
    /// An axis of seconds with round ticks.
    pub fn seconds(max: f64) -> XAxis {
        let step = round_numbers().find(|step| max / step <= 12.0).expect("the sequence is endless");
        let ticks = (0..=(max / step) as u32).map(|index| f64::from(index) * step);
        XAxis { title: "Time (s)", max, ticks: ticks.map(|at| (at, at.to_string())).collect() }
    }

    /// The pixel column of a value.
    pub fn x(&self, canvas: &Canvas, value: f64) -> i32 {
        LEFT + (value / self.max * f64::from(canvas.width - LEFT - RIGHT)).round() as i32
    }

    /// Appends the axis. A tick label that would overlap the previous one is left out.
    pub fn draw(&self, canvas: &mut Canvas) {
        let y = canvas.height;
        canvas.line(vec![(LEFT, y), (canvas.width - RIGHT, y)], AXIS);
        let mut free_from = 0;
        for (value, label) in &self.ticks {
            let (x, half) = (self.x(canvas, *value), text_width(label, LABEL) / 2);
            canvas.line(vec![(x, y), (x, y + 5)], AXIS);
            if x - half >= free_from {
                canvas.label(label, (x, y + 17), HPos::Center);
                free_from = x + half + 4;
            }
        }
        canvas.label(self.title, (self.x(canvas, self.max / 2.0), y + 40), HPos::Center);
        canvas.height += 52;
    }
}

/// A logarithmic axis of nanoseconds, or a linear axis of another unit.
pub struct YAxis {
    /// Round numbers, from the bottom of the axis to its top.
    ticks: Vec<f64>,
    linear_unit: Option<&'static str>,
}

impl YAxis {
    /// A latency axis with some room below and above all values.
    pub fn around(values_ns: impl Iterator<Item = u64>) -> YAxis {
        let values_ns = values_ns.map(|ns| ns.max(LATENCY_NS_MIN));
        let (min, max) = values_ns.fold((u64::MAX, 0), |(min, max), ns| (min.min(ns), max.max(ns)));
        let bottom = round_numbers().take_while(|ns| *ns < min as f64 / 1.1).last().unwrap_or(1.0);
        let top = round_numbers().find(|ns| *ns > max as f64 * 1.2).expect("the sequence is endless");
        let ticks = round_numbers().skip_while(|ns| *ns < bottom).take_while(|ns| *ns <= top).collect();
        YAxis { ticks, linear_unit: None }
    }

    /// A linear axis from 0 to above `max`.
    pub fn linear(unit: &'static str, max: f64) -> YAxis {
        let step = round_numbers().find(|step| max / step < 7.0).expect("the sequence is endless");
        let ticks = (0..=(max / step) as u32 + 1).map(|index| f64::from(index) * step).collect();
        YAxis { ticks, linear_unit: Some(unit) }
    }

    fn label(&self, value: f64) -> String {
        match (self.linear_unit, value) {
            (None, _) => duration_text(value),
            (_, 1e6..) => format!("{}M", value / 1e6),
            _ => value.to_string(),
        }
    }

    /// Where a value lies, from 0 at the bottom to 1 at the top.
    fn fraction(&self, value: f64) -> f64 {
        let (bottom, top) = (self.ticks[0], self.ticks[self.ticks.len() - 1]);
        if self.linear_unit.is_some() { value / top } else { (value / bottom).ln() / (top / bottom).ln() }
    }
}

/// A plot area on a canvas.
pub struct Chart<'a> {
    x: &'a XAxis,
    y: &'a YAxis,
    top: i32,
    bottom: i32,
}

impl<'a> Chart<'a> {
    /// Appends an empty chart with its grid and axes.
    pub fn new(canvas: &mut Canvas, x: &'a XAxis, y: &'a YAxis) -> Chart<'a> {
        let top = canvas.height + 14;
        let chart = Chart { x, y, top, bottom: top + canvas.width.max(1000) / 4 };
        for (value, _) in &x.ticks {
            let column = x.x(canvas, *value);
            canvas.line(vec![(column, top), (column, chart.bottom)], GRID);
        }
        let is_labelled = |ns: &&f64| y.ticks.len() <= Y_TICKS_MAX || ns.to_string().starts_with('1');
        for tick in y.ticks.iter().filter(is_labelled) {
            let row = chart.row(*tick);
            canvas.line(vec![(LEFT, row), (canvas.width - RIGHT, row)], GRID);
            canvas.label(&y.label(*tick), (LEFT - 8, row), HPos::Right);
        }
        canvas.line(vec![(LEFT, top), (LEFT, chart.bottom)], AXIS);
        canvas.vertical_label(
            y.linear_unit.unwrap_or("Latency (log scale)"),
            (MARGIN + 6, (top + chart.bottom) / 2),
        );
        canvas.height = chart.bottom;
        x.draw(canvas);
        chart
    }

    /// The pixel of an x value and a latency.
    pub fn point(&self, canvas: &Canvas, (x, ns): (f64, u64)) -> Point {
        (self.x.x(canvas, x), self.row(ns.max(LATENCY_NS_MIN) as f64))
    }

    /// Draws x values and their latencies as a line or as dots.
    pub fn series(&self, canvas: &mut Canvas, values: &[(f64, u64)], symbol: Symbol) {
        let points: Vec<Point> = values.iter().map(|value| self.point(canvas, *value)).collect();
        match symbol {
            Symbol::Line(stroke) if points.len() > 1 => canvas.line(points, stroke),
            Symbol::Line(Stroke { colour, .. }) | Symbol::Dot(colour) | Symbol::Bar(colour) => {
                points.into_iter().for_each(|point| canvas.dot(point, colour));
            }
        }
    }

    /// The pixel row of a value.
    pub fn row(&self, value: f64) -> i32 {
        self.bottom - (self.y.fraction(value) * f64::from(self.bottom - self.top)).round() as i32
    }
}

/// 1, 2, 5, 10, 20, 50 and so on.
fn round_numbers() -> impl Iterator<Item = f64> {
    (0..).flat_map(|exponent| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(exponent)))
}

/// A duration with its unit and up to three significant digits.
pub fn duration_text(ns: f64) -> String {
    let units = [(1e9, "s"), (1e6, "ms"), (1e3, "µs")];
    let (size, unit) = units.into_iter().find(|(size, _)| ns >= size * 0.9995).unwrap_or((1.0, "ns"));
    let scale = match ns / size {
        100.0.. => 1.0,
        10.0.. => 10.0,
        _ => 100.0,
    };
    format!("{} {unit}", (ns / size * scale).round() / scale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_three_digits_and_a_unit() {
        let texts = [64.0, 500e3, 999_900.0, 1_234_567.0, 67_060_000.0, 2e9].map(duration_text);
        assert_eq!(texts, ["64 ns", "500 µs", "1 ms", "1.23 ms", "67.1 ms", "2 s"]);
    }

    #[test]
    fn the_latency_axis_contains_all_values() {
        assert_eq!(YAxis::around([300_000, 6_700_000].into_iter()).ticks, [2e5, 5e5, 1e6, 2e6, 5e6, 1e7]);
        assert_eq!(YAxis::around([0].into_iter()).ticks, [50.0, 100.0, 200.0]);
    }
}
