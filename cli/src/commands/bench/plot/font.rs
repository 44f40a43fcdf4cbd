//! The bitmap font of PNG plots, which also provides text widths.
//!
//! The glyphs are Roboto's, prerendered by font/draw.py, so no font file is parsed at run time.

use std::io::Cursor;
use std::ops::RangeInclusive;

/// All glyphs side by side in one image. The first is the fallback for missing characters.
const STRIP: &[u8] = include_bytes!("font/letters.png");

/// The characters of the strip, in order: Latin, Greek, Cyrillic, dashes and an ellipsis.
const LETTERS: [RangeInclusive<char>; 7] = [
    '\u{25a1}'..='\u{25a1}',
    ' '..='~',
    '\u{a0}'..='\u{17f}',
    '\u{391}'..='\u{3c9}',
    '\u{410}'..='\u{44f}',
    '\u{2013}'..='\u{2014}',
    '\u{2026}'..='\u{2026}',
];

/// The pixels on each side of a glyph's cell that may overlap its neighbours.
pub(super) const MARGIN: usize = 3;

/// The number of pixel rows above the baseline.
pub(super) const BASELINE: usize = 34;

/// Pixels per picture unit.
pub(super) const SCALE: usize = 2;

/// The decoded glyph strip.
#[derive(Debug)]
pub(super) struct Font {
    greys: Vec<u8>,
    width: usize,
    /// The column at which each glyph begins, followed by the end of the last one.
    starts: Vec<usize>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Glyph {
    start: usize,
    end: usize,
}

impl Font {
    pub(super) fn new() -> Self {
        let mut decoder = png::Decoder::new(Cursor::new(STRIP));
        decoder.set_transformations(png::Transformations::EXPAND);
        let mut reader = decoder.read_info().expect("the strip is part of the binary");
        let mut greys = vec![0; reader.output_buffer_size().expect("it is small")];
        let width = reader.next_frame(&mut greys).expect("the strip is a valid PNG").width as usize;
        // The first row of pixels marks where glyphs begin.
        let mut starts: Vec<usize> = (0..width).filter(|at| greys[*at] > 0).collect();
        greys[..width].fill(0);
        starts.push(width);
        Self { greys, width, starts }
    }

    pub(super) fn glyph(&self, c: char) -> Glyph {
        let mut before = 0;
        let index = LETTERS.iter().find_map(|range| {
            let count = *range.end() as usize - *range.start() as usize + 1;
            before += count;
            range.contains(&c).then(|| before - count + (c as usize - *range.start() as usize))
        });
        let index = index.unwrap_or(0);
        Glyph { start: self.starts[index], end: self.starts[index + 1] }
    }

    /// Returns the width of a text in picture units.
    pub(super) fn width(&self, text: &str) -> f64 {
        text.chars().map(|letter| self.glyph(letter).advance()).sum::<usize>() as f64 / SCALE as f64
    }

    pub(super) fn truncated(&self, text: &str, width_max: f64) -> String {
        if self.width(text) <= width_max {
            return text.to_owned();
        }
        let (mut left, mut text_so_far) = (width_max - self.width("…"), String::new());
        for letter in text.chars() {
            left -= self.glyph(letter).advance() as f64 / SCALE as f64;
            if left < 0.0 {
                break;
            }
            text_so_far.push(letter);
        }
        text_so_far + "…"
    }

    /// Iterates over a glyph's pixels as (column, row, opacity), relative to the top left of its cell.
    pub(super) fn pixels(&self, letter: Glyph) -> impl Iterator<Item = (usize, usize, u8)> {
        let lines = self.greys.chunks(self.width).enumerate();
        lines.flat_map(move |(line, greys)| {
            greys[letter.start..letter.end].iter().enumerate().map(move |(column, grey)| (column, line, *grey))
        })
    }
}

impl Glyph {
    /// Returns the distance to the next glyph in pixels.
    pub(super) fn advance(self) -> usize {
        self.end - self.start - 2 * MARGIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_letter_is_there_and_others_have_a_box() {
        let font = Font::new();
        let count: usize = LETTERS.iter().map(|range| range.clone().count()).sum();
        assert_eq!(font.starts.len(), count + 1);
        let drawn = |letter| font.pixels(font.glyph(letter)).map(|(_, _, grey)| u64::from(grey)).sum::<u64>();
        assert!(drawn(' ') == 0 && drawn('i') > 0 && drawn('M') > drawn('i') && drawn('Я') > 0 && drawn('…') > 0);
        assert_eq!((drawn('昨'), drawn('\u{202e}')), (drawn('□'), drawn('□')));
        assert!(font.width("iii") < font.width("MMM"));
    }

    #[test]
    fn text_that_does_not_fit_is_truncated() {
        let font = Font::new();
        let truncated = font.truncated("memcached-1.example.com", 100.0);
        assert!(
            truncated.starts_with("memcach") && truncated.ends_with('…') && font.width(&truncated) <= 100.0,
            "{truncated}"
        );
        assert_eq!(
            (font.truncated("short", 100.0), font.truncated("short", 0.0)),
            ("short".to_owned(), "…".to_owned())
        );
    }
}
