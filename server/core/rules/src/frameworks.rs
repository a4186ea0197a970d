//! What is known about the keys of web frameworks.

/// Whether a framework writes such a key at the end of another key's load, without having read it.
pub fn is_written_unread(key: &[u8]) -> bool {
    const DJANGO_PAGE: &[u8] = b"views.decorators.cache.cache_page.";
    key.windows(DJANGO_PAGE.len()).any(|part| part == DJANGO_PAGE)
}
