//! The entries of `guardrails.partition_denylist` and `guardrails.partition_rate_limits`. Pure.

use kula_resources::PartitionLimit;
use kula_types::{Name, Token};
use serde::{Deserialize, Serialize};

/// `KEYSPACE.TABLE:TOKEN`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct DeniedPartition(pub(super) PartitionLimit);

/// `KEYSPACE.TABLE:TOKEN:RATE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PartitionRate(pub(super) PartitionLimit);

fn limit_of(partition: &str, per_second: u64) -> Option<PartitionLimit> {
    let (table, token) = partition.split_once(':')?;
    let (keyspace, table) = table.split_once('.')?;
    let name = |text: &str| text.parse::<Name>().ok().map(|_| text.to_owned());
    Some(PartitionLimit {
        keyspace: name(keyspace)?,
        table: name(table)?,
        token: Token(token.parse().ok()?),
        per_second,
    })
}

impl TryFrom<String> for DeniedPartition {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        limit_of(&text, 0)
            .map(DeniedPartition)
            .ok_or("expected KEYSPACE.TABLE:TOKEN, such as shop.carts:-4069959284402364209")
    }
}

impl TryFrom<String> for PartitionRate {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let limit = text.rsplit_once(':').and_then(|(partition, rate)| limit_of(partition, rate.parse().ok()?));
        let expected =
            "expected KEYSPACE.TABLE:TOKEN:RATE with a rate of at least 1, such as shop.carts:-4069959284402364209:100";
        limit.filter(|limit| !limit.blocks()).map(PartitionRate).ok_or(expected)
    }
}

impl From<DeniedPartition> for String {
    fn from(DeniedPartition(limit): DeniedPartition) -> String {
        format!("{}.{}:{}", limit.keyspace, limit.table, limit.token.0)
    }
}

impl From<PartitionRate> for String {
    fn from(PartitionRate(limit): PartitionRate) -> String {
        format!("{}.{}:{}:{}", limit.keyspace, limit.table, limit.token.0, limit.per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_keeps_its_text_and_one_with_a_part_too_few_or_many_is_refused() {
        let denied = |text: &str| DeniedPartition::try_from(text.to_owned()).map(String::from).ok();
        let rate = |text: &str| PartitionRate::try_from(text.to_owned()).map(String::from).ok();
        assert_eq!([denied("a.T:-7").unwrap(), rate("a.T:-7:9").unwrap()], ["a.T:-7", "a.T:-7:9"]);
        assert_eq!(["a.t", "t:7", "a.t:7:9", "a.t:k", ".t:7", "a.t.u:7"].map(denied), [const { None }; 6]);
        assert_eq!(["a.t:7", "a.t:7:0", "a.t:7:-1", "a.t:7:1:1"].map(rate), [const { None }; 4]);
    }
}
