//! Resizes a heap block in the middle, to the exact byte.
//!
//! Collections allocate exactly what they use. An allocator with closely spaced size classes grows a block in place
//! until its class is full. So growing by single bytes is cheap, and there is no half-empty capacity as in a vector
//! that doubles.

/// Resizes the `old` bytes at `at` to `new` bytes and moves the bytes after them. The caller must write the new
/// content.
pub fn resize(bytes: &mut Box<[u8]>, at: usize, old: usize, new: usize) {
    if new > old {
        widen(bytes, at + old, new - old);
    } else if new < old {
        cut(bytes, at + new, old - new);
    }
}

/// Opens a gap of `by` bytes at `at`.
fn widen(bytes: &mut Box<[u8]>, at: usize, by: usize) {
    let mut vec = std::mem::take(bytes).into_vec();
    let end = vec.len();
    vec.reserve_exact(by);
    vec.resize(end + by, 0);
    vec.copy_within(at..end, at + by);
    *bytes = vec.into_boxed_slice();
}

/// Removes `by` bytes at `at`.
pub fn cut(bytes: &mut Box<[u8]>, at: usize, by: usize) {
    if by == 0 {
        return;
    }
    let mut vec = std::mem::take(bytes).into_vec();
    vec.copy_within(at + by.., at);
    vec.truncate(vec.len() - by);
    *bytes = vec.into_boxed_slice();
}

/// Appends `new`.
pub fn extend(bytes: &mut Box<[u8]>, new: &[u8]) {
    let mut vec = std::mem::take(bytes).into_vec();
    vec.reserve_exact(new.len());
    vec.extend_from_slice(new);
    *bytes = vec.into_boxed_slice();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_bytes_move() {
        let mut bytes: Box<[u8]> = Box::from(*b"abcdef");
        resize(&mut bytes, 2, 1, 3);
        bytes[2..5].copy_from_slice(b"123");
        assert_eq!(&*bytes, b"ab123def");
        resize(&mut bytes, 2, 3, 0);
        assert_eq!(&*bytes, b"abdef");
        extend(&mut bytes, b"g");
        assert_eq!(&*bytes, b"abdefg");
        cut(&mut bytes, 0, 6);
        assert!(bytes.is_empty());
    }
}
