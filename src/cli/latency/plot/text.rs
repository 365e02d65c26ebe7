//! Text in a picture: escaping, measuring, wrapping and drawing.

use std::convert::Infallible;
use std::sync::Once;

use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};
use plotters::style::{FontStyle, FontTransform, register_font};

use super::canvas::{Drawn, Point};
use ringlog_machine::base::escape;

const FONT: &str = "sans-serif";
/// An SVG viewer uses its own sans-serif font, which can be this much wider than the built-in one.
const FONT_SLACK: f64 = 1.12;

/// One line of escaped text.
pub struct Text {
    content: String,
    size: i32,
    at: Point,
    align: HPos,
    is_vertical: bool,
}

impl Text {
    /// A line that is vertically centred on `at`.
    pub fn new(content: &str, size: i32, at: Point, align: HPos) -> Text {
        Text { content: printable(content), size, at, align, is_vertical: false }
    }

    /// Turns the line so that it reads upwards.
    pub fn vertical(self) -> Text {
        Text { is_vertical: true, ..self }
    }

    pub fn draw_svg(&self, area: &DrawingArea<SVGBackend<'_>, Shift>) -> Drawn {
        let rotation = if self.is_vertical { FontTransform::Rotate270 } else { FontTransform::None };
        let style = font(self.size).transform(rotation).color(&BLACK).pos(Pos::new(self.align, VPos::Center));
        Ok(area.draw_text(&self.content, &style, self.at)?)
    }

    /// Centres each glyph in its advance. The bitmap backend ignores side bearings, which turns "cl" into "d".
    pub fn draw_pixels(&self, area: &DrawingArea<BitMapBackend<'_>, Shift>) -> Drawn {
        let font = font(self.size);
        let start = match self.align {
            HPos::Left => 0,
            HPos::Center => -advance(&self.content, self.size) / 2,
            HPos::Right => -advance(&self.content, self.size),
        };
        let mut left = start;
        for (index, character) in self.content.char_indices() {
            let end = index + character.len_utf8();
            let right = start + advance(&self.content[..end], self.size);
            let mut pixels = Vec::new();
            font.draw(&self.content[index..end], (0, -self.size / 4), |x, y, coverage| {
                pixels.push((x, y, f64::from(coverage).min(1.0)));
                Ok::<(), Infallible>(())
            })??;
            let ink = pixels.iter().map(|(x, ..)| x + 1).max().unwrap_or(0);
            for (x, y, coverage) in pixels {
                let x = x + (left + right - ink).div_euclid(2);
                let (x, y) = if self.is_vertical { (y, -x) } else { (x, y) };
                area.draw_pixel((self.at.0 + x, self.at.1 + y), &BLACK.mix(coverage))?;
            }
            left = right;
        }
        Ok(())
    }
}

fn font(size: i32) -> FontDesc<'static> {
    static REGISTER: Once = Once::new();
    REGISTER.call_once(|| {
        let registered = register_font(FONT, FontStyle::Normal, epaint_default_fonts::UBUNTU_LIGHT);
        assert!(registered.is_ok(), "the built-in font is valid");
    });
    FontDesc::new(FontFamily::Name(FONT), f64::from(size), FontStyle::Normal)
}

/// The width to reserve for a text.
pub fn text_width(text: &str, size: i32) -> i32 {
    (f64::from(advance(&printable(text), size)) * FONT_SLACK).ceil() as i32
}

/// The width of a text in the built-in font.
fn advance(text: &str, size: i32) -> i32 {
    font(size).box_size(text).expect("the font is registered").0 as i32
}

/// Escapes the characters that XML forbids or that have no glyph. The SVG backend escapes only markup.
fn printable(text: &str) -> String {
    escape::terminal(text).replace('\u{fffe}', r"\u{fffe}").replace('\u{ffff}', r"\u{ffff}")
}

/// Breaks text into lines of at most `width` pixels, at spaces where possible.
pub fn wrap(text: &str, size: i32, width: i32) -> Vec<String> {
    let (mut lines, mut line) = (Vec::new(), String::new());
    for character in printable(text).chars() {
        line.push(character);
        if text_width(&line, size) > width {
            let end = line.rfind(' ').map_or(line.len() - character.len_utf8(), |space| space + 1);
            let rest = line.split_off(end);
            lines.push(line.trim_end().to_owned());
            line = rest;
        }
    }
    lines.extend((!line.is_empty()).then_some(line));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_lines_fit_and_lose_no_text() {
        let text = format!("a title of several short words and {}", "ö".repeat(100));
        let lines = wrap(&text, 17, 150);
        assert!(lines.iter().all(|line| text_width(line, 17) <= 150), "{lines:?}");
        assert_eq!(lines.concat().replace(' ', ""), text.replace(' ', ""));
    }
}
