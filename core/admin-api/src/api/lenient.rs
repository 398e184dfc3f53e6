//! Reads the answers of a daemon, which may be one release older or newer than its client.

use serde::{
    Deserialize, Deserializer,
    de::{
        IntoDeserializer, Visitor,
        value::{MapDeserializer, SeqDeserializer},
    },
    forward_to_deserialize_any,
};
use serde_json::{Error, Value};

/// Converts an answer. Unknown fields are ignored, and missing ones are zero, `false`, empty or
/// `None`. An unknown variant counts as the first one.
pub fn read_answer<'a, T: Deserialize<'a>>(answer: &'a Value) -> Result<T, Error> {
    T::deserialize(LenientValue(answer))
}

struct LenientValue<'a>(&'a Value);

impl<'de> IntoDeserializer<'de, Error> for LenientValue<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for LenientValue<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(*self.0 == true)
    }

    fn deserialize_u16<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_u64(visitor)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.0.as_u64().unwrap_or(0))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.0.as_str().unwrap_or_default())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(self.0.as_array().into_iter().flatten().map(Self)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let fields = self.0.as_object().into_iter().flatten();
        visitor.visit_map(MapDeserializer::new(
            fields.map(|(name, value)| (name.as_str(), Self(value))),
        ))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor
            .visit_map(MapDeserializer::new(names.iter().map(|name| (*name, Self(&self.0[*name])))))
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match variants {
            [first, rest @ ..]
                if !rest.iter().any(|it| self.0 == it || self.0.get(it).is_some()) =>
            {
                visitor.visit_enum((*first).into_deserializer())
            }
            _ => self.0.deserialize_enum(name, variants, visitor),
        }
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u32 u128 f32 f64 char str bytes byte_buf unit tuple
        tuple_struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::json;

    use super::{super::*, *};

    #[test]
    fn missing_and_unknown_fields_are_accepted() {
        let answer = json!({
            "new": 1, "quotas": { "maxSize": 5, "new": 1 },
            "keys": [{ "permissions": { "read": true, "new": true } }],
        });
        let bucket: GetBucketInfoResponse = read_answer(&answer).unwrap();
        assert_eq!((bucket.quotas.max_size, bucket.objects, &*bucket.id), (Some(5), 0, ""));
        assert!(bucket.keys[0].permissions.read && bucket.public_access.openings.is_empty());
    }

    #[test]
    fn unknown_words_and_variants_are_accepted() {
        let health: GetClusterHealthResponse = read_answer(&json!({ "status": "new" })).unwrap();
        assert_eq!(health.status.as_str(), "new");
        assert_matches!(read_answer(&json!({ "new": 2 })), Ok(ZoneRedundancy::Maximum));
        assert_matches!(read_answer(&json!({ "atLeast": 2 })), Ok(ZoneRedundancy::AtLeast(2)));
    }
}
