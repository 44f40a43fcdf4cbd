//! The letters of pictures in PNG, and how wide a text is.
//!
//! They are Roboto's, drawn beforehand by font/draw.py: no font is parsed. Must not know where a text stands.

use std::io::Cursor;
use std::ops::RangeInclusive;

/// Drawn letters, one beside the other; the first one stands for all that are missing.
const STRIP: &[u8] = include_bytes!("font/letters.png");

/// Those that there are, in the order of the strip: Latin, Greek, Cyrillic, dashes and an ellipsis.
const LETTERS: [RangeInclusive<char>; 7] = [
    '\u{25a1}'..='\u{25a1}',
    ' '..='~',
    '\u{a0}'..='\u{17f}',
    '\u{391}'..='\u{3c9}',
    '\u{410}'..='\u{44f}',
    '\u{2013}'..='\u{2014}',
    '\u{2026}'..='\u{2026}',
];

/// Pixels of a letter's cell on both sides, where neighbours may reach into each other.
pub(super) const MARGIN: usize = 3;

/// Lines of pixels above the line that letters stand on.
pub(super) const BASELINE: usize = 34;

/// Pixels of the strip in a unit of pictures.
pub(super) const SCALE: usize = 2;

/// See the top of the file.
#[derive(Debug)]
pub(super) struct Font {
    greys: Vec<u8>,
    width: usize,
    /// Where each letter begins, and where the last one ends.
    starts: Vec<usize>,
}

/// A letter's part of the strip.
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
        let width = reader.next_frame(&mut greys).expect("it is whole").width as usize;
        // The first line marks where letters begin.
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

    /// In units of pictures.
    pub(super) fn width(&self, text: &str) -> f64 {
        text.chars().map(|letter| self.glyph(letter).advance()).sum::<usize>() as f64 / SCALE as f64
    }

    /// The text, or as much of it as there is room for.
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

    /// The pixels of a letter: columns and lines from the left and the top of its cell, with how black they are.
    pub(super) fn pixels(&self, letter: Glyph) -> impl Iterator<Item = (usize, usize, u8)> {
        let lines = self.greys.chunks(self.width).enumerate();
        lines.flat_map(move |(line, greys)| {
            greys[letter.start..letter.end].iter().enumerate().map(move |(column, grey)| (column, line, *grey))
        })
    }
}

impl Glyph {
    /// Pixels to the next letter.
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
