//! The form in which `round.state` keeps a member's comparisons before cluster format 6. Release 0.3.0 reads and writes it too.
//!
//! The file has one position for each peer, in the leader's order of the tables.
//! All that follows the position counts as not compared.

use crate::pass::Rest;
use kula_types::{Horizon, NodeId, TableId, Token, TokenSet, TokenSpan};
use kula_wire::verbs::seal::SealRound;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    pub horizon: Horizon,
    left: Vec<Position>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    peer: NodeId,
    /// The number of the round's last tables that are not finished, and the spans that are left of the first of these.
    tables: usize,
    tokens: Vec<(Token, Token)>,
}

impl Compared {
    pub fn nothing(round: &SealRound, peers: impl Iterator<Item = NodeId>) -> Compared {
        let start = |peer| Position { peer, tables: round.tables.len(), tokens: vec![(Token::MIN, Token::MAX)] };
        Compared { horizon: round.horizon, left: peers.map(start).collect() }
    }

    /// The positions of passes that began with `rests`, and so name all their tables in `Rest::begun`.
    pub fn of(round: &SealRound, rests: &[(NodeId, Rest)]) -> Compared {
        let position = |(peer, rest): &(NodeId, Rest)| {
            let unfinished: BTreeSet<TableId> = rest.begun.iter().map(|(table, _)| *table).collect();
            let first = round.tables.iter().position(|table| unfinished.contains(table))?;
            let parts = rest.begun.iter().filter(|(table, _)| *table == round.tables[first]);
            let tokens: TokenSet = parts.flat_map(|(_, tokens)| tokens.spans()).copied().collect();
            let tokens = tokens.spans().iter().map(|span| (span.first, span.last)).collect();
            Some(Position { peer: *peer, tables: round.tables.len() - first, tokens })
        };
        Compared { horizon: round.horizon, left: rests.iter().filter_map(position).collect() }
    }

    pub fn rests(&self, round: &SealRound) -> Vec<(NodeId, Rest)> {
        let rest = |Position { peer, tables, tokens }: &Position| {
            let (first, later) = round.tables[round.tables.len().saturating_sub(*tables)..].split_first()?;
            let mut begun = vec![(*first, tokens.iter().map(|&(first, last)| TokenSpan { first, last }).collect())];
            begun.extend(later.iter().map(|table| (*table, TokenSet::all())));
            Some((*peer, Rest { begun, tables: 0 }))
        };
        self.left.iter().filter_map(rest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange::single;
    use kula_types::Timestamp;
    use kula_wire::verbs::round::Scope;
    use proptest::{collection::vec, prelude::*};
    use serde_json::json;

    const PEER: NodeId = NodeId(uuid::Uuid::from_u128(2));

    /// Release 0.3.0 orders the tables by name, and not by id.
    fn round() -> SealRound {
        let tables = [2, 0, 3, 1].map(|table| TableId([table; 16])).into();
        SealRound { ring_version: 1, horizon: Horizon { epoch: 1, date: Timestamp::from_micros(1).unwrap() }, tables }
    }

    #[test]
    fn a_position_has_the_keys_and_the_meaning_of_release_0_3_0() {
        let left = json!([{"peer": PEER, "tables": 2, "tokens": [[Token(5), Token(5)]]}]);
        let stored = json!({"horizon": round().horizon, "left": left});
        let begun = vec![(TableId([3; 16]), single(Token(5)).into()), (TableId([1; 16]), TokenSet::all())];
        let rests = [(PEER, Rest { begun, tables: 0 })];
        assert_eq!(json!(Compared::of(&round(), &rests)), stored);
        assert_eq!(serde_json::from_str::<Compared>(&stored.to_string()).unwrap().rests(&round()), rests);
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn a_position_keeps_all_that_is_left_in_whatever_order(left in vec((0..4u8, -3..3i64), 0..8)) {
            let begun = Vec::from_iter(left.iter().map(|(id, at)| (TableId([*id; 16]), single(Token(*at)).into())));
            let stored = Compared::of(&round(), &[(PEER, Rest { begun: begun.clone(), tables: 0 })]);
            let resumed: Scope = stored.rests(&round()).into_iter().flat_map(|(_, rest)| rest.begun).collect();
            prop_assert_eq!(resumed.is_empty(), left.is_empty());
            prop_assert!(Scope::from_iter(begun).without(&resumed).is_empty());
        }
    }
}
