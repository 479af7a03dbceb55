//! Zigzag varints as in protobuf: seven bits per byte, least significant first.
//!
//! These are the VARINT and VARLONG types of the Kafka protocol guide. Decoding depends on where
//! the bytes come from, so it is part of [`Source`](crate::source::Source).

/// The maximum encoded size of a 32-bit varint, in bytes.
pub(crate) const VARINT_SIZE_MAX: usize = 5;
/// The maximum encoded size of a 64-bit varlong, in bytes.
pub(crate) const VARLONG_SIZE_MAX: usize = 10;

pub(crate) fn put_varint(target: &mut Vec<u8>, number: i32) {
    // A sign-extended `i32` has the same zigzag encoding in 64 bits as in 32.
    put_varlong(target, i64::from(number));
}

pub(crate) fn put_varlong(target: &mut Vec<u8>, number: i64) {
    let mut rest = zigzag(number);
    while rest >= 0x80 {
        target.push(low_seven(rest) | 0x80);
        rest >>= 7;
    }
    target.push(low_seven(rest));
}

/// Returns the number of bytes that [`put_varlong`] appends.
pub(crate) fn varlong_size(number: i64) -> usize {
    let bits = 64 - (zigzag(number) | 1).leading_zeros();
    usize::try_from(bits.div_ceil(7)).expect("at most ten")
}

fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

#[inline]
pub(crate) fn unzigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

#[inline]
pub(crate) fn unzigzag_32(number: u32) -> i32 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

fn low_seven(number: u64) -> u8 {
    u8::try_from(number & 0x7f).expect("seven bits")
}
