//! A picture as a list of shapes, independent of the file format. `svg` and `pixels` render it.

/// What a shape stands for, which decides its colour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ColourRole {
    Text,
    /// Secondary text, such as axis labels.
    Muted,
    Grid,
    /// One of the runs, by its number.
    Run(usize),
}

/// Red, green and blue.
pub(super) type Colour = [u8; 3];

/// The background colour in the light and in the dark theme.
pub(super) const BACKGROUND: (Colour, Colour) = ([0xff, 0xff, 0xff], [0x14, 0x18, 0x1d]);

impl ColourRole {
    pub(super) const ALL: [(Self, &str); 5] = [
        (Self::Text, "text"),
        (Self::Muted, "muted"),
        (Self::Grid, "grid"),
        (Self::Run(0), "first"),
        (Self::Run(1), "second"),
    ];

    /// Returns the colour in the light and in the dark theme. Runs use Okabe and Ito's palette, which suits
    /// colour-blind readers.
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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Anchor {
    Start,
    Middle,
    End,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Area {
    pub(super) left: f64,
    pub(super) top: f64,
    pub(super) right: f64,
    pub(super) bottom: f64,
}

/// A drawing primitive. Lengths are in picture units, in which the font size is 17.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Shape {
    /// A text whose baseline is at `y`.
    Text { x: f64, y: f64, anchor: Anchor, ink: ColourRole, text: String },
    /// A polyline.
    Line { points: Vec<(f64, f64)>, width: f64, ink: ColourRole },
    /// Filled rectangles; `strength` is their opacity from 0 to 1.
    Areas { areas: Vec<Area>, strength: f64, ink: ColourRole },
}

/// A complete picture: its size in picture units, and its shapes in drawing order.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Picture {
    pub(super) width: u32,
    pub(super) height: u32,
    /// A text alternative for screen readers.
    pub(super) title: String,
    pub(super) shapes: Vec<Shape>,
}
