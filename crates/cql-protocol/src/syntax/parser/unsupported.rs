//! Statements about features that Kula does not have: their grammar is checked, and only the feature is kept.

use super::{Parse, Parser};
use crate::syntax::{ast::Feature, error::Expected, keyword::Keyword, token::Symbol};

impl Parser<'_> {
    /// A whole statement, from its first word, and whether it has `IF EXISTS`.
    pub(super) fn feature(&mut self) -> Parse<(Feature, bool)> {
        if self.eat_keyword(Keyword::Create) {
            return Ok((self.create_feature()?, false));
        }
        if self.eat_keyword(Keyword::Alter) {
            return self.alter_feature();
        }
        if self.eat_keyword(Keyword::Drop) {
            return self.drop_feature();
        }
        self.expect_keywords(&[Keyword::Add, Keyword::Identity])?;
        self.if_not_exists()?;
        self.role()?;
        self.expect_keywords(&[Keyword::To, Keyword::Role])?;
        self.role()?;
        Ok((Feature::Identities, false))
    }

    fn create_feature(&mut self) -> Parse<Feature> {
        // The other objects that can be created, for the error's text.
        self.note(Expected::Keyword(Keyword::Keyspace));
        self.note(Expected::Keyword(Keyword::Table));
        self.note(Expected::Keyword(Keyword::Type));
        if self.eat_keywords(&[Keyword::Or, Keyword::Replace])? {
            if self.eat_keyword(Keyword::Function) {
                return self.create_function();
            }
            self.expect_keyword(Keyword::Aggregate)?;
            return self.create_aggregate();
        }
        if self.eat_keyword(Keyword::Function) {
            return self.create_function();
        }
        if self.eat_keyword(Keyword::Aggregate) {
            return self.create_aggregate();
        }
        self.note(Expected::Keyword(Keyword::Custom));
        self.note(Expected::Keyword(Keyword::Index));
        self.note(Expected::Keyword(Keyword::Materialized));
        self.note(Expected::Keyword(Keyword::Role));
        self.note(Expected::Keyword(Keyword::User));
        self.expect_keyword(Keyword::Trigger)?;
        self.if_not_exists()?;
        self.name("a trigger")?;
        self.expect_keyword(Keyword::On)?;
        self.qualified_name("a table")?;
        self.expect_keyword(Keyword::Using)?;
        self.string("a class in a string")?;
        Ok(Feature::Triggers)
    }

    fn create_function(&mut self) -> Parse<Feature> {
        self.if_not_exists()?;
        self.qualified_name("a function")?;
        self.expect(Symbol::LeftParenthesis)?;
        if !self.eat(Symbol::RightParenthesis) {
            self.list(|parser| {
                parser.name("an argument")?;
                parser.ty()
            })?;
            self.expect(Symbol::RightParenthesis)?;
        }
        if !self.eat_keywords(&[Keyword::Returns, Keyword::Null])? {
            self.expect_keyword(Keyword::Called)?;
        }
        self.expect_keywords(&[Keyword::On, Keyword::Null, Keyword::Input, Keyword::Returns])?;
        self.ty()?;
        self.expect_keyword(Keyword::Language)?;
        self.name("a language")?;
        self.expect_keyword(Keyword::As)?;
        self.string("the function's source in a string")?;
        Ok(Feature::Functions)
    }

    fn create_aggregate(&mut self) -> Parse<Feature> {
        self.if_not_exists()?;
        self.qualified_name("an aggregate")?;
        self.signature()?;
        self.expect_keyword(Keyword::SFunc)?;
        self.name("a function")?;
        self.expect_keyword(Keyword::SType)?;
        self.ty()?;
        if self.eat_keyword(Keyword::FinalFunc) {
            self.name("a function")?;
        }
        if self.eat_keyword(Keyword::InitCond) {
            self.value()?;
        }
        Ok(Feature::Aggregates)
    }

    /// Types of arguments between parentheses, perhaps none.
    pub(super) fn signature(&mut self) -> Parse<()> {
        self.expect(Symbol::LeftParenthesis)?;
        if !self.eat(Symbol::RightParenthesis) {
            self.list(Self::ty)?;
            self.expect(Symbol::RightParenthesis)?;
        }
        Ok(())
    }

    fn alter_feature(&mut self) -> Parse<(Feature, bool)> {
        self.note(Expected::Keyword(Keyword::Keyspace));
        self.note(Expected::Keyword(Keyword::Table));
        self.note(Expected::Keyword(Keyword::Type));
        self.note(Expected::Keyword(Keyword::Materialized));
        self.note(Expected::Keyword(Keyword::User));
        self.expected(Expected::Keyword(Keyword::Role))
    }

    fn drop_feature(&mut self) -> Parse<(Feature, bool)> {
        self.note(Expected::Keyword(Keyword::Keyspace));
        self.note(Expected::Keyword(Keyword::Table));
        self.note(Expected::Keyword(Keyword::Type));
        self.note(Expected::Keyword(Keyword::Index));
        self.note(Expected::Keyword(Keyword::Materialized));
        let is_function = self.eat_keyword(Keyword::Function);
        if is_function || self.eat_keyword(Keyword::Aggregate) {
            let feature = if is_function { Feature::Functions } else { Feature::Aggregates };
            let named = self.named_object("a function or aggregate", feature)?;
            if self.is(Symbol::LeftParenthesis) {
                self.signature()?;
            }
            return Ok(named);
        }
        if self.eat_keyword(Keyword::Trigger) {
            let if_exists = self.if_exists()?;
            self.name("a trigger")?;
            self.expect_keyword(Keyword::On)?;
            self.qualified_name("a table")?;
            return Ok((Feature::Triggers, if_exists));
        }
        self.note(Expected::Keyword(Keyword::Role));
        self.note(Expected::Keyword(Keyword::User));
        self.expect_keyword(Keyword::Identity)?;
        let if_exists = self.if_exists()?;
        self.role()?;
        Ok((Feature::Identities, if_exists))
    }

    fn named_object(&mut self, what: &'static str, feature: Feature) -> Parse<(Feature, bool)> {
        let if_exists = self.if_exists()?;
        self.qualified_name(what)?;
        Ok((feature, if_exists))
    }
}
