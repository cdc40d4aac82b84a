//! Statements that define keyspaces, tables and types, and those that describe them.

use super::{Parse, Parser, is_name};
use crate::syntax::{
    ast::{
        AlterKeyspace, AlterTable, AlterType, Call, ClusteringOrder, ColumnDefinition, Constant, ConstantKind,
        CopyTable, CreateKeyspace, CreateTable, CreateType, Describe, Described, FieldDefinition, Name, OptionEntry,
        OptionValue, QualifiedName, Rename, Statement, TableChange, TableOption, Term, TermKind, TypeChange,
    },
    error::{Expected, Problem},
    keyword::Keyword,
    token::{Symbol, TokenKind},
};
use std::borrow::Cow;

impl<'a> Parser<'a> {
    pub(super) fn create_keyspace(&mut self) -> Parse<CreateKeyspace<'a>> {
        self.advance();
        self.advance();
        let if_not_exists = self.if_not_exists()?;
        let name = self.name("a keyspace")?;
        self.expect_keyword(Keyword::With)?;
        Ok(CreateKeyspace { name, if_not_exists, options: self.conjunction(Self::option)? })
    }

    pub(super) fn alter_keyspace(&mut self) -> Parse<AlterKeyspace<'a>> {
        self.advance();
        self.advance();
        let if_exists = self.if_exists()?;
        let name = self.name("a keyspace")?;
        self.expect_keyword(Keyword::With)?;
        Ok(AlterKeyspace { name, if_exists, options: self.conjunction(Self::option)? })
    }

    pub(super) fn option(&mut self) -> Parse<TableOption<'a>> {
        let name = self.name("an option")?;
        self.expect(Symbol::Equal)?;
        let at = self.at();
        let value = if self.eat(Symbol::LeftBrace) {
            OptionValue::Map(self.option_entries()?, at)
        } else if let TokenKind::Keyword(keyword) = self.current.kind
            && !keyword.is_reserved()
        {
            let word = self.name("an option")?;
            OptionValue::Constant(Constant { kind: ConstantKind::String, text: word.text }, at)
        } else {
            OptionValue::Constant(self.constant()?, at)
        };
        Ok(TableOption { name, value })
    }

    fn option_entries(&mut self) -> Parse<Vec<OptionEntry<'a>>> {
        if self.eat(Symbol::RightBrace) {
            return Ok(Vec::new());
        }
        let entries = self.list(|parser| {
            let at = parser.at();
            let key = parser.constant()?;
            parser.expect(Symbol::Colon)?;
            Ok(OptionEntry { key, value: parser.constant()?, at })
        })?;
        self.expect(Symbol::RightBrace)?;
        Ok(entries)
    }

    pub(super) fn create_table(&mut self) -> Parse<Statement<'a>> {
        self.advance();
        self.advance();
        let if_not_exists = self.if_not_exists()?;
        let name = self.qualified_name("a table")?;
        if self.is_keyword(Keyword::Like) {
            self.advance();
            let source = self.qualified_name("a table")?;
            let options =
                if self.eat_keyword(Keyword::With) { self.conjunction(Self::copy_option)? } else { Vec::new() };
            return Ok(Statement::CopyTable(CopyTable { name, if_not_exists, source, options }));
        }
        let mut table = CreateTable {
            name,
            if_not_exists,
            columns: Vec::new(),
            partition_key: Vec::new(),
            clustering: Vec::new(),
            clustering_order: Vec::new(),
            compact_storage: false,
            options: Vec::new(),
        };
        self.expect(Symbol::LeftParenthesis)?;
        self.column_or_key(&mut table)?;
        while self.eat(Symbol::Comma) {
            // Cassandra's grammar allows a comma without a definition behind it.
            if !self.is(Symbol::RightParenthesis) && !self.is(Symbol::Comma) {
                self.column_or_key(&mut table)?;
            }
        }
        self.expect(Symbol::RightParenthesis)?;
        if self.eat_keyword(Keyword::With) {
            self.conjunction(|parser| parser.table_option(&mut table))?;
        }
        Ok(Statement::CreateTable(table))
    }

    fn copy_option(&mut self) -> Parse<TableOption<'a>> {
        self.refuse_word("INDEXES", "copies of a table's indexes")?;
        self.refuse_word("COMMENTS", "comments by COMMENT ON")?;
        self.refuse_word("SECURITY", "security labels")?;
        self.option()
    }

    /// Ends the statement at `CHECK` or `NOT NULL` behind a column.
    fn refuse_constraint(&self) -> Parse<()> {
        const CONSTRAINTS: &str = "constraints of columns";
        if self.is_keyword(Keyword::Not) && self.next.kind == TokenKind::Keyword(Keyword::Null) {
            return self.problem(self.at(), Problem::NotThere { feature: CONSTRAINTS });
        }
        self.refuse_word("CHECK", CONSTRAINTS)
    }

    fn column_or_key(&mut self, table: &mut CreateTable<'a>) -> Parse<()> {
        if self.eat_first_key(table)? {
            (table.partition_key, table.clustering) = self.primary_key()?;
            return Ok(());
        }
        let column = self.column_definition()?;
        if self.eat_first_key(table)? {
            table.partition_key.push(column.name.clone());
        }
        table.columns.push(column);
        Ok(())
    }

    /// `PRIMARY KEY`, which may stand there once.
    fn eat_first_key(&mut self, table: &CreateTable<'a>) -> Parse<bool> {
        if self.is_keyword(Keyword::Primary) && !table.partition_key.is_empty() {
            return self.problem(self.at(), Problem::SecondPrimaryKey);
        }
        self.eat_keywords(&[Keyword::Primary, Keyword::Key])
    }

    /// `(a, b)`, or `((a, b), c)` with a partition key of several columns: partition key and clustering columns.
    pub(super) fn primary_key(&mut self) -> Parse<(Vec<Name<'a>>, Vec<Name<'a>>)> {
        self.expect(Symbol::LeftParenthesis)?;
        let partition_key = match self.is(Symbol::LeftParenthesis) {
            true => self.parenthesized(|parser| parser.name("a column"))?,
            false => vec![self.name("a column")?],
        };
        let mut clustering = Vec::new();
        while self.eat(Symbol::Comma) {
            clustering.push(self.name("a column")?);
        }
        self.expect(Symbol::RightParenthesis)?;
        Ok((partition_key, clustering))
    }

    fn column_definition(&mut self) -> Parse<ColumnDefinition<'a>> {
        let name = self.name("a column")?;
        let ty = self.ty()?;
        let is_static = self.eat_keyword(Keyword::Static);
        let mask = if self.is_keyword(Keyword::Masked) { Some(self.mask()?) } else { None };
        self.refuse_constraint()?;
        Ok(ColumnDefinition { name, ty, is_static, mask })
    }

    /// `MASKED WITH function(..)`, or `MASKED WITH DEFAULT`.
    fn mask(&mut self) -> Parse<Term<'a>> {
        self.expect_keywords(&[Keyword::Masked, Keyword::With])?;
        let at = self.at();
        let function = match self.eat_keyword(Keyword::Default) {
            false => self.qualified_name("a function")?,
            true => {
                let name = Name { text: Cow::Borrowed("mask_default"), at };
                let call = Call { function: QualifiedName { keyspace: None, name }, arguments: Vec::new() };
                return Ok(Term { at, kind: TermKind::Call(Box::new(call)) });
            }
        };
        self.expect(Symbol::LeftParenthesis)?;
        let arguments = self.terms_until(Symbol::RightParenthesis, super::term::Columns::None)?;
        Ok(Term { at, kind: TermKind::Call(Box::new(Call { function, arguments })) })
    }

    pub(super) fn table_option(&mut self, table: &mut CreateTable<'a>) -> Parse<()> {
        if self.next.kind == TokenKind::Keyword(Keyword::Storage) && self.eat_keyword(Keyword::Compact) {
            self.advance();
            table.compact_storage = true;
        } else if self.next.kind == TokenKind::Keyword(Keyword::Order) && self.eat_keyword(Keyword::Clustering) {
            table.clustering_order.extend(self.clustering_order()?);
        } else {
            table.options.push(self.option()?);
        }
        Ok(())
    }

    /// Behind `CLUSTERING`.
    pub(super) fn clustering_order(&mut self) -> Parse<Vec<ClusteringOrder<'a>>> {
        self.expect_keywords(&[Keyword::Order, Keyword::By])?;
        self.parenthesized(|parser| {
            let column = parser.name("a column")?;
            if parser.eat_keyword(Keyword::Asc) {
                return Ok(ClusteringOrder { column, descending: false });
            }
            parser.expect_keyword(Keyword::Desc)?;
            Ok(ClusteringOrder { column, descending: true })
        })
    }

    pub(super) fn alter_table(&mut self) -> Parse<AlterTable<'a>> {
        self.advance();
        self.advance();
        let if_exists = self.if_exists()?;
        let name = self.qualified_name("a table")?;
        Ok(AlterTable { name, if_exists, change: self.table_change()? })
    }

    fn table_change(&mut self) -> Parse<TableChange<'a>> {
        if self.eat_keyword(Keyword::Add) {
            let if_not_exists = self.if_not_exists()?;
            let columns = self.one_or_parenthesized(Self::column_definition)?;
            return Ok(TableChange::Add { if_not_exists, columns });
        }
        if self.eat_keyword(Keyword::Drop) {
            if self.next.kind == TokenKind::Keyword(Keyword::Storage) && self.eat_keyword(Keyword::Compact) {
                self.advance();
                return Ok(TableChange::DropCompactStorage);
            }
            let if_exists = self.if_exists()?;
            let columns = self.one_or_parenthesized(|parser| parser.name("a column"))?;
            let timestamp = match self.eat_keywords(&[Keyword::Using, Keyword::Timestamp])? {
                true => Some(self.integer("microseconds since 1970")?),
                false => None,
            };
            return Ok(TableChange::Drop { if_exists, columns, timestamp });
        }
        if self.eat_keyword(Keyword::Rename) {
            let if_exists = self.if_exists()?;
            return Ok(TableChange::Rename {
                if_exists,
                columns: self.conjunction(|parser| parser.rename("a column"))?,
            });
        }
        if self.eat_keyword(Keyword::With) {
            return Ok(TableChange::Options(self.conjunction(Self::option)?));
        }
        self.expect_keyword(Keyword::Alter)?;
        self.column_change()
    }

    fn column_change(&mut self) -> Parse<TableChange<'a>> {
        let if_exists = self.if_exists()?;
        let column = self.name("a column")?;
        if !if_exists && self.eat_keyword(Keyword::Type) {
            return Ok(TableChange::Type { column, ty: self.ty()? });
        }
        let is_drop = self.eat_keyword(Keyword::Drop);
        self.refuse_constraint()?;
        if is_drop {
            self.expect_keyword(Keyword::Masked)?;
            return Ok(TableChange::Mask { if_exists, column, mask: None });
        }
        Ok(TableChange::Mask { if_exists, column, mask: Some(self.mask()?) })
    }

    fn one_or_parenthesized<T>(&mut self, mut one: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        if self.is(Symbol::LeftParenthesis) { self.parenthesized(one) } else { Ok(vec![one(self)?]) }
    }

    fn rename(&mut self, of: &'static str) -> Parse<Rename<'a>> {
        let from = self.name(of)?;
        self.expect_keyword(Keyword::To)?;
        Ok(Rename { from, to: self.name(of)? })
    }

    pub(super) fn create_type(&mut self) -> Parse<CreateType<'a>> {
        self.advance();
        self.advance();
        let if_not_exists = self.if_not_exists()?;
        let name = self.qualified_name("a type")?;
        self.expect(Symbol::LeftParenthesis)?;
        let mut fields = vec![self.field_definition()?];
        while self.eat(Symbol::Comma) {
            if !self.is(Symbol::RightParenthesis) && !self.is(Symbol::Comma) {
                fields.push(self.field_definition()?);
            }
        }
        self.expect(Symbol::RightParenthesis)?;
        Ok(CreateType { name, if_not_exists, fields })
    }

    fn field_definition(&mut self) -> Parse<FieldDefinition<'a>> {
        Ok(FieldDefinition { name: self.name("a field")?, ty: self.ty()? })
    }

    pub(super) fn alter_type(&mut self) -> Parse<AlterType<'a>> {
        self.advance();
        self.advance();
        let if_exists = self.if_exists()?;
        let name = self.qualified_name("a type")?;
        let change = if self.eat_keyword(Keyword::Add) {
            TypeChange::Add { if_not_exists: self.if_not_exists()?, field: self.field_definition()? }
        } else if self.eat_keyword(Keyword::Rename) {
            let if_exists = self.if_exists()?;
            TypeChange::Rename { if_exists, fields: self.conjunction(|parser| parser.rename("a field"))? }
        } else {
            self.expect_keyword(Keyword::Alter)?;
            let name = self.name("a field")?;
            self.expect_keyword(Keyword::Type)?;
            TypeChange::Type(FieldDefinition { name, ty: self.ty()? })
        };
        Ok(AlterType { name, if_exists, change })
    }

    pub(super) fn describe(&mut self) -> Parse<Describe<'a>> {
        self.advance();
        let what = self.described()?;
        let with_internals = self.eat_keywords(&[Keyword::With, Keyword::Internals])?;
        Ok(Describe { what, with_internals })
    }

    fn described(&mut self) -> Parse<Described<'a>> {
        let has_name = is_name(self.next.kind);
        let is_alone = self.next.kind != TokenKind::Symbol(Symbol::Dot);
        let TokenKind::Keyword(keyword) = self.current.kind else { return self.described_name() };
        let what = match keyword {
            Keyword::Cluster if is_alone => Described::Cluster,
            Keyword::Schema => Described::Schema { full: false },
            Keyword::Keyspaces if is_alone => Described::Keyspaces,
            Keyword::Tables | Keyword::ColumnFamilies if is_alone => Described::Tables,
            Keyword::Types if is_alone => Described::Types,
            Keyword::Functions if is_alone => Described::Functions,
            Keyword::Aggregates if is_alone => Described::Aggregates,
            Keyword::Full => {
                self.advance();
                self.expect_keyword(Keyword::Schema)?;
                return Ok(Described::Schema { full: true });
            }
            Keyword::Only if self.next.kind == TokenKind::Keyword(Keyword::Keyspace) => {
                self.advance();
                return self.described_keyspace(true);
            }
            Keyword::Keyspace => return self.described_keyspace(false),
            Keyword::Table | Keyword::ColumnFamily => return self.described_as("a table", Described::Table),
            Keyword::Index => return self.described_as("an index", Described::Index),
            Keyword::Materialized => {
                self.advance();
                if !self.is_keyword(Keyword::View) {
                    return self.expected(Expected::Keyword(Keyword::View));
                }
                return self.described_as("a view", Described::MaterializedView);
            }
            Keyword::Type if has_name => return self.described_as("a type", Described::Type),
            Keyword::Function if has_name => return self.described_as("a function", Described::Function),
            Keyword::Aggregate if has_name => return self.described_as("an aggregate", Described::Aggregate),
            _ => return self.described_name(),
        };
        self.advance();
        Ok(what)
    }

    fn described_name(&mut self) -> Parse<Described<'a>> {
        Ok(Described::Any(self.qualified_name("a keyspace or table")?))
    }

    fn described_keyspace(&mut self, only: bool) -> Parse<Described<'a>> {
        self.advance();
        let name = if is_name(self.current.kind) { Some(self.name("a keyspace")?) } else { None };
        Ok(Described::Keyspace { name, only })
    }

    /// Behind a keyword, which is taken first.
    fn described_as(
        &mut self,
        what: &'static str,
        described: fn(QualifiedName<'a>) -> Described<'a>,
    ) -> Parse<Described<'a>> {
        self.advance();
        Ok(described(self.qualified_name(what)?))
    }
}
