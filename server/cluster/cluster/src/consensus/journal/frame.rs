//! The frames of journal files, and the distinction between incomplete and damaged ones.
//!
//! ```text
//! start mark | length of the body | checksum of the body | checksum of the header | body | end mark
//! ```
//!
//! The checksum of the header also covers the number of the file and the position of the frame. So a stale block of
//! another file is not mistaken for a frame.
//!
//! A frame contains one save, which is synced before the next one begins. So only the **last** frame can be
//! incomplete because of a crash, and then it was never acknowledged. It is *torn* if the file ends inside it,
//! as after the death of the process, or if it contains a sector of zeros. File systems show zeros where a
//! file grew before its data was written. The marks are not zero, so a written part of a frame is never all
//! zeros at the edge of a sector.
//!
//! Every other invalid frame is *damaged*: it was written, maybe acknowledged, and changed later. Discarding it could
//! take back a vote. One case remains undetected: a flipped bit in the very last frame, if its entries contain a
//! whole sector of zeros.

use larder_base::crc32c::crc32c;

/// Mark, length, checksum of the body, checksum of the header.
pub(super) const HEAD_BYTES: usize = 13;
const HEAD_MARK: u8 = 0xf5;
const END_MARK: u8 = 0x5f;

/// The unit that disks write atomically.
pub(super) const SECTOR_BYTES: usize = 512;

/// Appends a frame for this position in the file with this number. Returns `None` if the body is too long.
pub(super) fn write(out: &mut Vec<u8>, number: u64, offset: u64, body: &[u8]) -> Option<()> {
    let len = u32::try_from(body.len()).ok()?;
    let sum = crc32c(0, body);
    out.push(HEAD_MARK);
    out.extend(len.to_le_bytes());
    out.extend(sum.to_le_bytes());
    out.extend(head_sum(number, offset, len, sum).to_le_bytes());
    out.extend(body);
    out.push(END_MARK);
    Some(())
}

fn head_sum(number: u64, offset: u64, len: u32, sum: u32) -> u32 {
    let head = crc32c(0, &number.to_le_bytes());
    let head = crc32c(head, &offset.to_le_bytes());
    crc32c(crc32c(head, &len.to_le_bytes()), &sum.to_le_bytes())
}

/// The content of a file at some position.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FrameScan<'a> {
    End,
    Frame {
        body: &'a [u8],
        next: usize,
    },
    /// The last frame, which was never written completely.
    Torn,
    Damaged(&'static str),
}

/// Examines a file at an offset.
pub(super) fn scan(file: &[u8], number: u64, offset: usize) -> FrameScan<'_> {
    if offset == file.len() {
        return FrameScan::End;
    }
    let parsed = parse(file, number, offset);
    if let Ok((body, next)) = parsed {
        return FrameScan::Frame { body, next };
    }
    // This searches byte by byte. It happens at most once after a crash, and takes about ten milliseconds for a file
    // of the usual size.
    let is_last = !(offset + 1..file.len()).any(|later| parse(file, number, later).is_ok());
    let (reach, why) = match parsed {
        Ok(_) | Err(FrameDefect::Head) => (file.len(), "a frame whose header has a wrong checksum"),
        Err(FrameDefect::Short) => {
            return if is_last { FrameScan::Torn } else { FrameScan::Damaged("a frame inside another one") };
        }
        Err(FrameDefect::Body(next)) => (next, "a frame whose body has a wrong checksum"),
    };
    if !is_last {
        return FrameScan::Damaged(why);
    }
    if has_zero_sector(file, offset, reach) { FrameScan::Torn } else { FrameScan::Damaged(why) }
}

enum FrameDefect {
    /// The file ends before the frame.
    Short,
    Head,
    /// The header is correct, but the body is not. The next frame would start at this offset.
    Body(usize),
}

fn parse(file: &[u8], number: u64, offset: usize) -> Result<(&[u8], usize), FrameDefect> {
    let rest = file.get(offset..).unwrap_or_default();
    let (head, rest) = rest.split_first_chunk::<HEAD_BYTES>().ok_or(FrameDefect::Short)?;
    let word = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
    let (len, sum) = (word(1), word(5));
    if head[0] != HEAD_MARK || head_sum(number, offset as u64, len, sum) != word(9) {
        return Err(FrameDefect::Head);
    }
    let (body, rest) = rest.split_at_checked(len as usize).ok_or(FrameDefect::Short)?;
    let end = rest.first().ok_or(FrameDefect::Short)?;
    let next = offset + HEAD_BYTES + body.len() + 1;
    if *end == END_MARK && crc32c(0, body) == sum { Ok((body, next)) } else { Err(FrameDefect::Body(next)) }
}

/// Whether the part of some sector that lies within this range contains only zeros.
fn has_zero_sector(file: &[u8], from: usize, to: usize) -> bool {
    let mut start = from;
    while start < to {
        let end = to.min((start / SECTOR_BYTES + 1) * SECTOR_BYTES);
        if file[start..end].iter().all(|byte| *byte == 0) {
            return true;
        }
        start = end;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(bodies: &[&[u8]]) -> Vec<u8> {
        let mut file = Vec::new();
        for body in bodies {
            let offset = file.len() as u64;
            write(&mut file, 7, offset, body).unwrap();
        }
        file
    }

    #[test]
    fn frames_follow_each_other() {
        let file = file(&[b"one", b"", b"three"]);
        assert_eq!(scan(&file, 7, 0), FrameScan::Frame { body: b"one", next: 17 });
        assert_eq!(scan(&file, 7, 17), FrameScan::Frame { body: b"", next: 31 });
        assert_eq!(scan(&file, 7, 31), FrameScan::Frame { body: b"three", next: 50 });
        assert_eq!(scan(&file, 7, 50), FrameScan::End);
        assert!(matches!(scan(&file, 8, 0), FrameScan::Damaged(_)), "of another file");
    }

    #[test]
    fn a_truncated_last_frame_is_torn() {
        let file = file(&[b"one", b"two"]);
        for end in 18..file.len() {
            assert_eq!(scan(&file[..end], 7, 17), FrameScan::Torn, "{end}");
        }
    }

    #[test]
    fn any_flipped_bit_is_damage() {
        let file = file(&[&[1; 700], &[2; 700], &[3; 700]]);
        for bit in 0..file.len() * 8 {
            let mut file = file.clone();
            file[bit / 8] ^= 1 << (bit % 8);
            let frame = bit / 8 / 714 * 714;
            assert!(matches!(scan(&file, 7, frame), FrameScan::Damaged(_)), "bit {bit}");
        }
    }

    #[test]
    fn a_last_frame_with_a_sector_of_zeros_is_torn() {
        let mut file = file(&[&[1; 700], &[2; 2000]]);
        file[1024..1536].fill(0);
        assert_eq!(scan(&file, 7, 714), FrameScan::Torn);
        file[714..1024].fill(0);
        assert_eq!(scan(&file, 7, 714), FrameScan::Torn, "with its header");
    }
}
