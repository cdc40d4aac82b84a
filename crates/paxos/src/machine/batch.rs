//! Runs rounds until the requests that waited together for one partition are decided.

use super::{
    evaluate::{Verdict, evaluate},
    round::{Failure, Promises, Round, Rounds},
    rows,
};
use crate::{
    Asked, Decide, Decided,
    mutant::{Mutant, planted},
};
use kula_coordinator::{Applied, CoordinatorError, Stamper};
use kula_lattice::{Columns, NamedCells};
use kula_types::TableId;
use kula_wire::verbs::paxos::{Ballot, Proposal, Selection};
use std::cell::RefCell;

pub struct Member {
    pub request: Decide,
    /// For each of its `rows`, the position among the batch's selections.
    pub selections: Vec<usize>,
    /// As in `Asked`.
    pub has_statics: bool,
}

struct Batch<'a> {
    members: Vec<Member>,
    selections: Vec<Selection>,
    /// The cells that the members need of large rows. None if one needs whole rows, or once a round has shown that.
    columns: Option<Columns>,
    stamper: &'a RefCell<Stamper>,
    /// The mutations that were proposed without a known outcome. At most one of them is ever decided.
    attempts: Vec<Attempt>,
    may_peek: bool,
}

struct Attempt {
    table: TableId,
    origin: Ballot,
    verdicts: Vec<Verdict>,
}

/// Decides the requests in their order, and answers each.
pub async fn decide(mut rounds: Rounds, requests: Vec<Asked>, stamper: &RefCell<Stamper>) {
    let mut batch = Batch::new(requests, stamper);
    let outcome = loop {
        let outcome = match rounds.begin() {
            Ok(round) => batch.run(round).await,
            Err(error) => break Err(error),
        };
        match outcome {
            Ok(Some(verdicts)) => break Ok(verdicts),
            Ok(None) => {}
            Err(Failure::Retry) => rounds.pause().await,
            // A definite answer is worth the rest of the client's time.
            Err(Failure::Final(CoordinatorError::Unavailable { .. } | CoordinatorError::Overloaded { .. }))
                if !batch.attempts.is_empty() =>
            {
                rounds.pause().await
            }
            Err(Failure::Final(error)) => break Err(error),
        }
    };
    let verdicts = outcome.unwrap_or_else(|error| {
        let error = match error {
            _ if batch.attempts.is_empty() => error,
            CoordinatorError::DiskFull { .. } => CoordinatorError::DiskFull { applied: Applied::Unknown },
            _ => error.after_a_send(),
        };
        vec![Err(error); batch.members.len()]
    });
    for (member, verdict) in batch.members.into_iter().zip(verdicts) {
        member.request.reply.send(verdict.map(|(before, applied)| Decided {
            before,
            applied,
            report: rounds.report.clone(),
        }));
    }
}

impl Batch<'_> {
    fn new(requests: Vec<Asked>, stamper: &RefCell<Stamper>) -> Batch<'_> {
        let may_peek = requests.iter().all(|asked| asked.request.condition.is_none());
        let named = requests.iter().map(|asked| asked.columns.as_ref().map(Columns::named)).collect::<Option<Vec<_>>>();
        let columns = named.and_then(|named| {
            let ranges = named.iter().flat_map(|named| named.ranges.iter().cloned()).collect();
            Some(NamedCells { ranges, ..**named.first()? }.into())
        });
        let mut all: Vec<Selection> = Vec::new();
        let member = |Asked { request, has_statics, .. }| {
            let of_others = all.len();
            let position = |selection: Selection| {
                all[..of_others].iter().position(|known| *known == selection).unwrap_or_else(|| {
                    all.push(selection);
                    all.len() - 1
                })
            };
            Member {
                selections: request.rows.iter().map(rows::selection).map(position).collect(),
                has_statics,
                request,
            }
        };
        Batch {
            members: requests.into_iter().map(member).collect(),
            selections: all,
            columns,
            stamper,
            attempts: Vec::new(),
            may_peek,
        }
    }

    /// One round; `None` if it has only finished an earlier proposal, or has found that the members need whole rows.
    async fn run(&mut self, mut round: Round<'_>) -> Result<Option<Vec<Verdict>>, Failure> {
        let count = self.selections.len();
        // An update must rise above the values and tombstones that are not older than the present, in whichever column.
        let (since, columns) = (round.rounds.host.wall(), self.columns.as_ref());
        let columns = columns.map(|columns| columns.since(Some(since)));
        let columns = columns.as_ref();
        if std::mem::take(&mut self.may_peek)
            && let Some(answers) = round.peek(self.selections.clone(), columns).await?
            && let Some(read) = rows::join(answers.iter(), count).filter(|read| read.is_agreed)
        {
            let evaluated = self.evaluate(&round, read, columns, Proposal::default())?;
            self.may_peek = evaluated.is_none();
            return Ok(evaluated.map(|(_, verdicts)| verdicts));
        }
        let Promises { latest, current } = round.prepare(self.selections.clone(), columns).await?;
        let mut own = self.attempts.iter().position(|attempt| latest.origins.contains(&attempt.origin));
        if planted(Mutant::OutcomeNotLookedUp) {
            own = None;
        }
        let Some(answers) = current.filter(|_| own.is_none()) else {
            round.decide(latest).await?;
            return Ok(own.map(|at| self.attempts.swap_remove(at).verdicts));
        };
        if self.attempts.iter().any(|attempt| attempt.origin <= latest.forgotten || attempt.table != round.table.id) {
            return Err(Failure::Final(round.rounds.report.unknown()));
        }
        let mut read = rows::join(answers.iter(), count).ok_or(Failure::Retry)?;
        if planted(Mutant::ReadNotRepaired) {
            read.is_agreed = true;
        }
        if !read.is_agreed && read.partition.is_narrowed() {
            // A repair needs whole rows.
            self.columns = None;
            return Ok(None);
        }
        if !read.is_agreed {
            round.repair(read.partition.clone()).await?;
        }
        let Some((proposal, verdicts)) = self.evaluate(&round, read, columns, latest)? else { return Ok(None) };
        if proposal.mutation.is_none() {
            if planted(Mutant::UnmetNotProposed) {
                return Ok(Some(verdicts));
            }
            // The empty proposal outbids a vote outside this quorum, which could otherwise be finished later.
            return round.decide(proposal).await.map(|()| Some(verdicts));
        }
        self.attempts.push(Attempt { table: round.table.id, origin: round.ballot, verdicts });
        round.decide(proposal).await?;
        Ok(self.attempts.pop().map(|attempt| attempt.verdicts))
    }

    /// `None` if narrowed rows cannot decide a member. The next round then reads whole ones.
    fn evaluate(
        &mut self,
        round: &Round<'_>,
        read: rows::Joined,
        columns: Option<&Columns>,
        latest: Proposal,
    ) -> Result<Option<(Proposal, Vec<Verdict>)>, Failure> {
        let evaluated = evaluate(round, &self.members, (read, columns), latest, &mut self.stamper.borrow_mut());
        self.columns.take_if(|_| matches!(evaluated, Ok(None)));
        evaluated.map_err(Failure::Final)
    }
}
