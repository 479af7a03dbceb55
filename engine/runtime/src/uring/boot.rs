//! The machine's boot ID.

use std::num::NonZeroU64;

/// Returns the first 64 bits of the kernel's random boot UUID, which is enough to distinguish
/// boots. See random(4).
pub(crate) fn boot_id() -> Option<NonZeroU64> {
    parse(&std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?)
}

fn parse(uuid: &str) -> Option<NonZeroU64> {
    let digits: String = uuid.chars().filter(char::is_ascii_hexdigit).collect();
    NonZeroU64::new(u64::from_str_radix(digits.get(..16)?, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_id_is_the_beginning_of_the_uuid() {
        let found = parse("0123abcd-4567-89ef-8000-000000000001\n");
        assert_eq!(found, NonZeroU64::new(0x0123_abcd_4567_89ef));
        for other in ["", "0123abcd", "00000000-0000-0000-8000-000000000001"] {
            assert_eq!(parse(other), None);
        }
    }

    #[test]
    fn one_boot_has_one_id() {
        assert!(boot_id().is_some());
        assert_eq!(boot_id(), boot_id());
    }
}
