//! Statements about features that Kula does not have: their grammar is checked, and only the feature is kept.

use super::{Parse, Parser, is_name};
use crate::syntax::{
    ast::{ConstantKind, Feature},
    error::Expected,
    keyword::Keyword,
    token::{Symbol, TokenKind},
};

/// The permissions that can be granted on a resource.
const PERMISSIONS: [Keyword; 10] = [
    Keyword::Create,
    Keyword::Alter,
    Keyword::Drop,
    Keyword::Select,
    Keyword::Modify,
    Keyword::Authorize,
    Keyword::Describe,
    Keyword::Execute,
    Keyword::Unmask,
    Keyword::SelectMasked,
];

impl Parser<'_> {
    /// A whole statement, from its first word.
    pub(super) fn feature(&mut self) -> Parse<Feature> {
        if self.eat_keyword(Keyword::Create) {
            return self.create_feature();
        }
        if self.eat_keyword(Keyword::Alter) {
            return self.alter_feature();
        }
        if self.eat_keyword(Keyword::Drop) {
            return self.drop_feature();
        }
        if self.eat_keyword(Keyword::Grant) {
            return self.grant(Keyword::To);
        }
        if self.eat_keyword(Keyword::Revoke) {
            return self.grant(Keyword::From);
        }
        if self.eat_keyword(Keyword::List) {
            return self.list_feature();
        }
        self.expect_keywords(&[Keyword::Add, Keyword::Identity])?;
        self.if_not_exists()?;
        self.role()?;
        self.expect_keywords(&[Keyword::To, Keyword::Role])?;
        self.role()?;
        Ok(Feature::Roles)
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
        if self.eat_keywords(&[Keyword::Custom, Keyword::Index])? || self.eat_keyword(Keyword::Index) {
            return self.create_index();
        }
        if self.eat_keywords(&[Keyword::Materialized, Keyword::View])? {
            return self.create_view();
        }
        if self.eat_keyword(Keyword::Role) {
            self.if_not_exists()?;
            return self.role_with_options();
        }
        if self.eat_keyword(Keyword::User) {
            self.if_not_exists()?;
            return self.user();
        }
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
    fn signature(&mut self) -> Parse<()> {
        self.expect(Symbol::LeftParenthesis)?;
        if !self.eat(Symbol::RightParenthesis) {
            self.list(Self::ty)?;
            self.expect(Symbol::RightParenthesis)?;
        }
        Ok(())
    }

    fn create_index(&mut self) -> Parse<Feature> {
        self.if_not_exists()?;
        if is_name(self.current.kind) {
            self.name("an index")?;
        }
        self.expect_keyword(Keyword::On)?;
        self.qualified_name("a table")?;
        self.parenthesized(Self::index_target)?;
        if self.eat_keyword(Keyword::Using) {
            self.string("a class in a string")?;
        }
        self.options()?;
        Ok(Feature::SecondaryIndexes)
    }

    fn index_target(&mut self) -> Parse<()> {
        let is_called = self.next.kind == TokenKind::Symbol(Symbol::LeftParenthesis);
        let is_part =
            [Keyword::Values, Keyword::Keys, Keyword::Entries, Keyword::Full].iter().any(|k| self.is_keyword(*k));
        if is_part && is_called {
            self.advance();
            return self.parenthesized(|parser| parser.name("a column")).map(|_| ());
        }
        self.name("a column").map(|_| ())
    }

    fn create_view(&mut self) -> Parse<Feature> {
        self.if_not_exists()?;
        self.qualified_name("a view")?;
        self.expect_keywords(&[Keyword::As, Keyword::Select])?;
        self.selectors()?;
        self.expect_keyword(Keyword::From)?;
        self.qualified_name("a table")?;
        self.optional_where()?;
        self.expect_keywords(&[Keyword::Primary, Keyword::Key])?;
        self.primary_key()?;
        if self.eat_keyword(Keyword::With) {
            self.conjunction(|parser| {
                if parser.next.kind == TokenKind::Keyword(Keyword::Order) && parser.eat_keyword(Keyword::Clustering) {
                    return parser.clustering_order().map(|_| ());
                }
                parser.option().map(|_| ())
            })?;
        }
        Ok(Feature::MaterializedViews)
    }

    /// `WITH option = value AND ..`, or nothing.
    fn options(&mut self) -> Parse<()> {
        if self.eat_keyword(Keyword::With) {
            self.conjunction(Self::option)?;
        }
        Ok(())
    }

    fn alter_feature(&mut self) -> Parse<Feature> {
        self.note(Expected::Keyword(Keyword::Keyspace));
        self.note(Expected::Keyword(Keyword::Table));
        self.note(Expected::Keyword(Keyword::Type));
        if self.eat_keywords(&[Keyword::Materialized, Keyword::View])? {
            self.if_exists()?;
            self.qualified_name("a view")?;
            self.options()?;
            return Ok(Feature::MaterializedViews);
        }
        if self.eat_keyword(Keyword::User) {
            self.if_exists()?;
            return self.user();
        }
        self.expect_keyword(Keyword::Role)?;
        self.if_exists()?;
        self.role_with_options()
    }

    fn drop_feature(&mut self) -> Parse<Feature> {
        self.note(Expected::Keyword(Keyword::Keyspace));
        self.note(Expected::Keyword(Keyword::Table));
        self.note(Expected::Keyword(Keyword::Type));
        if self.eat_keyword(Keyword::Index) {
            return self.drop_named("an index", Feature::SecondaryIndexes);
        }
        if self.eat_keywords(&[Keyword::Materialized, Keyword::View])? {
            return self.drop_named("a view", Feature::MaterializedViews);
        }
        let is_function = self.eat_keyword(Keyword::Function);
        if is_function || self.eat_keyword(Keyword::Aggregate) {
            let feature = if is_function { Feature::Functions } else { Feature::Aggregates };
            self.drop_named("a function or aggregate", feature)?;
            if self.is(Symbol::LeftParenthesis) {
                self.signature()?;
            }
            return Ok(feature);
        }
        if self.eat_keyword(Keyword::Trigger) {
            self.if_exists()?;
            self.name("a trigger")?;
            self.expect_keyword(Keyword::On)?;
            self.qualified_name("a table")?;
            return Ok(Feature::Triggers);
        }
        if !self.eat_keyword(Keyword::Role) && !self.eat_keyword(Keyword::User) {
            self.expect_keyword(Keyword::Identity)?;
        }
        self.if_exists()?;
        self.role()?;
        Ok(Feature::Roles)
    }

    fn drop_named(&mut self, what: &'static str, feature: Feature) -> Parse<Feature> {
        self.if_exists()?;
        self.qualified_name(what)?;
        Ok(feature)
    }

    /// The name of a role, which may be a string.
    fn role(&mut self) -> Parse<()> {
        match self.current.kind {
            TokenKind::Constant(ConstantKind::String) => self.string("a role").map(|_| ()),
            _ => self.name("a role").map(|_| ()),
        }
    }

    fn user(&mut self) -> Parse<Feature> {
        self.role()?;
        if self.eat_keyword(Keyword::With) {
            self.eat_keyword(Keyword::Hashed);
            self.expect_keyword(Keyword::Password)?;
            self.string("a password in a string")?;
        }
        let _ = self.eat_keyword(Keyword::Superuser) || self.eat_keyword(Keyword::NoSuperuser);
        Ok(Feature::Roles)
    }

    fn role_with_options(&mut self) -> Parse<Feature> {
        self.role()?;
        if self.eat_keyword(Keyword::With) {
            self.conjunction(Self::role_option)?;
        }
        Ok(Feature::Roles)
    }

    fn role_option(&mut self) -> Parse<()> {
        if self.eat_keyword(Keyword::Access) {
            let places = if self.eat_keyword(Keyword::To) {
                Keyword::Datacenters
            } else {
                self.expect_keyword(Keyword::From)?;
                Keyword::Cidrs
            };
            if self.eat_keyword(Keyword::All) {
                return self.expect_keyword(places);
            }
            self.expect_keyword(places)?;
            self.expect(Symbol::LeftBrace)?;
            self.list(|parser| parser.string("a name in a string"))?;
            return self.expect(Symbol::RightBrace);
        }
        self.eat_keyword(Keyword::Hashed);
        self.option().map(|_| ())
    }

    /// Permissions or a role, given (`TO`) or taken (`FROM`).
    fn grant(&mut self, direction: Keyword) -> Parse<Feature> {
        let is_role = self.next.kind == TokenKind::Keyword(direction);
        let feature = if !is_role && self.eat_permissions()? {
            self.expect_keyword(Keyword::On)?;
            self.resource()?;
            Feature::Permissions
        } else {
            self.role()?;
            Feature::Roles
        };
        self.expect_keyword(direction)?;
        self.role()?;
        Ok(feature)
    }

    /// `ALL PERMISSIONS`, or a list of permissions.
    fn eat_permissions(&mut self) -> Parse<bool> {
        if self.eat_keyword(Keyword::All) {
            self.eat_keyword(Keyword::Permissions);
            return Ok(true);
        }
        if !self.is_permission() {
            return Ok(false);
        }
        self.list(|parser| {
            if !parser.is_permission() {
                return parser.expected(Expected::Thing("a permission"));
            }
            parser.advance();
            parser.eat_keyword(Keyword::Permission);
            Ok(())
        })?;
        Ok(true)
    }

    fn is_permission(&self) -> bool {
        PERMISSIONS.iter().any(|permission| self.is_keyword(*permission))
    }

    fn resource(&mut self) -> Parse<()> {
        if self.is_keyword(Keyword::All) {
            return self.all_resources();
        }
        if self.eat_keyword(Keyword::Keyspace) {
            return self.name("a keyspace").map(|_| ());
        }
        let has_operand =
            self.next.kind != TokenKind::Symbol(Symbol::Dot) && self.next.kind != TokenKind::Keyword(Keyword::To);
        if has_operand && self.eat_keyword(Keyword::Role) {
            return self.role();
        }
        if has_operand && self.eat_keyword(Keyword::Function) {
            self.qualified_name("a function")?;
            return self.signature();
        }
        if has_operand && (self.eat_keyword(Keyword::MBean) || self.eat_keyword(Keyword::MBeans)) {
            return self.string("a bean in a string").map(|_| ());
        }
        self.eat_table();
        self.qualified_name("a table").map(|_| ())
    }

    fn all_resources(&mut self) -> Parse<()> {
        self.expect_keyword(Keyword::All)?;
        if self.eat_keyword(Keyword::Keyspaces) || self.eat_keyword(Keyword::Roles) || self.eat_keyword(Keyword::MBeans)
        {
            return Ok(());
        }
        let is_functions = self.eat_keyword(Keyword::Functions);
        if !is_functions {
            self.expect_keyword(Keyword::Tables)?;
        }
        if is_functions && !self.is_keyword(Keyword::In) {
            return Ok(());
        }
        self.expect_keywords(&[Keyword::In, Keyword::Keyspace])?;
        self.name("a keyspace").map(|_| ())
    }

    /// `LIST ROLES`, `USERS`, `SUPERUSERS` or permissions.
    fn list_feature(&mut self) -> Parse<Feature> {
        if self.eat_keyword(Keyword::Users) || self.eat_keyword(Keyword::Superusers) {
            return Ok(Feature::Roles);
        }
        let feature = if self.eat_keyword(Keyword::Roles) {
            Feature::Roles
        } else if self.eat_permissions()? {
            if self.eat_keyword(Keyword::On) {
                self.resource()?;
            }
            Feature::Permissions
        } else {
            return self.expected(Expected::Thing("a permission"));
        };
        if self.eat_keyword(Keyword::Of) {
            self.role()?;
        }
        self.eat_keyword(Keyword::NoRecursive);
        Ok(feature)
    }
}
