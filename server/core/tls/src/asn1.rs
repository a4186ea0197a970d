//! DER as a tree of elements that keep their bytes, since signatures cover the exact encoding.

use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode, Reader, SliceReader};

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const OBJECT_IDENTIFIER: u8 = 0x06;
pub const UTF8_STRING: u8 = 0x0c;
pub const UTC_TIME: u8 = 0x17;
pub const GENERALIZED_TIME: u8 = 0x18;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

/// The tag of the constructed field `[number]`.
pub const fn field(number: u8) -> u8 {
    0xa0 | number
}

/// One value.
#[derive(Clone, Copy)]
pub struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// The tag, the length and the content.
    pub encoded: &'a [u8],
}

impl<'a> Element<'a> {
    /// The element at the start of some bytes.
    pub fn first(bytes: &'a [u8]) -> Option<Element<'a>> {
        let encoded = SliceReader::new(bytes).ok()?.tlv_bytes().ok()?;
        Some(Element { tag: *encoded.first()?, content: AnyRef::from_der(encoded).ok()?.value(), encoded })
    }

    /// The elements in the content. `None` if it has anything else.
    pub fn children(self) -> Option<Vec<Element<'a>>> {
        elements(self.content)
    }

    /// The content of a bit string of whole bytes.
    pub fn bits(self) -> Option<&'a [u8]> {
        self.content.strip_prefix(&[0]).filter(|_| self.tag == BIT_STRING)
    }
}

/// The elements that follow each other in some bytes. `None` if there is anything else.
pub fn elements(mut bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut found = Vec::new();
    while !bytes.is_empty() {
        let element = Element::first(bytes)?;
        bytes = bytes.get(element.encoded.len()..)?;
        found.push(element);
    }
    Some(found)
}

/// The members of a sequence. `None` unless the bytes are exactly one sequence.
pub fn sequence(bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    Element::first(bytes).filter(|it| it.tag == SEQUENCE && it.encoded.len() == bytes.len())?.children()
}

/// Encodes an element whose content consists of these parts.
pub fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let mut encoded = vec![tag];
    if content.len() < 0x80 {
        encoded.push(content.len() as u8);
    } else {
        encoded.push(0x80 | length.len() as u8);
        encoded.extend(length);
    }
    encoded.extend(content);
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_is_read_as_it_was_written() {
        for len in [0, 1, 127, 128, 255, 256, 65_535, 65_536] {
            let content = vec![7; len];
            let encoded = encode(SEQUENCE, &[&encode(OCTET_STRING, &[&content])]);
            assert_eq!(sequence(&encoded).unwrap()[0].content, content);
            assert!(sequence(&encoded[..encoded.len() - 1]).is_none());
            assert!(sequence(&[&encoded[..], &[5, 0]].concat()).is_none());
        }
    }
}
