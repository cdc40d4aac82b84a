//! Statements that read and write rows.

use super::{If, Joined, clause};
use crate::syntax::ast::{
    Assignment, Batch, BatchKind, Change, Condition, Delete, Insert, InsertValues, Left, Modification, Operator,
    Ordering, Relation, Select, Selector, Target, Term, TermKind, Update, Using,
};
use std::fmt::{self, Display, Formatter};

impl Display for Select<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "SELECT {}{}", If(self.json, "JSON "), If(self.distinct, "DISTINCT "))?;
        match self.selectors.is_empty() {
            true => f.write_str("*")?,
            false => Joined(&self.selectors, ", ").fmt(f)?,
        }
        write!(f, " FROM {}", self.table)?;
        clause(f, "WHERE", &self.relations, " AND ")?;
        clause(f, "GROUP BY", &self.group_by, ", ")?;
        clause(f, "ORDER BY", &self.order_by, ", ")?;
        clause(f, "PER PARTITION LIMIT", self.per_partition_limit.as_slice(), "")?;
        clause(f, "LIMIT", self.limit.as_slice(), "")?;
        write!(f, "{}{}", If(self.allow_filtering, " ALLOW FILTERING"), If(self.bypass_cache, " BYPASS CACHE"))?;
        clause(f, "USING TIMEOUT", self.timeout.as_slice(), "")
    }
}

impl Display for Selector<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.term.fmt(f)?;
        clause(f, "AS", self.alias.as_slice(), "")
    }
}

impl Display for Ordering<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.column.fmt(f)?;
        clause(f, "ANN OF", self.nearest_to.as_slice(), "")?;
        If(self.descending, " DESC").fmt(f)
    }
}

impl Display for Relation<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let operator = match self.operator {
            Operator::Equal => "=",
            Operator::NotEqual => "!=",
            Operator::Less => "<",
            Operator::LessOrEqual => "<=",
            Operator::Greater => ">",
            Operator::GreaterOrEqual => ">=",
            Operator::In => "IN",
            Operator::Contains => "CONTAINS",
            Operator::ContainsKey => "CONTAINS KEY",
            Operator::Like => "LIKE",
            Operator::NotIn => "NOT IN",
            Operator::NotContains => "NOT CONTAINS",
            Operator::NotContainsKey => "NOT CONTAINS KEY",
            Operator::Between if let TermKind::Tuple(bounds) = &self.right.kind => {
                return write!(f, "{} BETWEEN {}", self.left, Joined(bounds, " AND "));
            }
            Operator::Between => "BETWEEN",
            Operator::IsNotNull => return write!(f, "{} IS NOT NULL", self.left),
            Operator::Matches => return write!(f, "expr({}, {})", self.left, self.right),
        };
        write!(f, "{} {operator} {}", self.left, self.right)
    }
}

impl Display for Left<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Left::Column(column) => column.fmt(f),
            Left::Columns(columns) => write!(f, "({})", Joined(columns, ", ")),
            Left::Token(columns, _) => write!(f, "token({})", Joined(columns, ", ")),
            Left::Element(column, key) => write!(f, "{column}[{key}]"),
            Left::Field(column, field) => write!(f, "{column}.{field}"),
            Left::Index(index) => index.fmt(f),
        }
    }
}

impl Display for Modification<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Modification::Insert(insert) => insert.fmt(f),
            Modification::Update(update) => update.fmt(f),
            Modification::Delete(delete) => delete.fmt(f),
        }
    }
}

impl Display for Insert<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "INSERT INTO {} ", self.table)?;
        match &self.values {
            InsertValues::Columns { columns, values } => {
                write!(f, "({}) VALUES ({})", Joined(columns, ", "), Joined(values, ", "))?;
            }
            InsertValues::Json { document, default_unset } => {
                write!(f, "JSON {document}{}", If(*default_unset, " DEFAULT UNSET"))?;
            }
        }
        write!(f, "{}{}", If(self.if_not_exists, " IF NOT EXISTS"), self.using)
    }
}

/// With a blank in front, unless there is nothing.
impl Display for Using<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let parts = [("TIMESTAMP", &self.timestamp), ("TTL", &self.ttl), ("TIMEOUT", &self.timeout)];
        let given = parts.into_iter().filter_map(|(name, term)| Some(format!("{name} {}", term.as_ref()?)));
        clause(f, "USING", &Vec::from_iter(given), " AND ")
    }
}

impl Display for Update<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "UPDATE {}{} SET {}", self.table, self.using, Joined(&self.assignments, ", "))?;
        clause(f, "WHERE", &self.relations, " AND ")?;
        clause(f, "IF", self.condition.as_slice(), "")
    }
}

impl Display for Assignment<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let column = &self.column;
        match &self.change {
            Change::Set(value) => write!(f, "{column} = {value}"),
            Change::Add(value) => write!(f, "{column} = {column} + {value}"),
            Change::Subtract(value @ Term { kind: TermKind::Arithmetic(_), .. }) => write!(f, "{column} -= {value}"),
            Change::Subtract(value) => write!(f, "{column} = {column} - {value}"),
            Change::Prepend(value) => write!(f, "{column} = {value} + {column}"),
            Change::SetElement { key, value } => write!(f, "{column}[{key}] = {value}"),
            Change::SetField { field, value } => write!(f, "{column}.{field} = {value}"),
        }
    }
}

impl Display for Delete<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let separator = If(!self.targets.is_empty(), " ");
        write!(f, "DELETE {}{separator}FROM {}{}", Joined(&self.targets, ", "), self.table, self.using)?;
        clause(f, "WHERE", &self.relations, " AND ")?;
        clause(f, "IF", self.condition.as_slice(), "")
    }
}

impl Display for Target<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Target::Column(column) => column.fmt(f),
            Target::Element(column, key) => write!(f, "{column}[{key}]"),
            Target::Field(column, field) => write!(f, "{column}.{field}"),
        }
    }
}

impl Display for Condition<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Condition::Exists => f.write_str("EXISTS"),
            Condition::All(relations) => Joined(relations, " AND ").fmt(f),
        }
    }
}

impl Display for Batch<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            BatchKind::Logged => "",
            BatchKind::Unlogged => "UNLOGGED ",
            BatchKind::Counter => "COUNTER ",
        };
        write!(f, "BEGIN {kind}BATCH{}", self.using)?;
        for statement in &self.statements {
            write!(f, " {statement};")?;
        }
        f.write_str(" APPLY BATCH")
    }
}
