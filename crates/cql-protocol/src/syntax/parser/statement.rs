//! The first word of a statement, and its end.

use super::{Parse, Parser};
use crate::syntax::{
    ast::{Drop, QualifiedName, Statement, Unsupported},
    error::{Expected, Problem},
    keyword::Keyword,
    token::{Symbol, TokenKind},
};
use std::borrow::Cow;

impl<'a> Parser<'a> {
    /// The end of the text behind a statement.
    pub(super) fn end(&mut self) -> Parse<()> {
        let mut is_closed = false;
        while self.eat(Symbol::Semicolon) {
            is_closed = true;
        }
        match self.current.kind {
            TokenKind::End if !self.has_too_many_tokens() => Ok(()),
            TokenKind::Invalid(_) | TokenKind::End => self.error(),
            _ if is_closed => self.problem(self.at(), Problem::SecondStatement),
            _ => self.expected(Expected::Thing("the end")),
        }
    }

    pub(super) fn statement(&mut self) -> Parse<Statement<'a>> {
        let TokenKind::Keyword(keyword) = self.current.kind else {
            if self.next.kind == TokenKind::Keyword(Keyword::On) {
                self.refuse_word("COMMENT", "comments by COMMENT ON")?;
            }
            self.refuse_word("SECURITY", "security labels")?;
            return self.expected(Expected::Statement);
        };
        Ok(match keyword {
            Keyword::Select => return self.select().map(Statement::Select),
            Keyword::Insert | Keyword::Update | Keyword::Delete => {
                return self.modification().map(Statement::Modification);
            }
            Keyword::Begin => Statement::Batch(self.batch()?),
            Keyword::Use => {
                self.advance();
                Statement::Use(self.name("a keyspace")?)
            }
            Keyword::Truncate => {
                self.advance();
                self.eat_table();
                Statement::Truncate(self.qualified_name("a table")?, self.using_timeout()?)
            }
            Keyword::Create => self.create()?,
            Keyword::Alter => self.alter()?,
            Keyword::Drop => self.drop()?,
            Keyword::Describe | Keyword::Desc => Statement::Describe(self.describe()?),
            Keyword::Grant | Keyword::Revoke | Keyword::List => self.role_statement()?,
            Keyword::Add => self.unsupported()?,
            _ => return self.expected(Expected::Statement),
        })
    }

    /// The second word names the kind of object.
    fn create(&mut self) -> Parse<Statement<'a>> {
        match self.next.kind {
            TokenKind::Keyword(Keyword::Keyspace | Keyword::Schema) => {
                Ok(Statement::CreateKeyspace(self.create_keyspace()?))
            }
            TokenKind::Keyword(Keyword::Table | Keyword::ColumnFamily) => self.create_table(),
            TokenKind::Keyword(Keyword::Type) => Ok(Statement::CreateType(self.create_type()?)),
            TokenKind::Keyword(Keyword::Custom | Keyword::Index) => Ok(Statement::CreateIndex(self.create_index()?)),
            TokenKind::Keyword(Keyword::Materialized) => Ok(Statement::CreateView(self.create_view()?.into())),
            TokenKind::Keyword(Keyword::Role | Keyword::User) => self.role_statement(),
            _ => self.unsupported(),
        }
    }

    fn alter(&mut self) -> Parse<Statement<'a>> {
        match self.next.kind {
            TokenKind::Keyword(Keyword::Keyspace | Keyword::Schema) => {
                Ok(Statement::AlterKeyspace(self.alter_keyspace()?))
            }
            TokenKind::Keyword(Keyword::Table | Keyword::ColumnFamily) => {
                Ok(Statement::AlterTable(self.alter_table()?))
            }
            TokenKind::Keyword(Keyword::Type) => Ok(Statement::AlterType(self.alter_type()?)),
            TokenKind::Keyword(Keyword::Materialized) => Ok(Statement::AlterView(self.alter_view()?)),
            TokenKind::Keyword(Keyword::Role | Keyword::User) => self.role_statement(),
            _ => self.unsupported(),
        }
    }

    fn drop(&mut self) -> Parse<Statement<'a>> {
        match self.next.kind {
            TokenKind::Keyword(Keyword::Keyspace | Keyword::Schema) => {
                self.advance();
                self.advance();
                let if_exists = self.if_exists()?;
                let name = QualifiedName { keyspace: None, name: self.name("a keyspace")? };
                Ok(Statement::DropKeyspace(Drop { name, if_exists }))
            }
            TokenKind::Keyword(Keyword::Table | Keyword::ColumnFamily) => {
                Ok(Statement::DropTable(self.dropped("a table")?))
            }
            TokenKind::Keyword(Keyword::Type) => Ok(Statement::DropType(self.dropped("a type")?)),
            TokenKind::Keyword(Keyword::Index) => Ok(Statement::DropIndex(self.dropped("an index")?)),
            TokenKind::Keyword(Keyword::Materialized) => Ok(Statement::DropView(self.drop_view()?)),
            TokenKind::Keyword(Keyword::Role | Keyword::User) => self.role_statement(),
            _ => self.unsupported(),
        }
    }

    fn dropped(&mut self, what: &'static str) -> Parse<Drop<'a>> {
        self.advance();
        self.advance();
        let if_exists = self.if_exists()?;
        Ok(Drop { name: self.qualified_name(what)?, if_exists })
    }

    fn unsupported(&mut self) -> Parse<Statement<'a>> {
        let start = self.current.start;
        let (feature, if_exists) = self.feature()?;
        let text = Cow::Borrowed(&self.text[start..self.previous_end]);
        Ok(Statement::Unsupported(Unsupported { feature, if_exists, text }))
    }

    pub(super) fn if_exists(&mut self) -> Parse<bool> {
        self.eat_keywords(&[Keyword::If, Keyword::Exists])
    }

    pub(super) fn if_not_exists(&mut self) -> Parse<bool> {
        self.eat_keywords(&[Keyword::If, Keyword::Not, Keyword::Exists])
    }

    /// `TABLE`, or its old name `COLUMNFAMILY`.
    pub(super) fn eat_table(&mut self) -> bool {
        self.eat_keyword(Keyword::Table) || self.eat_keyword(Keyword::ColumnFamily)
    }
}
