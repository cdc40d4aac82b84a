//! Partition keys with Cassandra's bytes, from which drivers compute tokens themselves: one column is its value; of
//! several, each is its length (2 bytes), its value and a zero.

use crate::ValueError;
use bytes::Bytes;
use kula_types::{PartitionKey, limits::KEY_BYTES_MAX};

/// The key of a partition from the values of its columns, which must have been checked. Refuses a key that is empty or
/// longer than `KEY_BYTES_MAX`.
pub fn partition_key<V: AsRef<[u8]>>(values: &[V]) -> Result<PartitionKey, ValueError> {
    let key = match values {
        [value] => value.as_ref().to_vec(),
        values => {
            let mut key = Vec::with_capacity(values.iter().map(|value| value.as_ref().len() + 3).sum());
            for value in values.iter().map(AsRef::as_ref) {
                let too_long = |_| ValueError::KeyLength { max: KEY_BYTES_MAX, found: value.len() };
                key.extend_from_slice(&u16::try_from(value.len()).map_err(too_long)?.to_be_bytes());
                key.extend_from_slice(value);
                key.push(0);
            }
            key
        }
    };
    match key.len() {
        0 => Err(ValueError::EmptyKey),
        1..=KEY_BYTES_MAX => Ok(PartitionKey(Bytes::from(key))),
        found => Err(ValueError::KeyLength { max: KEY_BYTES_MAX, found }),
    }
}

/// Whether `partition_key` makes this key of the values. None stands for a value that is not known, and matches nothing.
pub fn is_partition_key_of<'a>(
    mut values: impl ExactSizeIterator<Item = Option<&'a [u8]>>,
    key: &PartitionKey,
) -> bool {
    if values.len() == 1 {
        return values.next() == Some(Some(key.as_bytes()));
    }
    let rest = values.try_fold(key.as_bytes(), |rest, value| {
        rest.strip_prefix(&u16::try_from(value?.len()).ok()?.to_be_bytes())?.strip_prefix(value?)?.strip_prefix(&[0])
    });
    rest.is_some_and(<[u8]>::is_empty)
}

/// The value of each of `columns` columns from a partition's key. They share the key's memory.
pub fn partition_key_values(columns: usize, key: &PartitionKey) -> Result<Vec<Bytes>, ValueError> {
    if columns == 1 {
        return Ok(vec![key.0.clone()]);
    }
    let (mut values, mut rest) = (Vec::new(), key.as_bytes());
    while let Some((len, after)) = rest.split_first_chunk::<2>() {
        let len = usize::from(u16::from_be_bytes(*len));
        let Some((value, [0, after @ ..])) = after.split_at_checked(len) else { break };
        values.push(key.0.slice_ref(value));
        rest = after;
    }
    match values.len() == columns && rest.is_empty() {
        true => Ok(values),
        false => Err(ValueError::ColumnCount { expected: columns, found: values.len() }),
    }
}
