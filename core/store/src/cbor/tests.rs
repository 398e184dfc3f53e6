//! The decoder, compared with that of `ciborium`.

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*, sample::Index};
use serde::de::IgnoredAny;
use serde_bytes::ByteBuf;

use super::*;

/// Every part of serde's data model.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Item {
    Empty,
    Unit(()),
    Numbers(u8, u64, i64, u128, i128),
    Float(i16, f64),
    Text(char, String),
    Bytes(ByteBuf),
    List(Vec<Item>),
    Map(BTreeMap<u32, Item>),
    Fields { flag: bool, inner: Option<Box<Item>> },
}

fn any_item() -> impl Strategy<Value = Item> {
    let numbers = (any::<(u8, u64, i64, u128, i128)>(), 0..128_u32);
    let leaf = prop_oneof![
        Just(Item::Empty),
        Just(Item::Unit(())),
        numbers.prop_map(|((a, b, c, d, e), shift)| {
            Item::Numbers(a, b >> (shift / 2), c >> (shift / 2), d >> shift, e >> shift)
        }),
        any::<i16>().prop_map(|number| Item::Float(number, f64::from(number) / 4.0)),
        (any::<char>(), vec(any::<char>(), 0..20))
            .prop_map(|(first, rest)| Item::Text(first, rest.into_iter().collect())),
        vec(any::<u8>(), 0..30).prop_map(|bytes| Item::Bytes(bytes.into())),
    ];
    leaf.prop_recursive(3, 12, 3, |item| {
        prop_oneof![
            vec(item.clone(), 0..3).prop_map(Item::List),
            proptest::collection::btree_map(any::<u32>(), item.clone(), 0..3).prop_map(Item::Map),
            (any::<bool>(), proptest::option::of(item.prop_map(Box::new)))
                .prop_map(|(flag, inner)| Item::Fields { flag, inner }),
        ]
    })
}

fn decode<T: de::DeserializeOwned>(mut bytes: &[u8]) -> Result<T, String> {
    let value = take_decoded(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.is_empty() { Ok(value) } else { Err("bytes after the end".to_owned()) }
}

proptest! {
    #[test]
    fn items_round_trip_and_can_be_skipped(item in any_item()) {
        let bytes = append_encoded(Vec::new(), &item);
        prop_assert_eq!(decode(&bytes), Ok(item));
        prop_assert_eq!(decode(&bytes), Ok(IgnoredAny));
    }

    #[test]
    fn truncated_items_are_errors(item in any_item(), len in any::<Index>()) {
        let bytes = append_encoded(Vec::new(), &item);
        prop_assert!(decode::<Item>(&bytes[..len.index(bytes.len())]).is_err());
    }

    #[test]
    fn damaged_items_are_errors_or_mean_the_same_to_ciborium(
        item in any_item(),
        at in any::<Index>(),
    ) {
        let mut bytes = append_encoded(Vec::new(), &item);
        let at = at.index(bytes.len());
        for byte in 0..=u8::MAX {
            bytes[at] = byte;
            if let Ok(found) = decode::<Item>(&bytes) {
                let expected: Item = ciborium::from_reader(&bytes[..]).unwrap();
                // As text, because NaN differs from itself.
                prop_assert_eq!(format!("{found:?}"), format!("{expected:?}"));
            }
        }
    }
}

#[test]
fn arrays_and_maps_may_end_with_a_break() {
    assert_eq!(decode(b"\x9f\x01\x02\xff"), Ok(vec![1, 2]));
    assert_eq!(decode(b"\xbf\x01\x02\xff"), Ok(BTreeMap::from([(1, 2)])));
    assert!(decode::<Vec<u8>>(b"\x9f\x01").is_err());
}

#[test]
fn a_list_of_numbers_is_read_as_bytes() {
    assert_eq!(decode(b"\x82\x01\x02"), Ok(ByteBuf::from([1, 2])));
}

#[test]
fn nesting_is_bounded() {
    let nest = |depth| [vec![0x81; depth], vec![0]].concat();
    assert_eq!(decode(&nest(DEPTH_MAX)), Ok(IgnoredAny));
    assert_eq!(decode::<IgnoredAny>(&nest(DEPTH_MAX + 1)), Err("RecursionLimitExceeded".into()));
}

#[test]
fn lengths_beyond_the_input_are_errors() {
    for major_type in 2..=5 {
        let bytes = [&[major_type << 5 | 27], &[0xff; 8][..]].concat();
        assert!(decode::<IgnoredAny>(&bytes).is_err());
        assert!(decode::<ByteBuf>(&bytes).is_err());
    }
}
