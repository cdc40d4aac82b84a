//! The work of an application: statements through gocql, at one store while the others are paused.

use super::{
    Run,
    comparison::Comparison,
    parts::{Part, under_way},
    side::{
        Contender,
        Operation::{self, Get, Put},
        Work,
    },
    store::{Limits, Protocol},
    table, word,
};

/// Requests a second without `--rate`: with three copies they take about a third of two cores.
const MODERATE_RATE: u32 = 1_500;

/// A row of the part `statements`.
struct Statement {
    /// `--shape` of `bench/gocql`.
    shape: &'static str,
    operation: Operation,
    name: &'static str,
    under_way: u32,
    /// Whether `deploy/train` runs such a statement.
    is_trained: bool,
}

const fn trained(shape: &'static str, operation: Operation, name: &'static str, under_way: u32) -> Statement {
    Statement { shape, operation, name, under_way, is_trained: true }
}

const fn untrained(shape: &'static str, operation: Operation, name: &'static str, under_way: u32) -> Statement {
    Statement { shape, operation, name, under_way, is_trained: false }
}

/// Statements on the same data. Reads come first, or the faster side would read more.
struct Group {
    /// `None` stands for `--keys`.
    keys: Option<u64>,
    statements: &'static [Statement],
}

/// These come before the parts `driver` and `moderate`, for which they warm Cassandra further.
const LIGHT: &[Group] = &[
    Group {
        keys: None,
        statements: &[
            trained("row", Get, "10 columns, get", 128),
            untrained("in", Get, "IN of 10 keys", 32),
            untrained("json", Get, "SELECT JSON", 128),
            trained("row", Put, "10 columns, put", 128),
            untrained("json", Put, "INSERT JSON", 128),
            untrained("update", Put, "update of 2 columns", 128),
            untrained("delete", Put, "delete of a row", 128),
        ],
    },
    Group { keys: Some(200), statements: &[untrained("range", Get, "clustering range of 20 rows", 128)] },
    Group { keys: None, statements: &[untrained("collections", Put, "change of a set and a map", 128)] },
    Group { keys: Some(5_000), statements: &[trained("filter", Get, "filter of 100,000 rows", 1)] },
];

/// These come last, because they leave work in the background.
const HEAVY: &[Group] = &[
    Group {
        keys: None,
        statements: &[untrained("counter", Get, "counter, read", 128), untrained("counter", Put, "counter, add", 128)],
    },
    Group { keys: None, statements: &[trained("conditional", Put, "UPDATE .. IF EXISTS", 64)] },
    Group { keys: None, statements: &[trained("logged", Put, "logged batch over three tables", 64)] },
    Group { keys: None, statements: &[trained("batch", Put, "unlogged batch of 20 rows", 32)] },
];

fn statements() -> impl Iterator<Item = &'static Statement> {
    LIGHT.iter().chain(HEAVY).flat_map(|group| group.statements)
}

/// The values of `--shapes`.
pub fn shapes() -> std::collections::BTreeSet<&'static str> {
    statements().map(|statement| statement.shape).collect()
}

impl Work {
    /// The same work with `count` requests under way, rounded down to a multiple of its connections.
    fn with_under_way(self, count: u32) -> Work {
        let connections = self.connections.min(count);
        Work { connections, pipeline: count / connections, ..self }
    }
}

impl Run<'_> {
    /// Puts of 1 KiB at full load.
    pub fn driver_work(&self, nodes: u32) -> Work {
        let [connections, pipeline] = under_way(nodes);
        Work { connections, pipeline, shape: Some("blob"), is_gocql: true, ..self.work(Put) }
    }

    pub fn driver_sides(&self) -> impl Iterator<Item = Contender> {
        let sides = self.contenders.iter().filter(|side| side.protocol == Protocol::Cql);
        sides.map(|side| Contender { limits: Limits::all_cores(), ..side.clone() })
    }

    pub fn moderate_rate(&self) -> u32 {
        self.flags.rate.unwrap_or(MODERATE_RATE)
    }

    /// One table for the parts `driver`, `moderate` and `statements`, so that Cassandra is warmed only once.
    pub fn application(&self, nodes: u32) {
        let work = self.driver_work(nodes);
        let title = format!("{} keys, through gocql, one store at a time", work.keys);
        let comparison =
            &mut Comparison::start_paused(self, &title, table::DRIVER, self.driver_sides().collect(), nodes);
        comparison.warm_up(work);
        LIGHT.iter().for_each(|group| self.group(comparison, group, work));
        if self.has(Part::Driver) || self.has(Part::Moderate) {
            comparison.fill(work);
        }
        let mut rows = |part, detail: &str, work: Work| {
            for operation in [Get, Put].into_iter().filter(|_| self.has(part)) {
                let (name, work) = (format!("1 KiB, {}, {detail}", word(operation)), Work { operation, ..work });
                comparison.warm_rows(&name, work);
            }
        };
        rows(Part::Driver, "full load", work);
        rows(Part::Driver, "one at a time", work.with_under_way(1));
        let moderate = Work { is_open: true, span: work.span * 4, ..work };
        rows(Part::Moderate, &format!("{} a second", self.moderate_rate()), moderate);
        HEAVY.iter().for_each(|group| self.group(comparison, group, work));
    }

    fn group(&self, comparison: &mut Comparison, group: &Group, work: Work) {
        let shapes = &self.flags.shapes;
        let is_wanted = |statement: &&Statement| {
            self.has(Part::Statements) && (shapes.is_empty() || shapes.iter().any(|shape| shape == statement.shape))
        };
        for (index, statement) in group.statements.iter().filter(is_wanted).enumerate() {
            let Statement { shape, operation, name, under_way, is_trained } = *statement;
            let work = Work { shape: Some(shape), operation, keys: group.keys.unwrap_or(work.keys), ..work };
            if index == 0 {
                // Batches only insert, so they need their tables and no rows.
                comparison.fill(if matches!(shape, "logged" | "batch") { Work { keys: 1, ..work } } else { work });
            }
            let remark = if is_trained { "" } else { " (untrained)" };
            comparison.warm_rows(&format!("{name}{remark}"), work.with_under_way(under_way));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_statements_are_not_in_the_training() {
        let training = include_str!("../../../../deploy/train");
        assert!(!training.contains("gocql"));
        let untrained = statements().filter(|statement| !statement.is_trained).count();
        // The put and the get of 1 KiB are trained too.
        assert!(2 * untrained >= statements().count() + 2);
    }
}
