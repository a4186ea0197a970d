//! Distinguished names: their attributes, and the form in which they are compared (RFC 5280, section 7.1).

use crate::asn1::{self, Element, SEQUENCE, SET, UTF8_STRING};

/// The identifiers of attributes.
pub const COMMON_NAME: &[u8] = &[0x55, 4, 3];
pub const EMAIL_ADDRESS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];

/// PrintableString, TeletexString, IA5String and VisibleString, which have a byte for each character.
const NARROW_STRINGS: [u8; 4] = [0x13, 0x14, 0x16, 0x1a];
const BMP_STRING: u8 = 0x1e;

/// `None` unless the value is a valid string.
fn text(value: Element<'_>) -> Option<String> {
    match (value.tag, value.content.as_chunks::<2>()) {
        (UTF8_STRING, _) => String::from_utf8(value.content.to_vec()).ok(),
        (BMP_STRING, (pairs, [])) => pairs.iter().map(|it| char::from_u32(u16::from_be_bytes(*it).into())).collect(),
        (tag, _) => NARROW_STRINGS.contains(&tag).then(|| value.content.iter().copied().map(char::from).collect()),
    }
}

fn id_and_value(attribute: Element<'_>) -> Option<[Element<'_>; 2]> {
    attribute.children()?.try_into().ok()
}

/// The values of an attribute, in their order. `None` if the name or one of these is malformed.
pub fn values(name: Element<'_>, wanted: &[u8]) -> Option<Vec<String>> {
    let mut found = Vec::new();
    for component in name.children()? {
        for attribute in component.children()? {
            let [id, value] = id_and_value(attribute)?;
            if id.content == wanted {
                found.push(text(value)?);
            }
        }
    }
    Some(found)
}

/// The encoded components of a name, without differences in string types, ASCII case and white space. A name lies below
/// another if it starts with that one's bytes. `None` if it is malformed.
pub fn canonical(name: Element<'_>) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    for component in name.children()? {
        let mut attributes = component.children()?.into_iter().map(canonical_attribute).collect::<Option<Vec<_>>>()?;
        attributes.sort();
        encoded.extend(asn1::encode(SET, &[&attributes.concat()]));
    }
    Some(encoded)
}

fn canonical_attribute(attribute: Element<'_>) -> Option<Vec<u8>> {
    let [id, value] = id_and_value(attribute)?;
    let Some(text) = text(value) else { return Some(attribute.encoded.to_vec()) };
    let text = text.replace('\x0b', " ").split_ascii_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase();
    Some(asn1::encode(SEQUENCE, &[id.encoded, &asn1::encode(UTF8_STRING, &[text.as_bytes()])]))
}
