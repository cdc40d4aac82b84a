//! Statements that read and write rows.

use super::{
    Parse, Parser, is_name,
    term::{Columns, begins_term, chain},
};
use crate::syntax::{
    ast::{
        ArithmeticOperator, Assignment, Batch, BatchKind, Change, Condition, Delete, Insert, InsertValues, Left,
        Modification, Name, Operand, Operator, Ordering, Relation, Select, Selector, Target, Term, TermKind, Update,
        Using,
    },
    error::Expected,
    keyword::Keyword,
    token::{Symbol, TokenKind},
};

impl<'a> Parser<'a> {
    pub(super) fn select(&mut self) -> Parse<Select<'a>> {
        self.expect_keyword(Keyword::Select)?;
        let json = self.eat_mode(Keyword::Json);
        let distinct = self.eat_mode(Keyword::Distinct);
        let selectors = self.selectors()?;
        self.expect_keyword(Keyword::From)?;
        let table = self.qualified_name("a table")?;
        let relations = self.optional_where()?;
        let group_by = match self.eat_keywords(&[Keyword::Group, Keyword::By])? {
            true => self.list(|parser| parser.term(Columns::Allowed))?,
            false => Vec::new(),
        };
        let order_by = match self.eat_keywords(&[Keyword::Order, Keyword::By])? {
            true => self.list(Self::ordering)?,
            false => Vec::new(),
        };
        let per_partition_limit = match self.eat_keywords(&[Keyword::Per, Keyword::Partition, Keyword::Limit])? {
            true => Some(self.number_or_marker("a number of rows")?),
            false => None,
        };
        let limit = match self.eat_keyword(Keyword::Limit) {
            true => Some(self.number_or_marker("a number of rows")?),
            false => None,
        };
        let allow_filtering = self.eat_keywords(&[Keyword::Allow, Keyword::Filtering])?;
        let bypass_cache = self.eat_word("BYPASS");
        if bypass_cache {
            self.expect_word("CACHE")?;
        }
        Ok(Select {
            json,
            distinct,
            selectors,
            table,
            relations,
            group_by,
            order_by,
            per_partition_limit,
            limit,
            allow_filtering,
            bypass_cache,
            timeout: self.using_timeout()?,
        })
    }

    /// `USING TIMEOUT`, in a statement whose `USING` takes nothing else.
    pub(super) fn using_timeout(&mut self) -> Parse<Option<Term<'a>>> {
        if !self.is_keyword(Keyword::Using) {
            return Ok(None);
        }
        self.advance();
        self.expect_word("TIMEOUT")?;
        self.timeout().map(Some)
    }

    fn timeout(&mut self) -> Parse<Term<'a>> {
        match self.current.kind {
            TokenKind::Constant(crate::syntax::ConstantKind::Duration) => self.single_token(),
            TokenKind::Symbol(Symbol::Question | Symbol::Colon) => self.factor(Columns::None),
            _ => self.expected(Expected::Thing("a duration such as 500ms")),
        }
    }

    /// `JSON` or `DISTINCT`, which are columns if no selector can begin behind them. So `json - 1` is -1 as JSON, as in
    /// Cassandra.
    fn eat_mode(&mut self, keyword: Keyword) -> bool {
        if !self.is_keyword(keyword) {
            return false;
        }
        let is_mode = match self.next.kind {
            TokenKind::Symbol(Symbol::Asterisk) => self.lexer.clone().next().kind == TokenKind::Keyword(Keyword::From),
            TokenKind::Keyword(Keyword::Per) => true,
            kind => begins_term(kind, true),
        };
        if is_mode {
            self.advance();
        }
        is_mode
    }

    /// Empty for `*`.
    pub(super) fn selectors(&mut self) -> Parse<Vec<Selector<'a>>> {
        if self.eat(Symbol::Asterisk) {
            return Ok(Vec::new());
        }
        self.list(|parser| {
            let term = parser.term(Columns::Allowed)?;
            let alias = if parser.eat_keyword(Keyword::As) { Some(parser.name("a column")?) } else { None };
            Ok(Selector { term, alias })
        })
    }

    fn ordering(&mut self) -> Parse<Ordering<'a>> {
        let column = self.name("a column")?;
        let nearest_to = match self.eat_keywords(&[Keyword::Ann, Keyword::Of])? {
            true => Some(self.value()?),
            false => None,
        };
        Ok(Ordering { column, nearest_to, descending: self.descending() })
    }

    /// `DESC`; `ASC` or nothing means ascending.
    fn descending(&mut self) -> bool {
        !self.eat_keyword(Keyword::Asc) && self.eat_keyword(Keyword::Desc)
    }

    pub(super) fn optional_where(&mut self) -> Parse<Vec<Relation<'a>>> {
        if self.eat_keyword(Keyword::Where) { self.conjunction(Self::relation) } else { Ok(Vec::new()) }
    }

    fn required_where(&mut self) -> Parse<Vec<Relation<'a>>> {
        self.expect_keyword(Keyword::Where)?;
        self.conjunction(Self::relation)
    }

    fn relation(&mut self) -> Parse<Relation<'a>> {
        let at = self.at();
        let is_called = self.next.kind == TokenKind::Symbol(Symbol::LeftParenthesis);
        if self.is_keyword(Keyword::Token) && is_called {
            self.advance();
            let left = Left::Token(self.parenthesized(|parser| parser.name("a column"))?, at);
            return self.compared(left);
        }
        if self.is(Symbol::LeftParenthesis) {
            return self.nested(Self::parenthesized_relation);
        }
        let name = self.name("a column")?;
        if name.text == "expr" && is_called {
            self.expect(Symbol::LeftParenthesis)?;
            let left = Left::Index(self.qualified_name("an index")?);
            self.expect(Symbol::Comma)?;
            let right = self.value()?;
            self.expect(Symbol::RightParenthesis)?;
            return Ok(Relation { left, operator: Operator::Matches, right });
        }
        let left = if self.eat(Symbol::LeftBracket) { Left::Element(name, self.key()?) } else { Left::Column(name) };
        self.compared(left)
    }

    /// `(a, b) > ..`, or a relation between parentheses.
    fn parenthesized_relation(&mut self) -> Parse<Relation<'a>> {
        self.expect(Symbol::LeftParenthesis)?;
        let is_tuple = is_name(self.current.kind)
            && matches!(self.next.kind, TokenKind::Symbol(Symbol::Comma | Symbol::RightParenthesis));
        if is_tuple {
            let left = Left::Columns(self.list(|parser| parser.name("a column"))?);
            self.expect(Symbol::RightParenthesis)?;
            return self.compared(left);
        }
        let relation = self.relation()?;
        self.expect(Symbol::RightParenthesis)?;
        Ok(relation)
    }

    /// The key in `column[key]`, and the closing bracket.
    fn key(&mut self) -> Parse<Term<'a>> {
        let key = self.value()?;
        self.expect(Symbol::RightBracket)?;
        Ok(key)
    }

    fn compared(&mut self, left: Left<'a>) -> Parse<Relation<'a>> {
        let operator = self.operator()?;
        let at = self.at();
        let right = match operator {
            Operator::IsNotNull => Term { at, kind: TermKind::Null },
            // A marker stands for all values.
            Operator::In | Operator::NotIn if self.eat(Symbol::LeftParenthesis) => {
                let values = self.terms_until(Symbol::RightParenthesis, Columns::None)?;
                Term { at, kind: TermKind::Tuple(values) }
            }
            Operator::In | Operator::NotIn
                if !matches!(self.current.kind, TokenKind::Symbol(Symbol::Question | Symbol::Colon)) =>
            {
                return self.expected(Expected::Thing("a bind marker"));
            }
            Operator::Between => {
                let low = self.value()?;
                self.expect_keyword(Keyword::And)?;
                Term { at, kind: TermKind::Tuple(vec![low, self.value()?]) }
            }
            _ => self.value()?,
        };
        Ok(Relation { left, operator, right })
    }

    fn operator(&mut self) -> Parse<Operator> {
        let operator = match self.current.kind {
            TokenKind::Symbol(Symbol::Equal) => Operator::Equal,
            TokenKind::Symbol(Symbol::NotEqual) => Operator::NotEqual,
            TokenKind::Symbol(Symbol::Less) => Operator::Less,
            TokenKind::Symbol(Symbol::LessOrEqual) => Operator::LessOrEqual,
            TokenKind::Symbol(Symbol::Greater) => Operator::Greater,
            TokenKind::Symbol(Symbol::GreaterOrEqual) => Operator::GreaterOrEqual,
            _ => return self.operator_word(),
        };
        self.advance();
        Ok(operator)
    }

    fn operator_word(&mut self) -> Parse<Operator> {
        if self.eat_keyword(Keyword::In) {
            return Ok(Operator::In);
        }
        if self.eat_keyword(Keyword::Contains) {
            return Ok(if self.eat_keyword(Keyword::Key) { Operator::ContainsKey } else { Operator::Contains });
        }
        if self.eat_keyword(Keyword::Like) {
            return Ok(Operator::Like);
        }
        if self.eat_word("BETWEEN") {
            return Ok(Operator::Between);
        }
        if self.is_keyword(Keyword::Not) {
            self.advance();
            if self.eat_keyword(Keyword::In) {
                return Ok(Operator::NotIn);
            }
            self.expect_keyword(Keyword::Contains)?;
            return Ok(if self.eat_keyword(Keyword::Key) { Operator::NotContainsKey } else { Operator::NotContains });
        }
        if self.eat_keywords(&[Keyword::Is, Keyword::Not, Keyword::Null])? {
            return Ok(Operator::IsNotNull);
        }
        self.expected(Expected::Thing("a comparison"))
    }

    /// An `INSERT`, `UPDATE` or `DELETE`.
    pub(super) fn modification(&mut self) -> Parse<Modification<'a>> {
        if self.eat_keyword(Keyword::Insert) {
            return self.insert().map(Modification::Insert);
        }
        if self.eat_keyword(Keyword::Update) {
            return self.update().map(Modification::Update);
        }
        self.expect_keyword(Keyword::Delete)?;
        self.delete().map(Modification::Delete)
    }

    fn insert(&mut self) -> Parse<Insert<'a>> {
        self.expect_keyword(Keyword::Into)?;
        let table = self.qualified_name("a table")?;
        let values = match self.eat_keyword(Keyword::Json) {
            true => self.json()?,
            false => {
                let columns = self.parenthesized(|parser| parser.name("a column"))?;
                self.expect_keyword(Keyword::Values)?;
                self.expect(Symbol::LeftParenthesis)?;
                let mut values = Vec::with_capacity(columns.len());
                values.push(self.value()?);
                while self.eat(Symbol::Comma) {
                    values.push(self.value()?);
                }
                self.expect(Symbol::RightParenthesis)?;
                InsertValues::Columns { columns, values }
            }
        };
        Ok(Insert { table, values, if_not_exists: self.if_not_exists()?, using: self.using(true)? })
    }

    fn json(&mut self) -> Parse<InsertValues<'a>> {
        use crate::syntax::ast::ConstantKind;
        let document = match self.current.kind {
            TokenKind::Constant(ConstantKind::String) | TokenKind::Symbol(Symbol::Question | Symbol::Colon) => {
                self.factor(Columns::None)?
            }
            _ => return self.expected(Expected::Thing("JSON in a string or a bind marker")),
        };
        let default_unset = self.eat_keyword(Keyword::Default) && !self.eat_keyword(Keyword::Null) && {
            self.expect_keyword(Keyword::Unset)?;
            true
        };
        Ok(InsertValues::Json { document, default_unset })
    }

    /// As in Cassandra, the last of two timestamps or TTLs counts.
    fn using(&mut self, takes_ttl: bool) -> Parse<Using<'a>> {
        let mut using = Using::default();
        if !self.eat_keyword(Keyword::Using) {
            return Ok(using);
        }
        // A marker that is replaced would have no place in the statement.
        let is_free =
            |given: &Option<Term>| given.as_ref().is_none_or(|it| takes_ttl && !matches!(it.kind, TermKind::Marker(_)));
        loop {
            if is_free(&using.timestamp) && self.eat_keyword(Keyword::Timestamp) {
                using.timestamp = Some(self.number_or_marker("microseconds since 1970")?);
            } else if takes_ttl && is_free(&using.ttl) && self.eat_keyword(Keyword::Ttl) {
                using.ttl = Some(self.number_or_marker("a number of seconds")?);
            } else if using.timeout.is_none() && self.eat_word("TIMEOUT") {
                using.timeout = Some(self.timeout()?);
            } else {
                return self.error();
            }
            if !self.eat_keyword(Keyword::And) {
                return Ok(using);
            }
        }
    }

    fn update(&mut self) -> Parse<Update<'a>> {
        let table = self.qualified_name("a table")?;
        let using = self.using(true)?;
        self.expect_keyword(Keyword::Set)?;
        let assignments = self.list(Self::assignment)?;
        let relations = self.required_where()?;
        Ok(Update { table, using, assignments, relations, condition: self.condition()? })
    }

    fn assignment(&mut self) -> Parse<Assignment<'a>> {
        let column = self.name("a column")?;
        let change = if self.eat(Symbol::Equal) {
            self.assigned(&column)?
        } else if self.eat(Symbol::PlusEqual) {
            Change::Add(self.value()?)
        } else if self.eat(Symbol::MinusEqual) {
            Change::Subtract(self.value()?)
        } else if self.eat(Symbol::LeftBracket) {
            let key = self.key()?;
            self.expect(Symbol::Equal)?;
            Change::SetElement { key, value: self.value()? }
        } else {
            self.expect(Symbol::Dot)?;
            let field = self.name("a field")?;
            self.expect(Symbol::Equal)?;
            Change::SetField { field, value: self.value()? }
        };
        Ok(Assignment { column, change })
    }

    /// The amount that the text after `column -` takes away. Operators go from left to right, so `n - 1 + 10` is `n - (1 - 10)`.
    fn subtrahend(&mut self) -> Parse<Term<'a>> {
        let (first, mut rest) = (self.product(Columns::None)?, Vec::new());
        while let Some(written) = self.eat_sum_operator() {
            let is_added = written == ArithmeticOperator::Add;
            let operator = if is_added { ArithmeticOperator::Subtract } else { ArithmeticOperator::Add };
            rest.push(Operand { operator, term: self.product(Columns::None)? });
        }
        Ok(chain(first, rest))
    }

    /// The text after `column =`: a value, `column + value`, `column - value` or `value + column`.
    fn assigned(&mut self, column: &Name<'a>) -> Parse<Change<'a>> {
        let is_sum = matches!(self.next.kind, TokenKind::Symbol(Symbol::Plus | Symbol::Minus));
        if is_name(self.current.kind) && is_sum {
            self.same_column(column)?;
            return match self.eat_sum_operator() {
                Some(ArithmeticOperator::Subtract) => self.subtrahend().map(Change::Subtract),
                _ => Ok(Change::Add(self.value()?)),
            };
        }
        if self.is_single_token(Columns::None) {
            return self.single_token().map(Change::Set);
        }
        let first = self.product(Columns::None)?;
        let mut rest = Vec::new();
        while let Some(operator) = self.eat_sum_operator() {
            let is_column = is_name(self.current.kind)
                && !matches!(self.next.kind, TokenKind::Symbol(Symbol::LeftParenthesis | Symbol::Dot));
            if is_column && operator == ArithmeticOperator::Add {
                self.same_column(column)?;
                return Ok(Change::Prepend(chain(first, rest)));
            }
            rest.push(Operand { operator, term: self.product(Columns::None)? });
        }
        Ok(Change::Set(chain(first, rest)))
    }

    /// The name of the column that is assigned: a row's other columns cannot be read.
    fn same_column(&mut self, column: &Name<'a>) -> Parse<()> {
        if self.name_text(self.current) != column.text {
            return self.expected(Expected::Thing("a value, or the column that is assigned"));
        }
        self.advance();
        Ok(())
    }

    /// The `IF` clause.
    fn condition(&mut self) -> Parse<Option<Condition<'a>>> {
        if !self.eat_keyword(Keyword::If) {
            return Ok(None);
        }
        // A column may be called "exists": then a comparison follows.
        let is_compared = match self.next.kind {
            TokenKind::Symbol(symbol) => symbol != Symbol::Semicolon,
            TokenKind::Keyword(Keyword::In | Keyword::Contains | Keyword::Like | Keyword::Is) => true,
            _ => false,
        };
        if !is_compared && self.eat_keyword(Keyword::Exists) {
            return Ok(Some(Condition::Exists));
        }
        Ok(Some(Condition::All(self.conjunction(|parser| {
            let left = match parser.target()? {
                Target::Column(column) => Left::Column(column),
                Target::Element(column, key) => Left::Element(column, key),
                Target::Field(column, field) => Left::Field(column, field),
            };
            let is_comparison = match parser.current.kind {
                TokenKind::Keyword(Keyword::Contains) => matches!(left, Left::Column(_)),
                TokenKind::Keyword(keyword) => keyword == Keyword::In,
                // As in Cassandra 6, `BETWEEN` stands only after `WHERE`.
                TokenKind::Name => false,
                _ => true,
            };
            if is_comparison { parser.compared(left) } else { parser.expected(Expected::Thing("a comparison or IN")) }
        })?)))
    }

    /// A column, an element of it or a field.
    fn target(&mut self) -> Parse<Target<'a>> {
        let column = self.name("a column")?;
        if self.eat(Symbol::LeftBracket) {
            return Ok(Target::Element(column, self.key()?));
        }
        if self.eat(Symbol::Dot) {
            return Ok(Target::Field(column, self.name("a field")?));
        }
        Ok(Target::Column(column))
    }

    fn delete(&mut self) -> Parse<Delete<'a>> {
        let targets = match self.eat_keyword(Keyword::From) {
            true => Vec::new(),
            false => {
                let targets = self.list(Self::target)?;
                self.expect_keyword(Keyword::From)?;
                targets
            }
        };
        let table = self.qualified_name("a table")?;
        let using = self.using(false)?;
        let relations = self.required_where()?;
        Ok(Delete { targets, table, using, relations, condition: self.condition()? })
    }

    pub(super) fn batch(&mut self) -> Parse<Batch<'a>> {
        self.expect_keyword(Keyword::Begin)?;
        self.refuse_word("TRANSACTION", "transactions")?;
        let kind = if self.eat_keyword(Keyword::Unlogged) {
            BatchKind::Unlogged
        } else if self.eat_keyword(Keyword::Counter) {
            BatchKind::Counter
        } else {
            BatchKind::Logged
        };
        self.expect_keyword(Keyword::Batch)?;
        let using = self.using(true)?;
        let mut statements = Vec::new();
        while !self.eat_keywords(&[Keyword::Apply, Keyword::Batch])? {
            statements.push(self.modification()?);
            self.eat(Symbol::Semicolon);
        }
        Ok(Batch { kind, using, statements })
    }
}
