//! Encodes records to bytes.

use bytes::BufMut;
use serde::ser::{self, Serialize};

use crate::error::Error;

const NULL: i32 = -1;

pub struct Serializer<'b, B> {
    out: &'b mut B,
}

impl<'b, B: BufMut> Serializer<'b, B> {
    #[inline]
    pub fn new(out: &'b mut B) -> Self {
        Serializer { out }
    }

    /// Checks capacity first, because `BufMut` panics when full. For a growable buffer the compiler
    /// removes the check.
    #[inline]
    fn put(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if self.out.remaining_mut() < bytes.len() {
            return Err(Error::OutputFull);
        }
        self.out.put_slice(bytes);
        Ok(())
    }

    #[inline]
    fn length(&mut self, length: usize) -> Result<(), Error> {
        let length = i32::try_from(length).map_err(|_| Error::TooLong {
            length,
            max: i32::MAX as usize,
        })?;
        self.put(&length.to_be_bytes())
    }

    #[inline]
    fn prefixed(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.length(bytes.len())?;
        self.put(bytes)
    }

    /// Java encodes each UTF-16 unit by itself, so a character above U+FFFF
    /// becomes two surrogates of three bytes each.
    #[cold]
    fn supplementary(&mut self, text: &str) -> Result<(), Error> {
        let supplementary = text.bytes().filter(|byte| *byte >= SUPPLEMENTARY).count();
        self.length(text.len() + 2 * supplementary)?;

        let mut units = [0; 2];
        let mut encoded = [0; 4];
        for c in text.chars() {
            if c.len_utf16() == 1 {
                self.put(c.encode_utf8(&mut encoded).as_bytes())?;
                continue;
            }
            for unit in c.encode_utf16(&mut units) {
                let unit = *unit;
                self.put(&[
                    0xe0 | (unit >> 12) as u8,
                    0x80 | (unit >> 6 & 0x3f) as u8,
                    0x80 | (unit & 0x3f) as u8,
                ])?;
            }
        }
        Ok(())
    }
}

/// The smallest first byte of a character above U+FFFF.
const SUPPLEMENTARY: u8 = 0xf0;

macro_rules! unsupported {
    ($($method:ident($type:ty): $what:literal,)*) => {$(
        fn $method(self, _: $type) -> Result<(), Error> {
            Err(Error::Unsupported($what))
        }
    )*};
}

impl<B: BufMut> ser::Serializer for &mut Serializer<'_, B> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = ser::Impossible<(), Error>;
    type SerializeMap = ser::Impossible<(), Error>;
    type SerializeStruct = Self;
    type SerializeStructVariant = ser::Impossible<(), Error>;

    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }

    #[inline]
    fn serialize_bool(self, value: bool) -> Result<(), Error> {
        self.put(&[u8::from(value)])
    }

    #[inline]
    fn serialize_u8(self, value: u8) -> Result<(), Error> {
        self.put(&[value])
    }

    #[inline]
    fn serialize_i32(self, value: i32) -> Result<(), Error> {
        self.put(&value.to_be_bytes())
    }

    #[inline]
    fn serialize_i64(self, value: i64) -> Result<(), Error> {
        self.put(&value.to_be_bytes())
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Result<(), Error> {
        // Fast path: nearly all strings are ASCII, and `is_ascii` checks many bytes at once.
        if text.is_ascii() || text.bytes().all(|byte| byte < SUPPLEMENTARY) {
            self.prefixed(text.as_bytes())
        } else {
            self.supplementary(text)
        }
    }

    #[inline]
    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Error> {
        self.prefixed(bytes)
    }

    #[inline]
    fn serialize_none(self) -> Result<(), Error> {
        self.put(&NULL.to_be_bytes())
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    #[inline]
    fn serialize_unit(self) -> Result<(), Error> {
        Ok(())
    }

    #[inline]
    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        Ok(())
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    #[inline]
    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Error> {
        self.length(length.ok_or(Error::Unsupported("a sequence of unknown length"))?)?;
        Ok(self)
    }

    #[inline]
    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    #[inline]
    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    #[inline]
    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self::SerializeMap, Error> {
        Err(Error::Unsupported("map"))
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, _: &'static str) -> Result<(), Error> {
        Err(Error::Unsupported("enum"))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Result<(), Error> {
        Err(Error::Unsupported("enum"))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeTupleVariant, Error> {
        Err(Error::Unsupported("enum"))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStructVariant, Error> {
        Err(Error::Unsupported("enum"))
    }

    unsupported! {
        serialize_i8(i8): "i8",
        serialize_i16(i16): "i16",
        serialize_u16(u16): "u16",
        serialize_u32(u32): "u32",
        serialize_u64(u64): "u64",
        serialize_f32(f32): "f32",
        serialize_f64(f64): "f64",
        serialize_char(char): "char",
    }
}

/// Implements one of serde's traits for compound values. Jute writes the parts of each in order,
/// without names.
macro_rules! compound {
    ($kind:ident, $method:ident $(, $name:ty)?) => {
        impl<B: BufMut> ser::$kind for &mut Serializer<'_, B> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Error> {
                value.serialize(&mut **self)
            }

            #[inline]
            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    };
}

compound!(SerializeSeq, serialize_element);
compound!(SerializeTuple, serialize_element);
compound!(SerializeTupleStruct, serialize_field);
compound!(SerializeStruct, serialize_field, &'static str);
