//! CRC-64 (Jones, reflected, not inverted): the checksum at the end of RDB files and DUMP payloads.

use crc_fast::{CrcAlgorithm, Digest};

/// Updates a checksum with more bytes. Start with 0.
pub fn crc64(sum: u64, bytes: &[u8]) -> u64 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Redis, sum);
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::any, sample::Index};

    /// 0xad93d23594c935a9 with its bits reversed.
    const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

    fn bit_by_bit(sum: u64, bytes: &[u8]) -> u64 {
        bytes.iter().fold(sum, |sum, &byte| {
            (0..8).fold(sum ^ u64::from(byte), |sum, _| if sum & 1 == 1 { (sum >> 1) ^ POLYNOMIAL } else { sum >> 1 })
        })
    }

    #[test]
    fn check_value() {
        assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        assert_eq!(crc64(0, b""), 0);
    }

    proptest::proptest! {
        #[test]
        fn vectors_agree_with_the_bitwise_algorithm(bytes in vec(any::<u8>(), 0..2000), cut in any::<Index>()) {
            let whole = bit_by_bit(0, &bytes);
            proptest::prop_assert_eq!(crc64(0, &bytes), whole);
            let (front, back) = bytes.split_at(cut.index(bytes.len() + 1));
            proptest::prop_assert_eq!(crc64(crc64(0, front), back), whole);
        }
    }
}
