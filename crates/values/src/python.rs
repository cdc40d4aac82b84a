//! The spellings of Python, NumPy and pandas within a collection that a file has as text.

/// Calls that `repr` puts around a value, beside those of NumPy's scalars.
const WRAPPERS: [&str; 6] = ["Decimal", "UUID", "Timestamp", "array", "list", "frozenset"];

/// The text after the opening bracket of a call such as `np.float32(0.5)`.
pub(crate) fn within_call(text: &str) -> Option<&str> {
    if !text.starts_with(char::is_alphabetic) {
        return None;
    }
    let (name, rest) = text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && !"._".contains(c))?);
    rest.strip_prefix('(').filter(|_| name.starts_with("np.") || WRAPPERS.contains(&name))
}

/// The text after the closing bracket of such a call. The options `dtype` and `tz` repeat what the value or its column says.
pub(crate) fn after_call(text: &str) -> Option<&str> {
    let (options, rest) = text.split_once(')')?;
    let option = options.trim().strip_prefix(',').map(str::trim_start);
    let is_idle = |option: &str| ["dtype=", "tz="].iter().any(|name| option.starts_with(name));
    (options.trim().is_empty() || option.is_some_and(is_idle)).then_some(rest)
}

/// The letters of a text that begins with a quote, and what follows its closing one. None if it has no end or a wrong escape.
pub(crate) fn unescaped(text: &str) -> Option<(String, &str)> {
    let (mut letters, mut plain) = (text.chars(), String::new());
    let quote = letters.next()?;
    loop {
        plain.push(match letters.next()? {
            letter if letter == quote => return Some((plain, letters.as_str())),
            '\\' => match letters.next()? {
                letter @ ('\\' | '\'' | '"') => letter,
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'x' => numbered(&mut letters, 2)?,
                'u' => numbered(&mut letters, 4)?,
                'U' => numbered(&mut letters, 8)?,
                _ => return None,
            },
            letter => letter,
        });
    }
}

fn numbered(letters: &mut std::str::Chars<'_>, digits: usize) -> Option<char> {
    char::from_u32((0..digits).try_fold(0, |number, _| Some(number << 4 | letters.next()?.to_digit(16)?))?)
}

/// The bytes of `b'..'` as `0x..`, and what follows them.
pub(crate) fn bytes(text: &str) -> Option<(String, &str)> {
    let (letters, rest) = unescaped(text.strip_prefix('b').filter(|rest| rest.starts_with(['\'', '"']))?)?;
    let digits = letters.chars().map(|letter| u8::try_from(letter).ok().map(|byte| format!("{byte:02x}")));
    Some((format!("0x{}", digits.collect::<Option<String>>()?), rest))
}
