//! Renders a picture as SVG. Text stays text, and the colours follow the viewer's light or dark theme.

use std::fmt::{Result, Write as _};

use super::picture::{Anchor, Area, BACKGROUND, Colour, ColourRole, Picture, Shape};

/// Roboto first, as in the PNG. The fallbacks have similar widths.
const FONTS: &str = "Roboto, 'Segoe UI', 'Helvetica Neue', Arial, sans-serif";

pub(super) fn write(picture: &Picture) -> String {
    let mut out = String::new();
    // Writing to a string does not fail.
    let _ = put(picture, &mut out);
    out
}

fn put(picture: &Picture, out: &mut String) -> Result {
    let Picture { width, height, title, shapes } = picture;
    let title = escaped(title);
    writeln!(
        out,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" height=\"{height}\" \
         role=\"img\" font-family=\"{FONTS}\" font-size=\"17\">\n<title>{title}</title>"
    )?;
    // Attributes carry the light theme, so that viewers without CSS support show it too.
    write!(out, "<style>@media (prefers-color-scheme:dark){{.paper{{color:{}}}", hex(BACKGROUND.1))?;
    for (ink, name) in ColourRole::ALL {
        write!(out, ".{name}{{color:{}}}", hex(ink.colours().1))?;
    }
    writeln!(out, "}}</style>")?;
    let background = hex(BACKGROUND.0);
    writeln!(
        out,
        "<rect class=\"paper\" color=\"{background}\" fill=\"currentColor\" width=\"100%\" height=\"100%\"/>"
    )?;
    shapes.iter().try_for_each(|shape| put_shape(shape, out))?;
    writeln!(out, "</svg>")
}

fn put_shape(shape: &Shape, out: &mut String) -> Result {
    let coloured = |ink: ColourRole| format!("class=\"{}\" color=\"{}\"", ink.name(), hex(ink.colours().0));
    match shape {
        Shape::Text { x, y, anchor, ink, text } => {
            let anchor = match anchor {
                Anchor::Start => "",
                Anchor::Middle => " text-anchor=\"middle\"",
                Anchor::End => " text-anchor=\"end\"",
            };
            let (colour, text, x, y) = (coloured(*ink), escaped(text), tenths(*x), tenths(*y));
            writeln!(out, "<text {colour} fill=\"currentColor\" x=\"{x}\" y=\"{y}\"{anchor}>{text}</text>")
        }
        Shape::Line { points, width, ink } => {
            write!(out, "<path {} fill=\"none\" stroke=\"currentColor\" stroke-width=\"{width}\" ", coloured(*ink))?;
            write!(out, "stroke-linejoin=\"round\" stroke-linecap=\"round\" d=\"")?;
            for (at, (x, y)) in points.iter().enumerate() {
                write!(out, "{}{} {}", if at == 0 { 'M' } else { 'L' }, tenths(*x), tenths(*y))?;
            }
            writeln!(out, "\"/>")
        }
        Shape::Areas { areas, strength, ink } => {
            // Disable anti-aliasing, which would leave seams between adjacent rectangles.
            write!(out, "<path {} fill=\"currentColor\" fill-opacity=\"{strength}\" ", coloured(*ink))?;
            write!(out, "shape-rendering=\"crispEdges\" d=\"")?;
            for Area { left, top, right, bottom } in areas {
                let (left, top) = (tenths(*left), tenths(*top));
                let (width, height) = (tenths(tenths(*right) - left), tenths(tenths(*bottom) - top));
                write!(out, "M{left} {top}h{width}v{height}h-{width}z")?;
            }
            writeln!(out, "\"/>")
        }
    }
}

/// Rounds a length to a tenth, which is finer than a pixel and keeps the file small.
fn tenths(length: f64) -> f64 {
    (length * 10.0).round() / 10.0
}

fn hex([red, green, blue]: Colour) -> String {
    format!("#{red:02x}{green:02x}{blue:02x}")
}

/// Escapes text for XML, which allows neither control characters nor U+FFFE, even as entities.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '&' => out.push_str("&amp;"),
            '"' => out.push_str("&quot;"),
            c if c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') => {
                out.extend(c.escape_default());
            }
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use roxmltree::Document;

    use super::super::chart;
    use super::*;

    #[test]
    fn a_picture_is_xml_and_names_are_text_whatever_they_are() {
        let name = "<script>alert('1')</script> & \"]]>\u{1b}[2J\0\u{ffff}\r\n昨日";
        let svg = write(&chart::draw(&[chart::tests::run(name), chart::tests::run("b")]));
        let document = Document::parse(&svg).expect("XML");
        let names: Vec<&str> = document.root_element().children().map(|element| element.tag_name().name()).collect();
        assert!(names.iter().all(|name| ["", "title", "style", "rect", "text", "path"].contains(name)), "{names:?}");
        let shown = "<script>alert('1')</script> & \"]]>\\u{1b}[2J\\u{0}\\u{ffff}\\r\\n昨日";
        let title = document.descendants().find(|element| element.has_tag_name("title")).and_then(|title| title.text());
        assert_eq!(title, Some(&*format!("Latency of {shown} and b: percentiles, and over time")));
        let texts = document.descendants().filter(|element| element.has_tag_name("text"));
        assert!(texts.filter_map(|text| text.text()).any(|text| text.starts_with("<script>alert")), "{svg}");
    }
}
