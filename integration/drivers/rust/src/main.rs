//! The Rust driver `scylla` (protocol 4, lz4) goes through the scenario of `integration/drivers/README.md`.

use futures::{TryStreamExt, future::try_join_all};
use openssl::ssl::{SslContextBuilder, SslMethod, SslVerifyMode};
use scylla::{
    client::{session::Session, session_builder::SessionBuilder},
    errors::{DbError, ExecutionError, RequestAttemptError},
    frame::Compression,
    statement::{Statement, batch::Batch},
    value::{Counter, CqlDate, CqlDecimal, CqlDuration, CqlTime, CqlTimestamp, CqlValue, CqlVarint, Row},
};
use std::{cell::Cell, env, time::Duration};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

fn values() -> Outcome<Vec<(&'static str, CqlValue)>> {
    use CqlValue::*;
    let text = |text: &str| Text(text.into());
    let fields = vec![("street".into(), Some(text("High St"))), ("zip".into(), Some(Int(12345)))];
    Ok(vec![
        ("a_ascii", Ascii("plain".into())),
        ("a_bigint", BigInt(-9_000_000_000)),
        ("a_blob", Blob(vec![0, 255])),
        ("a_boolean", Boolean(true)),
        ("a_date", Date(CqlDate((1 << 31) + 19_782))),
        ("a_decimal", Decimal(CqlDecimal::from_signed_be_bytes_slice_and_exponent(&1250_i16.to_be_bytes(), 2))),
        ("a_double", Double(0.1)),
        ("a_duration", Duration(CqlDuration { months: 1, days: 2, nanoseconds: 3 })),
        ("a_float", Float(1.5)),
        ("a_inet", Inet("10.0.0.1".parse()?)),
        ("a_smallint", SmallInt(-300)),
        ("a_text", text("grüße")),
        ("a_time", Time(CqlTime(3_723_000_000_000))),
        ("a_timestamp", Timestamp(CqlTimestamp(1_709_208_000_000))),
        ("a_timeuuid", Timeuuid("50554d6e-29bb-11e5-b345-feff819cdc9f".parse()?)),
        ("a_tinyint", TinyInt(-7)),
        ("a_uuid", Uuid("123e4567-e89b-42d3-a456-426614174000".parse()?)),
        ("a_varint", Varint(CqlVarint::from_signed_bytes_be_slice(&[1, 0, 0, 0, 0, 0, 0, 0, 0]))),
        ("a_list", List(vec![Int(3), Int(1), Int(3)])),
        ("a_set", Set(vec![text("a"), text("b")])),
        ("a_map", Map(vec![(text("x"), Int(1)), (text("y"), Int(2))])),
        ("a_tuple", Tuple(vec![Some(Int(1)), Some(text("one"))])),
        ("a_user", UserDefinedType { keyspace: "shop".into(), name: "address".into(), fields }),
        ("a_nested", Map(vec![(text("n"), List(vec![Int(1), Int(2)]))])),
        ("a_vector", Vector(vec![Float(0.5), Float(-2.0)])),
    ])
}

async fn schema(session: &Session) -> Outcome {
    assert_eq!(session.get_cluster_state().get_nodes_info().len(), 3);
    for statement in std::fs::read_to_string("schema.cql")?.split_terminator(";\n") {
        session.query_unpaged(statement, ()).await?;
    }
    let cluster = session.get_cluster_state();
    assert_eq!(cluster.get_keyspace("shop").ok_or("no keyspace shop")?.tables["orders"].clustering_key, ["item"]);
    Ok(())
}

async fn types(session: &Session) -> Outcome {
    let (names, values): (Vec<_>, Vec<_>) = values()?.into_iter().unzip();
    let (columns, markers) = (names.join(", "), ", ?".repeat(names.len()));
    let insert = session.prepare(format!("INSERT INTO shop.types (id, {columns}) VALUES (2{markers})")).await?;
    session.execute_unpaged(&insert, &values).await?;
    let expected: Vec<_> = values.into_iter().map(Some).collect();
    for id in [1, 2] {
        let rows = session.query_unpaged(format!("SELECT {columns} FROM shop.types WHERE id = ?"), (id,)).await?;
        assert_eq!(rows.into_rows_result()?.single_row::<Row>()?.columns, expected);
    }
    Ok(())
}

async fn batches_and_pages(session: &Session) -> Outcome {
    let insert = session.prepare("INSERT INTO shop.orders (customer, item, note) VALUES (?, ?, 'new')").await?;
    let rows: Vec<_> = (0..25).map(|item| ("ann", item)).chain([("bob", 1)]).collect();
    let mut batch = Batch::default();
    rows.iter().for_each(|_| batch.append_statement(insert.clone()));
    session.batch(&batch, rows).await?;
    let select = Statement::new("SELECT item FROM shop.orders WHERE customer = 'ann'").with_page_size(10);
    let items: Vec<_> = session.query_iter(select, ()).await?.rows_stream::<(i32,)>()?.try_collect().await?;
    assert_eq!(items, (0..25).rev().map(|item| (item,)).collect::<Vec<_>>());
    Ok(())
}

