//! An archive that several followers divide by tokens. Pure.
//!
//! A *division* is a set of parts that together have all tokens. Each part has its own chains, and an undivided archive
//! is the part `1/1`. A time can be restored if all parts of one division have it after the same backup.

use super::index::{Archive, Base, Ending, Interval, Located};
use crate::{BackupError, limits};
use kula_types::{ClusterId, Timestamp, Token};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, ops::RangeInclusive, str::FromStr};

/// One follower's share of the tokens. `2/4` is the second of four equal ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ArchivePart {
    count: u8,
    /// Invariant: from 1 to `count`.
    number: u8,
}

impl ArchivePart {
    pub const WHOLE: ArchivePart = ArchivePart { count: 1, number: 1 };

    pub fn is_whole(&self) -> bool {
        *self == ArchivePart::WHOLE
    }

    /// The first part of this part's division. It serves as the division's identifier.
    pub fn first(self) -> ArchivePart {
        ArchivePart { number: 1, ..self }
    }

    /// All parts of its division, in order.
    pub fn division(self) -> impl Iterator<Item = ArchivePart> {
        (1..=self.count).map(move |number| ArchivePart { number, ..self })
    }

    pub fn tokens(self) -> RangeInclusive<Token> {
        let start = |part: u8| (u128::from(part) << 64) / u128::from(self.count);
        let token = |offset: u128| Token::from_unsigned(u64::try_from(offset).unwrap_or(u64::MAX));
        token(start(self.number - 1))..=token(start(self.number) - 1)
    }
}

impl Default for ArchivePart {
    fn default() -> ArchivePart {
        ArchivePart::WHOLE
    }
}

impl fmt::Display for ArchivePart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.count)
    }
}

impl FromStr for ArchivePart {
    type Err = String;

    fn from_str(text: &str) -> Result<ArchivePart, String> {
        let parsed = |(number, count): (&str, &str)| {
            Some(ArchivePart { count: count.parse().ok()?, number: number.parse().ok()? })
        };
        let is_valid =
            |part: &ArchivePart| (1..=part.count).contains(&part.number) && part.count <= limits::ARCHIVE_PARTS_MAX;
        let part = text.split_once('/').and_then(parsed).filter(is_valid);
        part.ok_or_else(|| format!("it is K/N, with K from 1 to N, and N at most {}", limits::ARCHIVE_PARTS_MAX))
    }
}

impl From<ArchivePart> for String {
    fn from(part: ArchivePart) -> String {
        part.to_string()
    }
}

impl TryFrom<String> for ArchivePart {
    type Error = String;

    fn try_from(text: String) -> Result<ArchivePart, String> {
        text.parse()
    }
}

impl Archive {
    /// The restorable times, by cluster and time.
    pub(crate) fn intervals(&self, bases: &[Base]) -> Vec<Interval> {
        let (current, mut spans) = (self.current_divisions(), Vec::new());
        for division in self.divisions() {
            let of_parts = division.division().map(|part| self.of_part(part).intervals_of_part(bases));
            for mut span in of_parts.reduce(|one, other| shared(&one, &other)).unwrap_or_default() {
                if span.ending == Ending::Newest && !current.contains(&(span.cluster, division)) {
                    span.ending = Ending::Gap;
                }
                spans.push(span);
            }
        }
        Interval::joined(spans)
    }

    /// Whether the archive's newest writes follow none of the backups.
    pub(crate) fn needs_backup(&self, bases: &[Base]) -> bool {
        let divisions = BTreeSet::from_iter(self.current_tips().into_iter().map(|tip| self.part_of(tip).first()));
        let has_base =
            |division: &ArchivePart| division.division().all(|part| self.of_part(part).follows_one_of(bases));
        !divisions.is_empty() && !divisions.iter().any(has_base)
    }

