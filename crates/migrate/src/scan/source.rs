//! The statements that read the pieces of one table in one cluster, and the meaning of their failures.

use super::piece::{Kind, Layout, Piece};
use crate::{
    Cluster, MigrateError,
    rows::{Column, Reader, wall_micros},
    run::Part,
};
use bytes::Bytes;
use kula_clock::{Entropy, SystemEntropy};
use kula_cql_protocol::{
    client::{Client, ClientError, Options, Statement},
    protocol::{BoundValue, ErrorKind, Rows, Values},
};
use kula_values::Quoted;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

/// The rows or the static columns of a table in one cluster, ready to be scanned.
pub(crate) struct Source<'a> {
    pub cluster: &'a Cluster,
    pub reader: &'a Reader,
    pub(super) layout: Layout,
    /// The prepared statements by their texts: a few for each clustering column.
    statements: RefCell<BTreeMap<String, Rc<Statement>>>,
    pub(super) page_rows_max: u32,
    /// Pieces that all ranges together have given up.
    pub(super) unread_count: Cell<usize>,
    /// Whether some tokens have lacked replicas for the whole patience while others had them. No read waits for that again.
    lacks_replicas: Cell<bool>,
}

/// One page, with the time of its request.
pub(super) struct Answer {
    pub rows: Option<Rows>,
    pub asked: i64,
}

/// A read that the cluster fails while it answers others.
pub(super) struct Failure {
    pub why: String,
    /// Whether too few replicas are up. Cutting would only find the bounds of their tokens, of which there are hundreds.
    pub lacks_replicas: bool,
}

impl<'a> Source<'a> {
    pub fn new(cluster: &'a Cluster, reader: &'a Reader, part: &Part<'_>, page_rows_max: u32) -> Source<'a> {
        let layout = Layout::new(&reader.shape, &part.table.descending, cluster.partitioner.token(), part.is_static);
        Source {
            cluster,
            reader,
            layout,
            statements: RefCell::default(),
            page_rows_max,
            unread_count: Cell::new(0),
            lacks_replicas: Cell::new(false),
        }
    }

    /// The key columns that a piece's answers have, behind the token and before the cells.
    pub(super) fn key_columns(&self, piece: &Piece) -> &[Column] {
        let (key, partition_columns) = (&self.layout.shape.key, self.layout.shape.partition_columns);
        match piece.partition {
            Some(_) => &key[partition_columns..],
            None if self.is_distinct(piece) => &key[..partition_columns],
            // Cassandra slices a partition only for a `SELECT` of more than static columns.
            None => key,
        }
    }

    fn is_distinct(&self, piece: &Piece) -> bool {
        (piece.kind == Kind::Listing || self.layout.is_static) && !piece.is_slice()
    }

    fn text(&self, piece: &Piece) -> String {
        let Layout { shape, is_static, .. } = &self.layout;
        let token = piece.partition.is_none().then(|| shape.token());
        let key = self.key_columns(piece).iter().map(|column| Quoted(&column.name).to_string());
        let cells = if piece.kind == Kind::Listing { Vec::new() } else { self.reader.cell_selectors(*is_static) };
        let restrictions = piece.restrictions(&self.layout).into_iter().map(|(left, ..)| format!("{left} ?"));
        format!(
            "SELECT {}{} FROM {} WHERE {}{}{}",
            if self.is_distinct(piece) { "DISTINCT " } else { "" },
            Vec::from_iter(token.into_iter().chain(key).chain(cells)).join(", "),
            shape.table,
            Vec::from_iter(restrictions).join(" AND "),
            match piece.kind {
                Kind::Listing if piece.is_slice() => " PER PARTITION LIMIT 1",
                _ if *is_static && piece.is_slice() => " LIMIT 1",
                _ => "",
            },
            if piece.partition.is_none() && piece.is_slice() { " ALLOW FILTERING" } else { "" },
        )
    }

    async fn execute(&self, client: &Client, piece: &Piece, options: &Options) -> Result<Answer, ClientError> {
        let text = self.text(piece);
        let known = self.statements.borrow().get(&text).cloned();
        let statement = match known {
            Some(statement) => statement,
            None => Rc::new(client.prepare(&text).await?),
        };
        self.statements.borrow_mut().insert(text, statement.clone());
        let values = Values::of(piece.restrictions(&self.layout).into_iter().map(|(_, _, it)| BoundValue::Bytes(it)));
        let asked = wall_micros();
        Ok(Answer { rows: client.execute(&statement, values, options).await?.rows().cloned(), asked })
    }

    /// One page of a piece, or the reason why the cluster fails this read. An error concerns more than the piece.
    pub(super) async fn page(
        &self,
        piece: &Piece,
        from: Option<&Bytes>,
        page_rows: &Cell<u32>,
    ) -> Result<Result<Answer, Failure>, MigrateError> {
        let is_unavailable = |error: &ClientError| matches!(error.kind(), Some(ErrorKind::Unavailable { .. }));
        let failure = |error: &ClientError| Failure { why: error.to_string(), lacks_replicas: is_unavailable(error) };
        let last_error = RefCell::new(None);
        let attempt = async |client: &Client| loop {
            let (rows, paging_state) = (page_rows.get(), from.cloned());
            let options = Options { page_rows: Some(rows), paging_state, ..self.cluster.options() };
            let error = match self.execute(client, piece, &options).await {
                Ok(answer) => return Ok(Ok(answer)),
                Err(error) => error,
            };
            if may_be_too_much_work(&error) || (is_unavailable(&error) && self.lacks_replicas.get()) {
                return Ok(Err(failure(&error)));
            }
            if !error.is_too_large() || rows == 1 {
                last_error.replace(Some(error.clone()));
                return Err(error);
            }
            page_rows.set(rows.div_ceil(8));
        };
        let answer = self.cluster.run(attempt).await;
        let failure = match (answer, last_error.take()) {
            (Ok(Ok(answer)), _) => return Ok(Ok(answer)),
            (Ok(Err(failure)), _) if failure.lacks_replicas => return Ok(Err(failure)),
            (Ok(Err(failure)), _) => failure,
            (Err(MigrateError::Refused { why, .. }), _) => Failure { why, lacks_replicas: false },
            (Err(_), Some(error)) if is_unavailable(&error) || matches!(error, ClientError::Timeout { .. }) => {
                failure(&error)
            }
            (Err(error), _) => return Err(error),
        };
        self.probe().await?;
        self.lacks_replicas.set(self.lacks_replicas.get() || failure.lacks_replicas);
        Ok(Err(failure))
    }

    /// Reads a token that most likely has no partition. Success shows that the cluster answers and the role may read the table.
    pub async fn probe(&self) -> Result<(), MigrateError> {
        let attempt = async |client: &Client| {
            let piece = Piece::of_path(vec![self.cluster.partitioner.token_at(SystemEntropy.roll())]);
            self.execute(client, &piece, &Options { page_rows: Some(1), ..self.cluster.options() }).await
        };
        self.cluster.run(attempt).await.map(drop)
    }
}

/// Whether replicas have tried the read and failed, so that a smaller one may succeed.
fn may_be_too_much_work(error: &ClientError) -> bool {
    matches!(error.kind(), Some(ErrorKind::ReadFailure { .. } | ErrorKind::ReadTimeout { .. } | ErrorKind::Server))
}
