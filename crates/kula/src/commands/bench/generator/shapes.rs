//! The tables of `--shape`, their statements, and the values of their requests.

use super::super::cql::values;
use crate::cli::LoadShape;
use kula_cql::protocol::Values;

const SERIES_PARTITIONS: u64 = 200;

pub struct Statements {
    pub create: &'static str,
    pub put: &'static str,
    pub get: &'static str,
}

pub const fn statements(shape: LoadShape) -> Statements {
    match shape {
        LoadShape::Blob => Statements {
            create: "CREATE TABLE IF NOT EXISTS kula_load.files (id bigint PRIMARY KEY, payload blob)",
            put: "INSERT INTO kula_load.files (id, payload) VALUES (?, ?)",
            get: "SELECT payload FROM kula_load.files WHERE id = ?",
        },
        LoadShape::Row => Statements {
            create: "CREATE TABLE IF NOT EXISTS kula_load.users (id bigint PRIMARY KEY, name text, email text, \
                     street text, state text, age int, visits int, seen bigint, score double, verified boolean, \
                     options map<text, text>)",
            put: "INSERT INTO kula_load.users (id, name, email, street, state, age, visits, seen, score, verified, \
                  options) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            get: "SELECT * FROM kula_load.users WHERE id = ?",
        },
        LoadShape::Wide => Statements {
            create: "CREATE TABLE IF NOT EXISTS kula_load.orders (id bigint PRIMARY KEY, customer text, sku text, \
                     state text, country text, currency text, quantity int, store int, priority int, placed bigint, \
                     changed bigint, account bigint, price double, tax double, paid boolean, gift boolean)",
            put: "INSERT INTO kula_load.orders (id, customer, sku, state, country, currency, quantity, store, \
                  priority, placed, changed, account, price, tax, paid, gift) \
                  VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            get: "SELECT * FROM kula_load.orders WHERE id = ?",
        },
        LoadShape::Series => Statements {
            create: "CREATE TABLE IF NOT EXISTS kula_load.readings (sensor bigint, at bigint, reading double, \
                     quality int, PRIMARY KEY (sensor, at)) WITH CLUSTERING ORDER BY (at DESC)",
            put: "INSERT INTO kula_load.readings (sensor, at, reading, quality) VALUES (?, ?, ?, ?)",
            get: "SELECT at, reading, quality FROM kula_load.readings WHERE sensor = ? LIMIT 100",
        },
    }
}

fn partition(shape: LoadShape, key: u64) -> [u8; 8] {
    if shape == LoadShape::Series { key % SERIES_PARTITIONS } else { key }.to_be_bytes()
}

pub fn get_values(shape: LoadShape, key: u64) -> Values {
    values(&[&partition(shape, key)])
}

/// `micros` is the timestamp of the write.
pub fn put_values(shape: LoadShape, key: u64, blob: &[u8], micros: i64) -> Values {
    let (id, at) = (partition(shape, key), micros.to_be_bytes());
    let reading = (f64::from(u16::from_be_bytes([at[6], at[7]]) % 400) / 10.0).to_be_bytes();
    match shape {
        LoadShape::Blob => values(&[&id, blob]),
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
    }
}
