//! Which keys stay although a change selects them. Only the node that has a key can tell, from the key's parts and tags.
//!
//! An exemption only saves a load. A node that ignores it, or a key that lacks the tags for it, is still right.

use crate::part_tags::stable_hash;
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Exemption {
    /// The changed rows are behind the end of the key's list.
    Page(PageExemption),
    /// Neither the key nor one of its tags has one of these sorted digests. They stand for selections that are too many to keep.
    Unlisted(Vec<u32>),
}

/// Spares a full list whose edge is within a range, and that has none of the rows. `page.rs` has the model.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PageExemption {
    /// The number of the read set that has the edge.
    pub set: usize,
    pub edge_min: i128,
    pub edge_max: i128,
    /// A list with one of these tags may have the rows.
    pub row_tags: BTreeSet<String>,
}

pub(crate) fn digest_of_tag(tag: &str) -> u32 {
    let hash = stable_hash(tag);
    (hash ^ (hash >> 32)) as u32
}

/// No tag and no part has a zero byte.
pub(crate) fn digest_of_key(parts: &[String]) -> u32 {
    digest_of_tag(&format!("\0{}", parts.join("\0")))
}

impl Exemption {
    /// Whether it applies to the key with these parts and tags. The tags are as in [`Affected::Tag`](crate::Affected::Tag).
    pub fn spares(&self, parts: &[String], tags: &[&str]) -> bool {
        match self {
            Exemption::Page(PageExemption { set, edge_min, edge_max, row_tags }) => {
                let start = format!("j{set}=");
                let edges: Vec<i128> = tags.iter().filter_map(|tag| tag.strip_prefix(&start)?.parse().ok()).collect();
                matches!(&edges[..], [edge] if (edge_min..=edge_max).contains(&edge))
                    && !tags.iter().any(|tag| row_tags.contains(*tag))
            }
            Exemption::Unlisted(digests) => {
                let mut own = tags.iter().map(|tag| digest_of_tag(tag)).chain([digest_of_key(parts)]);
                own.all(|digest| digests.binary_search(&digest).is_err())
            }
        }
    }

    /// About the memory that it takes.
    pub fn bytes(&self) -> usize {
        size_of::<Exemption>()
            + match self {
                Exemption::Page(page) => page.row_tags.iter().map(|tag| size_of::<String>() + tag.len()).sum(),
                Exemption::Unlisted(digests) => size_of_val(&digests[..]),
            }
    }

    /// Its form between nodes: words, of which the first is the kind.
    pub fn to_text(&self) -> String {
        match self {
            Exemption::Page(PageExemption { set, edge_min, edge_max, row_tags }) => {
                let tags: String = row_tags.iter().map(|tag| format!("\t{tag}")).collect();
                format!("page\t{set}\t{edge_min}\t{edge_max}{tags}")
            }
            Exemption::Unlisted(digests) => {
                // Sorted digests are close to each other, so their distances are short.
                let distances = digests.iter().scan(0, |last, digest| Some(digest - std::mem::replace(last, *digest)));
                distances.fold("unlisted".to_owned(), |text, distance| text + &format!("\t{distance:x}"))
            }
        }
    }

    /// The inverse of [`Exemption::to_text`]. `None` for one of a later version.
    pub fn of_text(text: &str) -> Option<Exemption> {
        let mut words = text.split('\t');
        match words.next()? {
            "page" => Some(Exemption::Page(PageExemption {
                set: words.next()?.parse().ok()?,
                edge_min: words.next()?.parse().ok()?,
                edge_max: words.next()?.parse().ok()?,
                row_tags: words.map(str::to_owned).collect(),
            })),
            "unlisted" => {
                let mut digests: Vec<u32> = Vec::new();
                for word in words {
                    digests.push(digests.last().unwrap_or(&0).checked_add(u32::from_str_radix(word, 16).ok()?)?);
                }
                Some(Exemption::Unlisted(digests))
            }
            _ => None,
        }
    }
}

#[cfg(feature = "sql")]
impl PageExemption {
    /// Makes it spare only the lists that another one of the same set spares, too.
    pub(crate) fn intersect(&mut self, other: PageExemption) {
        self.edge_min = self.edge_min.max(other.edge_min);
        self.edge_max = self.edge_max.min(other.edge_max);
        self.row_tags.extend(other.row_tags);
    }
}
