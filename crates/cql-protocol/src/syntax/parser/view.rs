//! `CREATE`, `ALTER` and `DROP MATERIALIZED VIEW`.

use super::{Parse, Parser};
use crate::syntax::{
    ast::{AlterView, CreateTable, CreateView, Drop},
    keyword::Keyword,
};

impl<'a> Parser<'a> {
    fn view_words(&mut self) -> Parse<()> {
        self.advance();
        self.expect_keywords(&[Keyword::Materialized, Keyword::View])
    }

    pub(super) fn create_view(&mut self) -> Parse<CreateView<'a>> {
        self.view_words()?;
        let (if_not_exists, name) = (self.if_not_exists()?, self.qualified_name("a view")?);
        self.expect_keywords(&[Keyword::As, Keyword::Select])?;
        let selectors = self.selectors()?;
        self.expect_keyword(Keyword::From)?;
        let (table, relations) = (self.qualified_name("a table")?, self.optional_where()?);
        self.expect_keywords(&[Keyword::Primary, Keyword::Key])?;
        let (partition_key, clustering) = self.primary_key()?;
        let mut view = CreateTable {
            name,
            if_not_exists,
            columns: Vec::new(),
            partition_key,
            clustering,
            clustering_order: Vec::new(),
            compact_storage: false,
            options: Vec::new(),
        };
        if self.eat_keyword(Keyword::With) {
            self.conjunction(|parser| parser.table_option(&mut view))?;
        }
        Ok(CreateView { view, selectors, table, relations })
    }

    pub(super) fn alter_view(&mut self) -> Parse<AlterView<'a>> {
        self.view_words()?;
        let (if_exists, name) = (self.if_exists()?, self.qualified_name("a view")?);
        let options = if self.eat_keyword(Keyword::With) { self.conjunction(Self::option)? } else { Vec::new() };
        Ok(AlterView { name, if_exists, options })
    }

    pub(super) fn drop_view(&mut self) -> Parse<Drop<'a>> {
        self.view_words()?;
        Ok(Drop { if_exists: self.if_exists()?, name: self.qualified_name("a view")? })
    }
}
