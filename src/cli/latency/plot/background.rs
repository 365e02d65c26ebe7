//! The panel of background I/O: one lane for each class, on the time axis of the latency panel above it.

use plotters::style::RGBColor;
use plotters::style::text_anchor::HPos;

use super::canvas::{Canvas, LABEL, Stroke, Symbol};
use super::chart::{GRID, LEFT, RIGHT, XAxis, duration_text};
use super::read::{IoInterval, Run};
use super::text::wrap;
use ringlog_client::output::counted;
use ringlog_server::telemetry::io::{ClassReport, NO_CLASS, SLOW_REQUEST_MS};

const LANE_HEIGHT: i32 = 40;
const BUSY: RGBColor = RGBColor(179, 205, 227);
const IDLE: RGBColor = RGBColor(235, 235, 235);
const SLOW: RGBColor = RGBColor(230, 120, 0);
const DEBT: Stroke = Stroke { colour: RGBColor(165, 15, 21), width: 2, dash: None };

/// Appends the legend, the lanes and the axis.
pub fn panel(canvas: &mut Canvas, run: &Run, seconds: &XAxis) {
    canvas.legend(&[
        (Symbol::Bar(BUSY), "time at the device (0 to 100%)".to_owned()),
        (Symbol::Line(DEBT), "debt (0 to 100%)".to_owned()),
        (Symbol::Dot(SLOW), format!("coincided with a slow request ({SLOW_REQUEST_MS} ms or more)")),
    ]);
    let mut classes: Vec<&str> = run.io.iter().flat_map(|at| &at.classes).map(|row| &*row.class).collect();
    classes.sort_by_key(|class| (*class == NO_CLASS, *class));
    classes.dedup();
    for class in classes {
        canvas.height += 10;
        for line in wrap(&caption(&run.io, class), LABEL, canvas.width - LEFT - RIGHT) {
            canvas.label(&line, (LEFT, canvas.height + LABEL / 2), HPos::Left);
            canvas.height += LABEL + 4;
        }
        lane(canvas, &run.io, class, seconds);
    }
    seconds.draw(canvas);
}

/// The totals of a class over the run.
fn caption(intervals: &[IoInterval], class: &str) -> String {
    let rows = || intervals.iter().filter_map(|interval| interval.class(class));
    let sum = |value: fn(&ClassReport) -> u64| rows().map(value).fold(0, u64::saturating_add);
    let slow = counted(sum(|row| row.slow_requests), "slow request");
    if class == NO_CLASS {
        return format!("intervals without background I/O in grey; {slow} without any");
    }
    format!(
        "{:.1} MB, {} at the device, waited {}, debt up to {:.0}%, {slow}",
        sum(|row| row.bytes) as f64 / 1e6,
        duration_text(sum(|row| row.busy_ns) as f64),
        duration_text(sum(|row| row.wait_ns) as f64),
        rows().map(|row| row.debt).fold(0.0, f64::max) * 100.0,
    )
}

fn lane(canvas: &mut Canvas, intervals: &[IoInterval], class: &str, seconds: &XAxis) {
    let (top, bottom) = (canvas.height, canvas.height + LANE_HEIGHT);
    // Rounded up, so that brief work stays visible. Parallel threads can exceed 100 %.
    let y = |share: f64| bottom - (share.min(1.0) * f64::from(LANE_HEIGHT)).ceil() as i32;
    canvas.label(class, (LEFT - 8, y(0.5)), HPos::Right);
    let end = canvas.width - RIGHT;
    canvas.line(vec![(LEFT, top), (end, top), (end, bottom), (LEFT, bottom), (LEFT, top)], GRID);
    let (mut debt, mut slow) = (Vec::new(), Vec::new());
    for interval in intervals {
        let row = interval.class(class).cloned().unwrap_or_default();
        let (left, right) = (seconds.x(canvas, interval.start_s), seconds.x(canvas, interval.end_s));
        if row.was_at_device() {
            let share = row.busy_ns as f64 / 1e9 / (interval.end_s - interval.start_s);
            canvas.bar([(left, y(share)), (right, bottom)], BUSY);
        } else if class == NO_CLASS && !interval.classes.iter().any(ClassReport::was_at_device) {
            canvas.bar([(left, top), (right, bottom)], IDLE);
        }
        debt.push((right, y(row.debt)));
        slow.extend((row.slow_requests > 0).then_some(((left + right) / 2, top + 7)));
    }
    if debt.iter().any(|(_, y)| *y < bottom) {
        canvas.line(debt, DEBT);
    }
    slow.into_iter().for_each(|point| canvas.dot(point, SLOW));
    canvas.height = bottom;
}
