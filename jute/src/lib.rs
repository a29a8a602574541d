//! The jute wire format as a serde data format.
//!
//! A record is a struct that derives `Serialize` and `Deserialize`, with its fields in schema
//! order. Jute puts no tag, length or padding between fields, so the field order is the format.
//! This crate implements the encoding and framing, but defines no records. Corresponds to Java's
//! `org.apache.jute.BinaryInputArchive` and `BinaryOutputArchive`.
//!
//! | jute | Rust |
//! |---|---|
//! | boolean, int, long | `bool`, `i32`, `i64` |
//! | ustring | [`Text`]; `&str` or `String` where null is an error |
//! | buffer | [`Buffer`] |
//! | vector | `Vec<T>` (null reads as empty), `Option<Vec<T>>` (null is kept) |
//! | record | a struct |
//!
//! A length from the sender never determines an allocation size: lengths are checked against the
//! remaining input first, and vectors grow as their elements are decoded.

#![forbid(unsafe_code)]

mod buffer;
mod de;
mod error;
pub mod frame;
mod ser;
mod text;
mod trailing;

pub use buffer::Buffer;
pub use bytes::BufMut;
pub use de::Deserializer;
pub use error::Error;
pub use ser::Serializer;
use serde::{Deserialize, Serialize};
pub use text::{Text, decode_utf8};
pub use trailing::Trailing;

/// Reads one record and advances `input` past it. On error `input` is unchanged.
#[inline]
pub fn read<'de, T: Deserialize<'de>>(input: &mut &'de [u8]) -> Result<T, Error> {
    read_limited(input, usize::MAX)
}

/// As [`read`], but a string or buffer longer than `length_max` is an error even
/// when the input has that many bytes.
#[inline]
pub fn read_limited<'de, T: Deserialize<'de>>(
    input: &mut &'de [u8],
    length_max: usize,
) -> Result<T, Error> {
    let mut deserializer = Deserializer::new(input, length_max);
    let value = T::deserialize(&mut deserializer)?;
    *input = deserializer.rest();
    Ok(value)
}

/// Reads a record from the start of `input`. Trailing bytes are ignored, as in the Java server.
#[inline]
pub fn from_slice<'de, T: Deserialize<'de>>(input: &'de [u8]) -> Result<T, Error> {
    let mut input = input;
    read(&mut input)
}

/// Appends a record to `out`. Fails only if a length overflows the format, the type has no jute
/// encoding, or `out` is full and cannot grow. Bytes written before the error remain in `out`.
#[inline]
pub fn write<T: Serialize + ?Sized>(out: &mut impl BufMut, value: &T) -> Result<(), Error> {
    value.serialize(&mut Serializer::new(out))
}

/// Writes a record into a new vector.
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    write(&mut out, value)?;
    Ok(out)
}
