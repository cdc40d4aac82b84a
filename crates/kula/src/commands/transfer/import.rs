//! `kula import`.

use super::{
    format_of,
    interrupt::Interrupt,
    is_standard, level,
    progress::ProgressLine,
    summary::{self, Summary},
    table,
};
use crate::{
    cli::{Global, Import, Output},
    client::{Client, Failure, HttpClients},
    exit::Verdict,
};
use kula_records::{Importing, Source, judge};

pub fn run(wanted: &Import, global: &Global) -> Result<Verdict, Failure> {
    let (format, dialect) = format_of(wanted)?;
    let consistency = level(&wanted.consistency)?;
    let mut source = if is_standard(&wanted.file) { Source::standard_input() } else { Source::file(&wanted.file)? };
    source.dialect = dialect;
    wanted.conventions.apply_to(&mut source.conventions);
    let client = Client::new(global)?;
    let http = HttpClients(client.credentials.clone());
    let nodes = super::nodes(&http, &client.at, wanted.cql.as_deref(), global)?;
    if nodes.by_seed_only && wanted.cql.is_none() && global.output == Output::Human {
        errln!("note: no member answers at its own address; everything goes through {}", client.at);
    }
    let table = match wanted.columns {
        true => table::with_columns(&client, &nodes, wanted, &mut source, format, global)?,
        false => table::find_or_make(&client, &nodes, wanted, &mut source, format, global)?,
    };
    if wanted.verify && table.columns.is_some() {
        // The comparison of rows that have further columns reads the file again.
        source.keep()?;
    }
    let import = kula_records::Import {
        source,
        format,
        key: wanted.key.clone(),
        table: &table,
        nodes: &nodes,
        consistency,
        blind: wanted.blind,
        restart: wanted.restart,
        left_out_max: wanted.skip_bad,
        observer: &ProgressLine::new("import", global),
    };
    let importing = import.start()?;
    let (interrupt, stop) = (Interrupt::default(), importing.stop());
    std::thread::scope(|scope| {
        if importing.is_resumable() {
            scope.spawn(|| interrupt.watch(&stop));
        }
        let _watched = interrupt.until_over();
        put_and_read_back(importing, &interrupt, wanted, &table.name.to_string(), global)
    })
}

fn put_and_read_back(
    importing: Importing<'_>,
    interrupt: &Interrupt,
    wanted: &Import,
    table: &str,
    global: &Global,
) -> Result<Verdict, Failure> {
    let imported = importing.run()?;
    let nodes = imported.nodes();
    interrupt.ends_at_once();
    let summary = Summary { totals: &imported.totals, table, nodes: &nodes, consistency: &wanted.consistency };
    if global.output == Output::Human {
        outln!("{}", summary.page());
    }
    let read_back = if wanted.verify { imported.read_back(&ProgressLine::new("verify", global))? } else { Vec::new() };
    match global.output {
        Output::Human => read_back.iter().for_each(|read| outln!("{}", summary::line(read))),
        Output::Json => outln!("{}", summary.json(&read_back)),
    }
    judge(&read_back, imported.totals.digest.records)?;
    Ok(Verdict::Ok)
}
