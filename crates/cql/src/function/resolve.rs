//! Finds the function that a name means for arguments of certain types.

use super::{Function, Masking, number};
use crate::{definitions::Table, refusal::Reason, syntax::ArithmeticOperator};
use kula_index::Similarity;
use kula_values::{Native, Type};

/// A function that was chosen, with the types that its arguments must have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Signature {
    pub function: Function,
    pub arguments: Vec<Type>,
    pub returns: Type,
}

impl Signature {
    fn new(function: Function, arguments: impl IntoIterator<Item = Type>, returns: impl Into<Type>) -> Signature {
        Signature { function, arguments: arguments.into_iter().collect(), returns: returns.into() }
    }
}

/// Names without the underscores that most of them may have: `toTimestamp` is `to_timestamp`.
const NAMES: [&str; 42] = [
    "now",
    "uuid",
    "currenttimeuuid",
    "currenttimestamp",
    "currentdate",
    "currenttime",
    "mintimeuuid",
    "maxtimeuuid",
    "todate",
    "totimestamp",
    "tounixtimestamp",
    "dateof",
    "unixtimestampof",
    "token",
    "abs",
    "exp",
    "log",
    "log10",
    "round",
    "mapkeys",
    "mapvalues",
    "collectioncount",
    "collectionmin",
    "collectionmax",
    "collectionsum",
    "collectionavg",
    "textasblob",
    "blobastext",
    "floor",
    "length",
    "octetlength",
    "masknull",
    "maskdefault",
    "maskreplace",
    "maskinner",
    "maskouter",
    "maskhash",
    "tojson",
    "fromjson",
    "similaritycosine",
    "similaritydotproduct",
    "similarityeuclidean",
];

/// The function of this name. An argument has no type if it is null or a marker, and takes the one that is asked for.
/// `table` is the one whose partition key `token` is about. `wanted`, the type that is needed, decides where nothing else
/// does.
pub fn resolve(
    name: &str,
    arguments: &[Option<&Type>],
    table: &Table,
    wanted: Option<&Type>,
) -> Result<Signature, Reason> {
    let plain = name.replace('_', "");
    let signature = match arguments {
        [] => of_none(&plain),
        [value, others @ ..] if let Some(masking) = Masking::named(&plain) => value
            .or(matches!(masking, Masking::Inner | Masking::Outer).then_some(&Type::TEXT))
            .or(wanted)
            .and_then(|ty| {
                let (others, returns) = masking.signature(ty, others.len())?;
                Some(Signature::new(Function::Mask(masking), [ty.clone()].into_iter().chain(others), returns))
            }),
        _ if plain == "token" => {
            let key = table.partition_key().iter().map(|column| column.ty.clone());
            Some(Signature::new(Function::Token, key, Native::Bigint))
        }
        [Some(any)] if plain == "tojson" => Some(Signature::new(Function::ToJson, [(*any).clone()], Type::TEXT)),
        [_] if plain == "fromjson" => {
            wanted.map(|wanted| Signature::new(Function::FromJson, [Type::TEXT], wanted.clone()))
        }
        [argument] => of_one(&plain, *argument, wanted),
        [time, _, rest @ ..] if plain == "floor" => floor(time.or(wanted), !rest.is_empty()),
        [a, b] => similarity(&plain, [*a, *b]),
        _ => None,
    };
    match signature {
        Some(signature) if signature.arguments.len() == arguments.len() => Ok(signature),
        _ => Err(refusal(name, &plain, arguments)),
    }
}

fn refusal(name: &str, plain: &str, arguments: &[Option<&Type>]) -> Reason {
    const ONLY_SELECTED: &str = "stands only among what a SELECT shows";
    match plain {
        "writetime" | "maxwritetime" | "ttl" => return Reason::form(format!("{name}(..)"), ONLY_SELECTED),
        "count" | "min" | "max" | "sum" | "avg" => return Reason::rule(format!("{name}(..)"), ONLY_SELECTED),
        _ => {}
    }
    if !NAMES.contains(&plain) && blob_conversion(plain).is_none() {
        return Reason::unknown("function", name, NAMES.into_iter());
    }
    let types: Vec<String> = arguments.iter().map(|ty| ty.map_or_else(|| "?".into(), Type::to_string)).collect();
    Reason::rule(format!("{name}({})", types.join(", ")), "does not exist: the function takes other arguments")
}