async fn alter(session: &Session) -> Outcome {
    let select = session.prepare("SELECT * FROM shop.orders WHERE customer = ?").await?;
    let rows = session.execute_unpaged(&select, ("bob",)).await?.into_rows_result()?;
    assert_eq!(rows.single_row::<(&str, i32, &str)>()?, ("bob", 1, "new"));
    session.query_unpaged("ALTER TABLE shop.orders ADD amount int", ()).await?;
    session.query_unpaged("UPDATE shop.orders SET amount = 7 WHERE customer = 'bob' AND item = 1", ()).await?;
    for _ in 0..10 {
        let rows = session.execute_unpaged(&select, ("bob",)).await?.into_rows_result()?;
        assert_eq!(rows.single_row::<(&str, i32, i32, &str)>()?, ("bob", 1, 7, "new"));
    }
    Ok(())
}

async fn counters(session: &Session) -> Outcome {
    let add = session.prepare("UPDATE shop.visits SET n = n + ? WHERE page = ?").await?;
    for amount in [5, -2] {
        session.execute_unpaged(&add, (Counter(amount), "home")).await?;
    }
    let rows = session.query_unpaged("SELECT n FROM shop.visits", ()).await?.into_rows_result()?;
    assert_eq!(rows.single_row::<(Counter,)>()?, (Counter(3),));
    Ok(())
}

async fn roles(session: &Session) {
    let refusal = session.query_unpaged("TRUNCATE placed.owners", ()).await.unwrap_err();
    let is_unauthorized =
        matches!(refusal, ExecutionError::LastAttemptError(RequestAttemptError::DbError(DbError::Unauthorized, _)));
    assert!(is_unauthorized, "{refusal}");
}

async fn owners(session: &Session) -> Outcome {
    let select = session.prepare("SELECT value FROM placed.owners WHERE key = ?").await?;
    for key in 0..20 {
        let rows = session.execute_unpaged(&select, (format!("k{key}").into_bytes(),)).await?.into_rows_result()?;
        let (owner,) = rows.single_row::<(&[u8],)>()?;
        assert_eq!(rows.request_coordinator().connection_address().ip().to_string(), str::from_utf8(owner)?);
    }
    Ok(())
}

async fn node_loss(session: &Session) -> Outcome {
    let mut insert = session.prepare("INSERT INTO shop.load (id) VALUES (?)").await?;
    insert.set_is_idempotent(true);
    let (written, stop) = (Cell::new(0), Cell::new(false));
    let write = async |_| -> Outcome {
        while !stop.get() {
            session.execute_unpaged(&insert, (written.replace(written.get() + 1),)).await?;
        }
        Ok(())
    };
    let writes = async |count| {
        let goal = written.get() + count;
        while written.get() < goal {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let kill = async {
        writes(200).await;
        assert!(tokio::process::Command::new("sh").args(["-c", &env::var("KILL_NODE")?]).status().await?.success());
        writes(200).await;
        stop.set(true);
        Ok(())
    };
    tokio::try_join!(try_join_all((0..8).map(write)), kill)?;
    let rows = session.query_unpaged("SELECT count(*) FROM shop.load", ()).await?.into_rows_result()?;
    assert_eq!(rows.single_row::<(i64,)>()?, (written.get().into(),));
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let mut builder = SessionBuilder::new().known_node(env::var("CONTACT")?).compression(Some(Compression::Lz4));
    let authority = env::var("CA").ok();
    if let Some(authority) = &authority {
        let mut tls = SslContextBuilder::new(SslMethod::tls())?;
        tls.set_ca_file(authority)?;
        tls.set_verify(SslVerifyMode::PEER);
        builder = builder.tls_context(Some(tls.build())).user(env::var("ROLE")?, env::var("PASSWORD")?);
    }
    let builder = builder.connection_timeout(Duration::from_secs(30));
    for compression in [None, Some(Compression::Lz4), Some(Compression::Snappy)] {
        let (session, text) = (builder.clone().compression(compression).build().await?, "kula ".repeat(60_000));
        let rows = session.query_unpaged("SELECT (text) ? FROM system.local", (&text,)).await?.into_rows_result()?;
        assert!(rows.single_row::<(&str,)>()?.0 == text, "{compression:?}");
    }
    let session = builder.build().await?;
    schema(&session).await.inspect(|()| println!("ok schema"))?;
    types(&session).await.inspect(|()| println!("ok types"))?;
    batches_and_pages(&session).await.inspect(|()| println!("ok batches and pages"))?;
    alter(&session).await.inspect(|()| println!("ok alter"))?;
    counters(&session).await.inspect(|()| println!("ok counters"))?;
    if authority.is_some() {
        roles(&session).await;
        println!("ok roles");
    }
    owners(&session).await.inspect(|()| println!("ok owners"))?;
    node_loss(&session).await.inspect(|()| println!("ok node loss"))
}
