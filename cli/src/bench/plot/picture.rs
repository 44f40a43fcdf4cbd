//! A picture as shapes with meanings: `svg` and `pixels` write the same one.
//!
//! Must not know what it shows, or how a file is written.

/// What a shape stands for, which decides its colour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ColourRole {
    /// What is read first.
    Text,
    /// What explains it.
    Muted,
    /// Lines that lead the eye.
    Grid,
    /// One of the runs, by its number.
    Run(usize),
}

/// Red, green and blue.
pub(super) type Colour = [u8; 3];

/// The ground of a picture, in light and in dark surroundings.
pub(super) const BACKGROUND: (Colour, Colour) = ([0xff, 0xff, 0xff], [0x14, 0x18, 0x1d]);

impl ColourRole {
    /// All that there are, with the names that styles know them by.
    pub(super) const ALL: [(Self, &str); 5] = [
        (Self::Text, "text"),
        (Self::Muted, "muted"),
        (Self::Grid, "grid"),
        (Self::Run(0), "first"),
        (Self::Run(1), "second"),
    ];

    /// In light and in dark surroundings. Those of runs are of Okabe and Ito's palette, which colour-blind people tell apart.
    pub(super) fn colours(self) -> (Colour, Colour) {
        match self {
            Self::Text => ([0x1f, 0x24, 0x2b], [0xe8, 0xec, 0xf0]),
            Self::Muted => ([0x5b, 0x64, 0x70], [0xa3, 0xad, 0xb8]),
            Self::Grid => ([0xdd, 0xe1, 0xe6], [0x33, 0x3a, 0x43]),
            Self::Run(0) => ([0x00, 0x72, 0xb2], [0x56, 0xb4, 0xe9]),
            Self::Run(_) => ([0xd5, 0x5e, 0x00], [0xe6, 0x9f, 0x00]),
        }
    }

    pub(super) fn name(self) -> &'static str {
        Self::ALL.iter().find(|(ink, _)| *ink == self).map_or("second", |(_, name)| name)
    }
}

/// Which part of a text stands at its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Anchor {
    Start,
    Middle,
    End,
}

/// A rectangle.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Area {
    pub(super) left: f64,
    pub(super) top: f64,
    pub(super) right: f64,
    pub(super) bottom: f64,
}

/// Something to see. Lengths are in units of which a letter is 17 high.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Shape {
    /// On the line that letters stand on.
    Text { x: f64, y: f64, anchor: Anchor, ink: ColourRole, text: String },
    /// Through these points.
    Line { points: Vec<(f64, f64)>, width: f64, ink: ColourRole },
    /// Filled; the strength is from 0 to 1.
    Areas { areas: Vec<Area>, strength: f64, ink: ColourRole },
}

/// See the top of the file.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Picture {
    pub(super) width: u32,
    pub(super) height: u32,
    /// For those who cannot see it.
    pub(super) title: String,
    pub(super) shapes: Vec<Shape>,
}
