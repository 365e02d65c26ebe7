//! Line charts of any figures over a count, on linear axes.

use std::collections::BTreeSet;

use super::canvas::{Canvas, LABEL, Symbol};
use super::chart::{Chart, XAxis, YAxis};
use super::draw::{TITLE, heading, run_stroke};

const WIDTH: i32 = 1000;

pub(crate) struct Panel {
    pub(crate) title: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) lines: Vec<Line>,
}

pub(crate) struct Line {
    pub(crate) name: String,
    pub(crate) points: Vec<(usize, f64)>,
}

impl Panel {
    fn points(&self) -> impl Iterator<Item = (usize, f64)> {
        self.lines.iter().flat_map(|line| line.points.iter().copied())
    }
}

/// Draws the panels below each other, with the same x axis.
pub(crate) fn svg(title: &str, subtitle: &str, x_title: &'static str, panels: &[Panel]) -> String {
    let mut canvas = Canvas::new(WIDTH);
    canvas.height += 14;
    canvas.paragraph(title, TITLE);
    canvas.paragraph(subtitle, LABEL);
    let counts: BTreeSet<usize> = panels.iter().flat_map(Panel::points).map(|(count, _)| count).collect();
    let ticks = counts.iter().map(|count| (*count as f64, count.to_string())).collect();
    let x = XAxis { title: x_title, max: counts.last().map_or(1.0, |count| *count as f64), ticks };
    for panel in panels {
        heading(&mut canvas, panel.title);
        let lines = || panel.lines.iter().zip((0..).map(run_stroke));
        canvas.legend(
            &lines().map(|(line, stroke)| (Symbol::Line(stroke), line.name.clone())).collect::<Vec<_>>(),
        );
        let y = YAxis::linear(panel.unit, panel.points().map(|(_, value)| value).fold(0.0, f64::max));
        let chart = Chart::new(&mut canvas, &x, &y);
        for (line, stroke) in lines() {
            let pixel = |&(count, value): &(usize, f64)| (x.x(&canvas, count as f64), chart.row(value));
            let pixels: Vec<_> = line.points.iter().map(pixel).collect();
            pixels.iter().for_each(|pixel| canvas.dot(*pixel, stroke.colour));
            canvas.line(pixels, stroke);
        }
    }
    canvas.svg()
}