fn floor(time: Option<&Type>, has_start: bool) -> Option<Signature> {
    let (time, returns) = match time? {
        Type::Native(time @ (Native::Timestamp | Native::Timeuuid)) => (*time, Native::Timestamp),
        Type::Native(Native::Date) => (Native::Date, Native::Date),
        Type::Native(Native::Time) if !has_start => (Native::Time, Native::Time),
        _ => return None,
    };
    let arguments = [time, Native::Duration].into_iter().chain(has_start.then_some(returns));
    Some(Signature::new(Function::Floor, arguments.map(Type::from), returns))
}

fn similarity(name: &str, arguments: [Option<&Type>; 2]) -> Option<Signature> {
    let similarity = match name {
        "similaritycosine" => Similarity::Cosine,
        "similaritydotproduct" => Similarity::DotProduct,
        "similarityeuclidean" => Similarity::Euclidean,
        _ => return None,
    };
    let is_of_floats = |ty: &&Type| matches!(ty, Type::Vector(element, _) if **element == Native::Float.into());
    let vector = arguments.into_iter().flatten().find(is_of_floats)?;
    Some(Signature::new(Function::Similarity(similarity), [vector.clone(), vector.clone()], Native::Float))
}

fn of_none(name: &str) -> Option<Signature> {
    let (function, returns) = match name {
        "now" | "currenttimeuuid" => (Function::Now, Native::Timeuuid),
        "uuid" => (Function::Uuid, Native::Uuid),
        "currenttimestamp" => (Function::CurrentTime, Native::Timestamp),
        "currentdate" => (Function::CurrentTime, Native::Date),
        "currenttime" => (Function::CurrentTime, Native::Time),
        _ => return None,
    };
    Some(Signature::new(function, [], returns))
}

fn of_one(name: &str, argument: Option<&Type>, wanted: Option<&Type>) -> Option<Signature> {
    use Native::{Bigint, Date, Int, Timestamp, Timeuuid};
    let native = argument.and_then(|ty| if let Type::Native(native) = ty { Some(*native) } else { None });
    // Texts and numbers stand for timestamps.
    let time = |others: &[Native], returns: Native| {
        let from = native.filter(|native| others.contains(native)).unwrap_or(Timestamp);
        let from = if from == Timestamp && !others.contains(&Timestamp) { others[0] } else { from };
        Signature::new(Function::ConvertTime, [from.into()], returns)
    };
    let number = |function| {
        let ty = argument.or(wanted).filter(|ty| matches!(ty, Type::Native(native) if number::is_number(*native)))?;
        Some(Signature::new(function, [ty.clone()], ty.clone()))
    };
    match name {
        "mintimeuuid" => return Some(Signature::new(Function::MinTimeuuid, [Timestamp.into()], Timeuuid)),
        "maxtimeuuid" => return Some(Signature::new(Function::MaxTimeuuid, [Timestamp.into()], Timeuuid)),
        "todate" => return Some(time(&[Timeuuid, Timestamp], Date)),
        "totimestamp" if native == Some(Native::Text) => return Some(time(&[Date], Timestamp)),
        "totimestamp" => return Some(time(&[Timeuuid, Date], Timestamp)),
        "tounixtimestamp" => return Some(time(&[Timeuuid, Timestamp, Date], Bigint)),
        "dateof" => return Some(time(&[Timeuuid], Timestamp)),
        "unixtimestampof" => return Some(time(&[Timeuuid], Bigint)),
        "abs" => return number(Function::Absolute),
        "exp" => return number(Function::Exponential),
        "log" => return number(Function::Logarithm),
        "log10" => return number(Function::Logarithm10),
        "round" => return number(Function::Round),
        "length" => return Some(Signature::new(Function::Length, [Type::TEXT], Int)),
        "octetlength" => {
            return Some(Signature::new(Function::OctetLength, [argument.cloned().unwrap_or(Type::BLOB)], Int));
        }
        _ => {}
    }
    if let Some((from, to)) = blob_conversion(name) {
        return Some(Signature::new(Function::Reinterpret, [from.into()], to));
    }
    let argument = argument?;
    let signature = |function, returns: Type| Some(Signature::new(function, [argument.clone()], returns));
    match (name, argument.thawed()) {
        ("mapkeys", Type::Map(key, _)) => signature(Function::MapKeys, Type::set((**key).clone()).ok()?.freeze()),
        ("mapvalues", Type::Map(_, value)) => {
            signature(Function::MapValues, Type::list((**value).clone()).ok()?.freeze())
        }
        ("collectioncount", Type::List(_) | Type::Set(_) | Type::Map(..)) => signature(Function::Count, Int.into()),
        ("collectionmin", Type::List(element) | Type::Set(element)) => signature(Function::Least, (**element).clone()),
        ("collectionmax", Type::List(element) | Type::Set(element)) => {
            signature(Function::Greatest, (**element).clone())
        }
        ("collectionsum" | "collectionavg", Type::List(element) | Type::Set(element)) => match **element {
            Type::Native(native) if number::is_number(native) => {
                signature(if name == "collectionsum" { Function::Sum } else { Function::Average }, native.into())
            }
            _ => None,
        },
        _ => None,
    }
}

