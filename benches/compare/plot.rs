//! Draws time series and bar charts, as SVG or PNG.

use std::path::Path;

use plotters::prelude::{
    BLACK, BitMapBackend, Color, DrawingBackend, IntoDrawingArea, IntoFont, PathElement, RGBColor,
    SVGBackend, WHITE,
};
use plotters::style::text_anchor::{HPos, Pos, VPos};
use plotters::style::{FontStyle, register_font};

use super::Outcome;
use super::results::shown;

pub const BLUE: RGBColor = RGBColor(0x00, 0x72, 0xB2);
pub const LIGHT_BLUE: RGBColor = RGBColor(0x56, 0xB4, 0xE9);
pub const ORANGE: RGBColor = RGBColor(0xD5, 0x5E, 0x00);
pub const GREY: RGBColor = RGBColor(0x99, 0x99, 0x99);
const GRID: RGBColor = RGBColor(0xDE, 0xDE, 0xDE);
const FONT: &str = "sans-serif";

const WIDTH: f64 = 960.0;
const LEFT: f64 = 70.0;
const RIGHT: f64 = WIDTH - 50.0;
/// Room for the title and the legend.
const HEAD: f64 = 74.0;
/// A panel with its title and time labels, and the plotted area within it.
const PANEL: f64 = 200.0;
const AREA: f64 = 140.0;
const ABOVE_AREA: f64 = 28.0;
/// Where bars begin, and the height of one.
const BARS_LEFT: f64 = 340.0;
const BAR: f64 = 13.0;

