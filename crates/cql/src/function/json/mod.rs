//! Values as JSON in Cassandra's spelling: `toJson`, `fromJson`, `SELECT JSON` and `INSERT JSON`.

mod read;
mod write;

pub(crate) use read::{Document, Room, from_json};
pub(crate) use write::{put_name, put_value};

#[cfg(test)]
mod tests {
    use super::*;
    use kula_values::Type;
    use proptest::{collection::vec, prelude::*, sample::select};

    const SAMPLES: [(&str, &str); 7] = [
        ("list<date>", r#"["-5877641-06-23", "-0001-12-31", "+10000-02-29", "+5881580-07-11"]"#),
        ("map<int, frozen<list<text>>>", r#"{"-1": ["a\"\\", "\u0001é"], "2": []}"#),
        ("map<frozen<set<date>>, blob>", r#"{"[\"1969-12-31\"]": "0x00ff"}"#),
        ("tuple<varint, decimal, double, boolean>", "[123456789012345678901234567890, 1.50, null, true]"),
        ("list<frozen<tuple<timestamp, time>>>", r#"[["2026-01-02 03:04:05.006Z", "03:04:05.000000006"]]"#),
        ("tuple<duration, inet, uuid>", r#"["1mo2d", "10.0.0.1", "00000000-0000-4000-8000-000000000001"]"#),
        ("vector<float, 2>", "[0.5, -1.0E10]"),
    ];

    /// The JSON of the value of a text; None if the text is refused.
    fn rewritten(ty: &str, text: &[u8]) -> Option<String> {
        let (ty, mut out) = (Type::parse_plain(ty).unwrap(), String::new());
        put_value(&ty, from_json(&ty, text, &mut Room::default()).ok()?.as_deref(), &mut out).unwrap();
        Some(out)
    }

    #[test]
    fn a_value_is_written_as_it_was_read() {
        SAMPLES.into_iter().for_each(|(ty, text)| assert_eq!(rewritten(ty, text.as_bytes()).as_deref(), Some(text)));
    }

    proptest! {
        #[test]
        fn a_damaged_text_is_refused_or_gives_json(
            (ty, text) in select(&SAMPLES[..]),
            damage in vec((any::<usize>(), select(&b"[]{}\",:\\ 019-.eEn\xff"[..])), 1..4),
        ) {
            let mut bytes = text.as_bytes().to_vec();
            damage.into_iter().for_each(|(at, byte)| bytes[at % text.len()] = byte);
            if let Some(json) = rewritten(ty, &bytes) {
                prop_assert!(serde_json::from_str::<&serde_json::value::RawValue>(&json).is_ok(), "{json}");
            }
        }
    }
}
