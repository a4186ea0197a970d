//! Key patterns such as `product:{id}`, and templates that use their parts: paths, queries and tags.

use larder_base::key_shape::Hole;

/// What a part of a key may be. Each value has one spelling, so that a row has one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartType {
    /// UTF-8 without NUL.
    Text,
    /// The same, and it may contain colons.
    Any,
    Int,
    Uuid,
}

impl PartType {
    pub(crate) fn hole(self) -> Hole {
        match self {
            PartType::Text => Hole::Text,
            PartType::Any => Hole::Any,
            PartType::Int => Hole::Integer,
            PartType::Uuid => Hole::Uuid,
        }
    }

    pub(crate) fn accepts(self, text: &str) -> bool {
        match self {
            PartType::Text | PartType::Any => !text.contains('\0'),
            PartType::Int => text.parse::<i64>().is_ok_and(|number| number.to_string() == text),
            PartType::Uuid => {
                text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
                    && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'))
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("a brace is unmatched; write {{{{ and }}}} for literal braces")]
    Brace,
    #[error("there is no type '{0}'; use int, uuid, text or any")]
    UnknownType(String),
    #[error("there is no part '{0}'; write {{{{ and }}}} for literal braces")]
    UnknownPart(String),
    #[error("'{0}' cannot name a part: choose another name, and use it only once")]
    PartName(String),
    #[error("the part '{0}' has two types")]
    TwoTypes(String),
    #[error("each part needs text in front of it, as in product:{{id}}")]
    NoSeparator,
    #[error("parts have names instead of *, as in product:{{id}}")]
    Glob,
}

/// A text with placeholders for parts of a key. Part 0 is the whole key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Template {
    /// Each placeholder with the text before it.
    pub(crate) holes: Vec<(String, usize)>,
    pub(crate) end: String,
}

impl Template {
    /// `part_of` gets the text between two braces, and returns the number of that part.
    pub(crate) fn parse(
        text: &str,
        part_of: &mut dyn FnMut(&str) -> Result<usize, PatternError>,
    ) -> Result<Template, PatternError> {
        let (mut template, mut rest) = (Template::default(), text);
        while let Some(at) = rest.find(['{', '}']) {
            template.end.push_str(&rest[..at]);
            let (brace, behind) = rest[at..].split_at(1);
            if let Some(behind) = behind.strip_prefix(brace) {
                template.end.push_str(brace);
                rest = behind;
            } else {
                let (hole, behind) = behind.split_once('}').filter(|_| brace == "{").ok_or(PatternError::Brace)?;
                template.holes.push((std::mem::take(&mut template.end), part_of(hole)?));
                rest = behind;
            }
        }
        template.end.push_str(rest);
        Ok(template)
    }

    /// Builds the text. `fill` appends the replacement for a part.
    pub(crate) fn render(&self, mut fill: impl FnMut(&mut String, usize)) -> String {
        let mut text = String::new();
        for (before, part) in &self.holes {
            text.push_str(before);
            fill(&mut text, *part);
        }
        text + &self.end
    }
}

/// The keys that a source loads.
#[derive(Clone, Debug)]
pub(crate) struct KeyPattern {
    pub(crate) template: Template,
    /// The name of each part, and its type if any template has declared one.
    parts: Vec<(String, Option<PartType>)>,
}

impl KeyPattern {
    pub(crate) fn parse(text: &str) -> Result<KeyPattern, PatternError> {
        if text.contains('*') {
            return Err(PatternError::Glob);
        }
        let mut parts = vec![("key".to_owned(), Some(PartType::Text))];
        let template = Template::parse(text, &mut |hole| {
            let (name, kind) = split_type(hole)?;
            let is_word = !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || it == '_');
            if !is_word || parts.iter().any(|(other, _)| other == name) {
                return Err(PatternError::PartName(name.to_owned()));
            }
            parts.push((name.to_owned(), kind));
            Ok(parts.len() - 1)
        })?;
        if text.is_empty() || template.holes.iter().any(|(before, _)| before.is_empty()) {
            return Err(PatternError::NoSeparator);
        }
        Ok(KeyPattern { template, parts })
    }

