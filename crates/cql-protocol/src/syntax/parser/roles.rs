//! Statements about roles and permissions.

use super::{Parse, Parser};
use crate::syntax::{
    ast::{
        Constant, ConstantKind, Name, Offset, OptionValue, Privilege, Resource, RoleCommand, RoleOption, RoleStatement,
        Statement, TableOption, Text,
    },
    error::{Expected, Problem},
    keyword::Keyword,
    token::{Symbol, TokenKind},
};
use std::borrow::Cow;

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

impl<'a> Parser<'a> {
    /// Whether the statement that begins here can have a password.
    pub(super) fn may_have_password(&self) -> bool {
        (self.is_keyword(Keyword::Create) || self.is_keyword(Keyword::Alter))
            && matches!(self.next.kind, TokenKind::Keyword(Keyword::Role | Keyword::User))
    }

    /// A whole statement, from its first word.
    pub(super) fn role_statement(&mut self) -> Parse<Statement<'a>> {
        let start = self.current.start;
        let command = match self.advance().kind {
            TokenKind::Keyword(Keyword::Grant) => {
                RoleCommand::Grant { privilege: self.privilege(Keyword::To)?, role: self.role()? }
            }
            TokenKind::Keyword(Keyword::Revoke) => {
                RoleCommand::Revoke { privilege: self.privilege(Keyword::From)?, role: self.role()? }
            }
            TokenKind::Keyword(Keyword::List) => self.list_command()?,
            TokenKind::Keyword(Keyword::Create) => self.create_role()?,
            TokenKind::Keyword(Keyword::Alter) => {
                let is_user = self.advance().kind == TokenKind::Keyword(Keyword::User);
                RoleCommand::Alter {
                    if_exists: self.if_exists()?,
                    role: self.role()?,
                    options: self.role_options(is_user)?.into(),
                }
            }
            _ => {
                self.advance();
                RoleCommand::Drop { if_exists: self.if_exists()?, role: self.role()? }
            }
        };
        let text = Cow::Borrowed(&self.text[start..self.previous_end]).into();
        Ok(Statement::Role(RoleStatement { command, text }))
    }

    /// A user is a role that may log in.
    fn create_role(&mut self) -> Parse<RoleCommand<'a>> {
        let at = self.at();
        let is_user = self.advance().kind == TokenKind::Keyword(Keyword::User);
        let (if_not_exists, role) = (self.if_not_exists()?, self.role()?);
        let mut options = self.role_options(is_user)?;
        options.extend(is_user.then(|| named("login", ConstantKind::Boolean, "true".into(), at)));
        Ok(RoleCommand::Create { role, if_not_exists, options: options.into() })
    }

    /// The name of a role, which may be a string.
    pub(super) fn role(&mut self) -> Parse<Name<'a>> {
        let at = self.at();
        match self.current.kind {
            TokenKind::Constant(ConstantKind::String) => self.string("a role").map(|text| Name { text, at }),
            _ => self.name("a role"),
        }
    }

    fn role_options(&mut self, is_user: bool) -> Parse<Vec<RoleOption<'a>>> {
        if is_user {
            return self.user_options();
        }
        if !self.eat_keyword(Keyword::With) {
            return Ok(Vec::new());
        }
        let at = self.at();
        let mut options: Vec<_> = self.conjunction(Self::role_option)?.into_iter().flatten().collect();
        // Empty `OPTIONS` ask for nothing either. They tell this statement from an `ALTER` without any option.
        if options.is_empty() {
            let (name, value) = (Name { text: "options".into(), at }, OptionValue::Map(Vec::new(), at));
            options.push(RoleOption::Named(TableOption { name, value }));
        }
        Ok(options)
    }

    fn user_options(&mut self) -> Parse<Vec<RoleOption<'a>>> {
        let (mut options, at) = (Vec::new(), self.at());
        if self.eat_keyword(Keyword::With) {
            let is_hashed = self.eat_keyword(Keyword::Hashed);
            self.expect_keyword(Keyword::Password)?;
            let password = named("password", ConstantKind::String, self.string("a password in a string")?, at);
            options.push(match password {
                RoleOption::Named(option) if is_hashed => RoleOption::HashedPassword(option),
                clear => clear,
            });
        }
        let is_superuser = self.eat_keyword(Keyword::Superuser);
        if is_superuser || self.eat_keyword(Keyword::NoSuperuser) {
            options.push(named("superuser", ConstantKind::Boolean, is_superuser.to_string().into(), at));
        }
        Ok(options)
    }

    /// `None` for access from everywhere, which every role has.
    fn role_option(&mut self) -> Parse<Option<RoleOption<'a>>> {
        let at = self.at();
        if self.eat_keyword(Keyword::Access) {
            let places = if self.eat_keyword(Keyword::To) {
                Keyword::Datacenters
            } else {
                self.expect_keyword(Keyword::From)?;
                Keyword::Cidrs
            };
            if self.eat_keywords(&[Keyword::All, places])? {
                return Ok(None);
            }
            self.expect_keyword(places)?;
            self.expect(Symbol::LeftBrace)?;
            self.list(|parser| parser.string("a name in a string"))?;
            return self.expect(Symbol::RightBrace).map(|()| Some(RoleOption::Access(at)));
        }
        let is_hashed = self.eat_keyword(Keyword::Hashed);
        let option = self.option()?;
        Ok(Some(if is_hashed { RoleOption::HashedPassword(option) } else { RoleOption::Named(option) }))
    }

    /// Permissions or a role, and the word `TO` or `FROM`.
    fn privilege(&mut self, direction: Keyword) -> Parse<Privilege<'a>> {
        let is_role = self.next.kind == TokenKind::Keyword(direction);
        let privilege = match if is_role { None } else { self.permissions()? } {
            Some(permissions) => {
                self.expect_keyword(Keyword::On)?;
                Privilege::Permissions { permissions, on: self.resource()? }
            }
            None => Privilege::Role(self.role()?),
        };
        self.expect_keyword(direction)?;
        Ok(privilege)
    }

    /// A list of permissions, which is empty for `ALL PERMISSIONS`; `None` if neither stands here.
    fn permissions(&mut self) -> Parse<Option<Vec<Keyword>>> {
        if self.eat_keyword(Keyword::All) {
            self.eat_keyword(Keyword::Permissions);
            return Ok(Some(Vec::new()));
        }
        if self.permission().is_none() {
            return Ok(None);
        }
        let one = |parser: &mut Self| {
            let Some(permission) = parser.permission() else { return parser.expected(Expected::Thing("a permission")) };
            parser.advance();
            let _ = parser.eat_keyword(Keyword::Permission) || parser.eat_keyword(Keyword::Permissions);
            Ok(permission)
        };
        self.list(one).map(Some)
    }

    fn permission(&self) -> Option<Keyword> {
        PERMISSIONS.into_iter().find(|permission| self.is_keyword(*permission))
    }

    fn resource(&mut self) -> Parse<Resource<'a>> {
        if self.eat_keyword(Keyword::All) {
            return self.all_resources();
        }
        if self.eat_keyword(Keyword::Keyspace) {
            return self.name("a keyspace").map(Resource::Keyspace);
        }
        let has_operand =
            !matches!(self.next.kind, TokenKind::Symbol(Symbol::Dot) | TokenKind::Keyword(Keyword::To | Keyword::From));
        if has_operand && self.eat_keyword(Keyword::Role) {
            return self.role().map(Resource::Role);
        }
        if has_operand && self.eat_keyword(Keyword::Function) {
            self.qualified_name("a function")?;
            return self.signature().map(|()| Resource::Other);
        }
        if has_operand && (self.eat_keyword(Keyword::MBean) || self.eat_keyword(Keyword::MBeans)) {
            return self.string("a bean in a string").map(|_| Resource::Other);
        }
        self.eat_table();
        self.qualified_name("a table").map(Resource::Table)
    }

    /// The words after `ALL`.
    fn all_resources(&mut self) -> Parse<Resource<'a>> {
        if self.eat_keyword(Keyword::Keyspaces) {
            return Ok(Resource::AllKeyspaces);
        }
        if self.eat_keyword(Keyword::Roles) {
            return Ok(Resource::AllRoles);
        }
        if self.eat_keyword(Keyword::MBeans) {
            return Ok(Resource::Other);
        }
        if self.eat_keyword(Keyword::Functions) {
            if self.eat_keywords(&[Keyword::In, Keyword::Keyspace])? {
                self.name("a keyspace")?;
            }
            return Ok(Resource::Other);
        }
        self.expect_keywords(&[Keyword::Tables, Keyword::In, Keyword::Keyspace])?;
        self.name("a keyspace").map(Resource::AllTables)
    }

    /// The words after `LIST`.
    fn list_command(&mut self) -> Parse<RoleCommand<'a>> {
        if self.eat_keyword(Keyword::Users) {
            return Ok(RoleCommand::ListUsers);
        }
        if self.eat_keyword(Keyword::Superusers) {
            return Ok(RoleCommand::ListSuperusers);
        }
        if self.eat_keyword(Keyword::Roles) {
            return Ok(RoleCommand::ListRoles {
                of: self.of_role()?,
                is_recursive: !self.eat_keyword(Keyword::NoRecursive),
            });
        }
        let Some(permissions) = self.permissions()? else { return self.expected(Expected::Thing("a permission")) };
        let on = if self.eat_keyword(Keyword::On) { Some(self.resource()?) } else { None };
        let of = self.of_role()?;
        Ok(RoleCommand::ListPermissions { permissions, on, of, is_recursive: !self.eat_keyword(Keyword::NoRecursive) })
    }

    fn of_role(&mut self) -> Parse<Option<Name<'a>>> {
        if self.eat_keyword(Keyword::Of) { self.role().map(Some) } else { Ok(None) }
    }
}

fn named<'a>(name: &'static str, kind: ConstantKind, text: Text<'a>, at: Offset) -> RoleOption<'a> {
    let value = OptionValue::Constant(Constant { kind, text }, at);
    RoleOption::Named(TableOption { name: Name { text: name.into(), at }, value })
}

/// The problem without the word that was found, which may be a password or a part of one.
pub(super) fn without_words(problem: Problem) -> Problem {
    match problem {
        Problem::Unexpected { expected, .. } => {
            Problem::Unexpected { found: "something else".into(), expected, hint: String::new() }
        }
        other => other,
    }
}
