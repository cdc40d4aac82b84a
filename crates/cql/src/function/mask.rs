//! Cassandra's functions that stand in for a value. Unlike the others, they take null arguments.

use crate::refusal::Reason;
use bytes::Bytes;
use kula_values::{Native, Type, assemble};
use md5::Digest;
use ring::digest;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Masking {
    Null,
    Default,
    Replace,
    Inner,
    Outer,
    Hash,
}

const NAMES: [(Masking, &str); 6] = [
    (Masking::Null, "mask_null"),
    (Masking::Default, "mask_default"),
    (Masking::Replace, "mask_replace"),
    (Masking::Inner, "mask_inner"),
    (Masking::Outer, "mask_outer"),
    (Masking::Hash, "mask_hash"),
];

/// The least UUID of version 1 at the start of 1970.
const FIRST_TIMEUUID: u128 = 0x1381_4000_1dd2_11b2_8080_8080_8080_8080;

/// Values within the default of a type. Nested vectors multiply their dimensions.
const DEFAULT_PARTS_MAX: usize = 1 << 17;

impl Masking {
    /// The name may lack its underscore.
    pub fn named(name: &str) -> Option<Masking> {
        NAMES.iter().find(|(_, own)| own.replace('_', "") == name.replace('_', "")).map(|(masking, _)| *masking)
    }

    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(masking, _)| *masking == self).map_or("", |(_, name)| name)
    }

    /// The types of `count` arguments after a value of this type, and that of the result. None if there is no such function.
    pub fn signature(self, ty: &Type, count: usize) -> Option<(Vec<Type>, Type)> {
        let (int, is_text) = (Type::from(Native::Int), matches!(ty, Type::Native(Native::Text | Native::Ascii)));
        Some(match (self, count) {
            (Masking::Default, _) if parts_of_default(ty) > DEFAULT_PARTS_MAX => return None,
            (Masking::Null | Masking::Default, 0) => (Vec::new(), ty.clone()),
            (Masking::Replace, 1) => (vec![ty.clone()], ty.clone()),
            (Masking::Inner | Masking::Outer, 2 | 3) if is_text => {
                ([int.clone(), int, ty.clone()][..count].to_vec(), ty.clone())
            }
            (Masking::Hash, 0 | 1) => (vec![Type::TEXT; count], Type::BLOB),
            _ => return None,
        })
    }

    /// The stand-in for a value of this type. No error shows the value.
    pub fn apply<V: AsRef<[u8]>>(
        self,
        ty: &Type,
        value: Option<&[u8]>,
        arguments: &[Option<V>],
    ) -> Result<Option<Bytes>, Reason> {
        let argument = |position: usize| arguments.get(position).and_then(Option::as_ref).map(AsRef::as_ref);
        let refused = |rule| Reason::rule(self.name(), rule);
        Ok(match self {
            Masking::Null => None,
            Masking::Default => Some(default_of(ty).into()),
            Masking::Replace => argument(0).map(Bytes::copy_from_slice),
            Masking::Inner | Masking::Outer => {
                let padding = argument(2).map_or(vec![u16::from(b'*')], units);
                let [padding] = padding[..] else { return Err(refused("takes one character as its padding")) };
                let count =
                    |position| argument(position).and_then(|it| it.try_into().ok()).map_or(0, i32::from_be_bytes);
                value.map(|value| partly(value, [count(0), count(1)], padding, self == Masking::Inner).into())
            }
            Masking::Hash => {
                let algorithm =
                    argument(0).map_or("SHA-256".into(), |name| String::from_utf8_lossy(name).to_uppercase());
                let hash = hash(&algorithm, value.unwrap_or_default());
                let hash = hash.ok_or_else(|| {
                    refused("takes the algorithms MD5, SHA-1, SHA-256, SHA-384, SHA-512 and SHA-512/256")
                })?;
                value.map(|_| hash.into())
            }
        })
    }
}

fn units(text: &[u8]) -> Vec<u16> {
    String::from_utf8_lossy(text).encode_utf16().collect()
}

/// Positions count the units of UTF-16 and wrap, as in Java. Half of a pair of them becomes `?`.
fn partly(text: &[u8], [first, last]: [i32; 2], padding: u16, hides_inner: bool) -> String {
    let units = units(text);
    let inner = first..=(i32::try_from(units.len()).unwrap_or(i32::MAX) - 1).wrapping_sub(last);
    let shown =
        (0..).zip(units).map(|(position, unit)| if inner.contains(&position) == hides_inner { padding } else { unit });
    char::decode_utf16(shown).map(|it| it.unwrap_or('?')).collect()
}

fn hash(algorithm: &str, value: &[u8]) -> Option<Vec<u8>> {
    let algorithm = match algorithm {
        "MD5" => return Some(md5::Md5::digest(value).to_vec()),
        "SHA" | "SHA1" | "SHA-1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        "SHA256" | "SHA-256" => &digest::SHA256,
        "SHA384" | "SHA-384" => &digest::SHA384,
        "SHA512" | "SHA-512" => &digest::SHA512,
        "SHA512/256" | "SHA-512/256" => &digest::SHA512_256,
        _ => return None,
    };
    Some(digest::digest(algorithm, value).as_ref().to_vec())
}

fn parts_of_default(ty: &Type) -> usize {
    let sum = |fields: &mut dyn Iterator<Item = &Type>| fields.map(parts_of_default).fold(1, usize::saturating_add);
    match ty.thawed() {
        Type::Tuple(fields) => sum(&mut fields.iter()),
        Type::User(user) => sum(&mut user.fields.iter().map(|field| &field.ty)),
        Type::Vector(element, dimension) => parts_of_default(element).saturating_mul(usize::from(*dimension)),
        _ => 1,
    }
}

fn default_of(ty: &Type) -> Vec<u8> {
    use Native::*;
    let parts: Vec<&Type> = match ty.thawed() {
        Type::Native(Ascii | Text) => return b"****".to_vec(),
        Type::Native(Blob) => return Vec::new(),
        Type::Native(Date) => return (1_u32 << 31).to_be_bytes().to_vec(),
        Type::Native(Timeuuid) => return FIRST_TIMEUUID.to_be_bytes().to_vec(),
        Type::Native(Boolean | Tinyint | Varint) => return vec![0],
        Type::Native(Smallint) => return vec![0; 2],
        Type::Native(Duration) => return vec![0; 3],
        Type::Native(Int | Float | Inet) => return vec![0; 4],
        Type::Native(Decimal) => return vec![0; 5],
        Type::Native(Bigint | Counter | Double | Time | Timestamp) => return vec![0; 8],
        Type::Native(Uuid) => return vec![0; 16],
        Type::Tuple(fields) => fields.iter().collect(),
        Type::User(user) => user.fields.iter().map(|field| &field.ty).collect(),
        Type::Vector(element, dimension) => vec![element; usize::from(*dimension)],
        Type::List(_) | Type::Set(_) | Type::Map(..) | Type::Frozen(_) => Vec::new(),
    };
    assemble(ty, parts.into_iter().map(|part| Some(default_of(part)))).unwrap_or_default()
}