    /// The parts that have no chunk as recent as another part of their division has. Their followers are down or behind.
    pub fn missing_parts(&self) -> BTreeSet<ArchivePart> {
        let (newest, mut missing) = (self.newest(), BTreeSet::new());
        for (cluster, division) in self.current_divisions() {
            let time = |part: ArchivePart| newest.get(&(cluster, part)).map(|chunk| chunk.nothing_after);
            let recent = division.division().filter_map(time).max().map(|time| time.saturating_sub(limits::PAUSE_MAX));
            missing.extend(division.division().filter(|part| time(*part) < recent));
        }
        missing
    }

    /// The places of a time, one for each follower that has it, each with the latest backup that can be its base. Not empty.
    /// A divided archive counts only if all its parts have the time after the same backup.
    pub(crate) fn locate<'a>(&self, time: Timestamp, bases: &'a [Base]) -> Result<Vec<Located<'a>>, BackupError> {
        let (mut found, mut cause, mut clusters) = (Vec::new(), None, Vec::new());
        for (cluster, division) in
            BTreeSet::from_iter(self.newest().into_keys().map(|(cluster, it)| (cluster, it.first())))
        {
            let parts = Vec::from_iter(division.division().map(|part| self.of_part(part).of_cluster(Some(cluster))));
            let with = |bases| Vec::from_iter(parts.iter().map(|part| part.places_of(time, bases)));
            let mut places = with(bases);
            let latest = places.iter().filter_map(|own| own.iter().map(|it| it.base).max_by_key(|base| base.began));
            if let Some(base) = latest.min_by_key(|base| base.began).filter(|_| !division.is_whole()) {
                places = with(std::slice::from_ref(base));
            }
            match division.division().zip(&parts).zip(&places).find(|(_, own)| own.is_empty()) {
                Some(((part, archive), _)) => {
                    let has_others = places.iter().any(|own| !own.is_empty());
                    let lacking = has_others.then(|| format!("part {part} of the archive lacks it"));
                    cause = archive.loss_before(time, bases).map(|lost| lost.to_string()).or(lacking).or(cause);
                }
                None => {
                    clusters.push((cluster, places[0][0].base));
                    found.extend(places.into_iter().flatten());
                }
            }
        }
        clusters.dedup_by_key(|(cluster, _)| *cluster);
        match clusters[..] {
            [] => Err(self.refusal(time, cause, bases)),
            [_] => Ok(found),
            [(_, one), (_, other), ..] => Err(BackupError::NotRestorable {
                why: format!(
                    "two clusters have that time; choose with --backup {} or --backup {}",
                    one.name, other.name
                ),
            }),
        }
    }

    fn divisions(&self) -> BTreeSet<ArchivePart> {
        self.newest().into_keys().map(|(_, part)| part.first()).collect()
    }

    /// For each cluster, the divisions that were written until about its newest chunk.
    pub(super) fn current_divisions(&self) -> BTreeSet<(ClusterId, ArchivePart)> {
        let newest = self.newest();
        let current = newest.iter().filter(|((cluster, _), chunk)| {
            let until = chunk.nothing_after.saturating_add(limits::TIP_CURRENT_FOR);
            newest.iter().all(|((other, _), later)| other != cluster || later.nothing_after <= until)
        });
        current.map(|((cluster, part), _)| (*cluster, part.first())).collect()
    }
}

/// The intersection of two parts' restorable times. An interval takes its `ending` from the part that ends first, or
/// the worse of the two if both end within `PAUSE_MAX`.
fn shared(ones: &[Interval], others: &[Interval]) -> Vec<Interval> {
    let pairs = ones.iter().flat_map(|one| others.iter().map(move |other| (one, other)));
    let both = |(one, other): (&Interval, &Interval)| {
        let (shorter, longer) = if one.last <= other.last { (one, other) } else { (other, one) };
        let ends_too = longer.last <= shorter.last.saturating_add(limits::PAUSE_MAX);
        let ending = if ends_too { shorter.ending.max(longer.ending) } else { shorter.ending };
        let span = Interval { first: one.first.max(other.first), ending, ..*shorter };
        (one.cluster == other.cluster && span.first <= span.last).then_some(span)
    };
    pairs.filter_map(both).collect()
}
