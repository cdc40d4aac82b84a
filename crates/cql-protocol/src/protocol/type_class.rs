//! Types by the names of their classes in Cassandra. The protocol uses them for types that have no number of their own.
//!
//! Example: `org.apache.cassandra.db.marshal.VectorType(org.apache.cassandra.db.marshal.FloatType , 3)`.

use super::{limits::TYPE_DEPTH_MAX, reader::BodyError};
use data_encoding::HEXLOWER_PERMISSIVE;
use kula_values::{Field, Native, Type, UserType};

const PACKAGE: &str = "org.apache.cassandra.db.marshal.";

#[rustfmt::skip]
const NATIVE_CLASSES: [(Native, &str); 20] = [
    (Native::Ascii, "AsciiType"), (Native::Bigint, "LongType"), (Native::Blob, "BytesType"),
    (Native::Boolean, "BooleanType"), (Native::Counter, "CounterColumnType"), (Native::Date, "SimpleDateType"),
    (Native::Decimal, "DecimalType"), (Native::Double, "DoubleType"), (Native::Duration, "DurationType"),
    (Native::Float, "FloatType"), (Native::Inet, "InetAddressType"), (Native::Int, "Int32Type"),
    (Native::Smallint, "ShortType"), (Native::Text, "UTF8Type"), (Native::Time, "TimeType"),
    (Native::Timestamp, "TimestampType"), (Native::Timeuuid, "TimeUUIDType"), (Native::Tinyint, "ByteType"),
    (Native::Uuid, "UUIDType"), (Native::Varint, "IntegerType"),
];

/// The class of a type, with those of its parts.
pub fn class_of(ty: &Type) -> String {
    let mut class = String::new();
    put_class(ty, false, &mut class);
    class
}

/// `is_within_frozen`: Cassandra says `FrozenType` around the outermost frozen type alone.
fn put_class(ty: &Type, is_within_frozen: bool, out: &mut String) {
    let mut generic = |name: &str, parts: &[&Type]| {
        *out += PACKAGE;
        *out += name;
        for (index, part) in parts.iter().enumerate() {
            out.push(if index == 0 { '(' } else { ',' });
            put_class(part, is_within_frozen, out);
        }
        out.push(')');
    };
    match ty {
        Type::Native(native) => match NATIVE_CLASSES.iter().find(|(known, _)| known == native) {
            Some((_, class)) => {
                *out += PACKAGE;
                *out += class;
            }
            None => unreachable!("every native type has a class"),
        },
        Type::List(element) => generic("ListType", &[element]),
        Type::Set(element) => generic("SetType", &[element]),
        Type::Map(key, value) => generic("MapType", &[key, value]),
        Type::Tuple(fields) => {
            *out += PACKAGE;
            *out += "TupleType(";
            for (index, field) in fields.iter().enumerate() {
                *out += if index == 0 { "" } else { "," };
                put_class(field, true, out);
            }
            out.push(')');
        }
        Type::User(user) => {
            *out += PACKAGE;
            *out += "UserType(";
            *out += user.keyspace.as_str();
            out.push(',');
            put_hexadecimal(user.name.as_str(), out);
            for Field { name, ty, .. } in &user.fields {
                out.push(',');
                put_hexadecimal(name.as_str(), out);
                out.push(':');
                put_class(ty, is_within_frozen, out);
            }
            out.push(')');
        }
        Type::Vector(element, dimension) => {
            *out += PACKAGE;
            *out += "VectorType(";
            put_class(element, is_within_frozen, out);
            *out += " , ";
            *out += &dimension.to_string();
            out.push(')');
        }
        Type::Frozen(inner) if is_within_frozen => put_class(inner, true, out),
        Type::Frozen(inner) => {
            *out += PACKAGE;
            *out += "FrozenType(";
            put_class(inner, true, out);
            out.push(')');
        }
    }
}

fn put_hexadecimal(text: &str, out: &mut String) {
    HEXLOWER_PERMISSIVE.encode_append(text.as_bytes(), out);
}

/// The type of a class. Parts of other types are frozen, because only a column's own type says whether it is.
pub fn type_of(class: &str) -> Result<Type, BodyError> {
    let mut rest = class;
    let found = read_class(&mut rest, TYPE_DEPTH_MAX).filter(|_| rest.is_empty());
    found.ok_or_else(|| BodyError::UnknownName { what: "class of a type", name: class.chars().take(200).collect() })
}

fn read_class(rest: &mut &str, depth: usize) -> Option<Type> {
    let depth = depth.checked_sub(1)?;
    let name = read_word(rest);
    let name = name.strip_prefix(PACKAGE).unwrap_or(name);
    if let Some((native, _)) = NATIVE_CLASSES.iter().find(|(_, class)| *class == name) {
        return Some((*native).into());
    }
    skip(rest, '(')?;
    let part = |rest: &mut &str| read_class(rest, depth).map(Type::freeze);
    let found = match name {
        "FrozenType" => part(rest)?,
        "ListType" => Type::list(part(rest)?).ok()?,
        "SetType" => Type::set(part(rest)?).ok()?,
        "MapType" => {
            let key = part(rest)?;
            skip(rest, ',')?;
            Type::map(key, part(rest)?).ok()?
        }
        "TupleType" => {
            let mut fields = vec![part(rest)?];
            while skip(rest, ',').is_some() {
                fields.push(part(rest)?);
            }
            Type::tuple(fields).ok()?
        }
        "VectorType" => {
            let element = part(rest)?;
            skip(rest, ',')?;
            Type::vector(element, read_word(rest).parse().ok()?).ok()?
        }
        "UserType" => {
            let keyspace = read_word(rest).parse().ok()?;
            skip(rest, ',')?;
            let name = read_hexadecimal(read_word(rest))?.parse().ok()?;
            let mut fields = Vec::new();
            while skip(rest, ',').is_some() {
                let name = read_hexadecimal(read_word(rest))?.parse().ok()?;
                skip(rest, ':')?;
                fields.push(Field::new(name, part(rest)?));
            }
            Type::user(UserType { keyspace, name, fields }).ok()?
        }
        _ => return None,
    };
    skip(rest, ')')?;
    Some(found)
}

/// Letters, digits, dots and underlines, behind any blanks.
fn read_word<'a>(rest: &mut &'a str) -> &'a str {
    let text = rest.trim_start();
    let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && !"._".contains(letter));
    let (word, after) = text.split_at(end.unwrap_or(text.len()));
    *rest = after;
    word
}

fn skip(rest: &mut &str, letter: char) -> Option<()> {
    *rest = rest.trim_start().strip_prefix(letter)?;
    Some(())
}

fn read_hexadecimal(digits: &str) -> Option<String> {
    String::from_utf8(HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?).ok()
}
