//! Long strings: buffers on the heap that a record shares with the replies that are sending them.

use std::cell::RefCell;
use std::ops::{Deref, Range};
use std::sync::Arc;

/// A value keeps the buffer of its request, without a copy, if it fills at least this many eighths of it.
const EIGHTHS_MIN: usize = 7;

/// An immutable long string. Clones share the bytes.
#[derive(Clone, Default)]
pub struct LongString {
    buffer: Arc<Vec<u8>>,
    /// The start of the string in the buffer. The rest of the request may precede it.
    start: u32,
    len: u32,
}

/// The handle of a long string in its record.
#[derive(Clone, Copy)]
pub(super) struct RawLongString {
    pub buffer: *const Vec<u8>,
    pub start: u32,
    pub len: u32,
}

thread_local! {
    /// The buffer of the request that this thread runs, if a value may keep it.
    static REQUEST: RefCell<Option<Arc<Vec<u8>>>> = const { RefCell::new(None) };
}

/// Runs the requests of a buffer. A value that fills most of the buffer keeps it instead of being copied.
pub fn with_request<R>(buffer: &Arc<Vec<u8>>, run: impl FnOnce() -> R) -> R {
    struct ClearOnDrop;
    impl Drop for ClearOnDrop {
        fn drop(&mut self) {
            REQUEST.set(None);
        }
    }
    REQUEST.set(Some(buffer.clone()));
    let _clear = ClearOnDrop;
    run()
}

impl LongString {
    /// A string with these bytes. They are copied, unless they fill most of the current request's buffer.
    pub fn of(bytes: &[u8]) -> LongString {
        REQUEST
            .with_borrow(|request| LongString::share_request(request.as_ref()?, bytes))
            .unwrap_or_else(|| bytes.to_vec().into())
    }

    /// Shares the buffer if the bytes fill most of it.
    fn share_request(buffer: &Arc<Vec<u8>>, bytes: &[u8]) -> Option<LongString> {
        let start = bytes.as_ptr().addr().checked_sub(buffer.as_ptr().addr())?;
        let is_inside = start + bytes.len() <= buffer.len();
        let is_most = bytes.len() / EIGHTHS_MIN >= buffer.capacity() / 8;
        (is_inside && is_most).then(|| LongString {
            buffer: buffer.clone(),
            start: start as u32,
            len: bytes.len() as u32,
        })
    }

    fn range(&self) -> Range<usize> {
        self.start as usize..self.start as usize + self.len as usize
    }

    /// The memory that the buffer takes.
    pub fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    /// Edits the bytes. They are copied first if others share them.
    pub fn change<R>(&mut self, change: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        if Arc::get_mut(&mut self.buffer).is_none() {
            *self = self.to_vec().into();
        }
        let range = self.range();
        let buffer = Arc::get_mut(&mut self.buffer).expect("a new buffer is not shared");
        buffer.truncate(range.end);
        buffer.drain(..range.start);
        let result = change(buffer);
        (self.start, self.len) = (0, buffer.len() as u32);
        result
    }

    /// Converts the string into a handle. Only [`LongString::from_raw`] can free it then.
    pub(super) fn into_raw(self) -> RawLongString {
        let LongString { buffer, start, len } = self;
        RawLongString { buffer: Arc::into_raw(buffer), start, len }
    }

    /// # Safety
    ///
    /// The handle must come from [`LongString::into_raw`], and must not be used again.
    pub(super) unsafe fn from_raw(RawLongString { buffer, start, len }: RawLongString) -> LongString {
        // SAFETY: the caller hands over the reference that `into_raw` gave up.
        LongString { buffer: unsafe { Arc::from_raw(buffer) }, start, len }
    }
}

impl From<Vec<u8>> for LongString {
    fn from(bytes: Vec<u8>) -> LongString {
        let len = bytes.len() as u32;
        LongString { buffer: Arc::new(bytes), start: 0, len }
    }
}

impl Deref for LongString {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.buffer[self.range()]
    }
}

impl std::fmt::Debug for LongString {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_does_not_affect_clones() {
        let mut own = LongString::from(b"hello".to_vec());
        let shared = own.clone();
        assert_eq!(own.as_ptr(), shared.as_ptr());
        own.change(|bytes| bytes.extend_from_slice(b", world"));
        assert_eq!((&own[..], &shared[..]), (&b"hello, world"[..], &b"hello"[..]));
        let before = own.as_ptr();
        own.change(|bytes| bytes[0] = b'H');
        assert_eq!((&own[..5], own.as_ptr()), (&b"Hello"[..], before), "it is no longer shared");
    }

    #[test]
    fn most_of_a_request_keeps_its_buffer_and_less_is_copied() {
        let request = Arc::new([b"SET k ".repeat(10), vec![b'v'; 1000], b"\r\n".to_vec()].concat());
        let (most, less) = (&request[60..1060], &request[60..900]);
        assert_ne!(LongString::of(most).as_ptr(), most.as_ptr(), "the buffer was not offered");
        let mut kept = with_request(&request, || {
            assert_ne!(LongString::of(less).as_ptr(), less.as_ptr());
            let elsewhere = most.to_vec();
            assert_ne!(LongString::of(&elsewhere).as_ptr(), elsewhere.as_ptr());
            LongString::of(most)
        });
        assert_eq!((kept.as_ptr(), kept.len()), (most.as_ptr(), 1000));
        assert_ne!(LongString::of(most).as_ptr(), most.as_ptr(), "the buffer is not offered any more");
        drop(request);
        kept.change(|bytes| bytes.push(b'!'));
        assert_eq!(&kept[..], [&[b'v'; 1000][..], b"!"].concat());
    }
}
