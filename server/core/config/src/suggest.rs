//! Suggestions for misspelled names.

/// The most similar name, if it is plausible as a typo: at most a third of the letters may differ.
pub fn nearest<'a>(typo: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    nearest_within(typo, usize::MAX, names)
}

/// Like [`nearest`], but at most `edits_max` letters may differ, however long the name is.
pub fn nearest_within<'a>(typo: &str, edits_max: usize, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let typo = typo.to_ascii_lowercase();
    let bound = (typo.chars().count() / 3).max(1).min(edits_max);
    let similar = names
        .map(|name| (strsim::osa_distance(&typo, &name.to_ascii_lowercase()), name))
        .filter(|(edits, _)| *edits <= bound);
    similar.min().map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let names = || ["port", "maxmemory", "maxmemory-policy"].into_iter();
        assert_eq!(nearest("max-memory", names()), Some("maxmemory"));
        assert_eq!(nearest("MAXMEMORY_POLICY", names()), Some("maxmemory-policy"));
        assert_eq!(nearest("colour", names()), None);
    }
}
