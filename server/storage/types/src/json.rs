//! A JSON document as the value of a key. It is one heap block, which copies for other threads can share.

use super::relocation::Relocation;
use larder_json::Document;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// Documents up to this size are copied instead of shared.
const COPIED_BYTES_MAX: usize = 64 * 1024;

/// A document. Mutable access copies it first if it is shared.
#[derive(Clone)]
pub struct Json(DocumentOwner);

/// Only documents that have been shared pay for a reference count.
#[derive(Clone)]
enum DocumentOwner {
    Single(Document),
    Shared(Arc<Document>),
}

impl Json {
    /// The document `null`.
    pub fn new() -> Json {
        Document::default().into()
    }

    /// A copy of the current state. A large document is copied only when one side changes.
    pub fn share(&mut self) -> Json {
        if let DocumentOwner::Single(document) = &mut self.0
            && document.heap_bytes() > COPIED_BYTES_MAX
        {
            self.0 = DocumentOwner::Shared(Arc::new(std::mem::take(document)));
        }
        self.clone()
    }

    /// The address to prefetch before a command reads the document.
    #[inline]
    pub fn prefetch_ptr(&self) -> *const u8 {
        self.as_bytes().as_ptr()
    }

    /// Moves the only block of the document; see [`crate::relocation`].
    pub fn relocate(&mut self, relocation: &mut Relocation) -> Option<usize> {
        if let DocumentOwner::Single(document) = &mut self.0 {
            relocation.vec(document.buffer_mut());
        }
        None
    }
}

impl Default for Json {
    fn default() -> Json {
        Json::new()
    }
}

impl From<Document> for Json {
    fn from(document: Document) -> Json {
        Json(DocumentOwner::Single(document))
    }
}

impl Deref for Json {
    type Target = Document;

    #[inline]
    fn deref(&self) -> &Document {
        match &self.0 {
            DocumentOwner::Single(document) => document,
            DocumentOwner::Shared(document) => document,
        }
    }
}

impl DerefMut for Json {
    #[inline]
    fn deref_mut(&mut self) -> &mut Document {
        match &mut self.0 {
            DocumentOwner::Single(document) => document,
            DocumentOwner::Shared(document) => Arc::make_mut(document),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_json::{Budget, Path};

    fn with_padding(bytes: usize) -> Json {
        Document::parse(format!(r#"[true,"{}"]"#, "x".repeat(bytes)).as_bytes()).unwrap().into()
    }

    #[test]
    fn a_large_document_is_shared_until_it_changes() {
        let mut json = with_padding(COPIED_BYTES_MAX);
        let bytes = json.heap_bytes();
        let copy = json.share();
        assert_eq!((json.prefetch_ptr(), json.heap_bytes()), (copy.prefetch_ptr(), bytes));
        json.toggle(&Path::new(b"$[0]", &Budget::default())).unwrap();
        assert!(json.to_text().starts_with(b"[false,") && copy.to_text().starts_with(b"[true,"));
    }

    #[test]
    fn a_document_moves_with_its_contents_and_size() {
        let mut json = with_padding(100);
        let (at, bytes, text) = (json.prefetch_ptr(), json.heap_bytes(), json.to_text());
        json.relocate(&mut Relocation::new(|_| true));
        assert_ne!(json.prefetch_ptr(), at);
        assert_eq!((json.heap_bytes(), json.to_text()), (bytes, text));
    }
}