    /// Parses a text that refers to parts by name or number. The types in it apply to the pattern.
    pub(crate) fn template(&mut self, text: &str) -> Result<Template, PatternError> {
        Template::parse(text, &mut |hole| {
            let (name, kind) = split_type(hole)?;
            let by_number = name.parse().ok().filter(|number| (1..self.parts.len()).contains(number));
            let part = self.parts.iter().position(|(other, _)| other == name).or(by_number);
            let part = part.ok_or_else(|| PatternError::UnknownPart(name.to_owned()))?;
            match kind {
                Some(kind) if *self.parts[part].1.get_or_insert(kind) != kind => {
                    Err(PatternError::TwoTypes(name.to_owned()))
                }
                _ => Ok(part),
            }
        })
    }

    /// The text with which all keys begin.
    pub(crate) fn prefix(&self) -> &str {
        self.template.holes.first().map_or(&self.template.end, |(before, _)| before)
    }

    /// The [shape](larder_base::key_shape) of its keys.
    pub(crate) fn shape(&self) -> String {
        let mut shape = self.template.render(|text, part| self.type_of(part).hole().push_to(text));
        if self.part_count() == 0 {
            Hole::Nothing.push_to(&mut shape);
        }
        shape
    }

    /// The texts before, between and after the parts. None is empty.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        let before_parts = self.template.holes.iter().map(|(before, _)| before.as_str());
        before_parts.chain(Some(self.template.end.as_str()).filter(|end| !end.is_empty()))
    }

    /// The number of parts, without the whole key.
    pub(crate) fn part_count(&self) -> usize {
        self.template.holes.len()
    }

    #[cfg(feature = "sql")]
    pub(crate) fn name_of(&self, part: usize) -> &str {
        &self.parts[part].0
    }

    pub(crate) fn type_of(&self, part: usize) -> PartType {
        self.parts[part].1.unwrap_or(PartType::Text)
    }

    /// Passes the parts of a key to `found`. Returns whether the key matches. A part ends where the text after it first
    /// occurs, so there is no backtracking.
    pub(crate) fn split<'a>(&self, key: &'a [u8], mut found: impl FnMut(&'a [u8])) -> bool {
        let Template { holes, end } = &self.template;
        let Some(mut rest) = key.strip_suffix(end.as_bytes()) else { return false };
        for (before, part) in holes {
            let Some(behind) = rest.strip_prefix(before.as_bytes()) else { return false };
            let len = match holes.get(*part) {
                Some((next, _)) => behind.windows(next.len()).position(|window| window == next.as_bytes()),
                None => Some(behind.len()),
            };
            let Some((value, behind)) = len.map(|len| behind.split_at(len)) else { return false };
            if self.type_of(*part) != PartType::Any && value.contains(&b':') {
                return false;
            }
            found(value);
            rest = behind;
        }
        rest.is_empty()
    }
}

pub(crate) fn split_type(hole: &str) -> Result<(&str, Option<PartType>), PatternError> {
    let Some((name, kind)) = hole.split_once(':') else { return Ok((hole, None)) };
    let kind = match kind {
        "text" => PartType::Text,
        "any" => PartType::Any,
        "int" => PartType::Int,
        "uuid" => PartType::Uuid,
        _ => return Err(PatternError::UnknownType(kind.to_owned())),
    };
    Ok((name, Some(kind)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_split_into_parts() {
        for (pattern, key, expected) in [
            ("p:{id}", "p:42", Some("42")),
            ("p:{id}", "p:42:lock", None),
            ("p:{id}", "q:42", None),
            ("p:{id:any}", "p:a:b", Some("a:b")),
            ("p:{a}/{b}:x", "p:1/2/3:x", Some("1|2/3")),
            ("p:{a}/{b}", "p:1", None),
            ("p:{a}:", "p:", None),
            ("u:{{{id}}}:name", "u:{7}:name", Some("7")),
            ("motd", "motd", Some("")),
            ("motd", "amotd", None),
        ] {
            let mut parts = Vec::new();
            let pattern = KeyPattern::parse(pattern).unwrap();
            let is_match = pattern.split(key.as_bytes(), |part| parts.push(str::from_utf8(part).unwrap()));
            assert_eq!(is_match.then(|| parts.join("|")).as_deref(), expected, "{key}");
        }
    }

    #[test]
    fn a_value_has_one_spelling() {
        assert!(PartType::Int.accepts("-42"));
        for text in ["042", "+42", "-0", "", "4 2", "9223372036854775808"] {
            assert!(!PartType::Int.accepts(text), "{text}");
        }
        let uuid = "123e4567-e89b-12d3-a456-426614174000";
        assert!(PartType::Uuid.accepts(uuid));
        assert!(!PartType::Uuid.accepts(&uuid.to_uppercase()) && !PartType::Uuid.accepts(&uuid[1..]));
    }
}