/// The types of `intasblob` and `blobasint`.
fn blob_conversion(name: &str) -> Option<(Native, Native)> {
    let native = |name: &str| name.parse::<Native>().ok().filter(|native| *native != Native::Blob);
    match (name.strip_suffix("asblob"), name.strip_prefix("blobas")) {
        (Some(from), _) => Some((native(from)?, Native::Blob)),
        (_, Some(to)) => Some((Native::Blob, native(to)?)),
        (None, None) => None,
    }
}

/// The function of an operator. A side has no type if it is null or a marker.
pub fn arithmetic(
    operator: ArithmeticOperator,
    left: Option<&Type>,
    right: Option<&Type>,
) -> Result<Signature, Reason> {
    use ArithmeticOperator::{Add, Subtract};
    let native = |ty: &Type| if let Type::Native(native) = ty { Some(*native) } else { None };
    let refused = |left: &Type, right: &Type| {
        Reason::rule(format!("{left} and {right}"), "are not types that this operator takes")
    };
    let (left, right) = match (left, right) {
        (Some(left @ Type::Native(Native::Date | Native::Timestamp)), None) => (left, &Native::Duration.into()),
        (Some(left), Some(right)) => (left, right),
        (Some(one), None) | (None, Some(one)) => (one, one),
        (None, None) => return Err(Reason::Untyped { what: "?" }),
    };
    let types = [left.clone(), right.clone()];
    match (native(left), native(right), operator) {
        (Some(Native::Date | Native::Timestamp), Some(Native::Duration), Add | Subtract) => {
            Ok(Signature::new(Function::Shift { is_back: operator == Subtract }, types, left.clone()))
        }
        (Some(Native::Ascii), Some(Native::Ascii), Add) => {
            Ok(Signature::new(Function::Arithmetic(Add), types, Native::Ascii))
        }
        (Some(Native::Ascii | Native::Text), Some(Native::Ascii | Native::Text), Add) => {
            Ok(Signature::new(Function::Arithmetic(Add), types, Native::Text))
        }
        (Some(a), Some(b), _) if number::is_number(a) && number::is_number(b) => {
            Ok(Signature::new(Function::Arithmetic(operator), types, number::common(a, b)))
        }
        _ => Err(refused(left, right)),
    }
}
