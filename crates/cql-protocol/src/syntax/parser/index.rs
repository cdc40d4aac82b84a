//! `CREATE INDEX`.

use super::{Parse, Parser, is_name};
use crate::syntax::{
    ast::{CreateIndex, IndexPart, IndexTarget},
    keyword::Keyword,
    token::{Symbol, TokenKind},
};

const PARTS: [(Keyword, IndexPart); 4] = [
    (Keyword::Values, IndexPart::Values),
    (Keyword::Keys, IndexPart::Keys),
    (Keyword::Entries, IndexPart::Entries),
    (Keyword::Full, IndexPart::Full),
];

impl<'a> Parser<'a> {
    pub(super) fn create_index(&mut self) -> Parse<CreateIndex<'a>> {
        self.advance();
        let is_custom = self.eat_keyword(Keyword::Custom);
        self.expect_keyword(Keyword::Index)?;
        let if_not_exists = self.if_not_exists()?;
        let name = if is_name(self.current.kind) { Some(self.name("an index")?) } else { None };
        self.expect_keyword(Keyword::On)?;
        let table = self.qualified_name("a table")?;
        self.expect(Symbol::LeftParenthesis)?;
        let targets = if self.is(Symbol::RightParenthesis) { Vec::new() } else { self.list(Self::index_target)? };
        self.expect(Symbol::RightParenthesis)?;
        let class = if self.eat_keyword(Keyword::Using) { Some(self.string("a class in a string")?) } else { None };
        let options = if self.eat_keyword(Keyword::With) { self.conjunction(Self::option)? } else { Vec::new() };
        Ok(CreateIndex { is_custom, if_not_exists, name, table, targets, class, options })
    }

    fn index_target(&mut self) -> Parse<IndexTarget<'a>> {
        let is_called = self.next.kind == TokenKind::Symbol(Symbol::LeftParenthesis);
        let Some((_, part)) = PARTS.into_iter().find(|(keyword, _)| is_called && self.is_keyword(*keyword)) else {
            return Ok(IndexTarget { part: None, column: self.name("a column")? });
        };
        self.advance();
        self.advance();
        let column = self.name("a column")?;
        self.expect(Symbol::RightParenthesis)?;
        Ok(IndexTarget { part: Some(part), column })
    }
}
