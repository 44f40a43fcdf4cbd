//! Reads and writes the elements of DER (X.690, 8.1), the encoding of certificates and keys, with bounds checks.

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_ID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;

/// A DER element: a tag, a length and content.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Element<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// The complete element, including its tag and length.
    pub(crate) encoded: &'a [u8],
}

impl<'a> Element<'a> {
    pub(crate) fn children(self) -> Elements<'a> {
        Elements(self.content)
    }
}

/// Consecutive elements. The iterator ends at the first one that is malformed.
#[derive(Clone, Debug)]
pub(crate) struct Elements<'a>(pub(crate) &'a [u8]);

impl<'a> Elements<'a> {
    /// Takes the next element if it has this tag.
    pub(crate) fn next_of(&mut self, tag: u8) -> Option<Element<'a>> {
        if self.0.first() == Some(&tag) { self.next() } else { None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            // The long form: the low bits count the bytes of the length. No certificate needs more than three.
            0x81..=0x83 => {
                let (bytes, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
                (bytes.iter().fold(0, |length, &byte| length << 8 | usize::from(byte)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        let encoded = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(Element { tag, content, encoded })
    }
}

/// Encodes an element whose content is the concatenation of `parts`.
pub(crate) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut encoded = vec![tag];
    if length < 0x80 {
        encoded.push(length as u8);
    } else {
        let bytes = &length.to_be_bytes()[length.leading_zeros() as usize / 8..];
        encoded.push(0x80 | bytes.len() as u8);
        encoded.extend_from_slice(bytes);
    }
    parts.iter().for_each(|part| encoded.extend_from_slice(part));
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_have_their_shortest_form_and_are_read_back() {
        for (length, header) in [(0, 2), (127, 2), (128, 3), (255, 3), (256, 4), (65_535, 4), (65_536, 5)] {
            let content = vec![7; length];
            let encoded = encode(SEQUENCE, &[&content]);
            assert_eq!(encoded.len(), header + length);
            let element = Elements(&encoded).next_of(SEQUENCE).expect("an element");
            assert!(element.content == content && element.encoded == encoded, "{length}");
            assert!(Elements(&encoded[..encoded.len() - 1]).next().is_none(), "{length}");
        }
    }
}
