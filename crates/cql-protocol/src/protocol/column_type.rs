//! The type of a column, as the metadata of a result describes it (section 4.2.5.2 of the specification).
//!
//! The protocol does not say whether a type is frozen. A decoded type is a column's type whose parts are frozen.

use super::{
    limits::TYPE_DEPTH_MAX,
    reader::{BodyError, Reader},
    type_class::{class_of, type_of},
    version::Version,
    writer::{put_count, put_string},
};
use bytes::{BufMut, BytesMut};
use kula_values::{Field, Identifier, Native, Type, TypeError, UserType};
use std::str::FromStr;

const CUSTOM: u16 = 0x00;
const LIST: u16 = 0x20;
const MAP: u16 = 0x21;
const SET: u16 = 0x22;
const USER: u16 = 0x30;
const TUPLE: u16 = 0x31;

#[rustfmt::skip]
const NATIVES: [(u16, Native); 20] = [
    (0x01, Native::Ascii), (0x02, Native::Bigint), (0x03, Native::Blob), (0x04, Native::Boolean),
    (0x05, Native::Counter), (0x06, Native::Decimal), (0x07, Native::Double), (0x08, Native::Float),
    (0x09, Native::Int), (0x0b, Native::Timestamp), (0x0c, Native::Uuid), (0x0d, Native::Text),
    (0x0e, Native::Varint), (0x0f, Native::Timeuuid), (0x10, Native::Inet), (0x11, Native::Date),
    (0x12, Native::Time), (0x13, Native::Smallint), (0x14, Native::Tinyint), (0x15, Native::Duration),
];

pub fn put_type(out: &mut BytesMut, ty: &Type, version: Version) {
    match ty {
        // Durations got their number in version 5, the next four types in version 4, and vectors have none.
        Type::Native(Native::Duration) if version < Version::V5 => put_class(out, ty),
        Type::Native(Native::Date | Native::Time | Native::Smallint | Native::Tinyint) if version == Version::V3 => {
            put_class(out, ty)
        }
        Type::Vector(..) => put_class(out, ty),
        Type::Native(native) => match NATIVES.iter().find(|(_, known)| known == native) {
            Some((code, _)) => out.put_u16(*code),
            None => unreachable!("every native type has a number"),
        },
        Type::List(element) => {
            out.put_u16(LIST);
            put_type(out, element, version);
        }
        Type::Set(element) => {
            out.put_u16(SET);
            put_type(out, element, version);
        }
        Type::Map(key, value) => {
            out.put_u16(MAP);
            put_type(out, key, version);
            put_type(out, value, version);
        }
        Type::Tuple(fields) => {
            out.put_u16(TUPLE);
            put_count(out, fields.len());
            fields.iter().for_each(|field| put_type(out, field, version));
        }
        Type::User(user) => {
            out.put_u16(USER);
            put_string(out, user.keyspace.as_str());
            put_string(out, user.name.as_str());
            put_count(out, user.fields.len());
            for Field { name, ty, .. } in &user.fields {
                put_string(out, name.as_str());
                put_type(out, ty, version);
            }
        }
        Type::Frozen(inner) => put_type(out, inner, version),
    }
}

fn put_class(out: &mut BytesMut, ty: &Type) {
    out.put_u16(CUSTOM);
    put_string(out, &class_of(ty));
}

pub fn read_type(reader: &mut Reader) -> Result<Type, BodyError> {
    read_within(reader, TYPE_DEPTH_MAX)
}

/// `depth` is how many types may be nested here, this one included.
fn read_within(reader: &mut Reader, depth: usize) -> Result<Type, BodyError> {
    let depth = depth.checked_sub(1).ok_or(BodyError::TooDeep { max: TYPE_DEPTH_MAX })?;
    let part = |reader: &mut Reader| read_within(reader, depth).map(Type::freeze);
    match reader.u16("type")? {
        CUSTOM => type_of(&reader.string("class of a type")?),
        LIST => allowed(Type::list(part(reader)?)),
        SET => allowed(Type::set(part(reader)?)),
        MAP => allowed(Type::map(part(reader)?, part(reader)?)),
        TUPLE => allowed(Type::tuple(reader.list("fields of a tuple", part)?)),
        USER => {
            let keyspace = read_name(reader, "keyspace")?;
            let name = read_name(reader, "name of a type")?;
            let fields = reader.list("fields of a type", |reader| {
                let name: Identifier = read_name(reader, "name of a field")?;
                Ok(Field::new(name, part(reader)?))
            })?;
            allowed(Type::user(UserType { keyspace, name, fields }))
        }
        code => {
            let native = NATIVES.iter().find(|(known, _)| *known == code);
            native.map(|(_, native)| (*native).into()).ok_or(BodyError::Unknown { what: "type", code: code.into() })
        }
    }
}

fn allowed(ty: Result<Type, TypeError>) -> Result<Type, BodyError> {
    ty.map_err(|error| BodyError::UnknownName { what: "type", name: error.to_string() })
}

fn read_name<T: FromStr>(reader: &mut Reader, what: &'static str) -> Result<T, BodyError> {
    let name = reader.string(what)?;
    name.parse().map_err(|_| BodyError::UnknownName { what, name: name.into() })
}
