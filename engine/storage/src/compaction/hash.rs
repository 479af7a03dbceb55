//! A hash of keys that nobody can make two keys collide in: 128 bits, seeded with a secret.
//!
//! Compaction takes records with equal hashes for records with equal keys, and drops all but the last.

use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher24};

/// Hashes a key with 128-bit SipHash under a secret.
///
/// Compaction treats records with equal hashes as having equal keys, so clients must not be able to
/// construct collisions.
pub(super) fn hash([first, second]: [u64; 2], bytes: &[u8]) -> [u64; 2] {
    let mut hasher = SipHasher24::new_with_keys(first, second);
    hasher.write(bytes);
    let hash = hasher.finish128();
    [hash.h1, hash.h2]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the hash in the reference implementation's byte order, for the key `00 01 .. 0f` and
    /// the input `00 01 ..` of the given length.
    fn reference(length: u8) -> u128 {
        let secret = [0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908];
        let input: Vec<u8> = (0..length).collect();
        let [low, high] = hash(secret, &input);
        (u128::from(high) << 64 | u128::from(low)).swap_bytes()
    }

    #[test]
    fn hashes_are_those_of_the_reference_implementation() {
        assert_eq!(reference(0), 0xa381_7f04_ba25_a8e6_6df6_7214_c755_0293);
        assert_eq!(reference(1), 0xda87_c1d8_6b99_af44_3476_5911_9b22_fc45);
        assert_eq!(reference(2), 0x8177_228d_a4a4_5dc7_fca3_8bde_f60a_ffe4);
        assert_eq!(reference(15), 0x5493_e999_33b0_a811_7e08_ec0f_97cf_c3d9);
        assert_eq!(reference(63), 0x5150_d177_2f50_834a_503e_069a_973f_bd7c);
    }
}
