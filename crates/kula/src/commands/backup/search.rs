//! The search for a source that gives a restore's whole result, before the command refuses or accepts a loss (ADR 0068).

use super::archive::{is_early, may_skip_a_mark};
use crate::client::{Client, Failure};
use kula_backup::{Alternatives, Backup, BackupError, Finding, Goal, Report, Repository, shown_time, words};
use kula_operator::codes;
use kula_types::{ClusterId, Name};

pub struct Search<'a> {
    pub client: &'a Client,
    pub repository: &'a Repository,
    /// The keyspace and the name of `--table`.
    pub table: Option<(&'a Name, &'a Name)>,
    /// Whether the user wants a named backup as it is, with its losses.
    pub is_off: bool,
}

/// The first choice of a restore.
pub struct Chosen {
    pub backup: Backup,
    pub goal: Goal,
}

/// Has the nodes verify a source, and leaves the damage that they find out of it.
type Survey<'a> = &'a dyn Fn(&mut Backup) -> Result<Report, Failure>;

impl Search<'_> {
    /// The usual source of a goal, or another if that cannot even be put together, or ends too early for a table.
    pub fn or_another(
        &self,
        usual: Result<Backup, BackupError>,
        goal: Goal,
        cluster: Option<ClusterId>,
    ) -> Result<Chosen, Failure> {
        let error = match usual {
            Err(error) if error.is_damage() || matches!(error, BackupError::NotRestorable { .. }) => error,
            Ok(usual) if self.table.is_some() && may_skip_a_mark(&usual, &goal) => {
                let end = |it: &Backup| it.cut().map(|cut| cut.complete_until);
                let is_better = |it: &Backup| end(it) > end(&usual) && !is_early(it, &goal) && self.is_whole(it);
                let others = self.alternatives(&goal, Some(usual.cluster()))?;
                let better = others.map_or(Ok(None), |mut others| others.find(&is_better))?;
                return Ok(Chosen { backup: better.unwrap_or(usual), goal });
            }
            usual => return Ok(Chosen { backup: usual?, goal }),
        };
        let Some(mut others) = self.alternatives(&goal, cluster)? else { return Err(error.into()) };
        let Some(backup) = others.find(&|_| true)? else { return self.offer_time(&others).and(Err(error.into())) };
        errln!("WARNING: the usual source fails: {error}");
        announce(&backup);
        Ok(Chosen { backup, goal })
    }

    /// The first source that is whole after its verification, with the report of that. Without one it is a source that at least
    /// fills a cluster, or the first choice, or any that can be read.
    pub fn best(
        &self,
        Chosen { backup: mut first, goal }: Chosen,
        survey: Survey<'_>,
    ) -> Result<(Backup, Report), Failure> {
        let surveyed = survey(&mut first);
        let is_settled = surveyed.as_ref().map_or_else(|it| !is_about_the_source(it), |_| self.is_whole(&first));
        let others = if is_settled { None } else { self.alternatives(&goal, Some(first.cluster()))? };
        let Some(mut others) = others else { return Ok((first, surveyed?)) };
        let mut findings = learn(&mut others, &first, &surveyed)?;
        let is_same = |it: &Backup| first.cut().is_some() || it.has_tables_of(&first, self.table);
        let mut best = surveyed.map(|report| (first.clone(), report));
        let demands: [&dyn Fn(&Backup) -> bool; 3] = [
            &|it| self.is_whole(it),
            &|it| self.table.map_or_else(|| it.fills_cluster(), |_| self.is_whole(it)),
            &|_| true,
        ];
        let rank = |it: &Backup| demands.iter().filter(|demand| demand(it)).count();
        for demand in demands {
            while !best.as_ref().is_ok_and(|(it, _)| demand(it))
                && let Some(mut other) = others.find(&|it| is_same(it) && demand(it))?
            {
                announce(&other);
                let surveyed = survey(&mut other);
                findings.extend(learn(&mut others, &other, &surveyed)?);
                match surveyed {
                    Ok(_) if best.as_ref().is_ok_and(|(it, _)| rank(it) >= rank(&other)) => {}
                    Ok(report) => best = Ok((other, report)),
                    Err(failure) if is_about_the_source(&failure) => note_failure(&failure),
                    // The target would refuse every source with the archive.
                    Err(failure) if failure.code() == Some(codes::BACKUP_REFUSED.code) => {
                        note_failure(&failure);
                        return best;
                    }
                    Err(failure) => return Err(failure),
                }
            }
        }
        let (backup, mut report) = best?;
        if !self.is_whole(&backup) {
            self.offer_time(&others)?;
        }
        if backup.name != first.name {
            errln!(
                "WARNING: backup {} cannot give the whole result, so backup {} and the archive stand in for it",
                first.name,
                backup.name
            );
        }
        let mut met = Report::default();
        met.findings = findings;
        report.add(met);
        Ok((backup, report))
    }

    /// Names the first time after a backup that would be whole, if no mark lies within that backup.
    fn offer_time(&self, others: &Alternatives) -> Result<(), Failure> {
        if let Some(source) = others.find_late(&|it| self.is_whole(it))?
            && let Some(cut) = source.cut()
        {
            errln!(
                "note: the archive has all writes of that backup, and perhaps some later ones; the same command with --backup {} --time {} restores them",
                source.name,
                shown_time(cut.nothing_after)
            );
        }
        Ok(())
    }

    pub fn is_whole(&self, source: &Backup) -> bool {
        self.table.map_or_else(|| source.gaps().is_empty(), |(keyspace, table)| source.has_whole(keyspace, table))
    }

    fn alternatives(&self, goal: &Goal, cluster: Option<ClusterId>) -> Result<Option<Alternatives>, Failure> {
        Ok((!self.is_off).then(|| self.repository.alternatives(goal, cluster, self.table)).transpose()?)
    }
}

/// Tells the search what a verification has found, and returns all damage of that source.
fn learn(
    others: &mut Alternatives,
    source: &Backup,
    surveyed: &Result<Report, Failure>,
) -> Result<Vec<Finding>, Failure> {
    let chunks = others.learn_from(source, surveyed.as_ref().is_err_and(is_at_chunk))?;
    let reported = surveyed.iter().flat_map(|report| report.findings.clone());
    Ok(source.findings().iter().chain(&chunks).map(Finding::from).chain(reported).collect())
}

fn is_at_chunk(failure: &Failure) -> bool {
    failure.why().is_some_and(|why| why.contains(words::BROKEN_ARCHIVE))
}

/// Whether another source may pass. A target with an unfinished restore takes only the source that an earlier search has found.
fn is_about_the_source(failure: &Failure) -> bool {
    is_at_chunk(failure) || failure.why().is_some_and(|why| words::BEGUN_WITH_ANOTHER.iter().any(|it| why.contains(it)))
}

fn announce(source: &Backup) {
    let until = source.cut().map(|cut| shown_time(cut.nothing_after)).unwrap_or_default();
    errln!("note: trying another source: backup {} and the archive up to {until}", source.name);
}

fn note_failure(failure: &Failure) {
    errln!("note: that source does not serve: {}", failure.why().unwrap_or_else(|| failure.to_string()));
}
