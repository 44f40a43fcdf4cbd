//! Renders a picture as PNG in the light theme, at two pixels per unit so that it is sharp on dense screens.

use super::font::{BASELINE, Font, MARGIN, SCALE};
use super::picture::{Anchor, Area, BACKGROUND, Colour, ColourRole, Picture, Shape};

struct Canvas {
    width: usize,
    height: usize,
    pixels: Vec<Colour>,
}

pub(super) fn write(picture: &Picture) -> Result<Vec<u8>, String> {
    let (width, height) = (picture.width as usize * SCALE, picture.height as usize * SCALE);
    let mut canvas = Canvas { width, height, pixels: vec![BACKGROUND.0; width * height] };
    let font = Font::new();
    for shape in &picture.shapes {
        match shape {
            Shape::Text { x, y, anchor, ink, text } => canvas.write(&font, [*x, *y], *anchor, *ink, text),
            Shape::Line { points, width, ink } => canvas.draw(points, *width, *ink),
            Shape::Areas { areas, strength, ink } => areas.iter().for_each(|area| canvas.fill(*area, *strength, *ink)),
        }
    }
    canvas.encode(&picture.title).map_err(|error| error.to_string())
}

impl Canvas {
    /// Blends a colour over a pixel. Coordinates outside the canvas are ignored.
    fn blend(&mut self, x: usize, y: usize, ink: ColourRole, strength: f64) {
        if x >= self.width || y >= self.height || strength <= 0.0 {
            return;
        }
        let pixel = &mut self.pixels[y * self.width + x];
        for (below, above) in pixel.iter_mut().zip(ink.colours().0) {
            *below = (f64::from(*below) + (f64::from(above) - f64::from(*below)) * strength).round() as u8;
        }
    }

    fn fill(&mut self, area: Area, strength: f64, ink: ColourRole) {
        let Area { left, top, right, bottom } = area;
        for y in pixel(top)..pixel(bottom) {
            for x in pixel(left)..pixel(right) {
                self.blend(x, y, ink, strength);
            }
        }
    }

    /// Draws an anti-aliased polyline. A pixel's coverage follows from its distance to the nearest segment.
    fn draw(&mut self, points: &[(f64, f64)], width: f64, ink: ColourRole) {
        let points: Vec<(f64, f64)> = points.iter().map(|(x, y)| (x * SCALE as f64, y * SCALE as f64)).collect();
        let reach = width * SCALE as f64 / 2.0 + 0.5;
        // Collect the coverage by row and column first, so that pixels where two segments meet are blended once.
        let mut covered = std::collections::BTreeMap::new();
        for pair in points.windows(2) {
            let ((x1, y1), (x2, y2)) = (pair[0], pair[1]);
            let span = |one: f64, other: f64| {
                (one.min(other) - reach).max(0.0) as usize..=(one.max(other) + reach).max(0.0) as usize
            };
            for y in span(y1, y2) {
                for x in span(x1, x2) {
                    let cover = (reach - distance((x as f64 + 0.5, y as f64 + 0.5), pair)).clamp(0.0, 1.0);
                    let most = covered.entry((y, x)).or_insert(0.0);
                    *most = cover.max(*most);
                }
            }
        }
        for ((y, x), cover) in covered {
            self.blend(x, y, ink, cover);
        }
    }

    fn write(&mut self, font: &Font, [x, y]: [f64; 2], anchor: Anchor, ink: ColourRole, text: &str) {
        let before = match anchor {
            Anchor::Start => 0.0,
            Anchor::Middle => font.width(text) / 2.0,
            Anchor::End => font.width(text),
        };
        let (mut pen, top) = (pixel(x - before), pixel(y).saturating_sub(BASELINE));
        for letter in text.chars().map(|letter| font.glyph(letter)) {
            for (column, line, grey) in font.pixels(letter).filter(|(_, _, grey)| *grey > 0) {
                self.blend((pen + column).saturating_sub(MARGIN), top + line, ink, f64::from(grey) / 255.0);
            }
            pen += letter.advance();
        }
    }

    fn encode(&self, title: &str) -> Result<Vec<u8>, png::EncodingError> {
        let mut out = Vec::new();
        let mut encoder = png::Encoder::new(&mut out, self.width as u32, self.height as u32);
        encoder.set_color(png::ColorType::Rgb);
        encoder.set_compression(png::Compression::High);
        encoder.add_itxt_chunk("Title".to_owned(), title.to_owned())?;
        let mut writer = encoder.write_header()?;
        writer.write_image_data(self.pixels.as_flattened())?;
        writer.finish()?;
        Ok(out)
    }
}

fn pixel(length: f64) -> usize {
    (length * SCALE as f64).round().max(0.0) as usize
}

/// Returns the distance from a point to the segment between two `ends`, by projecting the point onto the segment.
fn distance((x, y): (f64, f64), ends: &[(f64, f64)]) -> f64 {
    let ((x1, y1), (x2, y2)) = (ends[0], ends[1]);
    let (dx, dy) = (x2 - x1, y2 - y1);
    let length = dx * dx + dy * dy;
    let part = if length > 0.0 { (((x - x1) * dx + (y - y1) * dy) / length).clamp(0.0, 1.0) } else { 0.0 };
    (x - x1 - part * dx).hypot(y - y1 - part * dy)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::super::chart;
    use super::*;

    #[test]
    #[ignore = "slow: make test-all PARTS=slow-tests"]
    fn a_picture_is_a_png_with_the_colours_of_its_runs() {
        let picture = chart::draw(&[chart::tests::run("a"), chart::tests::run("b")]);
        let png = write(&picture).expect("written");
        let mut reader = png::Decoder::new(Cursor::new(png)).read_info().expect("a PNG");
        let mut pixels = vec![0; reader.output_buffer_size().expect("small")];
        let frame = reader.next_frame(&mut pixels).expect("whole");
        assert_eq!((frame.width, frame.height), (2 * picture.width, 2 * picture.height));
        let count = |colour: Colour| pixels.chunks(3).filter(|pixel| *pixel == colour).count();
        for ink in [ColourRole::Run(0), ColourRole::Run(1), ColourRole::Text, ColourRole::Muted] {
            assert!(count(ink.colours().0) > 100, "{ink:?}");
        }
        assert!(count(BACKGROUND.0) > pixels.len() / 3 / 2);
    }

    #[test]
    fn what_leaves_the_paper_is_not_drawn() {
        let mut canvas = Canvas { width: 4, height: 4, pixels: vec![BACKGROUND.0; 16] };
        canvas.fill(Area { left: -5.0, top: 1.0, right: 50.0, bottom: 50.0 }, 1.0, ColourRole::Text);
        canvas.draw(&[(-9.0, -9.0), (9.0, -9.0)], 1.0, ColourRole::Run(0));
        canvas.write(&Font::new(), [-3.0, 1.0], Anchor::End, ColourRole::Muted, "a");
        let black = canvas.pixels.iter().filter(|pixel| **pixel == ColourRole::Text.colours().0).count();
        assert_eq!((black, canvas.pixels[0]), (8, BACKGROUND.0));
    }
}
