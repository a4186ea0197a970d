//! Suggestions for misspelled names.

/// The most similar name, if it is plausible as a typo: at most a third of the letters may differ.
pub fn nearest<'a>(typo: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    nearest_within(typo, usize::MAX, names)
}

/// Like [`nearest`], but at most `edits_max` letters may differ, however long the name is.
pub fn nearest_within<'a>(typo: &str, edits_max: usize, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let typo = typo.to_ascii_lowercase();
    let bound = (typo.chars().count() / 3).max(1).min(edits_max);
    let similar =
        names.map(|name| (distance(&typo, &name.to_ascii_lowercase()), name)).filter(|(edits, _)| *edits <= bound);
    similar.min().map(|(_, name)| name)
}

/// The number of insertions, deletions, substitutions and swaps of adjacent letters that turn one word into the other
/// ("optimal string alignment" distance).
fn distance(from: &str, to: &str) -> usize {
    let from: Vec<char> = from.chars().collect();
    let to: Vec<char> = to.chars().collect();
    let mut before: Vec<usize> = Vec::new();
    let mut above: Vec<usize> = (0..=to.len()).collect();
    for (row, letter) in from.iter().enumerate() {
        let mut line = vec![row + 1];
        for (column, other) in to.iter().enumerate() {
            let replaced = above[column] + usize::from(letter != other);
            let mut least = replaced.min(above[column + 1] + 1).min(line[column] + 1);
            let crossed = row > 0 && column > 0 && *letter == to[column - 1] && from[row - 1] == *other;
            if crossed && letter != other {
                least = least.min(before[column - 1] + 1);
            }
            line.push(least);
        }
        before = std::mem::replace(&mut above, line);
    }
    above[to.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances() {
        assert_eq!(distance("port", "port"), 0);
        assert_eq!(distance("prot", "port"), 1);
        assert_eq!(distance("maxmemroy", "maxmemory"), 1);
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("kitten", "sitting"), 3);
    }

    #[test]
    fn only_similar_names_are_suggested() {
        let names = || ["port", "maxmemory", "maxmemory-policy"].into_iter();
        assert_eq!(nearest("max-memory", names()), Some("maxmemory"));
        assert_eq!(nearest("MAXMEMORY_POLICY", names()), Some("maxmemory-policy"));
        assert_eq!(nearest("colour", names()), None);
    }
}
