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
    let bytes: Option<Vec<u8>> = letters.chars().map(|letter| u8::try_from(letter).ok()).collect();
    Some((crate::text::to_hex(&bytes?), rest))
}

/// The usual form of a call such as `datetime.date(2024, 2, 29)`, and what follows it. Of the zones, only UTC is read.
pub(crate) fn moment(text: &str) -> Option<(String, &str)> {
    let (class, rest) = text.strip_prefix("datetime.")?.split_once('(')?;
    let (arguments, rest) = rest.split_once(')')?;
    let in_utc = [", tzinfo=datetime.timezone.utc", ", tzinfo=<UTC>"].iter().find_map(|it| arguments.strip_suffix(it));
    let numbers = in_utc.unwrap_or(arguments).split(',').map(|number| number.trim().parse::<u32>().ok());
    let day = |year: u32, month: u32, day: u32| format!("{year:04}-{month:02}-{day:02}");
    let clock = |parts: &[u32]| {
        let [hour, minute, second, micros] = std::array::from_fn(|at| parts.get(at).copied().unwrap_or(0));
        (parts.len() <= 4 && micros < 1_000_000).then(|| format!("{hour:02}:{minute:02}:{second:02}.{micros:06}"))
    };
    let usual = match (class, &numbers.collect::<Option<Vec<u32>>>()?[..], in_utc.map_or("", |_| "Z")) {
        ("date", &[y, m, d], "") => day(y, m, d),
        ("time", parts, "") => clock(parts)?,
        ("datetime", &[y, m, d, ref parts @ ..], zone) => format!("{} {}{zone}", day(y, m, d), clock(parts)?),
        _ => return None,
    };
    Some((usual, rest))
}
