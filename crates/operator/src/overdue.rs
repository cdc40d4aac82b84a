//! The warnings of a status about members whose data has gone without repair for too long.

use crate::{Operator, codes, limits};
use futures::future::join;
use kula_actor::Reply;
use kula_types::span::in_words;
use kula_wire::verbs::status::{AskOverdue, Overdue};

/// Pairs of members that a status names. One member that is down makes all of its pairs overdue.
const PAIRS_NAMED_MAX: usize = 3;

impl Operator {
    pub(crate) async fn own_overdue(&self) -> Overdue {
        let (reply, answer) = Reply::pair();
        // A refusal drops the reply, and the next status asks again.
        drop(self.parts().repair.actor.tell(kula_repair::GetOverdue::new(reply)));
        tokio::time::timeout(limits::PART_TIMEOUT_OF_A_VIEW, answer).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// The warning about the pairs that are overdue, the oldest first; None if there is none.
    pub(crate) async fn overdue_warning(&self) -> Option<String> {
        let (own, others) = join(self.own_overdue(), self.ask_members(&AskOverdue, limits::VIEW_TIMEOUT)).await;
        let answers =
            others.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()?))).chain([(self.parts().me, own)]);
        let mut pairs: Vec<_> = answers
            .flat_map(|(node, it)| it.members.into_iter().map(move |(peer, age_ms)| (age_ms, node, peer)))
            .collect();
        pairs.sort_unstable_by(|one, other| other.cmp(one));
        let ring = self.parts().ring.load();
        let named = pairs.iter().take(PAIRS_NAMED_MAX).map(|(age_ms, node, peer)| {
            format!("{} and {} for {}", ring.name_of(*node), ring.name_of(*peer), in_words(*age_ms, " "))
        });
        let more = pairs.len().saturating_sub(PAIRS_NAMED_MAX);
        let named = Vec::from_iter(named.chain((more > 0).then(|| format!("{more} more pairs")))).join(", ");
        let code = codes::REPAIR_OVERDUE.code;
        (!pairs.is_empty()).then(|| format!("repair is overdue: some data was not compared between {named} ({code})"))
    }
}
