//! The tables of `--shape`, their statements, and the values of their requests.

use super::super::cql::values;
use crate::cli::LoadShape;
use kula_cql::protocol::{BatchKind, Values};

const SERIES_PARTITIONS: u64 = 200;
const BATCH_PARTITIONS: u64 = 100;
const BATCH_ROWS: i64 = 20;

const EVENTS: Statements = Statements {
    create: &["CREATE TABLE IF NOT EXISTS kula_load.events (source bigint, at bigint, kind text, origin text, \
               amount double, PRIMARY KEY (source, at))"],
    put: &["INSERT INTO kula_load.events (source, at, kind, origin, amount) VALUES (?, ?, ?, ?, ?) USING TTL 86400"],
    get: "SELECT * FROM kula_load.events",
};

pub struct Statements {
    pub create: &'static [&'static str],
    /// The statements of a put, which a batch uses in turn.
    pub put: &'static [&'static str],
    pub get: &'static str,
}

pub const fn statements(shape: LoadShape) -> Statements {
    match shape {
        LoadShape::Blob => Statements {
            create: &["CREATE TABLE IF NOT EXISTS kula_load.files (id bigint PRIMARY KEY, payload blob)"],
            put: &["INSERT INTO kula_load.files (id, payload) VALUES (?, ?)"],
            get: "SELECT payload FROM kula_load.files WHERE id = ?",
        },
        LoadShape::Row => Statements {
            create: &["CREATE TABLE IF NOT EXISTS kula_load.users (id bigint PRIMARY KEY, name text, email text, \
                     street text, state text, age int, visits int, seen bigint, score double, verified boolean, \
                     options map<text, text>)"],
            put: &["INSERT INTO kula_load.users (id, name, email, street, state, age, visits, seen, score, verified, \
                  options) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"],
            get: "SELECT * FROM kula_load.users WHERE id = ?",
        },
        LoadShape::Wide => Statements {
            create: &["CREATE TABLE IF NOT EXISTS kula_load.orders (id bigint PRIMARY KEY, customer text, sku text, \
                     state text, country text, currency text, quantity int, store int, priority int, placed bigint, \
                     changed bigint, account bigint, price double, tax double, paid boolean, gift boolean)"],
            put: &["INSERT INTO kula_load.orders (id, customer, sku, state, country, currency, quantity, store, \
                  priority, placed, changed, account, price, tax, paid, gift) \
                  VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"],
            get: "SELECT * FROM kula_load.orders WHERE id = ?",
        },
        LoadShape::Series => Statements {
            create: &["CREATE TABLE IF NOT EXISTS kula_load.readings (sensor bigint, at bigint, reading double, \
                     quality int, PRIMARY KEY (sensor, at)) WITH CLUSTERING ORDER BY (at DESC)"],
            put: &["INSERT INTO kula_load.readings (sensor, at, reading, quality) VALUES (?, ?, ?, ?)"],
            get: "SELECT at, reading, quality FROM kula_load.readings WHERE sensor = ? LIMIT 100",
        },
        LoadShape::Text => Statements {
            create: &["CREATE TABLE IF NOT EXISTS kula_load.documents (id bigint PRIMARY KEY, body text)"],
            put: &["INSERT INTO kula_load.documents (id, body) VALUES (?, ?)"],
            get: "SELECT body FROM kula_load.documents WHERE id = ?",
        },
        LoadShape::Batch => EVENTS,
        LoadShape::Filter => {
            Statements { get: "SELECT * FROM kula_load.events WHERE kind = 'kind-7' ALLOW FILTERING", ..EVENTS }
        }
        LoadShape::Logged => Statements {
            create: &[
                "CREATE TABLE IF NOT EXISTS kula_load.by_user (id bigint PRIMARY KEY, payload blob)",
                "CREATE TABLE IF NOT EXISTS kula_load.by_item (id bigint PRIMARY KEY, payload blob)",
                "CREATE TABLE IF NOT EXISTS kula_load.by_day (id bigint PRIMARY KEY, payload blob)",
            ],
            put: &[
                "INSERT INTO kula_load.by_user (id, payload) VALUES (?, ?)",
                "INSERT INTO kula_load.by_item (id, payload) VALUES (?, ?)",
                "INSERT INTO kula_load.by_day (id, payload) VALUES (?, ?)",
            ],
            get: "SELECT payload FROM kula_load.by_user WHERE id = ?",
        },
    }
}

fn partition(shape: LoadShape, key: u64) -> [u8; 8] {
    if shape == LoadShape::Series { key % SERIES_PARTITIONS } else { key }.to_be_bytes()
}

pub fn get_values(shape: LoadShape, key: u64) -> Values {
    values(&[&partition(shape, key)])
}

/// Whether a get reads all pages of the table.
pub const fn is_scanned(shape: LoadShape) -> bool {
    matches!(shape, LoadShape::Batch | LoadShape::Filter)
}

/// The values of one put.
pub enum Put {
    Single(Values),
    Batch(BatchKind, Vec<Values>),
}

/// `micros` is the timestamp of the write.
pub fn put_values(shape: LoadShape, key: u64, blob: &[u8], micros: i64) -> Put {
    let (id, at) = (partition(shape, key), micros.to_be_bytes());
    let reading = (f64::from(u16::from_be_bytes([at[6], at[7]]) % 400) / 10.0).to_be_bytes();
    Put::Single(match shape {
        LoadShape::Blob | LoadShape::Text => values(&[&id, blob]),
        LoadShape::Batch | LoadShape::Filter => {
            let (source, origin) = ((key % BATCH_PARTITIONS).to_be_bytes(), format!("origin-{}", key % 977));
            let row = |row: i64| {
                let (at, kind) = ((micros * BATCH_ROWS + row).to_be_bytes(), format!("kind-{row}"));
                values(&[&source, &at, kind.as_bytes(), origin.as_bytes(), &reading])
            };
            return Put::Batch(BatchKind::Unlogged, (0..BATCH_ROWS).map(row).collect());
        }
        LoadShape::Logged => {
            let keys = [key, !key, key.rotate_left(32) ^ 1 << 31];
            return Put::Batch(BatchKind::Logged, keys.map(|key| values(&[&key.to_be_bytes(), blob])).into());
        }
        LoadShape::Row => {
            let name = format!("user-{key}");
            let (email, street) = (format!("{name}@example.org"), format!("street {name}"));
            let mut options = 2_u32.to_be_bytes().to_vec();
            for text in ["lang", "en", "plan", &name] {
                options.extend(&(text.len() as u64).to_be_bytes()[4..]);
                options.extend(text.as_bytes());
            }
            let [name, email, street] = [&name, &email, &street].map(|text| text.as_bytes());
            values(&[&id, name, email, street, b"active", &id[4..], &at[4..], &at, &reading, &[1], &options])
        }
        LoadShape::Wide => {
            let account = key.wrapping_mul(0x9E37_79B9) % 1_000_000_007;
            let (customer, sku) = (format!("customer-{account:019}"), format!("sku-{:012}", key % 5_000));
            let (account, store) = (account.to_be_bytes(), (key % 300).to_be_bytes());
            let texts: [&[u8]; 6] = [&id, customer.as_bytes(), sku.as_bytes(), b"shipped", b"DE", b"EUR"];
            let numbers: [&[u8]; 8] =
                [&[0, 0, 0, at[7] % 8], &store[4..], &[0; 4], &at, &at, &account, &reading, &reading];
            values(&[&texts[..], &numbers, &[&[1], &[0]]].concat())
        }
        LoadShape::Series => values(&[&id, &at, &reading, &1_u32.to_be_bytes()]),
    })
}
