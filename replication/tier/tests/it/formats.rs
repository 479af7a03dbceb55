//! Names and encodings, which must not change once released.

use tier::{ClaimName, Commit, Directory, Key, Tier, TierId, TierName};
use types::{PartitionIndex, TopicId};

use crate::support::{Partition, epoch, offset};

const KEY: &str = "0000000002-0000000000000000003-0000000000000000040-000000ab-00000000";

#[test]
fn names_are_stable_and_parse_back() {
    let key = Key {
        epoch: epoch(2),
        sequence: 3,
        end: offset(40),
        nonce: 0xab,
        previous: 0,
    };
    assert_eq!(
        (key.to_string().as_str(), Key::parse(KEY)),
        (KEY, Some(key))
    );
    let (id, topic) = (TierId(7), TopicId([0xfb; 16]));
    let name = TierName { id, topic };
    assert_eq!(TierName::parse(&name.to_string()), Some(name));
    assert_eq!(
        name.prefix(PartitionIndex::new(12).unwrap()),
        "tiers/00000000000000000007--_v7-_v7-_v7-_v7-_v7-w/0000000012/"
    );
    let (number, nonce) = (5, 0xab);
    let claim = ClaimName { number, nonce };
    assert_eq!(claim.to_string(), "00000000000000000005-000000ab");
    assert_eq!(ClaimName::parse(&claim.to_string()), Some(claim));
}

#[test]
fn names_of_other_programs_are_rejected() {
    for text in [
        String::new(),
        KEY[1..].to_owned(),
        KEY.to_uppercase(),
        KEY.replacen('0', "+", 1),
        format!("{KEY}.tmp"),
        format!("{KEY}-0"),
    ] {
        assert_eq!(Key::parse(&text), None, "{text}");
    }
    assert_eq!(TierName::parse(&format!("7-{}", TopicId::ZERO)), None);
    assert_eq!(ClaimName::parse("5-ab"), None);
}

/// Checks the golden bytes, and that no truncation or bit flip panics or goes unnoticed.
fn check<T: PartialEq>(value: &T, bytes: &[u8], golden: &str, decode: impl Fn(&[u8]) -> Option<T>) {
    let digits = golden.replace(' ', "");
    let byte = |at: usize| u8::from_str_radix(&digits[2 * at..][..2], 16).unwrap();
    assert_eq!(bytes, (0..digits.len() / 2).map(byte).collect::<Vec<_>>());
    let is_same = |bytes: &[u8]| decode(bytes).as_ref() == Some(value);
    assert!(is_same(bytes) && !is_same(&[bytes, &[0][..]].concat()));
    assert!(!(0..bytes.len()).any(|length| is_same(&bytes[..length])));
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(!is_same(&flipped), "bit {bit}");
    }
}

#[test]
fn encodings_are_stable_and_decoded_strictly() {
    const FIRST: &str = "00000002 0000000000000001 000000000000000a 00000001 00000000";
    const SECOND: &str = "00000002 0000000000000002 0000000000000014 00000002 00000001";
    let head = format!("01 {SECOND} 00000000000000c8 0000000000000014 00 01 00000002 00000063");
    let partition = Partition::with_objects(2);
    let (tier, object) = (partition.tier, &partition.objects[&partition.key(20)]);

    let golden = format!("0000000000000007 01 0000000000000000 {head} 01");
    let decode = |it: &[u8]| Tier::from_bytes(it).ok();
    check(&tier, &tier.to_bytes(), &golden, decode);
    let golden = format!("0000000000000007 00000002 0000000000000000 01 {FIRST} {head} 00");
    let decode = |it: &[u8]| Commit::from_bytes(it).ok();
    check(&object.commit, &object.commit.to_bytes(), &golden, decode);
    let golden = format!(
        "{FIRST} 0000000000000064 000000000000000a 00 {SECOND} 0000000000000064 0000000000000014 00"
    );
    let decode = |it: &[u8]| Directory::from_bytes(object.key, it).ok();
    let directory = &object.directory;
    check(directory, &directory.to_bytes(), &golden, decode);
}

#[test]
fn a_directory_that_could_mislead_a_search_is_rejected() {
    let partition = Partition::with_objects(4);
    let key = partition.key(40);
    let bytes = partition.directory(key).to_bytes();
    let (page, own) = bytes.split_at(bytes.len() / 2);
    assert!(Directory::from_bytes(key, &[own, page].concat()).is_err());
    assert!(Directory::from_bytes(key, &[own, own].concat()).is_err());
    assert!(Directory::from_bytes(partition.key(30), own).is_err());
    assert!(Directory::from_bytes(partition.key(30), page).is_err());
}
