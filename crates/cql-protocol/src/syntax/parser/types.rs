//! Types as written.

use super::{Parse, Parser};
use crate::syntax::{
    ast::{ConstantKind, QualifiedName, Type, TypeName},
    error::Expected,
    keyword::Keyword,
    token::{Symbol, TokenKind},
};

impl<'a> Parser<'a> {
    pub(super) fn ty(&mut self) -> Parse<Type<'a>> {
        let at = self.at();
        if self.current.kind == TokenKind::Constant(ConstantKind::String) {
            let class = self.string("a type")?;
            return Ok(Type { name: TypeName::Class(class, at), parameters: Vec::new(), dimension: None });
        }
        let name = TypeName::Name(self.type_name()?);
        let mut ty = Type { name, parameters: Vec::new(), dimension: None };
        if self.eat(Symbol::Less) {
            self.nested(|parser| parser.parameters(&mut ty))?;
        }
        Ok(ty)
    }

    fn type_name(&mut self) -> Parse<QualifiedName<'a>> {
        if !is_set_type(self.current.kind, self.next.kind) {
            return self.qualified_name("a type");
        }
        let token = self.advance();
        let name = self.name_of(token);
        Ok(QualifiedName { keyspace: None, name })
    }

    /// One or more types, a number perhaps last, and the `>`.
    fn parameters(&mut self, ty: &mut Type<'a>) -> Parse<()> {
        ty.parameters.push(self.ty()?);
        while self.eat(Symbol::Comma) {
            if self.current.kind == TokenKind::Constant(ConstantKind::Integer) {
                ty.dimension = Some(self.small_number("a vector's dimension")?);
                break;
            }
            ty.parameters.push(self.ty()?);
        }
        self.expect(Symbol::Greater)
    }

    fn small_number(&mut self, what: &'static str) -> Parse<u32> {
        match self.text[self.current.start..self.current.end].parse() {
            Ok(number) => {
                self.advance();
                Ok(number)
            }
            Err(_) => self.expected(Expected::Thing(what)),
        }
    }
}

/// Whether two tokens are `set<`: the only type whose name is a reserved word.
pub(super) fn is_set_type(name: TokenKind, behind: TokenKind) -> bool {
    name == TokenKind::Keyword(Keyword::Set) && behind == TokenKind::Symbol(Symbol::Less)
}
