//! A picture as a list of shapes, laid out from top to bottom and then rendered as SVG or PNG.

use std::error::Error;
use std::fs::File;
use std::path::Path;

use plotters::coord::Shift;
use plotters::element::DashedPathElement;
use plotters::prelude::*;
use plotters::style::text_anchor::HPos;

use super::text::{Text, text_width, wrap};

/// The result of drawing on a backend.
pub type Drawn = Result<(), Box<dyn Error>>;

/// Pixels from the top left corner.
pub type Point = (i32, i32);

/// Font size of labels.
pub const LABEL: i32 = 17;
/// Space at the left and right of headings and legends.
pub const MARGIN: i32 = 20;

const OUTLINE: RGBColor = RGBColor(90, 90, 90);

/// The style of a line.
#[derive(Clone, Copy)]
pub struct Stroke {
    pub colour: RGBColor,
    pub width: u32,
    /// Lengths of a dash and a gap; `None` for a solid line.
    pub dash: Option<(u32, u32)>,
}

/// How a series is drawn, and so how the legend shows it.
#[derive(Clone, Copy)]
pub enum Symbol {
    Line(Stroke),
    Dot(RGBColor),
    Bar(RGBColor),
}

enum Shape {
    Line(Vec<Point>, Stroke),
    Dot(Point, RGBColor),
    Bar([Point; 2], RGBColor),
    Text(Text),
}

/// A picture of fixed width that grows downwards.
pub struct Canvas {
    pub width: i32,
    /// The height so far; the next part starts here.
    pub height: i32,
    shapes: Vec<Shape>,
}

impl Canvas {
    pub fn new(width: i32) -> Canvas {
        Canvas { width, height: 0, shapes: Vec::new() }
    }

    pub fn line(&mut self, points: Vec<Point>, stroke: Stroke) {
        self.shapes.push(Shape::Line(points, stroke));
    }

    pub fn dot(&mut self, centre: Point, colour: RGBColor) {
        self.shapes.push(Shape::Dot(centre, colour));
    }

    pub fn bar(&mut self, corners: [Point; 2], colour: RGBColor) {
        self.shapes.push(Shape::Bar(corners, colour));
    }

    /// Adds a label that is vertically centred on `at`.
    pub fn label(&mut self, text: &str, at: Point, align: HPos) {
        self.shapes.push(Shape::Text(Text::new(text, LABEL, at, align)));
    }

    /// Adds a label that reads upwards.
    pub fn vertical_label(&mut self, text: &str, centre: Point) {
        self.shapes.push(Shape::Text(Text::new(text, LABEL, centre, HPos::Center).vertical()));
    }

    /// Appends text, wrapped to the width of the picture.
    pub fn paragraph(&mut self, text: &str, size: i32) {
        let line_height = size + 5;
        for line in wrap(text, size, self.width - 2 * MARGIN) {
            let at = (MARGIN, self.height + line_height / 2);
            self.shapes.push(Shape::Text(Text::new(&line, size, at, HPos::Left)));
            self.height += line_height;
        }
    }

    /// Appends a legend, in as many rows as it needs.
    pub fn legend(&mut self, entries: &[(Symbol, String)]) {
        const ROW: i32 = LABEL + 7;
        let (mut x, mut y) = (MARGIN, self.height + ROW / 2);
        for (symbol, name) in entries {
            let indent = if matches!(symbol, Symbol::Line(_)) { 46 } else { 22 };
            let lines = wrap(name, LABEL, self.width - 2 * MARGIN - indent);
            let length = indent + text_width(name, LABEL);
            if x > MARGIN && x + length > self.width - MARGIN {
                (x, y) = (MARGIN, y + ROW);
            }
            match *symbol {
                Symbol::Line(stroke) => self.line(vec![(x, y), (x + 38, y)], stroke),
                Symbol::Dot(colour) => self.dot((x + 8, y), colour),
                Symbol::Bar(colour) => self.bar([(x, y - 7), (x + 15, y + 8)], colour),
            }
            for (index, line) in lines.iter().enumerate() {
                y += if index > 0 { ROW } else { 0 };
                self.label(line, (x + indent, y), HPos::Left);
            }
            x += length + 20;
        }
        self.height = y + ROW / 2;
    }

    /// The picture as an SVG document.
    pub fn svg(&self) -> String {
        let mut svg = String::new();
        let backend = SVGBackend::with_string(&mut svg, self.size());
        self.render(backend, Text::draw_svg).expect("writing to a string cannot fail");
        svg
    }

    /// Writes the picture to a PNG file.
    pub fn write_png(&self, path: &Path) -> Drawn {
        // The backend would report a bad path as a debug dump of its error.
        File::create(path)?;
        self.render(BitMapBackend::new(path, self.size()), Text::draw_pixels)
    }

    fn size(&self) -> (u32, u32) {
        (self.width.unsigned_abs(), self.height.unsigned_abs())
    }

    fn render<B>(&self, backend: B, draw_text: fn(&Text, &DrawingArea<B, Shift>) -> Drawn) -> Drawn
    where
        B: DrawingBackend<ErrorType: 'static>,
    {
        let area = backend.into_drawing_area();
        area.fill(&WHITE)?;
        for shape in &self.shapes {
            match shape {
                Shape::Line(points, Stroke { colour, width, dash }) => {
                    let (points, style) = (points.clone(), colour.stroke_width(*width));
                    match *dash {
                        Some((dash, gap)) => area.draw(&DashedPathElement::new(points, dash, gap, style))?,
                        None => area.draw(&PathElement::new(points, style))?,
                    }
                }
                Shape::Dot(centre, colour) => area.draw(&Circle::new(*centre, 4, colour.filled()))?,
                Shape::Bar(corners, colour) => {
                    area.draw(&Rectangle::new(*corners, colour.filled()))?;
                    area.draw(&Rectangle::new(*corners, OUTLINE))?;
                }
                Shape::Text(text) => draw_text(text, &area)?,
            }
        }
        Ok(area.present()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn svg_text_is_valid_xml_whatever_it_contains() {
        let text: String = ('\0'..='\u{a0}').chain("]]><script>&\u{fffe}\u{ffff}".chars()).collect();
        let mut canvas = Canvas::new(400);
        canvas.paragraph(&text, LABEL);
        canvas.label(&text, (0, 0), HPos::Left);
        canvas.legend(&[(Symbol::Dot(BLACK), text)]);
        let svg = canvas.svg();
        let is_forbidden = |c: char| (c.is_control() && c != '\n') || matches!(c, '\u{fffe}' | '\u{ffff}');
        assert!(!svg.contains(is_forbidden) && !svg.contains("<script"), "{svg}");
        assert!(svg.contains(r"]]&gt;&lt;script&gt;&amp;\u{fffe}\u{ffff}"), "{svg}");
    }
}