type Point = (f64, f64);
type Legend<'a> = &'a [(&'static str, RGBColor)];

/// Values over time.
pub struct Panel {
    pub title: &'static str,
    pub is_logarithmic: bool,
    pub lines: Vec<(RGBColor, Vec<Point>)>,
}

pub struct Picture {
    pub title: &'static str,
    height: f64,
    /// With their colours and widths.
    lines: Vec<(Vec<Point>, RGBColor, u32)>,
    /// With their positions and sizes.
    texts: Vec<(String, Point, HPos, u32)>,
}

impl Picture {
    /// Panels over a common time axis.
    pub fn panels(title: &'static str, legend: Legend, panels: &[Panel]) -> Picture {
        let mut picture = Picture::new(title, legend, PANEL * panels.len() as f64 + 24.0);
        let points = panels.iter().flat_map(|panel| &panel.lines).flat_map(|(_, points)| points);
        let seconds = points.map(|(at, _)| at.ceil()).fold(1.0, f64::max);
        for (index, panel) in panels.iter().enumerate() {
            picture.panel(panel, HEAD + PANEL * index as f64 + ABOVE_AREA, seconds);
        }
        picture.text("Time, s", ((LEFT + RIGHT) / 2.0, picture.height - 16.0), HPos::Center, 17);
        picture
    }

    /// Groups of horizontal bars, one for each entry of the legend.
    pub fn bars(title: &'static str, legend: Legend, groups: &[(String, [f64; 3])]) -> Picture {
        let mut picture = Picture::new(title, legend, 4.0 * BAR * groups.len() as f64 + BAR);
        let most = groups.iter().flat_map(|(_, values)| *values).fold(0.001, f64::max);
        let mut y = HEAD + BAR;
        for (name, values) in groups {
            picture.text(name, (BARS_LEFT - 10.0, y + BAR), HPos::Right, 17);
            for (value, &(_, colour)) in values.iter().zip(legend) {
                let end = BARS_LEFT + ((RIGHT - BARS_LEFT) * value / most).max(1.0);
                picture.lines.push((vec![(BARS_LEFT, y), (end, y)], colour, BAR as u32 - 3));
                picture.text(&shown(*value), (end + 6.0, y), HPos::Left, 14);
                y += BAR;
            }
            y += BAR;
        }
        picture
    }

    /// The extension selects the format.
    pub fn save(&self, path: &Path) -> Outcome<()> {
        register_font(FONT, FontStyle::Normal, epaint_default_fonts::UBUNTU_LIGHT)
            .map_err(|_| "invalid font")?;
        let size = (WIDTH as u32, self.height as u32);
        if path.extension().is_some_and(|extension| extension == "png") {
            self.render(BitMapBackend::new(path, size))
        } else {
            self.render(SVGBackend::new(path, size))
        }
    }

    fn new(title: &'static str, legend: Legend, body_height: f64) -> Picture {
        let mut picture = Picture { title, height: HEAD + body_height, lines: Vec::new(), texts: Vec::new() };
        picture.text(title, (LEFT, 24.0), HPos::Left, 22);
        for (index, &(name, colour)) in legend.iter().enumerate() {
            let x = LEFT + 180.0 * index as f64;
            picture.lines.push((vec![(x, 54.0), (x + 28.0, 54.0)], colour, 4));
            picture.text(name, (x + 36.0, 54.0), HPos::Left, 17);
        }
        picture
    }

    fn text(&mut self, text: &str, at: Point, align: HPos, size: u32) {
        self.texts.push((text.to_owned(), at, align, size));
    }

    fn panel(&mut self, panel: &Panel, top: f64, seconds: f64) {
        self.text(panel.title, (LEFT, top - 14.0), HPos::Left, 17);
        let values = || panel.lines.iter().flat_map(|(_, points)| points).map(|(_, value)| *value);
        let most = values().fold(0.001, f64::max);
        let ticks = if panel.is_logarithmic {
            decades(values().fold(most, f64::min), most)
        } else {
            steps(most, 4.0)
        };
        let scaled = |value: f64| if panel.is_logarithmic { value.max(ticks[0]).log10() } else { value };
        let (low, high) = (scaled(ticks[0]), scaled(ticks[ticks.len() - 1]));
        let y = |value: f64| top + AREA * (high - scaled(value)) / (high - low);
        let x = |second: f64| LEFT + (RIGHT - LEFT) * second / seconds;
        for tick in &ticks {
            self.lines.push((vec![(LEFT, y(*tick)), (RIGHT, y(*tick))], GRID, 1));
            self.text(&label(*tick), (LEFT - 8.0, y(*tick)), HPos::Right, 15);
        }
        for tick in steps(seconds, 10.0).into_iter().filter(|tick| *tick <= seconds) {
            self.lines.push((vec![(x(tick), top), (x(tick), top + AREA)], GRID, 1));
            self.text(&label(tick), (x(tick), top + AREA + 14.0), HPos::Center, 15);
        }
        // The first line is drawn on top.
        for (colour, points) in panel.lines.iter().rev() {
            self.lines.push((points.iter().map(|(at, value)| (x(*at), y(*value))).collect(), *colour, 2));
        }
    }

    fn render<B: DrawingBackend<ErrorType: 'static>>(&self, backend: B) -> Outcome<()> {
        let area = backend.into_drawing_area();
        let pixel = |(x, y): &Point| (x.round() as i32, y.round() as i32);
        area.fill(&WHITE)?;
        for (points, colour, width) in &self.lines {
            area.draw(&PathElement::new(
                points.iter().map(pixel).collect::<Vec<_>>(),
                colour.stroke_width(*width),
            ))?;
        }
        for (text, at, align, size) in &self.texts {
            let style = (FONT, *size).into_font().color(&BLACK).pos(Pos::new(*align, VPos::Center));
            area.draw_text(text, &style, pixel(at))?;
        }
        Ok(area.present()?)
    }
}

/// Round ticks from 0 to at least `most`, with up to `count` steps.
fn steps(most: f64, count: f64) -> Vec<f64> {
    let magnitude = 10f64.powf((most / count).log10().floor());
    let sizes = [1.0, 2.0, 5.0].map(|factor| factor * magnitude);
    let step = sizes.into_iter().find(|step| step * count >= most).unwrap_or(10.0 * magnitude);
    (0..=(most / step).ceil() as u32).map(|index| f64::from(index) * step).collect()
}

/// At least two powers of ten, which enclose the range.
fn decades(least: f64, most: f64) -> Vec<f64> {
    let first = least.max(0.001).log10().floor() as i32;
    (first..=(most.log10().ceil() as i32).max(first + 1)).map(|power| 10f64.powi(power)).collect()
}

fn label(tick: f64) -> String {
    ((tick * 1e6).round() / 1e6).to_string()
}
