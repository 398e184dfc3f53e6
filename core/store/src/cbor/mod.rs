//! The CBOR of rows, messages and state files.
//!
//! `ciborium` encodes it, and parses the header of each item. Its `Deserializer` is not used: it repeats its loops for
//! each type, and every kind of item for each variant, which made a third of this crate's code. Here, the generic
//! methods only connect a visitor to functions that exist once.

mod input;
#[cfg(test)]
mod tests;

use std::convert::Infallible;

use ciborium_ll::{Header, simple};
use serde::{
    Deserialize, Serialize,
    de::{self, DeserializeSeed, Visitor},
};

pub use input::DecodeError;
use input::Input;

/// Bounds the stack that nested items take.
const DEPTH_MAX: usize = 256;

/// `bytes`, followed by the CBOR of `value`.
pub fn append_encoded(mut bytes: Vec<u8>, value: &impl Serialize) -> Vec<u8> {
    ciborium::into_writer(value, Output(&mut bytes)).expect("plain data");
    bytes
}

/// Decodes the first item of `bytes`, and leaves the rest in `bytes`.
pub fn take_decoded<'de, T: Deserialize<'de>>(bytes: &mut &'de [u8]) -> Result<T, DecodeError> {
    let mut input = Input::new(bytes);
    let value = T::deserialize(Reader { input: &mut input, depth: 0 });
    *bytes = input.rest();
    value
}

/// A writer that cannot fail, so that encoders have no code for errors.
struct Output<'a>(&'a mut Vec<u8>);

impl ciborium_io::Write for Output<'_> {
    type Error = Infallible;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    fn flush(&mut self) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Reads one item.
struct Reader<'a, 'de> {
    input: &'a mut Input<'de>,
    depth: usize,
}

/// Reads the elements of an array, the entries of a map, or a variant.
struct Members<'a, 'de> {
    input: &'a mut Input<'de>,
    depth: usize,
    /// `None` if a break ends them.
    left: Option<usize>,
}

impl<'a, 'de> Reader<'a, 'de> {
    #[inline]
    fn enter(self, left: Option<usize>) -> Result<Members<'a, 'de>, DecodeError> {
        if self.depth == DEPTH_MAX {
            return Err(DecodeError::too_deep());
        }
        Ok(Members { input: self.input, depth: self.depth + 1, left })
    }

    #[inline(never)]
    fn enter_array(self) -> Result<Members<'a, 'de>, DecodeError> {
        let len = self.input.take_array_len()?;
        self.enter(len)
    }

    #[inline(never)]
    fn enter_map(self) -> Result<Members<'a, 'de>, DecodeError> {
        let len = self.input.take_map_len()?;
        self.enter(len)
    }

    #[inline(never)]
    fn enter_variant(self) -> Result<Members<'a, 'de>, DecodeError> {
        self.input.advance_to_variant_name()?;
        self.enter(None)
    }
}

impl<'de> Members<'_, 'de> {
    #[inline(never)]
    fn has_next(&mut self) -> bool {
        match &mut self.left {
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                true
            }
            None => !self.input.take_break(),
        }
    }

    #[inline]
    fn reader(&mut self) -> Reader<'_, 'de> {
        Reader { input: self.input, depth: self.depth }
    }
}

/// Methods that pass the result of one method of [`Input`] to one method of the visitor.
macro_rules! deserialize_scalars {
    ($($take:ident => $visit:ident: $($method:ident)+;)+) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
            visitor.$visit(self.input.$take()?)
        }
    )+)+};
}

impl<'de> de::Deserializer<'de> for Reader<'_, 'de> {
    type Error = DecodeError;

    deserialize_scalars! {
        take_bool => visit_bool: deserialize_bool;
        take_u64 => visit_u64: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64;
        take_i64 => visit_i64: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64;
        take_u128 => visit_u128: deserialize_u128;
        take_i128 => visit_i128: deserialize_i128;
        take_float => visit_f64: deserialize_f32 deserialize_f64;
        take_text => visit_str: deserialize_char deserialize_str deserialize_string;
        take_text => visit_str: deserialize_identifier;
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.input.peek_header()? {
            Header::Positive(_) => self.deserialize_u64(visitor),
            Header::Negative(number) if i64::try_from(number).is_ok() => {
                self.deserialize_i64(visitor)
            }
            Header::Tag(ciborium_ll::tag::BIGPOS) => self.deserialize_u128(visitor),
            Header::Negative(_) | Header::Tag(_) => self.deserialize_i128(visitor),
            Header::Float(_) => self.deserialize_f64(visitor),
            Header::Bytes(_) => visitor.visit_bytes(self.input.take_bytes()?),
            Header::Text(_) => self.deserialize_str(visitor),
            Header::Array(_) => self.deserialize_seq(visitor),
            Header::Map(_) => self.deserialize_map(visitor),
            Header::Simple(simple::FALSE | simple::TRUE) => self.deserialize_bool(visitor),
            Header::Simple(_) | Header::Break => {
                self.input.take_unit()?;
                visitor.visit_none()
            }
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_any(visitor)
    }

    /// A field that was a list of numbers may have become a byte string.
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.input.is_at_array() {
            return self.deserialize_seq(visitor);
        }
        visitor.visit_bytes(self.input.take_bytes()?)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.input.take_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.input.take_unit()?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(self.enter_array()?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_map(self.enter_map()?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_map(self.enter_map()?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_enum(self.enter_variant()?)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> de::SeqAccess<'de> for Members<'_, 'de> {
    type Error = DecodeError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, DecodeError> {
        if self.has_next() { Ok(Some(seed.deserialize(self.reader())?)) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}

impl<'de> de::MapAccess<'de> for Members<'_, 'de> {
    type Error = DecodeError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, DecodeError> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, DecodeError> {
        seed.deserialize(self.reader())
    }

    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}

impl<'de> de::EnumAccess<'de> for Members<'_, 'de> {
    type Error = DecodeError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(
        mut self,
        seed: S,
    ) -> Result<(S::Value, Self), DecodeError> {
        Ok((seed.deserialize(self.reader())?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Members<'_, 'de> {
    type Error = DecodeError;

    #[inline]
    fn unit_variant(self) -> Result<(), DecodeError> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(
        mut self,
        seed: S,
    ) -> Result<S::Value, DecodeError> {
        seed.deserialize(self.reader())
    }

    fn tuple_variant<V: Visitor<'de>>(
        mut self,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(self.reader().enter_array()?)
    }

    fn struct_variant<V: Visitor<'de>>(
        mut self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_map(self.reader().enter_map()?)
    }
}
