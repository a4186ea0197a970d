//! CRC-32C (Castagnoli), reflected and inverted at both ends: the checksum of iSCSI, ext4 and many journals.

use crc_fast::{CrcAlgorithm, Digest};

/// Updates a checksum with more bytes. Start with 0.
pub fn crc32c(sum: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!sum));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::any, sample::Index};

    /// 0x1edc6f41 with its bits reversed.
    const POLYNOMIAL: u32 = 0x82f6_3b78;

    fn bit_by_bit(sum: u32, bytes: &[u8]) -> u32 {
        !bytes.iter().fold(!sum, |sum, &byte| {
            (0..8).fold(sum ^ u32::from(byte), |sum, _| if sum & 1 == 1 { (sum >> 1) ^ POLYNOMIAL } else { sum >> 1 })
        })
    }

    #[test]
    fn check_value() {
        assert_eq!(crc32c(0, b"123456789"), 0xe306_9283);
        assert_eq!(crc32c(0, &[0; 32]), 0x8a91_36aa, "RFC 3720, B.4");
        assert_eq!(crc32c(0, b""), 0);
    }

    proptest::proptest! {
        #[test]
        fn vectors_agree_with_the_bitwise_algorithm(bytes in vec(any::<u8>(), 0..2000), cut in any::<Index>()) {
            let whole = bit_by_bit(0, &bytes);
            proptest::prop_assert_eq!(crc32c(0, &bytes), whole);
            let (front, back) = bytes.split_at(cut.index(bytes.len() + 1));
            proptest::prop_assert_eq!(crc32c(crc32c(0, front), back), whole);
        }
    }
}
